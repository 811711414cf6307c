"""Why a component fails its probe."""

import functools
import time

from salt.exceptions import CommandExecutionError

from k8s_core.errors import suppress
from k8s_core.model.causes import Cause, Finding
from k8s_core.model.config.rows import Row
from k8s_core.model.config.schema import API
from k8s_core.node.component import endpoint, space
from k8s_core.node.diagnosis import cluster, inherited, member
from k8s_core.node.etcd import etcdctl
from k8s_core.node.generation import disk
from k8s_core.system import processes


def symptom(row: Row, message: str) -> Finding:
    """Return what systemd alone knows, at once. ``message`` is the answer of the probe."""
    name = row["name"]
    if not disk.links(row["home"])["live"]:
        return Finding(Cause.STOPPED, f"{name} is not installed.")
    unit = processes.of_unit(name)
    if not unit.pid and unit.state == "inactive":
        return Finding(Cause.STOPPED, f"{name} is stopped.")
    if not unit.pid:
        return Finding(Cause.CRASHING, f"{name} exits again and again: {processes.complaint(name) or 'see its journal'}", name)
    error = processes.last_error(name)
    return Finding(Cause.NOT_READY, f"{name} is not ready: {message}" + (f". Its log: {error}" if error else ""), name)


def cause(row: Row, scan: bool = True) -> Finding | None:
    """
    Return the cause behind the symptom, if one is found. It may take many seconds while other controllers are silent.

    Without ``scan``, nothing is asked of etcd that costs more with more data.
    """
    if held := port_holder(row):
        return held
    if full := space.full(row):
        return Finding(Cause.DISK_FULL, full.strip(". "))
    if not disk.links(row["home"])["live"]:
        return None
    with suppress(OSError, ValueError, KeyError, CommandExecutionError):
        if finding := _of_etcd(row, scan) if row["name"] == "etcd" else _of_kubernetes(row, scan):
            return finding
    if processes.of_unit(row["name"]).state != "inactive":
        for variable, origin in inherited.variables(row, inherited.environment()).items():
            return inherited.inheritance(f"{row['name']} fails, and inherits", variable, origin)
    return None


def port_holder(row: Row) -> Finding | None:
    if not (flags := endpoint.live_flags(row)):
        return None
    address, port = endpoint.place(row, flags)
    holder = processes.listener(port, address)
    if not holder or not holder.pid or holder.pid == processes.of_unit(row["name"]).pid:
        return None
    if (holder.binary or "") == row.get("binary") and not processes.executable(holder.pid):  # its own, which has just exited
        return None
    detail = f"Port {port} is held by process {holder.pid} ({holder.binary}): stop it, then run this again"
    return Finding(Cause.PORT_IN_USE, detail, str(holder.pid))


def _of_etcd(row: Row, scan: bool) -> Finding | None:
    unit = processes.of_unit(row["name"])
    complaint = processes.complaint(row["name"]) if unit.state == "failed" else ""
    if unit.state == "activating" and (unit.restarts or not unit.pid):  # one that merely starts has no part in old complaints
        steady = unit.started and time.monotonic() - unit.started > processes.STEADY_S
        complaint = "" if steady else processes.complaint(row["name"], since=time.monotonic() - processes.RECENT_S)
    return member.failure(row, complaint, scan) or (member.slow_disk(row) if unit.pid else None)


def _of_kubernetes(row: Row, scan: bool) -> Finding | None:
    if processes.of_unit(row["name"]).state == "inactive":
        return None
    api = row if row["name"] == API else row["api"]
    if row["name"] == API:
        errors = etcdctl.complaints(row)
        if errors and all(errors.values()):
            return Finding(Cause.DEPENDENCY, f"{API} reaches no healthy etcd.")
        rbac = functools.partial(cluster.missing_rbac, pattern="public-info-viewer|system:discovery")  # they open /readyz
        unreadable = functools.partial(cluster.unreadable_object, scan_s=cluster.SCAN_S if scan else 0)
        return next(iter(cluster.findings(row, (unreadable, rbac))), None)
    if not api:
        return None
    rbac = functools.partial(cluster.missing_rbac, pattern=f"{row['name']}|authentication-reader")
    if findings := cluster.findings(api, (rbac, functools.partial(cluster.blocking_webhook, leases_only=True))):
        return findings[0]
    with suppress(OSError):
        if endpoint.api(api, "/readyz", probe=True)["status"] == 200:
            return None
    return Finding(Cause.DEPENDENCY, f"{row['name']} waits for this node's API server.")

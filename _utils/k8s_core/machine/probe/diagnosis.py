"""Find why a component fails its probe."""

import time

from k8s_core.machine.clients import apiserver, etcdctl
from k8s_core.machine.generation import disk
from k8s_core.machine.probe import checks, damage, extensions, inherited, ports, rbac, space, storage
from k8s_core.model.config.schema import API
from k8s_core.model.config.types import Component
from k8s_core.model.controllers import causes
from k8s_core.model.controllers.causes import ETCD, READS, WRITES, Cause, Finding
from k8s_core.system import processes


def needs(component: Component) -> tuple[str, ...]:
    """Return the services without which a component cannot pass its probe."""
    return (READS,) if component["name"] in (ETCD, API) else (API, WRITES)


def symptom(component: Component, probed: Finding) -> Finding:
    """Return what systemd alone knows of a failed probe, at once."""
    name = component["name"]
    if not disk.is_installed(component):
        return Finding(Cause.STOPPED, f"{name} is not installed.")
    unit = processes.of_unit(name)
    if not unit.pid and unit.state == "inactive":
        return Finding(Cause.STOPPED, f"{name} is stopped.")
    if not unit.pid:
        complaint = processes.complaint(name)  # a leader that has lost its lease exits without one
        detail = f"{name} keeps crashing: {complaint or 'see its journal'}"
        return Finding(Cause.CRASHING, detail, name, needs=() if complaint or name == ETCD else needs(component))
    error = processes.last_error(name)
    detail = f"{name} is not ready: {probed.detail}" + (f". Its log: {error}" if error else "")
    return Finding(Cause.NOT_READY, detail, name, needs=probed.needs)


def cause(component: Component, scan: bool = True) -> Finding | None:
    """
    Return the cause behind the symptom, if one is found. It may take many seconds while other controllers are silent.

    The component has failed already, so a check that cannot run leaves the symptom. Without ``scan``, nothing is asked
    of etcd that costs more with more data.
    """
    if finding := ports.holder(component) or space.full(component):
        return finding
    if not disk.is_installed(component):
        return None
    of_component = _of_etcd if component["name"] == ETCD else _of_kubernetes
    return checks.first(lambda: of_component(component, scan), lambda: _inherited(component))


def _inherited(component: Component) -> Finding | None:
    if processes.of_unit(component["name"]).state != "inactive":
        for variable, origin in inherited.variables(component, inherited.environment()).items():
            return inherited.inheritance(f"{component['name']} fails, and inherits", variable, origin)
    return None


def _of_etcd(component: Component, scan: bool) -> Finding | None:
    unit = processes.of_unit(component["name"])
    complaint = processes.complaint(component["name"]) if unit.state == "failed" else ""
    if unit.state == "activating" and (unit.restarts or not unit.pid):  # one that merely starts has no part in old complaints
        steady = unit.age_s > processes.STEADY_S
        complaint = "" if steady else processes.complaint(component["name"], since=time.monotonic() - processes.RECENT_S)
    return damage.failure(component, complaint, scan) or (damage.slow_disk(component) if unit.pid else None)


def _of_kubernetes(component: Component, scan: bool) -> Finding | None:
    if processes.of_unit(component["name"]).state == "inactive":
        return None
    api = component if component["name"] == API else component["api"]
    if component["name"] == API:
        errors = etcdctl.complaints(component)
        if errors and all(errors.values()):
            return Finding(Cause.DEPENDENCY, f"{API} reaches no healthy etcd.", needs=(ETCD, READS))
        return checks.first(
            lambda: _unreadable(component, storage.SCAN_S if scan else 0),
            lambda: rbac.missing_rbac(component, "public-info-viewer|system:discovery"),  # they open /readyz
        )
    if not api:
        return None
    if finding := checks.first(
        lambda: rbac.missing_rbac(api, f"{component['name']}|authentication-reader"),
        lambda: extensions.blocking_webhook(api, leases_only=True),
    ):
        return finding
    if apiserver.is_ready(api):
        return None
    return Finding(Cause.DEPENDENCY, f"{component['name']} waits for this controller's API server.", needs=(API, READS))


def _unreadable(api: Component, scan_s: float) -> Finding | None:
    """Return a finding for an unreadable object. For other causes, such as a KMS plugin, the probe's response says more."""
    unrelated = (Cause.READ_FAILS, *causes.OF_EXTENSIONS, *causes.UNKNOWN)
    return next((finding for finding in storage.findings(api, scan_s) if finding.cause not in unrelated), None)

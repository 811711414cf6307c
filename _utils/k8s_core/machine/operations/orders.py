"""
Execute the master's orders in a backup and in a restore. Each is a step that can be repeated.

Each takes the configuration's ``components`` and an order of the master, a dictionary with the ``name`` of the backup or
restore, and returns a dictionary.
"""

import fcntl
import os
import re
from collections.abc import Callable
from typing import Any, TypeVar

from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, log_ignored, suppress
from k8s_core.machine.backup import packing, part, room, scheduled, source, transfer
from k8s_core.machine.clients import etcdctl
from k8s_core.machine.cluster import encrypted
from k8s_core.machine.etcd import exchange, members, snapshot
from k8s_core.machine.generation import disk
from k8s_core.machine.operations import drill, extraction, restoration
from k8s_core.machine.rehearsal import stamps
from k8s_core.model.config.schema import API
from k8s_core.model.config.types import Component, Components, ControllerConfig
from k8s_core.model.runs.order import Order
from k8s_core.model.util.job import Job
from k8s_core.system import backups, files, mounts, pillar, processes

NAME = re.compile(r"\d{8}T\d{6}Z")
LOCK = "/run/kubernetes-backup.lock"
RESTORE = ("check", "known", "rehearse", "prepare", "stop", "replace", "start", "rollback", "finish")
# These write at most files in transit, which their checksum protects. To flush those would take as long as to transfer them.
UNFLUSHED = ("known", "offer", "save", "expect")
T = TypeVar("T")
Handler = Callable[[T, Order], dict[str, Any]]


def step(job: Job, what: str, order: Order) -> dict[str, Any]:
    """Run the step ``what`` of STEPS, WITH_CONFIG or WINDOWS. Returns its result, or the error as ``fault``."""
    try:
        if what in WINDOWS:  # of which there are many: the pillar is not asked for each
            return WINDOWS[what](job, order)
        cfg = pillar.valid(job, fresh=True)
        if what == "list":  # which does not wait for a restore
            return dict(backups.scan(cfg["backups"]["directory"]))
        if "name" in order and not NAME.fullmatch(order["name"]):
            return {"fault": f"{order['name']} is not the name of a backup"}
        with open(LOCK, "w", encoding="ascii") as lock:  # one that the master no longer waits for finishes first
            fcntl.flock(lock, fcntl.LOCK_EX)
            result = WITH_CONFIG[what](cfg, order) if what in WITH_CONFIG else STEPS[what](cfg["components"], order)
            if what not in UNFLUSHED:
                files.flush(mounts.disks())
            return result
    except OSError as exc:
        return {"fault": f"{exc.filename or what}: {exc.strerror or exc}"}
    except (CommandExecutionError, ValueError, KeyError) as exc:
        return {"fault": str(exc) or type(exc).__name__}


def save(components: Components, order: Order) -> dict[str, Any]:
    """
    Make a snapshot ready to be fetched: of the cluster, or of the data that only this controller's member has (``own``), or had
    before a restore (``former``: its name). With ``quorum``, only a member of the cluster's quorum will do.
    """
    path = transfer.snapshot_path(components, order)
    transfer.sweep(os.path.dirname(path))
    if order.get("former") or order.get("own"):
        if not order.get("former"):
            _save_own(members.managed(components), path)
        elif directory := exchange.former(members.managed(components), order["former"]):
            snapshot.of_files(directory, path)
        else:
            raise FormulaError(f"there are no data from before the restore {order['former']}")
        facts = snapshot.facts(members.managed(components), path)
        if not facts.get("totalKey"):
            raise FormulaError("the snapshot is empty")
        facts["sha256"] = packing.pack(path)
        os.unlink(path)
    else:
        clients = stamps.sources(components)
        if not clients:
            raise FormulaError("no component of the formula is live here, so etcd cannot be queried")
        room.require(components, os.path.dirname(path))
        neighbours = etcdctl.neighbours(components["etcd"]) if "etcd" in components else ()
        facts = source.save_compared(clients[0], path, neighbours, bool(order.get("quorum")), order.get("scan", "always"))
    binaries = {name: disk.binary(component["home"]) for name, component in components.items()}
    with suppress(CommandExecutionError, KeyError):  # names of keys only; the pillar may be ahead of a rotation
        facts["encryption"] = encrypted.configured(components[API])
    installed = {name: binary._asdict() for name, binary in binaries.items() if binary}
    files.write(f"{path}.gz.sha256", facts["sha256"])
    return {**facts, **transfer.offer(f"{path}.gz", facts["sha256"]), "binaries": installed}


def clear(components: Components, order: Order) -> dict[str, Any]:
    """Remove the snapshot that was made or received for this."""
    transfer.clear(transfer.snapshot_path(components, order))
    return {}


def discard(components: Components, order: Order) -> dict[str, Any]:
    """Remove what ``clear`` does, and what has arrived of the files with these ``sha256s``."""
    for sha256 in order["sha256s"]:
        transfer.clear(transfer.partial_path(transfer.directory(components), sha256))
    return clear(components, order)


def expect(cfg: ControllerConfig, order: Order) -> dict[str, Any]:
    """Prepare to receive ``what``: a snapshot, the encryption configuration of a drill, or the master's part of backups."""
    directory = transfer.directory(cfg["components"])
    transfer.sweep(directory)
    if order["what"] == "keys":
        return transfer.expect(part.path(cfg["conf_dir"]), directory, order)
    if order.get("spares_etcd"):
        room.require(cfg["components"], directory, order["room"])
    suffix = {"snapshot": ".gz", "encryption": drill.ENCRYPTION}[order["what"]]
    return transfer.expect(transfer.snapshot_path(cfg["components"], order) + suffix, directory, order)


def offer(cfg: ControllerConfig, order: Order) -> dict[str, Any]:
    """Offer the scheduled backup ``file``."""
    return transfer.offer(os.path.join(cfg["backups"]["directory"], os.path.basename(order["file"])))


def proven(cfg: ControllerConfig, order: Order) -> dict[str, Any]:
    scheduled.record_proof(cfg, order["file"], order["made"], order["at"])
    return {}


def publish(cfg: ControllerConfig, order: Order) -> dict[str, Any]:
    """Store the state of the master's scheduled ``tasks``, for health and metrics."""
    scheduled.record_master(cfg, order["tasks"])
    return {}


STEPS: dict[str, Handler[Components]] = {
    **{step: getattr(restoration, step) for step in RESTORE},
    **{"save": save, "clear": clear, "discard": discard, "drill": drill.run, "extract": extraction.offer},
}
WITH_CONFIG: dict[str, Handler[ControllerConfig]] = {"expect": expect, "offer": offer, "proven": proven, "publish": publish}
WINDOWS: dict[str, Handler[Job]] = {"give": transfer.give, "take": transfer.take}


def _save_own(component: Component, path: str) -> None:
    """
    Make a snapshot of the data that this controller's member has, with a quorum or without.

    A member that was started without one does not respond; it is stopped for the copy, and so has written all that it has.
    """
    directory, is_running = f"{component['settings']['data-dir']}/member", bool(processes.of_unit("etcd").pid)
    if is_running:
        try:
            snapshot.save(component, path)
            return
        except snapshot.Unanswered as exc:
            log_ignored(exc)
            processes.systemctl("stop", "etcd.service")
    try:
        if not os.path.exists(f"{directory}/snap/db"):
            raise FormulaError(f"there are no data of a member in {directory}")
        snapshot.of_files(directory, path)
    finally:
        if is_running:
            processes.systemctl("start", "--no-block", "etcd.service")

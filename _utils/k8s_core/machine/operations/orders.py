"""This module has a controller's steps in a backup or a transfer. Each can be repeated."""

import contextlib
import fcntl
import os
import re
from collections.abc import Iterator, Sequence
from typing import cast

from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, log_ignored, suppress
from k8s_core.machine.backup import packing, part, room, source, transfer
from k8s_core.machine.clients import etcdctl
from k8s_core.machine.cluster import encrypted
from k8s_core.machine.etcd import exchange, members, snapshot
from k8s_core.machine.generation import disk
from k8s_core.machine.operations import drill
from k8s_core.machine.rehearsal import stamps
from k8s_core.model.backups.results import PartReceiver, Payload, Receiver, SavedSnapshot, Scan
from k8s_core.model.config.schema import API
from k8s_core.model.config.types import Component, Components, ControllerConfig
from k8s_core.model.util.job import Job
from k8s_core.system import backups, files, mounts, pillar, processes

NAME = re.compile(r"\d{8}T\d{6}Z")
PART = "0" * 16  # in place of a checksum: each sealing of the part gives other bytes, so its transfer is never resumed
LOCK = "/run/kubernetes-backup.lock"


@contextlib.contextmanager
def exclusive(name: str | None = None, flushes: bool = True) -> Iterator[None]:
    """
    Hold the lock for one step of the backup or restore ``name``, and flush what the step has written.

    Files in transit need no flush: their checksum protects them, and it would take as long as their transfer.
    """
    if name is not None and not NAME.fullmatch(name):
        raise FormulaError(f"{name} is not the name of a backup")
    with open(LOCK, "w", encoding="ascii") as lock:  # a step that the master no longer waits for finishes first
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
        if flushes:
            files.flush(mounts.disks())


def save(
    components: Components, name: str, own: bool = False, former: str = "", quorum: bool = False, scan: Scan = "always"
) -> SavedSnapshot:
    """
    Make a snapshot ready to be fetched: of the cluster, or of the data that only this controller's member has (``own``), or had
    before a restore (``former``: its name). With ``quorum``, only a member of the cluster's quorum will do.
    """
    path = transfer.snapshot_path(components, name)
    transfer.sweep(os.path.dirname(path))
    if former or own:
        if not former:
            _save_own(members.managed(components), path)
        elif directory := exchange.former(members.managed(components), former):
            snapshot.of_files(directory, path)
        else:
            raise FormulaError(f"there are no data from before the restore {former}")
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
        facts = source.save_compared(clients[0], path, neighbours, quorum, scan)
    binaries = {unit: disk.binary(component["home"]) for unit, component in components.items()}
    with suppress(CommandExecutionError, KeyError):  # names of keys only; the pillar may be ahead of a rotation
        facts["encryption"] = encrypted.configured(components[API])
    installed = {unit: binary._asdict() for unit, binary in binaries.items() if binary}
    files.write(f"{path}.gz.sha256", facts["sha256"])
    return cast(SavedSnapshot, {**facts, **transfer.offer(f"{path}.gz", facts["sha256"]), "binaries": installed})


def clear(components: Components, name: str, sha256s: Sequence[str] = ()) -> None:
    """Remove the snapshot that was made or received under this name, and what has arrived of the files with these checksums."""
    for sha256 in sha256s:
        transfer.clear(transfer.partial_path(transfer.directory(components), sha256))
    transfer.clear(transfer.snapshot_path(components, name))


def expect(cfg: ControllerConfig, what: Payload, name: str, size: int, sha256: str, needed: int, spares_etcd: bool) -> Receiver:
    """Prepare to receive a file that takes ``needed`` bytes here. With ``spares_etcd``, it must leave etcd's reserve free."""
    with exclusive(name, flushes=False):
        directory = transfer.directory(cfg["components"])
        transfer.sweep(directory)
        if spares_etcd:
            room.require(cfg["components"], directory, needed)
        suffix = ".gz" if what == "snapshot" else drill.ENCRYPTION
        return transfer.expect(transfer.snapshot_path(cfg["components"], name) + suffix, directory, size, sha256, needed)


def expect_part(job: Job, receivers: Sequence[str], needed: int) -> PartReceiver:
    """Report the encryption that the master's part of backups has to describe. The ``receivers`` make room for that part."""
    cfg, encryption = pillar.valid(job, fresh=True), None
    with suppress(CommandExecutionError, OSError, KeyError):  # the master then describes the declared one
        encryption = encrypted.report(cfg)
    if job.opts["id"] not in receivers:
        return {"receiver": None, "encryption": encryption}
    with exclusive(flushes=False):
        directory = transfer.directory(cfg["components"])
        transfer.sweep(directory)
        path, target = transfer.partial_path(directory, PART), part.path(cfg["conf_dir"])
        backups.require_room(directory, needed, "the transfer")
        receiver = Receiver(offset=0, path=path, target=target, public=transfer.public_key())
    return {"receiver": receiver, "encryption": encryption}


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

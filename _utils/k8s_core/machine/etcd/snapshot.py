"""Take snapshots of etcd's data: a copy for a rehearsal, and one to keep from before an upgrade."""

import contextlib
import glob
import hashlib
import json
import os
import shutil
import stat
import tempfile
import time
from collections.abc import Callable, Iterator
from typing import IO, Any

from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError
from k8s_core.machine.clients import etcdctl
from k8s_core.model.backups import backup
from k8s_core.model.config.types import Component
from k8s_core.model.util import clock, messages
from k8s_core.model.util.units import MIB
from k8s_core.system import files, run

DRAFT, PLACE = "snapshot.db", ".snapshot-"  # while it is written: its name, and how that of its directory begins
KEPT = f"etcd-{backup.ANY_STAMP}-before-*.db"
ALL_S = 300  # for a program that reads or writes all of the data
ROOM = 2.2  # the snapshot, and what is restored from it
ROOM_MOVED, LOG_MIB = 1.1, 192  # for a rehearsal, which frees the one as it writes the other; and a new etcd's log
ELSEWHERE = (
    "A rehearsal's copy of the data may use half of the available memory. For more room, put it in a directory on a disk "
    "(kubernetes_controller:rollout:rehearsal:directory)."
)


class Unanswered(FormulaError):
    """etcd gave no complete snapshot. The message says what to do."""


def save(
    component: Component,
    target: str,
    max_mib: int | None = None,
    directory: str | None = None,
    verified: bool = False,
    server: str = "",
    beside: Callable[[IO[bytes]], contextlib.AbstractContextManager[object]] = contextlib.nullcontext,
) -> str:
    """
    Save a snapshot as root's file ``target``, in an existing directory, and return that path.

    It comes from ``server``, or else from any member, this controller's first. With ``directory``, it has the data that this
    prepared generation will read. ``max_mib`` limits the copy for a rehearsal. Unless it is ``verified``, damage shows only in a
    restore. ``beside`` is entered while etcdctl runs, with the file that it writes.

    Raises FormulaError if the data are too large, Unanswered if etcd gives no snapshot, and etcdctl.PermissionDenied.
    """
    access, reason = etcdctl.environment(component, directory), "no etcd server is declared"
    for url in [server] if server else etcdctl.own_first(component, access):
        member = etcdctl.at(access, url)
        account = etcdctl.reader(member)
        try:
            _refuse_too_large(int(etcdctl.status(component, member)["dbSize"]) / MIB, os.path.dirname(target), max_mib)
            with _place(target, account) as place:
                command = ["snapshot", "save", DRAFT]
                with _growing(place, account) as file, beside(file):
                    etcdctl.ask(component, command, member, timeout_s=ALL_S, within="system.slice", directory=place)
                if verified:
                    _verify(component, target, place, account)
                _take_over(place, target)
            return target
        except etcdctl.PermissionDenied:
            raise
        except etcdctl.EtcdError as exc:
            reason = exc.reason
    raise Unanswered(f"Cannot take a snapshot of etcd: {reason.rstrip('.')}. {etcdctl.MUST_ANSWER}")


def keep(component: Component, label: str) -> str | None:
    """
    Save and verify a snapshot with ``label`` in its name, and prune the oldest. Returns its path; None if the pillar keeps none.

    Raises FormulaError if it fails: nothing is upgraded without one.
    """
    directory, number = component["snapshots"]["directory"], component["snapshots"]["keep"]
    override = messages.override({"snapshots": {"keep": 0}})
    if not number:
        return None
    try:
        os.makedirs(directory, mode=0o700, exist_ok=True)
    except OSError as exc:
        error = f"{directory}: {exc.strerror} (kubernetes_controller:rollout:snapshots:directory). {override}"
        raise FormulaError(error) from exc
    for leftover in glob.glob(f"{glob.escape(directory)}/{PLACE}{KEPT}*"):  # of a killed run: the restart lock has one holder
        shutil.rmtree(leftover, ignore_errors=True)
    target = f"{directory}/etcd-{clock.compact(time.time())}-before-{label}.db"
    try:
        save(component, target, verified=True)
    except Unanswered:
        raise
    except CommandExecutionError as exc:
        raise FormulaError(f"{str(exc).rstrip('.')}. {override}") from exc
    files.sync(target)
    files.sync(directory)
    for stale in sorted(glob.glob(f"{glob.escape(directory)}/{KEPT}"))[:-number]:
        os.unlink(stale)
    return target


def of_files(directory: str, target: str) -> None:
    """Make a snapshot of a stopped member from its directory ``member``. Like etcd's own, it ends with the data's SHA-256."""
    total, source = hashlib.sha256(), os.path.join(directory, "snap/db")
    _refuse_too_large(os.path.getsize(source) / MIB, os.path.dirname(target), None)
    with open(source, "rb") as data, open(target, "wb", opener=files.private) as copy:
        while piece := data.read(MIB):
            total.update(piece)
            copy.write(piece)
        copy.write(total.digest())


def facts(component: Component, path: str) -> dict[str, Any]:
    """
    Return what ``etcdutl`` says of a snapshot, or of the file ``db`` of a member that does not run: ``revision``, ``totalKey``,
    ``totalSize`` and ``hash``. Raises system.run.ProgramError if the file is damaged.
    """
    directory, name = os.path.split(path)
    owner = os.stat(directory)
    if owner.st_uid:  # a member's own, which it can read itself
        return _status(component, name, directory, run.Credentials(owner.st_uid, owner.st_gid))
    with _lent(path, run.NOBODY) as place:
        return _status(component, DRAFT, place, run.NOBODY)


def restore(component: Component, path: str, flags: dict[str, str], account: run.Credentials) -> None:
    """Verify and restore a snapshot as ``account``, with etcdutl ``flags`` ("" for a switch). Raises system.run.ProgramError."""
    arguments = [f"--{flag}={value}" if value else f"--{flag}" for flag, value in flags.items()]
    with _lent(path, account) as place:
        _of_all_data([etcdutl(component), "snapshot", "restore", DRAFT, *arguments], place, account)


def etcdutl(component: Component) -> str:
    return os.path.join(os.path.dirname(component["etcdctl"]), "etcdutl")


def _refuse_too_large(size: float, directory: str, max_mib: int | None) -> None:
    free = shutil.disk_usage(directory).free / MIB
    if max_mib is not None and size > max_mib:
        raise FormulaError(
            f"etcd holds {size:.0f} MiB, more than kubernetes_controller:rollout:rehearsal:max_mib ({max_mib}). Raise it, or "
            "rehearse without a copy: kubernetes_controller:rollout:rehearsal:data: empty."
        )
    if free < (ROOM * size + 64 if max_mib is None else ROOM_MOVED * size + LOG_MIB):
        error = f"{directory} has {free:.0f} MiB free, too little for a copy of etcd's {size:.0f} MiB."
        raise FormulaError(error if max_mib is None else f"{error} {ELSEWHERE}")


@contextlib.contextmanager
def _place(target: str, account: run.Credentials) -> Iterator[str]:
    """Make a directory beside ``target`` in which etcd's tools can write with the rights of an account; it goes at the end."""
    directory, name = os.path.split(target)
    with tempfile.TemporaryDirectory(prefix=f"{PLACE}{name}-", dir=directory, ignore_cleanup_errors=True) as place:
        os.chown(place, *account)
        yield place


@contextlib.contextmanager
def _growing(place: str, account: run.Credentials) -> Iterator[IO[bytes]]:
    """Create the file that etcdctl fills and then renames (go.etcd.io/etcd, client/v3/snapshot), and yield it for reading."""
    with open(f"{place}/{DRAFT}.part", "x+b", buffering=0, opener=files.private) as file:
        os.fchown(file.fileno(), *account)
        yield file


@contextlib.contextmanager
def _lent(path: str, account: run.Credentials) -> Iterator[str]:
    """Let an account read a file of root's, by the name DRAFT in a directory of its own; afterwards it is root's alone again."""
    with _place(path, account) as place:
        os.link(path, f"{place}/{DRAFT}", follow_symlinks=False)
        os.chown(path, -1, account.group)
        os.chmod(path, 0o640)
        try:
            yield place
        finally:
            os.chmod(path, 0o600)
            os.chown(path, -1, os.getegid())


def _take_over(place: str, target: str) -> None:
    """Give the saved file to root, and put it in its place; a link, or a file with a second name, is refused."""
    handle = os.open(f"{place}/{DRAFT}", os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
    try:
        saved = os.fstat(handle)
        if not stat.S_ISREG(saved.st_mode) or saved.st_nlink != 1:
            raise FormulaError(f"{target}: the snapshot is a link, or not a regular file")
        os.fchown(handle, os.geteuid(), os.getegid())
        os.fchmod(handle, 0o600)
        os.replace(f"{place}/{DRAFT}", target)
        if os.lstat(target).st_ino != saved.st_ino:
            os.unlink(target)
            raise FormulaError(f"{target}: the snapshot was replaced by another file while it was saved")
    finally:
        os.close(handle)


def _verify(component: Component, path: str, place: str, account: run.Credentials) -> None:
    """Raise Unanswered unless the snapshot for ``path`` is whole and has something in it."""
    reason = "it is empty"
    try:
        if _status(component, DRAFT, place, account).get("totalKey"):
            return
    except run.CutOff as exc:
        raise Unanswered(f"{path} could not be verified: {exc.reason}. Run this again.") from exc
    except run.ProgramError as exc:
        reason = exc.reason
    raise Unanswered(
        f"{path} is not a good snapshot: {reason.strip().rstrip('.')}. The data of this cluster may be damaged: compare its "
        "members (`salt CONTROLLER k8s_etcd.members`) before anything else."
    )


def _status(component: Component, name: str, place: str, account: run.Credentials) -> dict[str, Any]:
    return dict(json.loads(_of_all_data([etcdutl(component), "snapshot", "status", name, "--write-out=json"], place, account)))


def _of_all_data(command: list[str], place: str, account: run.Credentials) -> str:
    """Run a program that reads or writes all of the data in the directory ``place``, and return what it prints."""
    return run.output(run.program(command, timeout_s=ALL_S, within="system.slice", account=account, directory=place))

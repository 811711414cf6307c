"""
Replace the data of this controller's etcd member. The old data are moved aside, and never deleted.

They go beside the data directory, so that a move is a rename, or inside it if it is a mount. A note records the progress, so an
interrupted run resumes.
"""

import os
import shutil
import stat
import time

from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.etcd import hold, snapshot
from k8s_core.machine.generation import belongings, owners
from k8s_core.model.backups import restore
from k8s_core.model.config.types import Component
from k8s_core.system import files, run

BEFORE, READY, EMPTY = "before", "restored", "empty"
MADE = "made"  # etcdutl wants to make the directories itself, and has one of its own for that


def former(etcd: Component, name: str) -> str | None:
    """Return the directory ``member`` that a restore moved aside, or None."""
    directory = os.path.join(kept(etcd, name), "member")
    return directory if os.path.exists(f"{directory}/snap/db") else None


def kept(etcd: Component, name: str) -> str:
    """Return the directory to which a restore moves the present data."""
    return files.aside(etcd["settings"]["data-dir"], f"{BEFORE}-{name}")


def prepare(etcd: Component, path: str, name: str, bump: int, token: str) -> None:
    """
    Restore the member's new data from a snapshot, beside the present ones.

    ``bump`` revisions are added, so that watches notice. ``token`` is the same for all members; a new one makes another cluster,
    which no member with old data can join.
    """
    places = _places(etcd)
    for place in places.values():
        owners.make(place, "0700")
    account = _account(etcd, places["data-dir"])
    for place in places.values():
        ready = files.aside(place, f"{READY}-{name}")
        shutil.rmtree(ready, ignore_errors=True)
        os.mkdir(ready, 0o700)
        os.chown(ready, *account)
    flags = {flag: etcd["first_start"][flag] for flag in ("initial-cluster", "initial-advertise-peer-urls")}
    flags |= {flag: os.path.join(files.aside(place, f"{READY}-{name}"), MADE) for flag, place in places.items()}
    flags |= {"name": etcd["settings"]["name"], "initial-cluster-token": token, "bump-revision": str(bump), "mark-compacted": ""}
    try:
        snapshot.restore(etcd, path, flags, account)
        for place in places.values() if account == run.NOBODY else ():
            _take_over(files.aside(place, f"{READY}-{name}"))
        files.flush(places.values())
    except (CommandExecutionError, OSError):  # no free space, for instance
        discard(etcd, name)
        raise
    hold.note(etcd, name, step="ready", held=False, members=len(etcd["neighbours"]) + 1)


def exchange(etcd: Component, name: str) -> bool:
    """
    Move the present data aside, and those that ``prepare`` made in their place, while etcd does not run. Returns whether
    anything was left to do.
    """
    step, places = hold.noted(etcd, name).get("step"), _places(etcd).values()
    if step == "in":
        return False
    if step not in ("ready", "aside"):
        raise FormulaError(f"there are no data of the restore {name} on this controller")
    if step == "ready":
        for place in places:
            _move(place, files.aside(place, f"{BEFORE}-{name}"), place)
        hold.note(etcd, name, step="aside")
    for place in places:
        _move(os.path.join(files.aside(place, f"{READY}-{name}"), MADE), place, place)
        shutil.rmtree(files.aside(place, f"{READY}-{name}"), ignore_errors=True)
    hold.note(etcd, name, step="in", alarms=True)
    return True


def roll_back(etcd: Component, name: str) -> None:
    """Undo as much of ``exchange`` as was done, while etcd does not run. What was in the data's place is kept, too."""
    step, places = hold.note(etcd, name, rollback=True, held=True).get("step"), _places(etcd).values()
    if step in (restore.ASIDE, restore.IN):
        for place in places:
            _move(place, files.aside(place, f"{READY}-{name}-abandoned"), place)
        hold.note(etcd, name, step=restore.OUT, alarms=False)
    for place in places:
        before = files.aside(place, f"{BEFORE}-{name}")
        if os.path.isdir(before):
            _move(before, place, place)
            os.rmdir(before)
    hold.note(etcd, name, step=restore.BACK)


def is_touched(etcd: Component, name: str) -> bool:
    """Tell whether ``exchange`` has begun. It moves the data before it notes that."""
    moved = any(os.path.isdir(files.aside(place, f"{BEFORE}-{name}")) for place in _places(etcd).values())
    return moved or hold.noted(etcd, name).get("step") in (restore.ASIDE, restore.IN, restore.OUT)


def discard(etcd: Component, name: str) -> None:
    """Remove the data that ``prepare`` made."""
    for place in _places(etcd).values():
        shutil.rmtree(files.aside(place, f"{READY}-{name}"), ignore_errors=True)


def move_aside(etcd: Component, name: str) -> list[str]:
    """Move the present data aside while etcd does not run, and return where they are."""
    targets = {place: files.aside(place, f"{BEFORE}-{name}") for place in _places(etcd).values() if os.path.isdir(place)}
    for place, target in targets.items():
        # A member that joins deletes its wal-dir with all that is in it.
        _move(place, target, place, whole=place == _places(etcd).get("wal-dir") and not os.path.ismount(place))
    return list(targets.values())


def _places(etcd: Component) -> dict[str, str]:
    """Return {flag: directory} of the directories that have the member's data."""
    directories = {flag: etcd["settings"].get(flag) for flag in ("data-dir", "wal-dir")}
    return {flag: os.path.realpath(place) for flag, place in directories.items() if place}


def _move(source: str, target: str, place: str, whole: bool = False) -> None:
    """
    Move the entries of a directory within its file system. Unless ``whole``, only etcd's own leave the data's ``place``.

    If the controller was powered off in the middle of an exchange, systemd has started etcd where no data were. It exited, but
    left a directory in the data's place, which goes out of the way.
    """
    owners.make(target, "0700")
    for entry in sorted(os.listdir(source)) if os.path.isdir(source) else ():  # it is gone when all was moved
        if whole or source != place or entry == "member" or belongings.WAL_FILE.fullmatch(entry):
            if os.path.lexists(os.path.join(target, entry)):
                os.rename(os.path.join(place, entry), files.aside(place, f"{EMPTY}-{entry}-{time.time_ns()}"))
            if os.path.lexists(os.path.join(source, entry)):
                os.rename(os.path.join(source, entry), os.path.join(target, entry))
    for directory in filter(os.path.isdir, (source, target)):
        files.sync(directory)


def _account(etcd: Component, place: str) -> run.Credentials:
    """Return the owner of a data directory. On a bare machine this is etcd's account, or nobody if it does not exist yet."""
    status = os.stat(place)
    if status.st_uid:
        return run.Credentials(status.st_uid, status.st_gid)
    with suppress(CommandExecutionError):
        return run.Credentials(*owners.ids(owners.Account(etcd["user"], etcd["group"])))
    return run.NOBODY


def _take_over(made: str) -> None:
    """Give root the files of nobody; the first rollout gives them to etcd's account. Links stay as they are."""
    for _, directories, names, handle in os.fwalk(made):
        os.chown(handle, 0, 0)
        for name in (*directories, *names):
            if not stat.S_ISLNK(os.stat(name, dir_fd=handle, follow_symlinks=False).st_mode):
                os.chown(name, 0, 0, dir_fd=handle, follow_symlinks=False)

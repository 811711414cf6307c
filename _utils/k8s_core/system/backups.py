"""Manage a directory with backups, on the master or on a controller. Both write and prune by these functions."""

import contextlib
import glob
import json
import os
import shutil
import time
from collections.abc import Iterator, Mapping, Sequence

from k8s_core.errors import FormulaError, suppress
from k8s_core.model.backups import backup
from k8s_core.model.backups.backup import ArchivedFile, BackupNote, Listing
from k8s_core.model.util.units import MIB
from k8s_core.system import age, archives, files, waiting

MAX_NOTE_BYTES = 4096


def scan(directory: str) -> Listing:
    sizes = {}
    for name in filter(backup.is_ours, os.listdir(directory) if os.path.isdir(directory) else ()):
        with suppress(FileNotFoundError):  # it has just expired
            sizes[name] = os.path.getsize(os.path.join(directory, name))
    small = [name for name, size in sizes.items() if name.endswith((backup.INDEX, backup.PROOF)) and size < MAX_NOTE_BYTES]
    return {"sizes": sizes, "notes": {name: files.text(os.path.join(directory, name)) for name in small}}


def new_stamp(directory: str) -> str:
    """Return the present time as names have it. It waits for a second of which the directory has no backup."""
    for _ in waiting.repeatedly(0.2):
        stamp = time.strftime(backup.STAMP, time.gmtime())
        if not glob.glob(f"{glob.escape(directory)}/*-{stamp}.*"):
            break
    return stamp


def path_of(directory: str, stamp: str, members: Mapping[str, ArchivedFile], recipients: Sequence[str]) -> str:
    """Return the path of a new backup. Without ``members``, the backup is the compressed snapshot alone."""
    name = f"kubernetes-{stamp}.tar" if members else f"etcd-{stamp}.db.gz"
    return os.path.join(directory, name + (".age" if recipients else ""))


@contextlib.contextmanager
def storing(
    path: str, size: int, members: Mapping[str, ArchivedFile], recipients: Sequence[str], note: BackupNote
) -> Iterator[archives.Write]:
    """
    Yield a function that takes the ``size`` bytes of the compressed snapshot, and archives, encrypts and writes them at once.

    The backup gets its name and its note only if the block succeeds, and both are then flushed to disk.
    """
    try:
        with (
            open(f"{path}.part", "xb", opener=files.private) as file,
            age.encrypting(recipients, file) if recipients else contextlib.nullcontext(file) as stream,
        ):
            write = files.flushing(file, stream.write)
            with archives.ending_with(write, members, backup.SNAPSHOT, size) if members else contextlib.nullcontext():
                yield write
        files.move(f"{path}.part", path)
    finally:
        files.remove(f"{path}.part")
    directory, name = os.path.split(path)
    index = os.path.join(directory, name.partition(".")[0] + backup.INDEX)
    files.write(index, json.dumps({**note, "size": os.path.getsize(path)}) + "\n")


def store(
    directory: str, stamp: str, snapshot: str, members: Mapping[str, ArchivedFile], recipients: Sequence[str], note: BackupNote
) -> str:
    """Write a backup with the compressed snapshot at the path ``snapshot``, as ``storing`` does. Return the backup's path."""
    path = path_of(directory, stamp, members, recipients)
    with open(snapshot, "rb") as source, storing(path, os.path.getsize(snapshot), members, recipients, note) as write:
        while block := source.read(MIB):
            write(block)
    return path


def prune(path: str, keep: int) -> list[str]:
    """Delete what the new backup at ``path`` expires in its directory, and return a sentence on that, if anything."""
    directory, file = os.path.split(path)
    expired = backup.expired(scan(directory), keep, file.partition(".")[0])
    for name in expired:
        files.remove(os.path.join(directory, name))
    return backup.describe_pruned(directory, expired)


def require_room(directory: str, needed: int, purpose: str) -> None:
    """Raise FormulaError unless ``needed`` bytes and a reserve fit on the disk of a directory."""
    free = shutil.disk_usage(directory).free
    if free < needed + backup.RESERVE:
        raise FormulaError(
            f"{directory} has {backup.size(free)} free, and {purpose} needs {backup.size(needed + backup.RESERVE)}. "
            "Free disk space there, and run this again."
        )

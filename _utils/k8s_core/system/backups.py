"""Manage a directory with backups, on the master or on a controller. Both write and prune by these functions."""

import contextlib
import glob
import json
import os
import shutil
import time
from collections.abc import Mapping, Sequence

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


def store(
    directory: str, stamp: str, snapshot: str, members: Mapping[str, ArchivedFile], recipients: Sequence[str], note: BackupNote
) -> str:
    """
    Write a backup and its note, flush both to disk, and return the backup's path.

    ``snapshot`` is the path of the compressed snapshot. Without ``members``, the backup is that file alone.
    """
    name = f"kubernetes-{stamp}" if members else f"etcd-{stamp}"
    path = os.path.join(directory, name + (".tar" if members else ".db.gz"))
    if recipients:
        path += ".age"
    try:
        with (
            open(f"{path}.part", "xb", opener=files.private) as file,
            age.encrypting(recipients, file) if recipients else contextlib.nullcontext(file) as stream,
        ):
            if members:
                with archives.writing(stream) as archive:
                    archives.add(archive, members)
                    archive.add(snapshot, backup.SNAPSHOT)
            else:
                with open(snapshot, "rb") as source:
                    shutil.copyfileobj(source, stream, MIB)
        files.move(f"{path}.part", path)
    finally:
        files.remove(f"{path}.part")
    files.write(os.path.join(directory, name + backup.INDEX), json.dumps({**note, "size": os.path.getsize(path)}) + "\n")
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

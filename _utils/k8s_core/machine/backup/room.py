"""Keep backups from filling the disk of this controller's etcd member, which would stop it."""

import os
import shutil

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.generation import disk
from k8s_core.model.backups import backup
from k8s_core.model.backups.backup import SnapshotSource
from k8s_core.model.config.types import Components
from k8s_core.model.util.units import MIB
from k8s_core.system import backups, files

# Beside room for the database to double, or to be defragmented: for etcd's log, and for a small database to grow more than that.
SPARE = 1024 * MIB
COPIES = 2  # of the data while a backup is taken: the snapshot, and what is made of it


def make(components: Components, directory: str, source: SnapshotSource) -> list[str]:
    """
    Delete the oldest backups in a directory if a new one needs their room, and return a sentence on that.

    Raises FormulaError, and deletes nothing, if that would not be enough.
    """
    shortfall = _needed(components, directory) - shutil.disk_usage(directory).free
    expendable = backup.expendable(backups.scan(directory), source, shortfall) if shortfall > 0 else []
    if not expendable:  # otherwise the disk may still count what was just deleted
        require(components, directory)
    for name in expendable:
        files.remove(os.path.join(directory, name))
    return [f"To make room: {text}" for text in backup.describe_pruned(directory, expendable)]


def require(components: Components, directory: str, size: int | None = None) -> None:
    """Raise FormulaError unless ``size`` bytes, by default a new snapshot, fit into a directory beside etcd's reserve."""
    needed, free = _needed(components, directory, size), shutil.disk_usage(directory).free
    if free < needed:
        raise FormulaError(
            f"{directory} has {backup.size(free)} free, but {backup.size(needed)} are needed, of which "
            f"{backup.size(_reserve(components, directory))} are kept free for etcd. Free disk space there, or use another disk."
        )


def _needed(components: Components, directory: str, size: int | None = None) -> int:
    return (COPIES * _database_size(components) if size is None else size) + _reserve(components, directory)


def _reserve(components: Components, directory: str) -> int:
    """Return how many bytes must stay free on the disk of a directory."""
    flags, device = _flags(components), os.stat(directory).st_dev
    places = [place for flag in ("data-dir", "wal-dir") if os.path.isdir(place := flags.get(flag) or "")]
    is_shared = any(os.stat(place).st_dev == device for place in places)
    return _database_size(components) + SPARE if is_shared else backup.RESERVE


def _database_size(components: Components) -> int:
    """Return the size of the member's database; 0 without a member. The snapshot itself checks that it fits."""
    with suppress(KeyError, OSError):
        return os.path.getsize(f"{_flags(components)['data-dir']}/member/snap/db")
    return 0


def _flags(components: Components) -> dict[str, str]:
    return dict(disk.flags(components["etcd"]["home"])) if "etcd" in components else {}

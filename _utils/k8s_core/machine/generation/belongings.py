"""Tell a component's own files from what others keep in its directories. Only its own ever change their owner or mode."""

import os
import re
import stat
from collections.abc import Collection, Iterator
from typing import NamedTuple

from k8s_core.errors import log_ignored, suppress
from k8s_core.model.config.schema import listed
from k8s_core.model.config.types import Settings
from k8s_core.model.util.paths import holds
from k8s_core.system import namespaces

LOST_AND_FOUND = "lost+found"
WAL_FILE = re.compile(r"[0-9a-f-]+\.(wal(\.broken)?|tmp)")
LOG_FLAGS = ("audit-log-path", "log-outputs")


class DirectoryEntry(NamedTuple):
    path: str
    status: os.stat_result
    parent: int  # a descriptor of its directory, valid until the next entry


class Belongings:
    """A component owns what its ``flags`` name, its rotated logs, and the files of its ``users``, unless that is root."""

    def __init__(self, flags: Settings, users: Collection[int] = ()) -> None:
        paths = {
            flag: [_resolve(flag, path) for part in listed(value) for path in str(part).split(",") if path.startswith("/")]
            for flag, value in flags.items()
        }
        self._users = {*users} - {0}
        self._named = {path for named in paths.values() for path in named}
        self._members = [f"{path}/member" for path in paths.get("data-dir", ())]
        self._wal_directories = paths.get("wal-dir", [])
        self._rotations = [_rotation(path) for flag in LOG_FLAGS for path in paths.get(flag, ())]

    def needs(self, path: str) -> bool:
        """Tell whether the component cannot work without a path."""
        directory, name = os.path.split(path)
        is_wal = directory in self._wal_directories and bool(WAL_FILE.fullmatch(name))
        return is_wal or path in self._named or any(holds(member, path) for member in self._members)

    def includes(self, path: str, status: os.stat_result) -> bool:
        return self.needs(path) or status.st_uid in self._users or any(pattern.fullmatch(path) for pattern in self._rotations)

    def walk(self, directory: str) -> Iterator[DirectoryEntry]:
        """
        Yield the component's files and directories below a directory, parents first.

        Links and hard-linked files are left out, because they may be anybody's. So are mounts that it does not need.
        """
        if is_foreign_link(directory) or not os.path.isdir(directory):
            return
        mounts = {mount.point for mount in namespaces.table()}
        for top, directories, names, handle in os.fwalk(os.path.realpath(directory)):
            followed = set()
            for name in sorted({*directories, *names} - {LOST_AND_FOUND}):
                path = os.path.join(top, name)
                try:
                    status = os.stat(name, dir_fd=handle, follow_symlinks=False)
                except FileNotFoundError as exc:  # the component is running
                    log_ignored(exc)
                    continue
                is_plain = stat.S_ISDIR(status.st_mode) or (stat.S_ISREG(status.st_mode) and status.st_nlink == 1)
                if is_own := is_plain and (self.needs(path) if path in mounts else self.includes(path, status)):
                    yield DirectoryEntry(path, status, handle)
                if is_own or self._is_on_the_way(path):
                    followed.add(name)
            directories[:] = [name for name in directories if name in followed]

    def others(self, directory: str) -> dict[str, os.stat_result]:
        """Return the entries of a directory that are not the component's, by path."""
        entries = {}
        for entry in os.scandir(os.path.realpath(directory)) if os.path.isdir(directory) else ():
            with suppress(FileNotFoundError):
                status = entry.stat(follow_symlinks=False)
                if entry.name != LOST_AND_FOUND and not self.includes(entry.path, status) and not self._is_on_the_way(entry.path):
                    entries[entry.path] = status
        return entries

    def _is_on_the_way(self, path: str) -> bool:
        return any(holds(path, named) for named in self._named)


def is_foreign_link(path: str) -> bool:
    """Tell whether this is a link that root did not make: a component may have, and it may lead anywhere."""
    return os.path.islink(path) and os.lstat(path).st_uid != 0


def _resolve(flag: str, path: str) -> str:
    """Resolve the links in a flag's directory. A link in the place of a file may be the component's, and lead to any file."""
    directory, name = (path, "") if flag.endswith("-dir") else os.path.split(path)
    return os.path.join(os.path.realpath(directory), name).rstrip("/")


def _rotation(log: str) -> re.Pattern[str]:
    """Return a pattern for the names that the component itself or logrotate gives to a rotated log."""
    stem, extension = map(re.escape, os.path.splitext(log))
    return re.compile(rf"{stem}(-\d[\dT.-]*{extension}|{extension}[.-]\d[\d-]*)(\.(gz|xz|bz2|zst))?")

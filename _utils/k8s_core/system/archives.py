"""Write and read the tar archives of backups."""

import contextlib
import io
import os
import tarfile
import time
from collections.abc import Collection, Iterator, Mapping
from typing import IO

from k8s_core.model.backups.backup import ArchivedFile
from k8s_core.model.util.units import MIB
from k8s_core.system import files
from k8s_core.system.pki import tree


@contextlib.contextmanager
def writing(stream: IO[bytes]) -> Iterator[tarfile.TarFile]:
    with tarfile.open(fileobj=stream, mode="w|", bufsize=MIB) as archive:
        vars(archive)["copybufsize"] = MIB  # an argument that the types of tarfile.open lack
        yield archive


def add(archive: tarfile.TarFile, members: Mapping[str, ArchivedFile]) -> None:
    """Add files, and the directories above them, which only their owner may enter."""
    directories: set[str] = set()
    for path, file in members.items():
        parts = path.split("/")
        for directory in ["/".join(parts[:depth]) for depth in range(1, len(parts))]:
            if directory not in directories:
                directories.add(directory)
                archive.addfile(_entry(directory, 0o700, 0, tarfile.DIRTYPE))
        archive.addfile(_entry(path, file.mode, len(file.data)), io.BytesIO(file.data))


def text(content: str) -> ArchivedFile:
    return ArchivedFile(0o600, content.encode())


def read_directory(directory: str, excluded: Collection[str] = ()) -> dict[str, ArchivedFile]:
    """Return a cluster's own files in its directory, with what links lead to: a link would lead nowhere on a new master."""
    members = {}
    for path in tree.own_files(directory, strict=True, excluded=excluded):
        if not os.path.basename(path).startswith(files.SCRATCH):
            with open(os.path.join(directory, path), "rb") as file:
                members[path] = ArchivedFile(os.fstat(file.fileno()).st_mode & 0o777, file.read())
    return members


def write_directory(directory: str, members: Mapping[str, ArchivedFile]) -> None:
    for inner, file in members.items():
        path = directory
        for part in ["", *inner.split("/")[:-1]]:
            os.makedirs(path := os.path.join(path, part), mode=0o700, exist_ok=True)
        files.write(os.path.join(directory, inner), file.data.decode(errors="surrogateescape"), mode=f"{file.mode:04o}")


def _entry(name: str, mode: int, size: int, kind: bytes = tarfile.REGTYPE) -> tarfile.TarInfo:
    entry = tarfile.TarInfo(name)
    entry.size, entry.mode, entry.mtime, entry.type = size, mode, int(time.time()), kind
    return entry

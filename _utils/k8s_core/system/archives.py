"""Write and read the tar archives of backups."""

import contextlib
import os
import tarfile
import time
from collections.abc import Callable, Collection, Iterator, Mapping

from k8s_core.model.backups.backup import ArchivedFile
from k8s_core.system import files
from k8s_core.system.pki import tree

Write = Callable[[bytes], object]


def pack(members: Mapping[str, ArchivedFile]) -> bytes:
    """Return an archive of these files."""
    entries = _entries(members)
    return entries + _end(len(entries))


@contextlib.contextmanager
def ending_with(write: Write, members: Mapping[str, ArchivedFile], name: str, size: int) -> Iterator[None]:
    """Write an archive of ``members`` and one more file, whose ``size`` bytes the block passes to ``write`` as it gets them."""
    head = _entries(members) + _entry(name, 0o600, size).tobuf()
    write(head)
    yield
    write(_padding(size) + _end(len(head) + size + len(_padding(size))))


def _entries(members: Mapping[str, ArchivedFile]) -> bytes:
    """Return the entries of files, and of the directories above them, which only their owner may enter."""
    entries: dict[str, bytes] = {}
    for path, file in members.items():
        parts = path.split("/")
        for directory in ["/".join(parts[:depth]) for depth in range(1, len(parts))]:
            if directory not in entries:
                entries[directory] = _entry(directory, 0o700, 0, tarfile.DIRTYPE).tobuf()
        entries[path] = _entry(path, file.mode, len(file.data)).tobuf() + file.data + _padding(len(file.data))
    return b"".join(entries.values())


def _padding(size: int) -> bytes:
    return bytes(-size % tarfile.BLOCKSIZE)


def _end(size: int) -> bytes:
    """Return what ends an archive of ``size`` bytes: two empty blocks, and the rest of the last record."""
    return bytes(2 * tarfile.BLOCKSIZE + -(size + 2 * tarfile.BLOCKSIZE) % tarfile.RECORDSIZE)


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
        files.create(os.path.join(directory, inner), file.data.decode(errors="surrogateescape"), mode=f"{file.mode:04o}")


def _entry(name: str, mode: int, size: int, kind: bytes = tarfile.REGTYPE) -> tarfile.TarInfo:
    entry = tarfile.TarInfo(name)
    entry.size, entry.mode, entry.mtime, entry.type = size, mode, int(time.time()), kind
    return entry

"""Verify and compress a snapshot while etcdctl writes it, and unpack one that has arrived."""

import concurrent.futures
import contextlib
import gzip
import hashlib
import os
import threading
import zlib
from collections.abc import Iterator
from typing import IO, NamedTuple

from k8s_core.errors import FormulaError
from k8s_core.machine.etcd import snapshot
from k8s_core.model.config.types import Component
from k8s_core.model.util.units import MIB
from k8s_core.system import compression, files

POLL_S = 0.02
HASH_BYTES = 32  # etcd ends a snapshot with the SHA-256 of what precedes it. etcdctl and `etcdutl snapshot status` ignore that.


class BadSnapshot(FormulaError):
    """A snapshot is not fit to be stored. That of another member may be."""


class _Packed(NamedTuple):
    sha256: str  # of the compressed file
    is_intact: bool  # whether the snapshot matches its own checksum


class _Trailer:
    """Checks that data end with the SHA-256 of the rest, without knowing how long they are."""

    def __init__(self) -> None:
        self._digest, self._last = hashlib.sha256(), b""

    def watch(self, blocks: Iterator[bytes]) -> Iterator[bytes]:
        for block in blocks:
            data = self._last + block
            self._digest.update(memoryview(data)[:-HASH_BYTES])
            self._last = data[-HASH_BYTES:]
            yield block

    def matches(self) -> bool:
        return self._digest.digest() == self._last


def save(component: Component, path: str, server: str) -> str:
    """
    Save a member's snapshot as ``path`` and as ``path``.gz, and return the SHA-256 of the latter.

    Raises BadSnapshot if the snapshot does not match its own checksum, and what ``snapshot.save`` raises.
    """
    results: dict[tuple[int, int], _Packed] = {}

    @contextlib.contextmanager
    def follow(file: IO[bytes]) -> Iterator[None]:
        whole = threading.Event()
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            packed = pool.submit(_compress, file, f"{path}.gz", whole)
            try:
                yield
            finally:
                whole.set()
        results[os.fstat(file.fileno()).st_ino, file.tell()] = packed.result()

    saved = os.stat(snapshot.save(component, path, server=server, beside=follow))
    if packed := results.get((saved.st_ino, saved.st_size)):
        return _accept(path, packed)
    return pack(path)  # an etcdctl that has written another file


def pack(path: str) -> str:
    """Write a snapshot as ``path``.gz, too, and return the SHA-256 of that. Raises BadSnapshot as ``save`` does."""
    whole = threading.Event()
    whole.set()
    with open(path, "rb") as source:
        return _accept(path, _compress(source, f"{path}.gz", whole))


def unpack(path: str) -> None:
    """Replace ``path``.gz by its content, flushed to disk. Raises FormulaError if it is damaged, and removes it then."""
    try:
        with files.naming(path), gzip.open(f"{path}.gz") as source, open(f"{path}.part", "wb", opener=files.private) as target:
            write = files.flushing(target)
            while block := source.read(MIB):
                write(block)
        files.move(f"{path}.part", path)
    except (gzip.BadGzipFile, zlib.error, EOFError) as exc:  # as after a loss of power
        os.unlink(f"{path}.gz")
        raise FormulaError("the snapshot on this controller is damaged. Run this again.") from exc
    finally:
        files.remove(f"{path}.part")
    os.unlink(f"{path}.gz")


def _accept(path: str, packed: _Packed) -> str:
    """Return the SHA-256 of ``path``.gz. Of a damaged snapshot, both files are removed."""
    if not packed.is_intact:
        files.remove(path)
        files.remove(f"{path}.gz")
        raise BadSnapshot("the snapshot does not match its own SHA-256")
    return packed.sha256


def _compress(source: IO[bytes], path: str, whole: threading.Event) -> _Packed:
    """Check and compress a snapshot that grows until it is ``whole``, in one pass."""
    digest, trailer = hashlib.sha256(), _Trailer()
    with files.naming(path), open(path, "wb", opener=files.private) as target:
        for member in compression.compressed(trailer.watch(_blocks(source, whole))):
            digest.update(member)
            target.write(member)
    return _Packed(digest.hexdigest(), trailer.matches())


def _blocks(source: IO[bytes], whole: threading.Event) -> Iterator[bytes]:
    """Yield the content of a file that grows until it is ``whole``. The blocks do not depend on how fast it grows."""
    while True:
        if os.fstat(source.fileno()).st_size - source.tell() < MIB and not whole.wait(POLL_S):
            continue
        if not (block := source.read(MIB)):
            return
        yield block

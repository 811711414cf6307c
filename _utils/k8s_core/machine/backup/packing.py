"""Compress a snapshot while etcdctl writes it, and unpack one that has arrived."""

import concurrent.futures
import contextlib
import hashlib
import os
import threading
import zlib
from collections.abc import Iterator
from typing import IO

from k8s_core.errors import FormulaError
from k8s_core.machine.etcd import snapshot
from k8s_core.model.config.types import Component
from k8s_core.model.util.units import MIB
from k8s_core.system import compression, files

POLL_S = 0.02


def save(component: Component, path: str, server: str) -> str:
    """Save a member's snapshot as ``path`` and as ``path``.gz, and return the SHA-256 of the latter. See ``snapshot.save``."""
    digests: dict[tuple[int, int], str] = {}

    @contextlib.contextmanager
    def follow(file: IO[bytes]) -> Iterator[None]:
        whole = threading.Event()
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            digest = pool.submit(_compress, file, f"{path}.gz", whole)
            try:
                yield
            finally:
                whole.set()
        digests[os.fstat(file.fileno()).st_ino, file.tell()] = digest.result()

    saved = os.stat(snapshot.save(component, path, server=server, beside=follow))
    return digests.get((saved.st_ino, saved.st_size)) or pack(path)  # an etcdctl that has written another file


def pack(path: str) -> str:
    """Write a file as ``path``.gz, too, and return the SHA-256 of that."""
    whole = threading.Event()
    whole.set()
    with open(path, "rb") as source:
        return _compress(source, f"{path}.gz", whole)


def unpack(path: str) -> None:
    """Replace ``path``.gz by its content, flushed to disk. Raises FormulaError if it is damaged, and removes it then."""
    try:
        with files.naming(path), open(f"{path}.gz", "rb") as source, open(f"{path}.part", "wb", opener=files.private) as target:
            write = files.flushing(target)
            for block in compression.decompressed(source):
                write(block)
        files.move(f"{path}.part", path)
    except (zlib.error, EOFError) as exc:  # as after a loss of power
        os.unlink(f"{path}.gz")
        raise FormulaError("the snapshot on this controller is damaged. Run this again.") from exc
    finally:
        files.remove(f"{path}.part")
    os.unlink(f"{path}.gz")


def _compress(source: IO[bytes], path: str, whole: threading.Event) -> str:
    """Compress a file that grows until it is ``whole``. The blocks do not depend on how fast it grows."""
    digest = hashlib.sha256()
    with files.naming(path), open(path, "wb", opener=files.private) as target:
        while True:
            if os.fstat(source.fileno()).st_size - source.tell() < MIB and not whole.wait(POLL_S):
                continue
            if not (block := source.read(MIB)):
                return digest.hexdigest()
            member = compression.compress(block)
            digest.update(member)
            target.write(member)

"""Compute checksums of binaries, and remember each as long as size, time and inode of the file stay the same."""

import hashlib
import os
from typing import TypedDict

from k8s_core.errors import FormulaError
from k8s_core.system import files

RECORD = ".installed.json"
CHUNK = 1 << 20


class Installed(TypedDict):
    """What is remembered of a file."""

    sha256: str
    stat: list[int]
    source: dict[str, str]  # digests of what was fetched: the file itself, or its archive


def checksum(path: str) -> str:
    """
    Return the SHA-256 (hex) of the binary at ``path``; the file is read only when its stat changed since.

    Raises FormulaError when it is not there.
    """
    try:
        stat = file_stat(path)
    except FileNotFoundError as exc:
        raise FormulaError(
            f"{path}: {exc.strerror}. Apply kubernetes_controller.binaries first, or put the file there yourself, if "
            "kubernetes_controller:binaries:names does not list it"
        ) from exc
    except OSError as exc:
        raise FormulaError(f"{path}: {exc.strerror}") from exc
    directory, name = os.path.split(path)
    known = record(directory).get(name)
    if known and known.get("stat") == stat:
        return known["sha256"]
    return digests(path)["sha256"]


def digests(path: str, algorithm: str = "sha256") -> dict[str, str]:
    """Return the SHA-256 of a file, and the digest of ``algorithm``, as {name: hex}."""
    digests = {name: hashlib.new(name) for name in {"sha256", algorithm}}
    with open(path, "rb") as handle:
        while chunk := handle.read(CHUNK):
            for digest in digests.values():
                digest.update(chunk)
    return {name: digest.hexdigest() for name, digest in digests.items()}


def file_stat(path: str) -> list[int]:
    stat = os.stat(path)
    return [stat.st_size, stat.st_mtime_ns, stat.st_ino, stat.st_ctime_ns]


def record(directory: str) -> dict[str, Installed]:
    return files.load(os.path.join(directory, RECORD))

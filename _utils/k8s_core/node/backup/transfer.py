"""A node's end of the transfer of a snapshot, in sealed pieces."""

import glob
import os
import shutil
import time
from typing import Any

from k8s_core.errors import FormulaError
from k8s_core.model import sealed
from k8s_core.model.sealed import MASTER, PIECE
from k8s_core.node.etcd import snapshot
from k8s_core.system import checksums, files, run
from k8s_core.system.loader import __opts__

TIMEOUT_S = 600
OLD_S = 7200
PREFIX = "restore-"  # of a snapshot while it is on its way


def offer(path: str) -> dict[str, Any]:
    """Compress a snapshot on a node, and return ``path``, ``size`` and ``sha256`` of what can be fetched then."""
    _gzip("--force", "-1", path)
    sha256 = _sha256(f"{path}.gz")
    files.write(f"{path}.sha256", sha256)
    return {"path": path, "size": os.path.getsize(f"{path}.gz"), "sha256": sha256}


def piece(path: str, offset: int, public: str) -> dict[str, str]:
    """Return a piece of what ``offer`` made ready, sealed for the master."""
    with open(f"{path}.gz", "rb") as file:
        file.seek(offset)
        return sealed.seal(file.read(PIECE), {MASTER: public})


def expect(path: str, sha256: str) -> dict[str, str]:
    """
    Make a node ready to receive a file. Returns its ``path`` and ``public``, the key to seal its pieces for; "" if it is there.

    sha256
        Of the compressed file.
    """
    if files.text(f"{path}.sha256") == sha256:
        compressed = os.path.exists(f"{path}.gz")
        if _sha256(f"{path}.gz") == sha256 if compressed else os.path.exists(path):
            return {"path": path, "public": ""}
    clear(path)
    private, public = sealed.pair()
    files.write(f"{path}.key", private)
    files.write(f"{path}.sha256", sha256)
    return {"path": path, "public": public}


def take(path: str, offset: int, sent: dict[str, str]) -> dict[str, int]:
    """Write a piece of the file that ``expect`` waits for."""
    data = sealed.opened(sent, __opts__["id"], files.text(f"{path}.key"))
    handle = os.open(f"{path}.gz", os.O_WRONLY | os.O_CREAT, 0o600)
    try:
        os.pwrite(handle, data, offset)
    finally:
        os.close(handle)
    return {"size": offset + len(data)}


def received(path: str) -> str:
    """Return the path of a snapshot that was received, unpacked; raise FormulaError if it is not as it was sent."""
    if os.path.exists(f"{path}.gz"):  # which goes when it is unpacked
        if _sha256(f"{path}.gz") != files.text(f"{path}.sha256"):
            raise FormulaError("the snapshot arrived incomplete. Run this again.")
        _gzip("--force", "--decompress", f"{path}.gz")
    if not os.path.exists(path):
        raise FormulaError("the snapshot is not on this node. Run this again.")
    return path


def sweep(path: str) -> list[str]:
    """Remove what interrupted backups and restores left beside a snapshot. Returns the paths."""
    there = [one for start in (PREFIX, f"{snapshot.PLACE}{PREFIX}") for one in glob.glob(f"{os.path.dirname(path)}/{start}*.db*")]
    left = [one for one in there if time.time() - os.path.getmtime(one) > OLD_S]
    for one in left:
        if os.path.isdir(one):
            shutil.rmtree(one)
        else:
            os.unlink(one)
    return left


def clear(path: str) -> None:
    """Remove a snapshot and its files of the transfer."""
    for suffix in ("", ".gz", ".key", ".sha256"):
        if os.path.exists(path + suffix):
            os.unlink(path + suffix)


def _gzip(*words: str) -> None:
    run.output(run.program(["gzip", *words], timeout_s=TIMEOUT_S, within="system.slice"))


def _sha256(path: str) -> str:
    return checksums.digests(path)["sha256"]

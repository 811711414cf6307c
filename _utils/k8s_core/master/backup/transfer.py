"""
Bring a snapshot from a node to the master and the other way round, in sealed pieces, by Salt's own way.

Neither the master nor the minions have to reach each other in another way, and no file server shows the file to others.
"""

import glob
import gzip
import os
import shutil
import time
from typing import Any

from k8s_core.errors import FormulaError
from k8s_core.master import minions
from k8s_core.model import sealed
from k8s_core.node.etcd import snapshot
from k8s_core.system import checksums, files, run
from k8s_core.system.loader import __opts__

TIMEOUT_S, PATIENCE_S = 600, 120
OLD_S = 7200
GZIP = b"\x1f\x8b"
PIECE = 600_000  # bytes: sealed, and in a text, still less than the MiB that Salt's event bus takes
MASTER = "master"
FUNCTION = "k8s_backup.step"
PIECEWISE = ("give", "take")  # steps that carry a piece
PREFIX = "restore-"  # of a snapshot on a node, while it is on its way


def ask(nodes: list[str], step: str, order: dict[str, Any]) -> dict[str, dict[str, Any]]:
    """
    Let controllers do a step, on the master. Returns {minion: what it found}.

    step, order
        See ``k8s_core.node.backup.node``.

    Raises FormulaError with what each of those says that did not do it.
    """
    said = minions.ask(nodes, FUNCTION, step, order, patience_s=PATIENCE_S, bulky=step in PIECEWISE)
    faults = []
    for node, found in said.items():
        if found is None:
            faults.append(f"{node}: {minions.silence(node)}")
        elif not isinstance(found, dict):
            faults.append(f"{node}: {run.last_line(str(found))}")
        elif "fault" in found:
            faults.append(f"{node}: {found['fault']}")
    if faults:
        raise FormulaError("\n".join(faults))
    return said


def fetch(node: str, offered: dict[str, Any], target: str) -> str:
    """
    Fetch to the master the snapshot that a node made ready. Returns its path.

    offered
        What the node's step ``save`` found.
    target
        Path of the file to write, which is compressed (gzip).

    Raises FormulaError if the node sends anything else: somebody may have taken it over.
    """
    private, public = sealed.pair()
    scratch = f"{target}.part"
    try:
        with open(scratch, "wb", opener=files.private) as file:
            while file.tell() < int(offered["size"]):
                order = {"path": offered["path"], "offset": file.tell(), "public": public}
                if not file.write(sealed.opened(ask([node], "give", order)[node], MASTER, private)):
                    raise ValueError("it ended before its end")
    except (KeyError, TypeError, ValueError) as exc:
        raise FormulaError(f"{node} sent no snapshot: {exc}. Run this again.") from exc
    if _sha256(scratch) != offered.get("sha256"):
        raise FormulaError(f"{scratch} is not what {node} sent. Run this again.")
    files.move(scratch, target)
    return target


def deliver(nodes: list[str], name: str, source: str) -> bool:
    """
    Bring a snapshot from the master to those controllers that lack it. Returns whether any did.

    name
        Of the restore.
    source
        Path of the snapshot on the master, compressed (gzip).
    """
    waiting = ask(nodes, "expect", {"name": name, "sha256": _sha256(source)})
    readers = {node: said["public"] for node, said in waiting.items() if said["public"]}
    path = waiting[nodes[0]]["path"]
    with open(source, "rb") as file:
        while readers and (piece := file.read(PIECE)):
            order = {"path": path, "offset": file.tell() - len(piece), "sent": sealed.seal(piece, readers)}
            ask(list(readers), "take", order)
    return bool(readers)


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


def compress(source: str, target: str) -> str:
    """Write a compressed copy (gzip) of a file on the master, unless it is compressed already. Returns its path."""
    scratch = f"{target}.part"
    with open(source, "rb") as file, open(scratch, "wb", opener=files.private) as copy:
        compressed = file.read(len(GZIP)) == GZIP
        file.seek(0)
        if compressed:
            shutil.copyfileobj(file, copy)
        else:
            with gzip.GzipFile("", "wb", 1, copy, 0) as packed:  # the same file is always the same, whenever it is packed
                shutil.copyfileobj(file, packed)
    files.move(scratch, target)
    return target


def _gzip(*words: str) -> None:
    run.output(run.program(["gzip", *words], timeout_s=TIMEOUT_S, within="system.slice"))


def _sha256(path: str) -> str:
    return checksums.digests(path)["sha256"]

"""This is a controller's end of a transfer. ``master.backup.transfer`` describes the channels."""

import base64
import glob
import io
import os
import shutil
import tempfile
import time
from typing import IO, Any

from k8s_core.errors import FormulaError
from k8s_core.machine.backup import packing
from k8s_core.machine.etcd import snapshot
from k8s_core.model.backups import backup, sealed
from k8s_core.model.config.types import Components
from k8s_core.model.runs.order import Order
from k8s_core.model.util.job import Job
from k8s_core.system import backups, checksums, files

OLD_S = 7200
PUSH_BYTES = 2 << 20
PREFIX = "restore-"  # of a snapshot while it is on its way
PRIVATE_KEY = "/run/kubernetes-backup.key"


def public_key() -> str:
    """Return the key for transfers. Its private key never leaves this controller, and lasts until it reboots."""
    if not files.text(PRIVATE_KEY):
        files.write(PRIVATE_KEY, sealed.new_key().hex())
    return sealed.public(bytes.fromhex(files.text(PRIVATE_KEY)))


def offer(path: str, sha256: str = "") -> dict[str, Any]:
    """Return what the master needs to fetch a file."""
    return {"path": path, "size": os.path.getsize(path), "sha256": sha256 or _sha256(path), "public": public_key()}


def give(job: Job, order: Order) -> dict[str, Any]:
    """Send ``windows``, each from its ``offset`` to its ``end``: by ``cp.push`` to the name ``upload``, or else by events."""
    with open(order["path"], "rb") as file:
        for window in order["windows"]:
            pieces = sealed.seal(file, _window_key(job, window), window["offset"], window["end"])
            if not window["upload"]:
                for number, piece in enumerate(pieces):
                    _fire(job, {"offset": window["offset"] + number * sealed.PIECE, "piece": sealed.as_text(piece)})
                continue
            with _scratch(order["path"]) as scratch:
                scratch.writelines(pieces)
                scratch.flush()
                if not _push(job, scratch.name, window["upload"]):
                    return {"sent": False}
            _fire(job, {"upload": window["upload"]})
    return {"sent": True}


def expect(target: str, partial: str, order: Order) -> dict[str, Any]:
    """
    Prepare to receive the file ``target``, and return how many of its bytes this controller has (``offset``).

    The partial file is named by its checksum in the directory ``partial``. So a later command continues with it.
    """
    path, unpacked = partial_path(partial, order["sha256"]), target.removesuffix(".gz")
    was_received = files.text(f"{target}.sha256") == order["sha256"]
    if was_received and (_sha256(target) == order["sha256"] if os.path.exists(target) else os.path.exists(unpacked)):
        return {"offset": order["size"]}
    present = min(os.path.getsize(path), order["size"] - 1) if os.path.exists(path) else 0
    offset = present - present % sealed.PIECE
    backups.require_room(partial, order["room"] - offset, "the transfer")
    return {"offset": offset, "path": path, "target": target, "public": public_key()}


def partial_path(directory: str, sha256: str) -> str:
    return os.path.join(directory, f"{PREFIX}{sha256[:16]}.db.part")


def take(job: Job, order: Order) -> dict[str, Any]:
    """Receive a window: the file ``url`` of the file server, or else ``data``. The last one completes the file."""
    path, offset = order["paths"][job.minion], order["offset"]
    if (os.path.getsize(path) if os.path.exists(path) else 0) < offset:
        raise FormulaError(f"{path} was removed during the transfer. Run this again.")
    with _scratch(path) as scratch, open(path, "ab", opener=files.private) as file:
        if "url" in order and not job.functions["cp.get_file"](order["url"], scratch.name, saltenv=order["saltenv"]):
            return {"received": False}
        with open(scratch.name, "rb") if "url" in order else io.BytesIO(base64.b64decode(order["data"])) as window:
            file.truncate(offset)
            file.writelines(sealed.unseal(window, _window_key(job, order), offset))
    if os.path.getsize(path) >= order["size"]:
        _complete(path, order["targets"][job.minion], order["sha256"])
    return {"received": True}


def received(components: Components, order: Order) -> str:
    """Return the path of a snapshot that was received, unpacked."""
    path = snapshot_path(components, order)
    if os.path.exists(f"{path}.gz"):  # which goes when it is unpacked
        packing.unpack(path)
    if not os.path.exists(path):
        raise FormulaError("the snapshot is not on this controller. Run this again.")
    return path


def sweep(directory: str) -> None:
    """Remove what interrupted backups and restores left."""
    patterns = (f"{PREFIX}{backup.ANY_STAMP}.db*", f"{PREFIX}{'[0-9a-f]' * 16}.db.part", f"{snapshot.PLACE}{PREFIX}*.db*")
    for path in [path for pattern in patterns for path in glob.glob(f"{glob.escape(directory)}/{pattern}")]:
        if time.time() - os.path.getmtime(path) > OLD_S:
            files.remove_tree(path)


def clear(path: str) -> None:
    """Remove a snapshot, and the files that came with it."""
    for file in glob.glob(f"{glob.escape(path)}*"):
        os.unlink(file)


def _fire(job: Job, event: dict[str, Any]) -> None:
    """Send an event. With a preload, the call waits for the master. Otherwise pieces would pile up in the minion."""
    job.functions["event.fire_master"](event, sealed.EVENT, preload={"tag": sealed.EVENT})


def _push(job: Job, path: str, name: str) -> bool:
    """Send a file to the master in large requests. With the default of 256 KiB, most time goes into authenticating them."""
    usual = job.opts["file_buffer_size"]
    job.opts["file_buffer_size"] = max(usual, PUSH_BYTES)
    try:
        return bool(job.functions["cp.push"](path, upload_path=name))
    finally:
        job.opts["file_buffer_size"] = usual


def _complete(path: str, target: str, sha256: str) -> None:
    if _sha256(path) != sha256:
        os.unlink(path)
        raise FormulaError("the file arrived damaged. Run this again.")
    if os.path.dirname(path) != os.path.dirname(target):  # maybe another file system
        path = shutil.move(path, f"{target}.part")
    (os.replace if target.endswith(".gz") else files.move)(path, target)  # a snapshot is flushed when it is unpacked
    files.write(f"{target}.sha256", sha256)


def _scratch(beside: str) -> IO[bytes]:
    """Return a temporary file. That of a killed job is removed by the next one."""
    directory = os.path.dirname(beside)
    for path in files.orphans(f"{glob.escape(directory)}/.window-*"):
        os.unlink(path)
    return tempfile.NamedTemporaryFile(prefix=f".window-{os.getpid()}-", dir=directory)


def _window_key(job: Job, order: Order) -> bytes:
    if not files.text(PRIVATE_KEY):
        raise FormulaError("this controller was rebooted during the transfer. Run this again.")
    return sealed.unwrap(order["keys"][job.minion], bytes.fromhex(files.text(PRIVATE_KEY)))


def _sha256(path: str) -> str:
    return checksums.digests(path)["sha256"]


def directory(components: Components) -> str:
    directory = next(iter(components.values()))["snapshots"]["directory"]
    os.makedirs(directory, mode=0o700, exist_ok=True)
    return directory


def snapshot_path(components: Components, order: Order) -> str:
    """Return the path of the snapshot on this controller, in a directory of root's alone."""
    return os.path.join(directory(components), f"{PREFIX}{order['name']}.db")

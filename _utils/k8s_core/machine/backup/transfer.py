"""This is a controller's end of a transfer. ``master.backup.transfer`` describes the channels."""

import base64
import concurrent.futures
import contextlib
import contextvars
import functools
import glob
import io
import os
import shutil
import tempfile
import time
from collections.abc import Generator, Iterator
from typing import IO, Any

from k8s_core.errors import FormulaError
from k8s_core.machine.backup import packing
from k8s_core.machine.etcd import snapshot
from k8s_core.model.backups import backup, sealed
from k8s_core.model.config.types import Components
from k8s_core.model.runs.order import Order
from k8s_core.model.util.job import Job
from k8s_core.system import backups, checksums, files, observations

# Within one upload or download, each request waits for its answer. So only several at once keep a distant master busy.
UPLOADS_AT_ONCE, DOWNLOADS_AT_ONCE = 4, 2
OLD_S = 7200
PUSH_BYTES = 2 << 20
PREFIX = "restore-"  # of a snapshot while it is on its way
STAGED = (f"{PREFIX}{backup.ANY_STAMP}.db*", f"{PREFIX}{'[0-9a-f]' * 16}.db.part", f"{snapshot.PLACE}{PREFIX}*.db*")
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
    path, windows = order["path"], order["windows"]
    if not windows[0]["upload"]:
        for window in windows:
            for number, piece in enumerate(_pieces(job, path, window)):
                _fire(job, {"offset": window["offset"] + number * sealed.PIECE, "piece": sealed.as_text(piece)})
        return {"sent": True}
    room = shutil.disk_usage(path).free // (2 * (windows[0]["end"] - windows[0]["offset"]))
    at_once = max(1, min(UPLOADS_AT_ONCE, room))
    with _large_requests(job):
        sent = observations.parallel(lambda at: _push(job, path, windows[at]), range(len(windows)), at_once)
    return {"sent": all(sent.values())}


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
    """Receive what follows ``offset``: the files ``urls`` of the file server, or else ``data``. The last job completes it."""
    path, offset, key = order["paths"][job.minion], order["offset"], _window_key(job, order)
    if (os.path.getsize(path) if os.path.exists(path) else 0) < offset:
        raise FormulaError(f"{path} was removed during the transfer. Run this again.")
    with open(path, "ab", opener=files.private) as file, contextlib.closing(_windows(job, order, path)) as windows:
        file.truncate(offset)
        for window in windows:
            if not window:
                return {"received": False}
            for piece in sealed.unseal(window, key, offset):
                offset += file.write(piece)
    if offset >= order["size"]:
        _complete(path, order["targets"][job.minion], order["sha256"])
    return {"received": True}


def _windows(job: Job, order: Order, beside: str) -> Generator[IO[bytes] | None, None, None]:
    """Yield the windows of an order, while the next ones are downloaded. None stands for one that the file server refuses."""
    if "data" in order:
        yield io.BytesIO(base64.b64decode(order["data"]))
        return
    with contextlib.ExitStack() as stack:
        scratches = [stack.enter_context(_scratch(beside)) for _ in order["urls"]]
        pool = stack.enter_context(concurrent.futures.ThreadPoolExecutor(DOWNLOADS_AT_ONCE))
        download = functools.partial(job.functions["cp.get_file"], saltenv=order["saltenv"])
        downloads = [
            pool.submit(contextvars.copy_context().run, download, url, scratch.name)
            for url, scratch in zip(order["urls"], scratches, strict=True)
        ]
        for scratch, result in zip(scratches, downloads, strict=True):
            is_there = result.result()
            with scratch, open(scratch.name, "rb") as window:
                yield window if is_there else None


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
    for path in [path for pattern in STAGED for path in glob.glob(f"{glob.escape(directory)}/{pattern}")]:
        if time.time() - os.path.getmtime(path) > OLD_S:
            files.remove_tree(path)


def clear(path: str) -> None:
    """Remove a snapshot, and the files that came with it."""
    for file in glob.glob(f"{glob.escape(path)}*"):
        os.unlink(file)


def _fire(job: Job, event: dict[str, Any]) -> None:
    """Send an event. With a preload, the call waits for the master. Otherwise pieces would pile up in the minion."""
    job.functions["event.fire_master"](event, sealed.EVENT, preload={"tag": sealed.EVENT})


def _pieces(job: Job, path: str, window: Order) -> Iterator[bytes]:
    with open(path, "rb") as file:
        yield from sealed.seal(file, _window_key(job, window), window["offset"], window["end"])


def _push(job: Job, path: str, window: Order) -> bool:
    """Upload a window, and tell the master that it is there."""
    with _scratch(path) as scratch:
        scratch.writelines(_pieces(job, path, window))
        scratch.flush()
        if not job.functions["cp.push"](scratch.name, upload_path=window["upload"]):
            return False
    _fire(job, {"upload": window["upload"]})
    return True


@contextlib.contextmanager
def _large_requests(job: Job) -> Iterator[None]:
    """Let ``cp.push`` send large requests. With the default of 256 KiB, most time goes into authenticating them."""
    usual = job.opts["file_buffer_size"]
    job.opts["file_buffer_size"] = max(usual, PUSH_BYTES)
    try:
        yield
    finally:
        job.opts["file_buffer_size"] = usual


def _complete(path: str, target: str, sha256: str) -> None:
    is_snapshot = target.endswith(".gz")  # which is verified and flushed when it is unpacked
    if not is_snapshot and _sha256(path) != sha256:
        os.unlink(path)
        raise FormulaError("the file arrived damaged. Run this again.")
    if os.path.dirname(path) != os.path.dirname(target):  # maybe another file system
        path = shutil.move(path, f"{target}.part")
    (os.replace if is_snapshot else files.move)(path, target)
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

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
from k8s_core.model.backups.results import OfferedFile, Parcel, Receiver, WindowRequest
from k8s_core.model.config.types import Components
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


def offer(path: str, sha256: str = "") -> OfferedFile:
    """Return what the master needs to fetch a file."""
    return {"path": path, "size": os.path.getsize(path), "sha256": sha256 or _sha256(path), "public": public_key()}


def give(job: Job, path: str, windows: list[WindowRequest]) -> None:
    """Send windows of a file: by ``cp.push`` if they have a name, or else by events. The master sees which ones arrive."""
    if not windows[0]["name"]:
        for window in windows:
            for number, piece in enumerate(_pieces(path, window)):
                _fire(job, {"offset": window["offset"] + number * sealed.PIECE, "piece": sealed.as_text(piece)})
        return
    room = shutil.disk_usage(path).free // (2 * (windows[0]["end"] - windows[0]["offset"]))
    at_once = max(1, min(UPLOADS_AT_ONCE, room))
    with _large_requests(job):
        observations.parallel(lambda at: _push(job, path, windows[at]), range(len(windows)), at_once)


def expect(target: str, partial: str, size: int, sha256: str, room: int) -> Receiver:
    """
    Prepare to receive the file ``target``, and return how many of its bytes this controller has (``offset``).

    The partial file is named by its checksum in the directory ``partial``. So a later command continues with it.
    """
    path, unpacked = partial_path(partial, sha256), target.removesuffix(".gz")
    was_received = files.text(f"{target}.sha256") == sha256
    if was_received and (_sha256(target) == sha256 if os.path.exists(target) else os.path.exists(unpacked)):
        return {"offset": size, "path": path, "target": target, "public": ""}
    present = min(os.path.getsize(path), size - 1) if os.path.exists(path) else 0
    offset = present - present % sealed.PIECE
    backups.require_room(partial, room - offset, "the transfer")
    return {"offset": offset, "path": path, "target": target, "public": public_key()}


def partial_path(directory: str, sha256: str) -> str:
    return os.path.join(directory, f"{PREFIX}{sha256[:16]}.db.part")


def take(job: Job, parcel: Parcel, receivers: dict[str, Receiver], keys: dict[str, str], size: int, sha256: str) -> bool:
    """Receive a part of a file, and return whether it has arrived. ``receivers`` and ``keys`` are by controller."""
    path, offset, key = receivers[job.minion]["path"], parcel["offset"], _unwrapped(keys[job.minion])
    if (os.path.getsize(path) if os.path.exists(path) else 0) < offset:
        raise FormulaError(f"{path} was removed during the transfer. Run this again.")
    with open(path, "ab", opener=files.private) as file, contextlib.closing(_windows(job, parcel, path)) as windows:
        file.truncate(offset)
        for window in windows:
            if not window:
                return False
            for piece in sealed.unseal(window, key, offset):
                offset += file.write(piece)
    if offset >= size:
        _complete(path, receivers[job.minion]["target"], sha256)
    return True


def _windows(job: Job, parcel: Parcel, beside: str) -> Generator[IO[bytes] | None, None, None]:
    """Yield the windows of a parcel, while the next ones are downloaded. None stands for one that the file server refuses."""
    if parcel["data"]:
        yield io.BytesIO(base64.b64decode(parcel["data"]))
        return
    with contextlib.ExitStack() as stack:
        scratches = [stack.enter_context(_scratch(beside)) for _ in parcel["urls"]]
        pool = stack.enter_context(concurrent.futures.ThreadPoolExecutor(DOWNLOADS_AT_ONCE))
        download = functools.partial(job.functions["cp.get_file"], saltenv=parcel["saltenv"])
        downloads = [
            pool.submit(contextvars.copy_context().run, download, url, scratch.name)
            for url, scratch in zip(parcel["urls"], scratches, strict=True)
        ]
        for scratch, result in zip(scratches, downloads, strict=True):
            is_there = result.result()
            with scratch, open(scratch.name, "rb") as window:
                yield window if is_there else None


def received(components: Components, name: str) -> str:
    """Return the path of a snapshot that was received, unpacked."""
    path = snapshot_path(components, name)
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


def _pieces(path: str, window: WindowRequest) -> Iterator[bytes]:
    with open(path, "rb") as file:
        yield from sealed.seal(file, _unwrapped(window["key"]), window["offset"], window["end"])


def _push(job: Job, path: str, window: WindowRequest) -> None:
    """Upload a window, and tell the master that it is there."""
    with _scratch(path) as scratch:
        scratch.writelines(_pieces(path, window))
        scratch.flush()
        if job.functions["cp.push"](scratch.name, upload_path=window["name"]):
            _fire(job, {"upload": window["name"]})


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


def _unwrapped(key: str) -> bytes:
    if not files.text(PRIVATE_KEY):
        raise FormulaError("this controller was rebooted during the transfer. Run this again.")
    return sealed.unwrap(key, bytes.fromhex(files.text(PRIVATE_KEY)))


def _sha256(path: str) -> str:
    return checksums.digests(path)["sha256"]


def directory(components: Components) -> str:
    directory = next(iter(components.values()))["snapshots"]["directory"]
    os.makedirs(directory, mode=0o700, exist_ok=True)
    return directory


def snapshot_path(components: Components, name: str) -> str:
    """Return the path of the snapshot on this controller, in a directory of root's alone."""
    return os.path.join(directory(components), f"{PREFIX}{name}.db")

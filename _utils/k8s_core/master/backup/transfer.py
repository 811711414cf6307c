"""
Transfers a file between the master and controllers through Salt's own channels.

The file is split into encrypted pieces. Each job transfers one *window*, which is a range of consecutive pieces.

| direction | channel | if the master does not offer it |
| to the master | ``cp.push``, with ``file_recv: True`` | events |
| to controllers | the file server, from a root that the master can write to | the arguments of jobs |

A window is deleted as soon as it has arrived. Only the arguments of jobs stay, in the job cache.
"""

import base64
import contextlib
import hashlib
import os
import secrets
import shutil
import time
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from k8s_core.errors import FormulaError, log_ignored, suppress
from k8s_core.master.engine.step import Run, Stopped
from k8s_core.master.minions import orders
from k8s_core.model.backups import backup, sealed
from k8s_core.model.backups.sealed import PIECE
from k8s_core.model.runs.order import Order
from k8s_core.model.util.units import MIB
from k8s_core.system import backups, checksums, files

WINDOW = 148 * PIECE  # even when encrypted, a window fits within Salt's default file_recv_max_size
EVENT_WINDOW = 32 * PIECE  # smaller, because a window that is sent as events is held in memory
PUSHES = 2  # windows that are uploaded at once: within one upload, minion and master wait for each other
ATTEMPTS = 3  # a fetch fails after this many windows of events without progress
PROGRESS_S = 2
DIRECTORY = "kubernetes_controller_transfer"  # in a file root, and among the files that a minion pushes
NO_PUSH = "This transfer uses the event bus, and slows other Salt commands. `file_recv: True` on the master is much faster."
NO_ROOT = (
    "The file server cannot serve this transfer, so it uses jobs: that is slow, and the ciphertext stays in the job cache. "
    "Add a directory to file_roots that the master's user can write to."
)


class TransferProgress:
    """Prints size and rate now and then, and stops the transfer between two windows if the operator asks for that."""

    def __init__(self, run: Run, activity: str, size: int, offset: int) -> None:
        self._run, self._activity, self._size, self._first = run, activity, size, offset
        self._began = self._shown = time.monotonic()
        if offset:
            run.say(f"{activity}: continuing after {backup.size(offset)}")

    def reached(self, offset: int) -> None:
        now = time.monotonic()
        if now - self._shown > PROGRESS_S or (offset >= self._size and self._size > PIECE):
            rate = backup.size((offset - self._first) / max(now - self._began, 0.001))
            self._run.say(f"{self._activity}: {backup.size(offset)} of {backup.size(self._size)}, {rate}/s")
            self._shown = now
        if offset < self._size and self._run.stop_requested():
            raise Stopped


def fetch(run: Run, minion: str, offer: Mapping[str, Any], target: str) -> None:
    """
    Fetch the file that a controller offers to the path ``target``, resuming from ``target``.part if that exists.

    Raises FormulaError if the content does not match the offer, since the controller may be compromised.
    """
    partial = f"{target}.part"
    try:
        size, digest = int(offer["size"]), hashlib.sha256()
        if size < 0:
            raise ValueError("its size is negative")
        with open(partial, "a+b", opener=files.private) as file:
            backups.require_room(os.path.dirname(target), size - file.tell(), f"the file from {minion}")
            file.truncate(min(file.tell(), size) // PIECE * PIECE)
            file.seek(0)
            while block := file.read(MIB):
                digest.update(block)
            for piece in _pieces(run, minion, offer, file.tell(), size):
                digest.update(piece)
                file.write(piece)
        if digest.hexdigest() != offer["sha256"]:
            raise ValueError("its checksum differs")
    except (KeyError, TypeError, ValueError) as exc:
        files.remove(partial)
        raise FormulaError(f"{minion} did not send the file that it offered: {exc}. Run this again.") from exc
    files.move(partial, target)


def _pieces(run: Run, minion: str, offer: Mapping[str, Any], offset: int, size: int) -> Iterator[bytes]:
    opts, failures = run.transport.opts, 0
    limit = int(opts.get("file_recv_max_size", 0)) * MIB // sealed.SEALED_PIECE * PIECE if opts.get("file_recv") else 0
    progress, advised = TransferProgress(run, f"fetching from {minion}", size, offset), False
    while offset < size:
        if not limit and not advised and size > EVENT_WINDOW:
            run.say(NO_PUSH)
            advised = True
        before, length = offset, min(WINDOW, limit) or EVENT_WINDOW
        has_room = limit and min(shutil.disk_usage(opts["cachedir"]).free, offer.get("free", 0)) > 2 * PUSHES * length
        end = min(size, offset + (PUSHES if has_room else 1) * length)
        windows = [_window(minion, offer, start, min(end, start + length)) for start in range(offset, end, length)]
        for piece in _pushed(run, minion, windows) if limit else _published(run, minion, *windows[0]):
            if len(piece) != min(PIECE, end - offset) or not piece:
                raise ValueError("a piece has the wrong size")
            offset += len(piece)
            yield piece
        if offset == before and limit:  # cp.push failed, as below a syndic or if the master was not restarted; use events
            limit = 0
        elif offset == before and (failures := failures + 1) == ATTEMPTS:
            raise FormulaError(f"The events of {minion} do not reach this master. Is max_event_size below its default of 1 MiB?")
        progress.reached(offset)


def _window(minion: str, offer: Mapping[str, Any], offset: int, end: int) -> tuple[Order, bytes]:
    """Return the order that asks a controller for a window, and the window's key."""
    key = sealed.new_key()
    return {"path": offer["path"], "offset": offset, "end": end, "keys": {minion: sealed.wrap(key, offer["public"])}}, key


def _pushed(run: Run, minion: str, windows: Sequence[tuple[Order, bytes]]) -> Iterator[bytes]:
    """Yield the decrypted pieces of windows that the controller uploads with ``cp.push``, up to the first incomplete window."""
    cache = run.transport.opts["cachedir"]
    directory = os.path.join(cache, "minions", minion, "files", DIRECTORY)
    shutil.rmtree(directory, ignore_errors=True)  # left by a run that was killed
    backups.require_room(cache, sum(order["end"] - order["offset"] for order, _ in windows), "the transfer")
    uploads = {secrets.token_hex(8): window for window in windows}
    try:
        requests: list[Order] = [{**order, "upload": f"/{DIRECTORY}/{name}"} for name, (order, _) in uploads.items()]
        orders.ask_at_once(run.transport, minion, "give", requests)
        for name, (order, key) in uploads.items():
            path = os.path.join(directory, name)
            if not os.path.exists(path) or os.path.getsize(path) < order["end"] - order["offset"]:
                return
            with open(path, "rb") as window:
                yield from sealed.unseal(window, key, order["offset"])
            os.unlink(path)
    finally:
        shutil.rmtree(directory, ignore_errors=True)


def _published(run: Run, minion: str, order: Order, key: bytes) -> Iterator[bytes]:
    """
    Yield the decrypted pieces of a window that the controller sends as events, up to the first missing piece.

    Events may be lost or arrive out of order. The next window begins at the missing piece.
    """
    offsets, pieces = range(order["offset"], order["end"], PIECE), {}

    def receive(event: Mapping[str, Any]) -> None:
        with suppress(KeyError, TypeError, ValueError):  # for example, a late event of the previous window
            if event["offset"] in offsets:
                pieces[event["offset"]] = sealed.decrypt(key, int(event["offset"]), base64.b64decode(event["piece"]))

    with run.transport.listening(sealed.EVENT, receive):
        orders.ask(run.transport, [minion], "give", {**order, "upload": ""})
    for offset in offsets:
        if offset not in pieces:
            return
        yield pieces.pop(offset)


def deliver(run: Run, minions: Sequence[str], order: Order, source: str) -> bool:
    """
    Send a file from the master to the controllers that lack it. Return whether any controller lacked it.

    ``order`` tells the controller's step ``expect`` what the file is. Its ``unpacked`` says how many additional bytes of disk
    space are needed there.
    """
    size, sha256 = os.path.getsize(source), checksums.digests(source)["sha256"]
    room = size + min(size, WINDOW) + order.get("unpacked", 0)
    states = orders.ask(run.transport, minions, "expect", {**order, "size": size, "sha256": sha256, "room": room})
    offsets = {minion: int(state["offset"]) // PIECE * PIECE for minion, state in states.items() if state["offset"] < size}
    if not offsets:
        return False
    offset = min(offsets.values())
    progress = TransferProgress(run, f"sending to {', '.join(offsets)}", size, offset)
    with _served_directory(run) as directory, open(source, "rb") as file:
        served = directory  # becomes None if a controller cannot get a window from the file server
        while offset < size:
            key, end = sealed.new_key(), min(size, offset + (WINDOW if served else PIECE))
            waiting = [minion for minion in offsets if offsets[minion] < end]
            window: Order = {"offset": offset, "size": size, "sha256": sha256}
            window["keys"] = {minion: sealed.wrap(key, states[minion]["public"]) for minion in waiting}
            window["paths"] = {minion: states[minion]["path"] for minion in waiting}
            window["targets"] = {minion: states[minion]["target"] for minion in waiting}
            pieces = sealed.seal(file, key, offset, end)
            window |= _serve(*served, pieces) if served else {"data": sealed.as_text(b"".join(pieces))}
            results = orders.ask(run.transport, waiting, "take", window)
            offsets |= {minion: end for minion in waiting if results[minion]["received"]}
            if min(offsets.values()) < end:
                if not served:
                    raise FormulaError(f"{', '.join(waiting)} did not take the file. Run this again.")
                served = None
            else:
                offset = end
                progress.reached(offset)
            if not served and size > EVENT_WINDOW and NO_ROOT not in run.warnings:
                run.say(NO_ROOT)
                run.warnings.append(NO_ROOT)
    return True


def _serve(saltenv: str, directory: str, pieces: Iterator[bytes]) -> Order:
    """Replace the window on the file server. Each window gets a new name, because Salt caches checksums by path and time."""
    for name in os.listdir(directory):
        os.unlink(os.path.join(directory, name))
    name = secrets.token_hex(8)
    with open(os.path.join(directory, name), "wb") as window:
        window.writelines(pieces)
    return {"url": f"salt://{DIRECTORY}/{os.path.basename(directory)}/{name}", "saltenv": saltenv}


@contextlib.contextmanager
def _served_directory(run: Run) -> Iterator[tuple[str, str] | None]:
    """Yield the environment and the path of a new directory in a file root; None if no root can be written."""
    by_environment = run.transport.opts.get("file_roots") or {}
    roots = [(saltenv, root) for saltenv, paths in by_environment.items() if saltenv != "__env__" for root in paths]
    roots.sort(key=lambda entry: os.path.isdir(f"{entry[1]}/kubernetes_controller"))  # a checkout is the last choice
    for saltenv, root in roots:
        parent = os.path.join(root, DIRECTORY)
        directory = os.path.join(parent, f"run-{os.getpid()}-{secrets.token_hex(4)}")
        try:
            for orphan in files.orphans(f"{parent}/run-*"):
                shutil.rmtree(orphan)
            os.makedirs(directory)
            backups.require_room(directory, WINDOW, "the transfer")
        except (OSError, FormulaError) as exc:
            log_ignored(exc)
            _remove(directory)
            continue
        try:
            yield saltenv, directory
        finally:
            _remove(directory)
        return
    yield None


def _remove(directory: str) -> None:
    shutil.rmtree(directory, ignore_errors=True)
    files.remove_empty(os.path.dirname(directory))  # the run of another cluster may still use it

"""
Transfers a file between the master and controllers through Salt's own channels.

The file is split into encrypted pieces. A *window* is a range of consecutive pieces in one file. While one window
travels, the master works on the one before or after it.

| direction | channel | if the master does not offer it |
| to the master | ``cp.push``, with ``file_recv: True`` | events |
| to controllers | the file server, from a root that the master can write to | the arguments of jobs |

A window is deleted as soon as it has arrived. Only the arguments of jobs stay, in the job cache.
"""

import base64
import contextlib
import functools
import hashlib
import os
import secrets
import shutil
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import IO, Any

from k8s_core.errors import FormulaError, log_ignored, suppress
from k8s_core.master.engine.step import Run, Stopped
from k8s_core.master.minions import orders, remote
from k8s_core.model.backups import backup, sealed
from k8s_core.model.backups.results import OfferedFile, Parcel, Payload, Receiver, WindowRequest
from k8s_core.model.backups.sealed import PIECE
from k8s_core.model.util.units import MIB
from k8s_core.system import backups, checksums, files
from k8s_core.system.archives import Write

WINDOW = 74 * PIECE  # half of Salt's default file_recv_max_size, so that a file of moderate size has several to upload at once
SERVED_WINDOW = 60 * PIECE  # smaller, because a job's memory grows by the size of each file that it is downloading
EVENT_WINDOW = 32 * PIECE  # smaller, because a window that is sent as events is held in memory
UPLOADS = 24  # windows that one job uploads, if the master's cache has room for them: nothing travels while a job starts
DOWNLOADS = 10  # windows that one job downloads, likewise
ATTEMPTS = 3  # a fetch fails after this many windows of events without progress
PROGRESS_S = 2
DIRECTORY = "kubernetes_controller_transfer"  # in a file root, and among the files that a minion pushes
NO_PUSH = "This transfer uses the event bus, and slows other Salt commands. `file_recv: True` on the master is much faster."
NO_ROOT = (
    "The file server cannot serve this transfer, so it uses jobs: that is slow, and the ciphertext stays in the job cache. "
    "Add a directory to file_roots that the master's user can write to."
)
Window = tuple[WindowRequest, bytes]  # what asks a controller for it, and its key


class FalseOffer(FormulaError):
    """A controller sent something else than it offered."""


class TransferProgress:
    """Prints size and rate now and then, and stops the transfer between two jobs if the operator asks for that."""

    def __init__(self, run: Run, activity: str, size: int, offset: int) -> None:
        self._run, self._activity, self._size, self._first = run, activity, size, offset
        self._began = self._shown = time.monotonic()
        self._last = offset
        if offset:
            run.say(f"{activity}: continuing after {backup.size(offset)}")

    def show(self, offset: int) -> None:
        now = time.monotonic()
        if offset != self._last and (now - self._shown > PROGRESS_S or (offset >= self._size and self._size > PIECE)):
            rate = backup.size((offset - self._first) / max(now - self._began, 0.001))
            self._run.say(f"{self._activity}: {backup.size(offset)} of {backup.size(self._size)}, {rate}/s")
            self._shown, self._last = now, offset

    def reached(self, offset: int) -> None:
        self.show(offset)
        if offset < self._size and self._run.stop_requested():
            raise Stopped


def fetch(run: Run, minion: str, offer: OfferedFile, target: str) -> None:
    """Fetch the file that a controller offers to the path ``target``. After an interruption, only the rest is fetched."""
    partial = f"{target}.part"
    try:
        with open(partial, "a+b", opener=files.private) as file:
            size = _offered_size(minion, offer)
            backups.require_room(os.path.dirname(partial), size - file.tell(), f"the file from {minion}")
            file.truncate(min(file.tell(), size) // PIECE * PIECE)
            file.seek(0)
            stream(run, minion, offer, file.write, present=iter(functools.partial(file.read, MIB), b""))
    except FalseOffer:
        files.remove(partial)
        raise
    files.move(partial, target)


def stream(run: Run, minion: str, offer: OfferedFile, write: Write, present: Iterable[bytes] = ()) -> None:
    """
    Pass the content of the file that a controller offers to ``write``, as it arrives, except for its ``present`` beginning.

    Raises FalseOffer if the content does not match the offer, since the controller may be compromised. Then what ``write`` got
    must be discarded.
    """
    size, digest, position = _offered_size(minion, offer), hashlib.sha256(), 0
    for block in present:
        digest.update(block)
        position += len(block)

    def take(piece: bytes) -> None:
        nonlocal position
        if len(piece) != min(PIECE, size - position) or not piece:
            raise ValueError("a piece has the wrong size")
        digest.update(piece)
        write(piece)
        position += len(piece)

    with _distrusting(minion):
        _receive(run, minion, offer, lambda: position, take)
        if digest.hexdigest() != offer["sha256"]:
            raise ValueError("its checksum differs")


def _offered_size(minion: str, offer: OfferedFile) -> int:
    with _distrusting(minion):
        if (size := int(offer["size"])) < 0:
            raise ValueError("its size is negative")
    return size


@contextlib.contextmanager
def _distrusting(minion: str) -> Iterator[None]:
    """Turn the errors that come from a controller's malformed or false data into FalseOffer."""
    try:
        yield
    except (KeyError, TypeError, ValueError) as exc:
        raise FalseOffer(f"{minion} did not send the file that it offered: {exc}. Run this again.") from exc


def _receive(run: Run, minion: str, offer: OfferedFile, position: Callable[[], int], take: Write) -> None:
    """Pass the pieces of a file to ``take`` in their order, until ``position`` is at its end."""
    opts, failures, size = run.transport.opts, 0, int(offer["size"])
    limit = int(opts.get("file_recv_max_size", 0)) * MIB // sealed.SEALED_PIECE * PIECE if opts.get("file_recv") else 0
    progress, advised = TransferProgress(run, f"fetching from {minion}", size, position()), False
    while (offset := position()) < size:
        if not limit and not advised and size > EVENT_WINDOW:
            run.say(NO_PUSH)
            advised = True
        length = min(WINDOW, limit) or EVENT_WINDOW
        room = shutil.disk_usage(opts["cachedir"]).free // (2 * length) if limit else 0
        end = min(size, offset + max(1, min(UPLOADS, room)) * length)
        windows = [_window(offer, start, min(end, start + length)) for start in range(offset, end, length)]
        if limit:
            _pushed(run, minion, offer["path"], windows, take, progress)
        else:
            for piece in _published(run, minion, offer["path"], *windows[0]):
                take(piece)
        if position() == offset and limit:  # cp.push failed, as below a syndic or if the master was not restarted; use events
            limit = 0
        elif position() == offset and (failures := failures + 1) == ATTEMPTS:
            raise FormulaError(f"The events of {minion} do not reach this master. Is max_event_size below its default of 1 MiB?")
        progress.reached(position())


def _window(offer: OfferedFile, offset: int, end: int) -> Window:
    """Return what asks a controller for a window, and the window's key."""
    key = sealed.new_key()
    return {"offset": offset, "end": end, "key": sealed.wrap(key, offer["public"]), "name": ""}, key


def _pushed(run: Run, minion: str, path: str, windows: Sequence[Window], take: Write, progress: TransferProgress) -> None:
    """Take the pieces of each window as soon as ``cp.push`` has uploaded it, up to the first incomplete window."""
    cache = run.transport.opts["cachedir"]
    uploads = os.path.join(cache, "minions", minion, "files")
    shutil.rmtree(os.path.join(uploads, DIRECTORY), ignore_errors=True)  # left by a run that was killed
    backups.require_room(cache, sum(order["end"] - order["offset"] for order, _ in windows), "the transfer")
    waiting: list[Window] = [({**order, "name": f"/{DIRECTORY}/{secrets.token_hex(8)}"}, key) for order, key in windows]
    failures: list[Exception] = []

    def take_complete(_: object = None) -> None:
        while waiting and not failures:
            order, key = waiting[0]
            upload, size = uploads + order["name"], sealed.size(order["end"] - order["offset"])
            try:
                if not os.path.exists(upload) or os.path.getsize(upload) < size:
                    return
                if os.path.getsize(upload) > size:
                    raise ValueError("a window is too long")
                with open(upload, "rb") as window:
                    for piece in sealed.unseal(window, key, order["offset"]):
                        take(piece)
                os.unlink(upload)
            except (OSError, ValueError) as exc:  # raised after the job, which would otherwise fill the cache unnoticed
                failures.append(exc)
            else:
                progress.show(waiting.pop(0)[0]["end"])

    try:
        with run.transport.listening(sealed.EVENT, take_complete):
            orders.ask(run.transport, [minion], remote.backup.give(path, [order for order, _ in waiting]))
        take_complete()  # events may be lost
    finally:
        shutil.rmtree(os.path.join(uploads, DIRECTORY), ignore_errors=True)
    if failures:
        raise failures[0]


def _published(run: Run, minion: str, path: str, order: WindowRequest, key: bytes) -> Iterator[bytes]:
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
        orders.ask(run.transport, [minion], remote.backup.give(path, [order]))
    for offset in offsets:
        if offset not in pieces:
            return
        yield pieces.pop(offset)


def deliver(
    run: Run,
    minions: Sequence[str],
    what: Payload,
    name: str,
    source: str,
    later: Sequence[str] = (),
    unpacked: int = 0,
    spares_etcd: bool = False,
) -> bool:
    """
    Send a file from the master to the controllers that lack it. Return whether any controller lacked it.

    ``name`` is that of the file's backup or restore. The file needs ``unpacked`` further bytes there, and with ``spares_etcd``
    it must leave etcd's reserve free. The controllers in ``later`` only check that they have the space.
    """
    size, sha256 = os.path.getsize(source), checksums.digests(source)["sha256"]
    room = size + min(size, DOWNLOADS * SERVED_WINDOW) + unpacked
    states = orders.ask(run.transport, [*minions, *later], remote.backup.expect(what, name, size, sha256, room, spares_etcd))
    return send(run, {minion: states[minion] for minion in minions}, source, sha256)


def send(run: Run, states: dict[str, Receiver], source: str, sha256: str) -> bool:
    """Send a file to controllers that expect it, and return whether any lacked it."""
    size = os.path.getsize(source)
    offsets = {minion: int(state["offset"]) // PIECE * PIECE for minion, state in states.items() if state["offset"] < size}
    if not offsets:
        return False
    offset = min(offsets.values())
    progress = TransferProgress(run, f"sending to {', '.join(offsets)}", size, offset)
    with _served_directory(run) as directory, open(source, "rb") as file:
        windows = Outbox(file, size, directory)
        while offset < size:
            window, key = windows.get(offset)
            end = window["end"]
            waiting = [minion for minion in offsets if offsets[minion] < end]
            keys = {minion: sealed.wrap(key, states[minion]["public"]) for minion in waiting}
            call = remote.backup.take(window, states, keys, size, sha256)
            results = orders.ask(run.transport, waiting, call, meanwhile=functools.partial(windows.prepare, end))
            offsets |= {minion: end for minion in waiting if results[minion]}
            if min(offsets.values()) < end:
                if not windows.served:
                    raise FormulaError(f"{', '.join(waiting)} did not take the file. Run this again.")
                windows = Outbox(file, size, None)
            else:
                offset = end
                progress.reached(offset)
            if not windows.served and size > EVENT_WINDOW and NO_ROOT not in run.warnings:
                run.say(NO_ROOT)
                run.warnings.append(NO_ROOT)
    return True


class Outbox:
    """Encrypts what each job of a delivery takes: into the directory ``served`` of the file server, or else into the job."""

    def __init__(self, file: IO[bytes], size: int, served: tuple[str, str] | None) -> None:
        self._file, self._size, self.served = file, size, served
        self._next: tuple[Parcel, bytes] | None = None
        self._has_room = bool(served and shutil.disk_usage(served[1]).free > 4 * DOWNLOADS * SERVED_WINDOW)

    def get(self, offset: int) -> tuple[Parcel, bytes]:
        """Return the parcel that begins at ``offset`` with its key, and delete the windows before it."""
        window, self._next = self._next, None
        if self.served:
            for name in {*os.listdir(self.served[1])} - {*map(os.path.basename, window[0]["urls"] if window else ())}:
                os.unlink(os.path.join(self.served[1], name))
        return window or self._seal(offset, 1)  # only one, because the controllers wait for it

    def prepare(self, offset: int) -> None:
        """Encrypt the windows of the next job already, if there is room for them."""
        if self._has_room and offset < self._size:
            self._next = self._seal(offset, DOWNLOADS)

    def _seal(self, offset: int, windows: int) -> tuple[Parcel, bytes]:
        key, end = sealed.new_key(), min(self._size, offset + (windows * SERVED_WINDOW if self.served else PIECE))
        if not self.served:
            data = sealed.as_text(b"".join(sealed.seal(self._file, key, offset, end)))
            return {"offset": offset, "end": end, "urls": [], "saltenv": "", "data": data}, key
        (saltenv, directory), urls = self.served, []
        for start in range(offset, end, SERVED_WINDOW):
            name = secrets.token_hex(8)  # always a new one, because Salt caches checksums by path and time
            with open(os.path.join(directory, name), "wb") as window:
                window.writelines(sealed.seal(self._file, key, start, min(end, start + SERVED_WINDOW)))
            urls.append(f"salt://{DIRECTORY}/{os.path.basename(directory)}/{name}")
        return {"offset": offset, "end": end, "urls": urls, "saltenv": saltenv, "data": ""}, key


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
            backups.require_room(directory, SERVED_WINDOW, "the transfer")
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

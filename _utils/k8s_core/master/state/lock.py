"""Provides the run lock, which lets only one run at a time change a cluster."""

import contextlib
import fcntl
import logging
import os
from collections.abc import Callable, Iterator

from k8s_core.errors import suppress
from k8s_core.system import files, waiting

log = logging.getLogger(__name__)

POLL_S = 0.2


@contextlib.contextmanager
def run_lock(directory: str, holder: str, keep_waiting: Callable[[str], bool]) -> Iterator[bool]:
    """
    Hold the lock in a cluster's ``rollout:record_dir``. Yield True if the run may proceed, and False if it gave up waiting.

    ``holder`` describes this run to the runs that wait for it. ``keep_waiting`` is polled with the description of the run that
    has the lock. If the lock file cannot be created, as on a full disk, the run proceeds without it, so that a repair is still
    possible.
    """
    try:
        os.makedirs(directory, mode=0o700, exist_ok=True)
        handle = open(f"{directory}/running", "a+", encoding="utf-8", opener=files.private)  # noqa: SIM115 (closed below)
    except OSError as exc:
        log.warning("Cannot create the run lock in %s: %s", directory, exc.strerror)
        yield True
        return
    with handle:
        for _ in waiting.repeatedly(POLL_S):
            if _acquire(handle.fileno()):
                break
            handle.seek(0)
            if not keep_waiting(handle.read() or "another run"):
                yield False
                return
        with suppress(OSError):
            handle.truncate(0)
            os.write(handle.fileno(), f"{holder} (process {os.getpid()})".encode())
        yield True


def _acquire(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True

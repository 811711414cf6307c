"""
The core of the formula: plain Python, in areas that docs/architecture.md describes.

Salt reads its own modules again after a sync, but not what they import. So whatever Salt loads of the formula calls ``renew``
before it imports from here, and no process goes on with an older core than the one that was synced.

Only this file stays in a process as it was first imported. So it has nothing but ``renew``, which keeps its meaning.
"""

import contextlib
import gc
import importlib
import os
import sys
import threading
import time
from collections.abc import Iterator

import salt.version

if sys.version_info < (3, 10):  # noqa: UP036 (a minion may be older than this formula; Salt passes the sentence on)
    raise ImportError(
        f"Salt runs with Python {sys.version_info[0]}.{sys.version_info[1]} there, and this formula needs 3.10 or newer. Upgrade "
        "Salt: its official packages include such a Python since 3006."
    )

# Older releases lack parts of the loader that the formula uses. map.jinja has the same limits, for machines
# that have no modules yet.
SALT = tuple(salt.version.__version_info__[:2])
if SALT < (3006, 10) or (3007,) <= SALT < (3007, 2):
    raise ImportError(
        f"Salt {salt.version.__version__} runs there, and this formula needs 3006.10, 3007.2 or a later release of their series, "
        "or 3008; on the master 3008.2 or newer. Upgrade Salt."
    )

QUIET_S = 1  # a sync writes one file after another, and Python's cache of bytecode takes two versions of one second for the same
IMPORTED: dict[str, tuple[int, int]] = {}  # the files that this process has, see _files
LOCK = threading.RLock()
os.register_at_fork(before=LOCK.acquire, after_in_parent=LOCK.release, after_in_child=LOCK.release)


def renew(caller: str) -> None:
    """
    Import the whole core again if it has changed on disk, and never a mix of two versions.

    caller
        ``__file__`` of the module that Salt loads. The core beside it is taken: a master has one that was synced, and one beside
        its runners.

    Code that already runs goes on with what it has.
    """
    root = os.path.dirname(os.path.dirname(os.path.realpath(caller)))
    home = next(filter(os.path.isdir, [f"{root}/utils/{__name__}", f"{root}/_utils/{__name__}"]), __path__[0])
    with LOCK, _without_collector():
        while (stamps := _files(home)) != IMPORTED:
            age = time.time() - max((changed for _, changed in stamps.values()), default=0) / 1e9
            if 0 <= age < QUIET_S:
                time.sleep(QUIET_S - age)
                continue
            for name in sys.modules.copy():  # other threads may be importing
                if name.startswith(f"{__name__}."):
                    del sys.modules[name]
            IMPORTED.clear()
            __path__[:] = [home]
            importlib.invalidate_caches()
            for path in stamps:
                # With clean_dynamic_modules: False, Salt leaves the files of earlier releases. A needed one raises again.
                with contextlib.suppress(Exception):
                    importlib.import_module(__name__ + path[len(home) : -len(".py")].replace("/", ".").replace(".__init__", ""))
            IMPORTED.update(stamps)


@contextlib.contextmanager
def _without_collector() -> Iterator[None]:
    """Pause the garbage collector. An import makes no garbage, and in a forked job each collection copies the minion's memory."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


def _files(home: str) -> dict[str, tuple[int, int]]:
    """Return {path: (size, time of the last change)} of the modules below a directory."""
    stamps = {}
    for directory, _, names in os.walk(home):
        for path in [f"{directory}/{name}" for name in names if name.endswith(".py")]:
            with contextlib.suppress(FileNotFoundError):  # a sync is just removing it
                status = os.stat(path)
                stamps[path] = (status.st_size, status.st_ctime_ns)
    return stamps

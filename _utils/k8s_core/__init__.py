"""
The core of the formula: plain Python, in areas that docs/architecture.md describes.

Salt reads its own modules again after a sync, but not what they import. So whatever Salt loads of the formula calls ``renew``
before it imports from here, and no process goes on with an older core than the one that was synced.

Only this file stays in a process as it was first imported. So it has nothing but ``renew``, which keeps its meaning: the
other files must also work with that of an earlier release, which imports the whole core.
"""

import contextlib
import dis
import gc
import importlib
import os
import sys
import threading
import time
from collections.abc import Iterator
from types import CodeType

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
STAMPS: dict[str, tuple[int, int]] = {}  # the version of the core that this process imports from, see _files
LOCK = threading.RLock()
os.register_at_fork(before=LOCK.acquire, after_in_parent=LOCK.release, after_in_child=LOCK.release)


def renew(caller: str) -> None:
    """
    Import what the calling module imports from the core: anew if the core has changed on disk, and never a mix of two versions.

    caller
        ``__file__`` of the module that Salt loads. The core beside it is taken: a master has one that was synced, and one beside
        its runners.

    The caller's own import statements then read no file, which a sync could have replaced. Code that already runs goes on with
    what it has.
    """
    root = os.path.dirname(os.path.dirname(os.path.realpath(caller)))
    home = next(filter(os.path.isdir, [f"{root}/utils/{__name__}", f"{root}/_utils/{__name__}"]), __path__[0])
    names = [*_imported_names(sys._getframe(1).f_code)]  # not from the caller's file, which may already be a newer one
    tried: set[str] = set()
    with LOCK, _without_collector():
        while True:  # until the files are the same after the imports as before
            if (stamps := _files(home)) != STAMPS:
                age = time.time() - max((changed for _, changed in stamps.values()), default=0) / 1e9
                if 0 <= age < QUIET_S:
                    time.sleep(QUIET_S - age)
                    continue
                _start_over(home, stamps)
                tried.clear()
            modules = {__name__ + path[len(home) : -len(".py")].replace("/", ".").removesuffix(".__init__") for path in stamps}
            missing = [name for name in names if name in modules and name not in sys.modules and name not in tried]
            if not missing:
                return
            tried.update(missing)
            for name in missing:
                with contextlib.suppress(Exception):  # the caller's import raises it again
                    importlib.import_module(name)


def _imported_names(code: CodeType) -> Iterator[str]:
    """Yield the dotted names in the import statements of a module. ``from a import b`` has both ``a`` and ``a.b``."""
    package = ""
    for instruction in dis.get_instructions(code):
        if instruction.opname == "IMPORT_NAME":
            yield (package := instruction.argval)
        elif instruction.opname == "IMPORT_FROM":
            yield f"{package}.{instruction.argval}"


def _start_over(home: str, stamps: dict[str, tuple[int, int]]) -> None:
    """Forget all modules of the core, so that the next imports read the files in ``home``."""
    for name in sys.modules.copy():  # other threads may be importing
        if name.startswith(f"{__name__}."):
            del sys.modules[name]
            globals().pop(name.removeprefix(f"{__name__}."), None)  # ``from PACKAGE import NAME`` looks there first
    __path__[:] = [home]
    importlib.invalidate_caches()
    STAMPS.clear()
    STAMPS.update(stamps)


@contextlib.contextmanager
def _without_collector() -> Iterator[None]:
    """Pause the garbage collector. An import makes no garbage, and in a forked job each collection copies the minion's memory."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()  # with the next line, this moves the imports to the oldest generation, which is seldom collected
        gc.unfreeze()
        if was_enabled:
            gc.enable()


def _files(home: str) -> dict[str, tuple[int, int]]:
    """Return {path: (size, time of the last change)} of the modules below a directory."""
    stamps = {}
    for directory, folders, names in os.walk(home):
        folders[:] = [folder for folder in folders if folder != "__pycache__"]
        for path in [f"{directory}/{name}" for name in names if name.endswith(".py")]:
            with contextlib.suppress(FileNotFoundError):  # a sync is just removing it
                status = os.stat(path)
                stamps[path] = (status.st_size, status.st_ctime_ns)
    return stamps

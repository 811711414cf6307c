"""Deprecated. This module archives the master's certificates and keys. Its functions keep callers of release 0.1.0 working."""

from contextlib import AbstractContextManager

import k8s_core

k8s_core.renew(__file__)
from k8s_core.master.pki import archive
from k8s_core.system import files


def listed(directory: str, name: str = "**") -> list[str]:
    """Deprecated. Return the archived versions of the file ``name`` below ``directory``. Alias of ``k8s_archive.listed``."""
    return archive.listed(directory, name)


def restore(directory: str, name: str, source: str | None = None) -> str:
    """Deprecated. Restore the file ``name`` below ``directory`` from ``source``. Alias of ``k8s_archive.restore``."""
    return archive.restore(directory, name, source)


def candidates(directory: str, name: str) -> list[str]:
    """Deprecated. Return the files on this master from which the lost file ``name`` below ``directory`` can be restored."""
    return archive.candidates(directory, name)


def keep(directory: str, path: str, name: str | None = None, stamp: str | None = None, most: int | None = None) -> str:
    """
    Deprecated. Archive the file ``path`` below ``directory`` as ``name`` (default: its own) with the time ``stamp`` (default:
    now), and return where. ``most`` limits the number of versions that are kept (default: all).
    """
    return archive.keep(directory, path, name, stamp, most)


def now() -> str:
    """Deprecated. Return the current time as the archive names its directories."""
    return archive.now()


def write(path: str, text: str) -> bool:
    """Deprecated. Write ``text`` to ``path`` atomically, with mode 0600."""
    files.write(path, text)
    return True


def move(source: str, target: str) -> bool:
    """Deprecated. Rename ``source`` to ``target``, and flush that to disk."""
    files.move(source, target)
    return True


def sweep(directory: str) -> int:
    """Deprecated. Remove the temporary files that interrupted writes left below ``directory``, and return how many."""
    return archive.sweep(directory)


def locked(directory: str) -> AbstractContextManager[None]:
    """Deprecated. Return a context manager that locks ``directory`` against runs; see ``k8s_core.master.pki.archive.locked``."""
    return archive.locked(directory)

"""Deprecated. This module reads and changes a component's generations. Its functions keep callers of release 0.1.0 working."""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.compat import functions
from k8s_core.machine.generation import disk, store


def links(home: str) -> dict[disk.Link, str | None]:
    """Deprecated. Return the generations that the links live and good in the directory ``home`` point to."""
    return disk.links(home)


def intact(home: str, name: str) -> bool:
    """Deprecated. Tell whether generation ``name`` in ``home`` is unchanged since it was prepared."""
    return functions.is_intact(home, name)


def flags(home: str, link: str = "live") -> dict[str, Any]:
    """Deprecated. Return the flags of the generation that ``link`` (live or good) in ``home`` points to."""
    return disk.flags(home, link)


def with_flags(start: str, exchanged: dict[str, Any]) -> str:
    """Deprecated. Return the script ``start`` with the flags ``exchanged``. None removes a flag."""
    return disk.with_flags(start, exchanged)


def release(home: str, link: str = "live") -> str | None:
    """Deprecated. Return the release of the generation that ``link`` (live or good) in ``home`` points to."""
    return disk.release(home, link)


def binary(home: str, link: str = "live") -> dict[str, str]:
    """Deprecated. Return path and sha256 of the binary of the generation that ``link`` in ``home`` points to; {} without one."""
    executable = disk.binary(home, link)
    return executable._asdict() if executable else {}


def sha256(home: str, file: str, link: str = "live") -> str:
    """Deprecated. Return the SHA-256 of ``file`` in the generation that ``link`` in ``home`` points to."""
    return disk.sha256(home, file, link)


def promote(home: str, name: str, link: str = "live") -> bool:
    """
    Deprecated. Point ``link`` in ``home`` to generation ``name``. Unlike a rollout, this checks nothing and restarts nothing.
    """
    store.promote(home, name, link)
    return True


def promoted_at(home: str) -> float | None:
    """Deprecated. Return when the link live in ``home`` last moved, in seconds of the monotonic clock."""
    return disk.promoted_at(home)


def touch(home: str) -> bool:
    """Deprecated. Touch the files of all generations in ``home``, so that a process that watches them reads them again."""
    store.touch(home)
    return True


def failures(home: str) -> dict[str, str]:
    """Deprecated. Return the generations in ``home`` that failed their health check, with the reasons."""
    return store.failures(home)


def remember_failure(home: str, name: str, reason: str) -> bool:
    """Deprecated. Mark generation ``name`` in ``home`` as failed for ``reason``, so that no run tries it again."""
    store.record_failure(home, name, reason)
    return True


def forget_failures(home: str) -> list[str]:
    """Deprecated. Let runs try the failed generations in ``home`` again, and return their names."""
    return store.forget_failures(home)


def prune(home: str, keep: int) -> list[str]:
    """Deprecated. Remove all but ``keep`` generations in ``home``, never the live or good one. Returns the removed names."""
    return functions.prune_generations(home, keep)


def sweep_drafts() -> list[str]:
    """Deprecated. Remove the draft generations that killed runs left, and return their paths."""
    return functions.sweep_drafts()

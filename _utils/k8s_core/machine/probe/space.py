"""Measure the free space of the disks that components write to."""

import os
import shlex
from collections.abc import Iterable

from k8s_core.errors import describe, suppress
from k8s_core.model.config.types import Component, Components
from k8s_core.model.controllers.causes import Cause, Finding
from k8s_core.model.util.units import MIB

LEAST_FILES = 1000  # that can still be made; a run makes some hundred
# etcd makes the next file of its log, of 64 MB, before it needs it, and exits if it cannot.
NEXT_LOG_MIB = 64


def short(directories: Iterable[str], least_mib: int) -> list[Finding]:
    """Return a finding for each file system that is short of space or inodes; none if ``least_mib`` is 0."""
    errors: list[str] = []
    places: dict[int, tuple[str, dict[str, None]]] = {}
    for directory in directories:
        present = existing(directory)
        places.setdefault(os.stat(present).st_dev, (present, {}))[1][directory] = None
    for present, names in places.values():
        stat, named = os.statvfs(present), ", ".join(names)
        if stat.f_files and stat.f_favail < LEAST_FILES and least_mib:
            errors.append(
                f"{named}: only {stat.f_favail} more files can be created there "
                f"(inodes, `df -i {shlex.quote(present)}`), expected at least "
                f"{LEAST_FILES}. Remove files that nobody needs."
            )
        if _free_mib(stat) < least_mib:
            errors.append(
                f"{named}: {_free_mib(stat)} MiB free, expected at least {least_mib} "
                "(kubernetes_controller:rollout:preflight:min_free_mib). Free up space: "
                'docs/runbook-controllers.md, "A disk is full".'
            )
    return [Finding(Cause.DISK_FULL, error) for error in errors]


def of_components(components: Components) -> list[Finding]:
    """Return a finding for each file system that is short of space, among those that running components write to."""
    written = [directory for component in components.values() for directory in component["directories"]]
    try:
        return short(written, next((component["preflight"]["min_free_mib"] for component in components.values()), 0))
    except OSError as exc:  # the disk is damaged
        return [Finding(Cause.DISK_FULL, describe(exc))]


def full(component: Component) -> Finding | None:
    """Return the full disk that keeps a component from writing."""
    for directory, free in free_mib(component).items():
        if free < NEXT_LOG_MIB:
            return Finding(Cause.DISK_FULL, f"{directory} has {free} MiB free: free up space, then run this again")
    return None


def free_mib(component: Component) -> dict[str, int]:
    """Return how many MiB are free in each directory that a component writes to, without those that cannot be asked."""
    free = {}
    for directory in component["directories"]:
        with suppress(OSError):
            free[directory] = _free_mib(os.statvfs(existing(directory)))
    return free


def _free_mib(stat: os.statvfs_result) -> int:
    """Return how many MiB an account other than root can still write."""
    return stat.f_bavail * stat.f_frsize // MIB


def existing(path: str) -> str:
    """Return the nearest directory on the way to ``path`` that is there."""
    while not os.path.isdir(path):
        path = os.path.dirname(path) or os.curdir
    return path

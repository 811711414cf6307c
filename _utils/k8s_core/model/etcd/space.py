"""This module tells how much of its quota etcd uses, and how to clear the alarm NOSPACE."""

import re
from collections.abc import Mapping
from typing import Any, Literal, NamedTuple

from k8s_core.errors import suppress
from k8s_core.model.util.units import MIB

# etcd's error when it is full: all members are healthy, and accept no writes.
NO_SPACE = re.compile(r"alarm:NOSPACE|Active Alarm\(s\): (NOSPACE ?)+$")
DEFAULT = 2 << 30  # etcd's default quota: https://etcd.io/docs/v3.6/op-guide/maintenance/#space-quota
SPARE = 2 * MIB  # more than one request of the default size takes (--max-request-bytes, 1.5 MiB)
NEARLY = 0.8  # the operator is warned from this fraction of the quota on
QUOTA = "quota-backend-bytes"
KEY = f"kubernetes_controller:etcd:settings:{QUOTA}"
ADVICE = (
    "`salt-run k8s_rollout.defragment` frees unused space. If that is not enough, delete objects that you do not need, or "
    f"raise {KEY} and run `salt-run k8s_rollout.deploy`."
)
# none: there is no alarm. disarm: the alarm can be cleared now. wait: it can be cleared once all members have the declared quota.
# full: there is not enough space.
Remedy = Literal["none", "disarm", "wait", "full"]


class Usage(NamedTuple):
    """Holds the database size and the quota of one member."""

    size: int  # bytes of its file
    used: int  # bytes in use; a defragmentation frees the rest
    quota: int  # the largest size that the file may have; 0 for no limit
    full: bool  # the alarm is raised: no member accepts writes until somebody disarms it

    def fits(self, quota: int | None = None) -> bool:
        """Tell whether more writes fit within the present quota, or within another one."""
        most = self.quota if quota is None else quota
        return not most or self.size + SPARE < most

    def __str__(self) -> str:
        most = f"{mib(self.quota)} MiB" if self.quota else "any number"
        return f"{mib(self.size)} of {most}"

    def in_full(self) -> str:
        """Return the size in words, and how much of it is in use."""
        return f"{self}, {mib(self.used)} MiB in use"


def of(status: Mapping[str, Any]) -> Usage:
    """Parse a member's entry of ``etcdctl endpoint status``."""
    full = any(NO_SPACE.search(error) for error in status.get("errors") or [])
    size = status.get("dbSize", 0)
    return Usage(size, status.get("dbSizeInUse", size), limit(status.get("dbSizeQuota", 0)), full)


def limit(quota: Any) -> int:
    """Return the quota in bytes for a value of --quota-backend-bytes; 0 for no limit."""
    with suppress(ValueError):
        return max(int(quota or 0) or DEFAULT, 0)
    return DEFAULT  # etcd itself reports a value that is not a number


def remedy(usages: list[Usage], declared: int | None) -> Remedy:
    """Return how to clear the alarm NOSPACE. ``declared`` is the pillar's quota (see ``limit``); None for an external etcd."""
    if not any(usage.full for usage in usages):
        return "none"
    if all(usage.fits() for usage in usages):
        return "disarm"
    return "wait" if all(usage.fits() or usage.fits(declared) for usage in usages) else "full"


def assess(usage: Usage) -> tuple[bool, str]:
    """Return whether a member accepts writes, and a message on its size."""
    if usage.full:
        return False, f"{usage.in_full()}. etcd is full and accepts no writes (NOSPACE). {ADVICE}"
    if usage.quota and usage.size >= NEARLY * usage.quota:
        return True, f"{usage.in_full()}. WARNING: etcd is nearly full. {ADVICE}"
    return True, str(usage)


def mib(size: int) -> str:
    return f"{size / MIB:.1f}".removesuffix(".0")

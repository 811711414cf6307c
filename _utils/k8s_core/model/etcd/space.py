"""How much of its quota etcd uses, and what leads out of the alarm NOSPACE."""

import re
from collections.abc import Mapping
from typing import Any, Literal, NamedTuple

from k8s_core.errors import suppress

MIB = 1 << 20
# etcd's error when it is full: all members are healthy, and accept no writes.
NO_SPACE = re.compile(r"alarm:NOSPACE|Active Alarm\(s\): (NOSPACE ?)+$")
DEFAULT = 2 << 30  # the quota of a member without one: https://etcd.io/docs/v3.6/op-guide/maintenance/#space-quota
SPARE = 2 * MIB  # more than one request of the default size takes (--max-request-bytes, 1.5 MiB)
NEARLY = 0.8  # of the quota: from here on the operator reads of it
QUOTA = "quota-backend-bytes"
KEY = f"kubernetes_controller:etcd:settings:{QUOTA}"
ADVICE = (
    "`salt-run k8s_rollout.defragment` frees unused space. If that is not enough, delete objects that you do not need, or "
    f"raise {KEY} and run `salt-run k8s_rollout.deploy`."
)
# What is to be done: nothing; the alarm can go; it can go when all members have the declared quota; there is no space.
Remedy = Literal["none", "disarm", "wait", "full"]


class Usage(NamedTuple):
    """The database size of one member."""

    size: int  # bytes of its file
    used: int  # of them in use; the rest comes back by defragmentation
    quota: int  # bytes that the file may have; 0 for any number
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
    """Return in bytes what a value of the flag means: 0 if nothing bounds the data."""
    with suppress(ValueError):
        return max(int(quota or 0) or DEFAULT, 0)
    return DEFAULT  # the binary reports what is no number


def remedy(usages: list[Usage], declared: int | None) -> Remedy:
    """Return the next step out of an alarm. ``declared`` is the pillar's quota (see ``limit``); None for an external etcd."""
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

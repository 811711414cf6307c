"""How much room the data of etcd have within their quota, and how a full etcd accepts writes again."""

import os
import time
from collections.abc import Mapping
from typing import Any, Literal, NamedTuple

from salt.exceptions import CommandExecutionError

from k8s_core.errors import log_ignored, suppress
from k8s_core.model.config.types import Component
from k8s_core.node.clients import etcdctl
from k8s_core.node.etcd import survey

MIB = 1 << 20
DEFAULT = 2 << 30  # the quota of a member without one: https://etcd.io/docs/v3.6/op-guide/maintenance/#space-quota
SPARE = 2 * MIB  # more than one request of the default size takes (--max-request-bytes, 1.5 MiB)
SMALL = 16 * MIB  # of data in use: a member reads as much without a pause that its clients notice
NEARLY = 0.8  # of the quota: from here on the operator reads of it
QUOTA = "quota-backend-bytes"
KEY = f"kubernetes_controller:etcd:settings:{QUOTA}"
MOST_S = 300  # for a compaction, and for one member's data
ADVICE = (
    "`salt-run k8s_rollout.defragment` frees unused space. If that is not enough, delete objects that you do not need, or "
    f"raise {KEY} and run `salt-run k8s_rollout.deploy`."
)

# What is to be done: nothing; the alarm can go; it can go when all members have the declared quota; there is no room.
Remedy = Literal["none", "disarm", "wait", "full"]


class Usage(NamedTuple):
    """What one member says of its data."""

    size: int  # bytes of its file
    used: int  # of them in use; the rest comes back by defragmentation
    quota: int  # bytes that the file may have; 0 for any number
    full: bool  # the alarm is raised: no member takes writes until somebody disarms it

    def fits(self, quota: int | None = None) -> bool:
        """Tell whether there is room for more writes, within the present quota or another one."""
        most = self.quota if quota is None else quota
        return not most or self.size + SPARE < most

    def __str__(self) -> str:
        most = f"{_mib(self.quota)} MiB" if self.quota else "any number"
        return f"{_mib(self.size)} of {most}"

    def in_full(self) -> str:
        """Return the size in words, and how much of it is in use."""
        return f"{self}, {_mib(self.used)} MiB in use"


def of(status: Mapping[str, Any]) -> Usage:
    """Return the room of a member by what ``etcdctl endpoint status`` has of it."""
    full = any(etcdctl.NO_SPACE.search(error) for error in status.get("errors") or [])
    size = status.get("dbSize", 0)
    return Usage(size, status.get("dbSizeInUse", size), limit(status.get("dbSizeQuota", 0)), full)


def limit(quota: Any) -> int:
    """Return in bytes what a value of the flag means: 0 if nothing bounds the data."""
    with suppress(ValueError):
        return max(int(quota or 0) or DEFAULT, 0)
    return DEFAULT  # the binary reports what is no number


def too_small(component: Component) -> list[str]:
    """Return a sentence, as a list, if the quota that etcd's ``component`` declares has no room for the data that there are."""
    declared = limit(component["settings"].get(QUOTA))
    short = [usage for usage in ask(component) if usage.fits() and not usage.fits(declared)]
    if not short:
        return []
    fullest = max(short, key=lambda usage: usage.size)
    return [
        f"{KEY}: {_mib(declared)} MiB are declared, and etcd's data take {_mib(fullest.size)} MiB ({_mib(fullest.used)} MiB in "
        "use). etcd would take no writes any more as soon as the first member has this quota. Declare a larger one."
    ]


def ask(component: Component, everybody: bool = True) -> list[Usage]:
    """
    Return the room of each member that answers; [] also if this node has no identity to ask with. ``component`` is etcd's or, if
    etcd is not managed, the API server's.

    everybody
        False: only this node's member.
    """
    try:
        access = etcdctl.whole(component) if everybody else etcdctl.environment(component)
    except CommandExecutionError as exc:
        log_ignored(exc)
        return []
    return [of(status) for status in survey.statuses(component, access).values()]


def is_small(component: Component) -> bool:
    """Tell whether etcd is known to hold so little that reading all of it does no harm. See ``ask`` for ``component``."""
    usages = ask(component)
    return bool(usages) and all(usage.used <= SMALL for usage in usages)


def way(usages: list[Usage], declared: int | None) -> Remedy:
    """
    Return the next step out of an alarm.

    declared
        The quota that the pillar declares, in bytes (see ``limit``); None if etcd is not managed.
    """
    if not any(usage.full for usage in usages):
        return "none"
    if all(usage.fits() for usage in usages):
        return "disarm"
    return "wait" if all(usage.fits() or usage.fits(declared) for usage in usages) else "full"


def outlook(component: Component) -> tuple[Remedy, str]:
    """Return what leads out of an alarm, and a sentence for the operator; see ``ask`` for ``component``."""
    usages, managed = ask(component), component["name"] == "etcd"
    remedy = way(usages, limit(component["settings"].get(QUOTA)) if managed else None)
    if remedy == "none":
        return remedy, "etcd accepts writes."
    fullest = max(usages, key=lambda usage: usage.size)
    advice = {
        "disarm": "Every member has free space again, so the alarm can be cleared.",
        "wait": "A larger quota is declared: the alarm is cleared when all members have it.",
        "full": ADVICE if managed else "This etcd is external: free some space where it runs.",
    }
    return remedy, f"etcd is full and accepts no writes (NOSPACE): {fullest.in_full()}. {advice[remedy]}"


def state(component: Component) -> tuple[bool, str] | None:
    """Return whether this node's member takes writes, and what the operator reads of its data; None without an answer."""
    for usage in ask(component, everybody=False):
        return assess(usage)
    return None


def assess(usage: Usage) -> tuple[bool, str]:
    """Return whether a member takes writes, and what the operator reads of its data."""
    if usage.full:
        return False, f"{usage.in_full()}. etcd is full and accepts no writes (NOSPACE). {ADVICE}"
    if usage.quota and usage.size >= NEARLY * usage.quota:
        return True, f"{usage.in_full()}. WARNING: etcd is nearly full. {ADVICE}"
    return True, str(usage)


def disarm(etcd: Component) -> None:
    """Disarm the alarm, and check that etcd takes a write. Raises FormulaError if etcd takes none."""
    etcdctl.ask(etcd, ["alarm", "disarm"], etcdctl.whole(etcd))
    etcdctl.put(etcd, f"{os.path.dirname(etcd['turn']['key'])}/written", time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()))


def with_its_alarms(component: Component) -> Component:
    """
    Return etcd's row (see ``disarm``) with a gate that it also passes if its data came with an alarm of corruption.

    The alarm is part of a snapshot. A member that has it takes no writes, and is not healthy, until it is disarmed.
    """
    return {**component, "probe": {**component["probe"], "path": f"{component['probe']['path']}&exclude=CORRUPT"}}


def compact(component: Component) -> None:
    """Compact etcd, so that only present versions stay. API servers do this every five minutes, but not in a full etcd."""
    access = etcdctl.whole(component)
    statuses = survey.statuses(component, access)
    revision = max((status["header"]["revision"] for status in statuses.values()), default=0)
    try:
        etcdctl.ask(component, ["compact", "--physical", str(revision)], access, timeout_s=MOST_S)
    except CommandExecutionError as exc:
        log_ignored(exc)
        if "has been compacted" not in str(exc):
            raise


def defragment(component: Component) -> None:
    """Defragment this node's member, which answers nobody meanwhile. See ``disarm`` for ``component``."""
    access = etcdctl.environment(component)
    etcdctl.ask(component, ["defrag"], etcdctl.at(access, etcdctl.servers(access)[0]), timeout_s=MOST_S)


def _mib(size: int) -> str:
    return f"{size / MIB:.1f}".removesuffix(".0")

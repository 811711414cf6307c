"""Check etcd's space quota, and let a full etcd write again. A ``component`` is etcd or, if that is external, the API server."""

import os
import time

from salt.exceptions import CommandExecutionError

from k8s_core.errors import suppress
from k8s_core.machine.clients import etcdctl
from k8s_core.model.config.types import Component
from k8s_core.model.etcd import space
from k8s_core.model.util import clock
from k8s_core.model.util.units import MIB

SMALL = 16 * MIB  # of data in use: a member reads as much without a pause that its clients notice
MOST_S = 300  # for a compaction, and for one member's data


def too_small(component: Component) -> list[str]:
    """Return an error if the declared quota is too small for the present data."""
    declared = space.limit(component["settings"].get(space.QUOTA))
    short = [usage for usage in ask(component) if usage.fits() and not usage.fits(declared)]
    if not short:
        return []
    fullest = max(short, key=lambda usage: usage.size)
    return [
        f"{space.KEY}: {space.mib(declared)} MiB are declared, and etcd's data take {space.mib(fullest.size)} MiB "
        f"({space.mib(fullest.used)} MiB in use). etcd would stop accepting writes as soon as the first member has this quota. "
        "Declare a larger one."
    ]


def ask(component: Component, everybody: bool = True) -> list[space.Usage]:
    """Return the usage of each member that responds, or only of the local one; [] also without an identity for etcd."""
    with suppress(CommandExecutionError):
        access = etcdctl.whole(component) if everybody else etcdctl.environment(component)
        return [space.of(status) for status in etcdctl.statuses(component, access).values()]
    return []


def is_small(component: Component) -> bool:
    """Tell whether etcd is known to hold so little that reading all of it does no harm."""
    usages = ask(component)
    return bool(usages) and all(usage.used <= SMALL for usage in usages)


def outlook(component: Component) -> tuple[space.Remedy, str]:
    """Return what leads out of an alarm, and a message for the operator."""
    usages, managed = ask(component), component["name"] == "etcd"
    remedy = space.remedy(usages, space.limit(component["settings"].get(space.QUOTA)) if managed else None)
    if remedy == "none":
        return remedy, "etcd accepts writes."
    fullest = max(usages, key=lambda usage: usage.size)
    advice = {
        "disarm": "Every member has free space again, so the alarm can be cleared.",
        "wait": "A larger quota is declared: the alarm is cleared when all members have it.",
        "full": space.ADVICE if managed else "This etcd is external: free some space where it runs.",
    }
    return remedy, f"etcd is full and accepts no writes (NOSPACE): {fullest.in_full()}. {advice[remedy]}"


def state(component: Component) -> tuple[bool, str] | None:
    """Return whether this controller's member accepts writes, and a message on its size; None without a response."""
    return next(map(space.assess, ask(component, everybody=False)), None)


def disarm(etcd: Component) -> None:
    """Disarm the alarm. Raises FormulaError unless etcd then accepts a write."""
    etcdctl.ask(etcd, ["alarm", "disarm"], etcdctl.whole(etcd))
    etcdctl.put(etcd, f"{os.path.dirname(etcd['turn']['key'])}/written", clock.timestamp(time.time()))


def with_its_alarms(component: Component) -> Component:
    """Return etcd with a gate that ignores the alarm CORRUPT, which comes with a snapshot and fails the probe until disarmed."""
    return {**component, "probe": {**component["probe"], "path": f"{component['probe']['path']}&exclude=CORRUPT"}}


def compact(component: Component) -> None:
    """Compact etcd, so that only present versions stay. API servers do this every five minutes, but not in a full etcd."""
    access = etcdctl.whole(component)
    statuses = etcdctl.statuses(component, access)
    revision = max((status["header"]["revision"] for status in statuses.values()), default=0)
    try:
        etcdctl.ask(component, ["compact", "--physical", str(revision)], access, timeout_s=MOST_S)
    except etcdctl.EtcdError as exc:
        if "has been compacted" not in exc.reason:
            raise


def defragment(component: Component) -> None:
    """Defragment this controller's member, which does not respond meanwhile."""
    access = etcdctl.environment(component)
    etcdctl.ask(component, ["defrag"], etcdctl.at(access, etcdctl.servers(access)[0]), timeout_s=MOST_S)

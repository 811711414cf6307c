"""Defragment a member of etcd without disturbing clients."""

import contextlib
import time

from k8s_core.errors import FormulaError
from k8s_core.machine.clients import etcdctl, progress
from k8s_core.machine.etcd import leader as etcd_leader
from k8s_core.machine.etcd import quota, restart_lock
from k8s_core.machine.probe import gate, redundancy
from k8s_core.model.config.types import Component
from k8s_core.model.etcd.space import Usage
from k8s_core.model.util.units import MIB

# The least that is worth freeing: a share of the database, and an absolute size for a small one.
MIN_SHARE, MIN_BYTES = 0.1, 16 * MIB


def due(etcd: Component) -> Usage | None:
    """Return the usage of this controller's member if it has space to free. Raises FormulaError if it does not respond."""
    usages = quota.ask(etcd, everybody=False)
    if not usages:
        raise FormulaError(f"the member of etcd on this controller does not respond. {etcdctl.MUST_ANSWER}")
    return usages[0] if usages[0].full or is_worth_it(usages[0]) else None


def is_worth_it(member: Usage) -> bool:
    """Tell whether a member would free enough space to justify blocking its clients for a moment."""
    return member.size - member.used > max(MIN_SHARE * member.size, MIN_BYTES)


def run(etcd: Component, before: Usage) -> str:
    """
    Defragment this controller's member under the restart lock, while another one leads. Returns a message on what was done.

    A full etcd is compacted first, and its alarm is disarmed as soon as all members have free space. Raises FormulaError if
    another member is unhealthy, or if etcd accepts no writes afterwards.
    """
    with restart_lock.held(etcd) if etcd["neighbours"] else contextlib.nullcontext() as holder:
        redundancy.wait(etcd)
        if before.full:
            progress.tell(etcd["job"], etcd["name"], "compact", "removes old revisions")
            quota.compact(etcd)
        leader = etcd_leader.hand_over(etcd)
        new_leader = f"; {leader} leads now" if leader else ""
        progress.tell(etcd["job"], etcd["name"], "defragment", f"{before.in_full()}{new_leader}")
        if holder:
            holder.confirm()
        started = time.monotonic()
        quota.defragment(etcd)
        away_s = round(time.monotonic() - started, 1)
        check = gate.wait(etcd, consecutive=1)
        if not check.ok:
            raise FormulaError(f"the member was defragmented and does not serve: {check.message}")
        after = quota.ask(etcd, everybody=False)
        message = f"{before} before, {after[0] if after else 'not known'} now."
        facts = {"result": "defragmented", "process": "defragment", "seconds": away_s + check.seconds, "away_s": away_s}
        progress.tell(etcd["job"], etcd["name"], "done", message, **facts)
        return f"{message} {relieve(etcd)}".rstrip()


def relieve(etcd: Component) -> str:
    """Disarm the alarm of a full etcd if all members have free space. Returns a message; "" if there is nothing to disarm yet."""
    if quota.outlook(etcd)[0] != "disarm":
        return ""
    quota.disarm(etcd)
    message = "The alarm was disarmed, and etcd accepts writes."
    progress.tell(etcd["job"], etcd["name"], "room", message)
    return message

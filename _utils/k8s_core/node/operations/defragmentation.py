"""Let a member of etcd give back the room that its data do not use, without a client that notices."""

import contextlib
import time

from k8s_core.errors import FormulaError
from k8s_core.model.config.types import Component
from k8s_core.model.etcd import space
from k8s_core.model.etcd.space import Usage
from k8s_core.node.clients import etcdctl, progress
from k8s_core.node.etcd import leader as etcd_leader
from k8s_core.node.etcd import quota, restart_lock
from k8s_core.node.probe import gate, redundancy

# Less room is not worth the time in which the member answers nobody: a part of the data, and of small data these bytes.
LEAST, LEAST_BYTES = 0.1, 16 * space.MIB


def due(etcd: Component) -> Usage | None:
    """
    Return what this node's member says of its data if there is room to give back, or None. Raises FormulaError if the member does
    not answer.
    """
    usages = quota.ask(etcd, everybody=False)
    if not usages:
        raise FormulaError(f"the member of etcd on this node does not answer. {etcdctl.must_answer()}")
    return usages[0] if usages[0].full or is_worth_it(usages[0]) else None


def is_worth_it(member: Usage) -> bool:
    """Tell whether a member would give back so much room that it may answer nobody for a moment."""
    return member.size - member.used > max(LEAST * member.size, LEAST_BYTES)


def run(etcd: Component, before: Usage) -> str:
    """
    Defragment this node's member under the restart lock, another one leading meanwhile, and disarm a full etcd as soon as all
    have room. If etcd is full, it is compacted first.

    Returns what was done, in words. Raises FormulaError if another member is not well, or if etcd takes no writes then.
    """
    with restart_lock.held(etcd) if etcd["neighbours"] else contextlib.nullcontext() as holder:
        redundancy.wait(etcd)
        if before.full:
            progress.tell(etcd["job"], etcd["name"], "compact", "removes old revisions")
            quota.compact(etcd)
        leader = etcd_leader.hand_over(etcd)
        progress.tell(etcd["job"], etcd["name"], "defragment", f"{before.in_full()}{f'; {leader} leads now' if leader else ''}")
        if holder:
            holder.confirm()
        began = time.monotonic()
        quota.defragment(etcd)
        away_s = round(time.monotonic() - began, 1)
        answer = gate.wait(etcd, consecutive=1)
        if not answer.ok:
            raise FormulaError(f"the member was defragmented and does not serve: {answer.message}")
        after = quota.ask(etcd, everybody=False)
        message = f"{before} before, {after[0] if after else 'not known'} now."
        facts = {"result": "defragmented", "process": "defragment", "seconds": away_s + answer.seconds, "away_s": away_s}
        progress.tell(etcd["job"], etcd["name"], "done", message, **facts)
        return f"{message} {relieve(etcd)}".rstrip()


def relieve(etcd: Component) -> str:
    """Disarm a full etcd if all its members have room, and return that in words; "" if there is nothing to disarm yet."""
    if quota.outlook(etcd)[0] != "disarm":
        return ""
    quota.disarm(etcd)
    message = "The alarm was disarmed, and etcd accepts writes."
    progress.tell(etcd["job"], etcd["name"], "room", message)
    return message

"""Let a member of etcd give back the room that its data do not use, without a client that notices."""

import contextlib
import time

from k8s_core.errors import FormulaError
from k8s_core.model.config.rows import Row
from k8s_core.node.component import gate, process, restart_lock
from k8s_core.node.etcd import etcdctl, quota
from k8s_core.node.etcd.quota import Usage

# Less room is not worth the time in which the member answers nobody: a part of the data, and of small data these bytes.
LEAST, LEAST_BYTES = 0.1, 16 * quota.MIB


def due(row: Row) -> Usage | None:
    """
    Return what this node's member says of its data if there is room to give back, or None. Raises FormulaError if the member does
    not answer.
    """
    usages = quota.ask(row, everybody=False)
    if not usages:
        raise FormulaError(f"the member of etcd on this node does not answer. {etcdctl.must_answer()}")
    return usages[0] if usages[0].full or is_worth_it(usages[0]) else None


def is_worth_it(member: Usage) -> bool:
    """Tell whether a member would give back so much room that it may answer nobody for a moment."""
    return member.size - member.used > max(LEAST * member.size, LEAST_BYTES)


def run(row: Row, before: Usage) -> str:
    """
    Defragment this node's member under the restart lock, another one leading meanwhile, and disarm a full etcd as soon as all
    have room. If etcd is full, it is compacted first.

    Returns what was done, in words. Raises FormulaError if another member is not well, or if etcd takes no writes then.
    """
    with restart_lock.held(row) if row["neighbours"] else contextlib.nullcontext() as holder:
        restart_lock.neighbours_ready(row)
        if before.full:
            process.tell(row["name"], "compact", "gives up former versions")
            quota.compact(row)
        leader = etcdctl.hand_over(row)
        process.tell(row["name"], "defragment", f"{before.in_full()}{f'; {leader} leads now' if leader else ''}")
        if holder:
            holder.confirm()
        began = time.monotonic()
        quota.defragment(row)
        away_s = round(time.monotonic() - began, 1)
        answer = gate.wait(row, consecutive=1)
        if not answer.ok:
            raise FormulaError(f"the member was defragmented and does not serve: {answer.message}")
        after = quota.ask(row, everybody=False)
        message = f"{before} before, {after[0] if after else 'not known'} now."
        facts = {"result": "defragmented", "process": "defragment", "seconds": away_s + answer.seconds, "away_s": away_s}
        process.tell(row["name"], "done", message, **facts)
        return f"{message} {relieve(row)}".rstrip()


def relieve(row: Row) -> str:
    """Disarm a full etcd if all its members have room, and return that in words; "" if there is nothing to disarm yet."""
    if quota.outlook(row)[0] != "disarm":
        return ""
    quota.disarm(row)
    message = "The alarm was disarmed, and etcd accepts writes."
    process.tell(row["name"], "room", message)
    return message

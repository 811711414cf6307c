"""This module counts the live pods of a workload, so that a drain can tell before each eviction whether it can spare one."""

from collections.abc import Mapping, Sequence
from typing import Any

from k8s_core.model.nodes import debts, displacement, drain
from k8s_core.model.nodes.debts import Debt, Wish
from k8s_core.model.nodes.drain import LASTING_S, Counts, Pod
from k8s_core.model.nodes.node_reports import NodeObject
from k8s_core.model.objects import pod_status
from k8s_core.model.util import clock

CRASHES = 5  # the pauses before so many restarts add up to about LASTING_S


def count(key: str, pods: Sequence[Pod], wish: Wish, debt: Debt | None, now: float) -> Counts:
    """
    Count the pods of a workload that have not ended.

    The ``debt`` of this drain makes the floor stricter. It tells of pods that an owner without a known wish has yet to recreate.
    And a pod that was ready before the drain never counts as down, however long its replacement fails.
    """
    is_stateful = drain.is_stateful(key)
    # Only a stateless workload replaces a pod while that is still terminating.
    members = [pod for pod in pods if is_stateful or not drain.is_leaving(pod)]
    ready, owed = sum(map(debts.serves, members)), debts.needed(debt, wish) if debt else 0
    wanted = wish.pods or 0
    if is_stateful or not wish.is_exact:
        wanted = max(wanted, len(members), owed)
    absent = wanted - len(members)  # below 0 in a rollout, whose additional pods may fail without a loss
    is_refused = wish.refused_since is not None and now - wish.refused_since > LASTING_S
    down = sum(is_down(pod, now) for pod in members) + (absent if absent < 0 or is_refused else 0)
    return Counts(is_stateful, wanted, ready, down=max(min(down, wanted - max(ready, owed)), 0))


def unplaced(counts: Counts, pods: Sequence[Pod], now: float) -> list[Pod]:
    """
    Return the replacements for which the scheduler finds no node. One that preempts other pods has found one.

    The pods that count as down are the oldest that fail, and are no replacements.
    """
    failing = sorted((pod for pod in pods if is_down(pod, now)), key=lambda pod: pod["metadata"].get("creationTimestamp", ""))
    down = {pod["metadata"]["uid"] for pod in failing[: counts.down]}
    return [pod for pod in pods if _is_unschedulable(pod) and pod["metadata"]["uid"] not in down]


def _is_unschedulable(pod: Pod) -> bool:
    return pod_status.condition(pod, "PodScheduled").get("reason") == "Unschedulable" and not pod["status"].get(
        "nominatedNodeName"
    )


def with_waiting(counts: Counts, debt: Debt | None, waiting: int) -> Counts:
    """Return the counts with the replacements that wait for the drained node, as far as they replace pods that were ready."""
    lost = (min(debt["ready"], counts.wanted) if debt else counts.wanted - counts.down) - counts.ready
    return counts._replace(waiting=max(min(waiting, lost), 0))


def is_only_node(name: str, pod: Pod, nodes: Mapping[str, NodeObject]) -> bool:
    """Tell whether the taints of all other nodes keep a pod off, as in a cluster with one worker."""
    constraint = displacement.Constraint({}, (), pod["spec"].get("tolerations", ()))
    return not any(displacement.admits(other, nodes[other], constraint) for other in nodes if other != name)


def waits_only_for(name: str, pod: Pod, volumes: Sequence[Mapping[str, Any]], nodes: Mapping[str, NodeObject]) -> bool:
    """Tell whether, of all the nodes that drains have cordoned, just this one could take a pod with these volumes."""
    cordoned = [other for other, node in nodes.items() if other == name or node["cordon"] == "formula"]
    constraint = displacement.constraint_of(pod["spec"], volumes)
    return [other for other in cordoned if displacement.admits(other, nodes[other], constraint)] == [name]


def unproven_successor(name: str, pods: Sequence[Pod], now: float) -> Pod | None:
    """Return a ready pod outside a node if all such pods have only just started. They may yet crash."""
    others = [pod for pod in pods if debts.serves(pod) and pod["spec"]["nodeName"] != name]
    return None if any(debts.pays(pod, now) for pod in others) else next(iter(others), None)


def ordinal(pod: Pod) -> tuple[int, str]:
    """Return the key that sorts the members of a StatefulSet by their numbers."""
    return len(pod["metadata"]["name"]), pod["metadata"]["name"]


def is_down(pod: Pod, now: float) -> bool:
    """Tell whether a pod has not been ready for so long that nobody should wait for it."""
    if debts.serves(pod):
        return False
    # Without a readiness probe, a pod that keeps crashing is ready for a moment after each restart.
    for container in pod.get("status", {}).get("containerStatuses") or ():
        if container["state"].get("waiting", {}).get("reason") == "CrashLoopBackOff" and container["restartCount"] >= CRASHES:
            return True
    if pod_status.is_ready(pod):
        since = pod["metadata"].get("deletionTimestamp")
    else:
        since = pod_status.condition(pod, "Ready").get("lastTransitionTime") or pod["metadata"].get("creationTimestamp")
    return bool(since) and now - clock.epoch(since) > LASTING_S

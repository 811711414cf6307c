"""
This module defines what a drain owes to a workload, and decides when that is settled.

A debt is the number of ready pods that a workload had before the first eviction. Only ready pods settle it, or a lower wish of
the workload's owner. Time never does. If the owner names no number, a pod that runs to a successful end also counts.
"""

import collections
import functools
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any, NamedTuple, TypedDict

from k8s_core.model.nodes import drain
from k8s_core.model.nodes.drain import Pod, WorkloadKey
from k8s_core.model.nodes.node_gate import Baseline
from k8s_core.model.nodes.node_reports import NodeObject
from k8s_core.model.objects import pod_status
from k8s_core.model.util import clock

Object = Mapping[str, Any]

FIRST_START_S, AFTER_CRASH_S = 5, 30  # for which a container has to run before its pod's readiness is trusted


class Owner(TypedDict):
    """Names an object that owns pods, as an entry of ``ownerReferences`` does."""

    apiVersion: str
    kind: str
    name: str


class Wish(NamedTuple):
    """Says how many pods the owner of a workload wants."""

    pods: int | None = None  # None if that is not known
    is_exact: bool = False  # False for a guess, such as a bare ``spec.replicas``, which may count shards or groups of pods
    refused_since: float | None = None  # since when it cannot create pods, for example because of a quota
    is_ordered: bool = False  # it creates no pod while one with a lower number is not ready


class Debt(TypedDict):
    """Holds what a workload had before a drain. The master stores it."""

    ready: int
    wish: int | None  # at that time
    completed: int  # its pods that had run to a successful end by then
    owners: list[Owner]  # the workload's own object, then the owner of that, and so on


class DrainStart(TypedDict):
    """Holds a Node at the start of its drain, and the debts to the workloads on it."""

    node: NodeObject
    debts: dict[str, Debt]  # by ``drain.replica_of``


class Shortfall(TypedDict):
    """Describes a debt that is open."""

    ready: int
    needed: int
    hosts: dict[str, int]  # its ready pods, by node
    unready_on: list[str]  # the nodes of its other pods
    crashing_on: list[str]  # those of these nodes on which such a pod has had to restart
    is_waiting: bool  # an owed pod is missing, or has no node
    cause: str


def serves(pod: Pod) -> bool:
    """Tell whether a pod counts as ready. One that terminates keeps that condition for a while."""
    return pod_status.is_ready(pod) and not drain.is_leaving(pod) and not drain.has_ended(pod)


def pays(pod: Pod, now: float) -> bool:
    """Tell whether a pod helps to settle a debt. One that keeps crashing may be ready for a moment, even with a probe."""
    return serves(pod) and all(_has_proved_itself(container, now) for container in pod["status"].get("containerStatuses") or ())


def _has_proved_itself(container: Object, now: float) -> bool:
    started = container["state"].get("running", {}).get("startedAt")
    return not started or now - clock.epoch(started) >= (AFTER_CRASH_S if container.get("restartCount") else FIRST_START_S)


def is_owed(pod: Pod) -> bool:
    """Tell whether the eviction of a pod costs a workload something."""
    return bool(drain.replica_of(pod)) and serves(pod) and not drain.stays(pod) and not drain.ends_by_itself(pod)


def has_completed(pod: Pod) -> bool:
    """Tell whether a pod has done its task. One that exits in good order at an eviction or a shutdown has the same phase."""
    is_disturbed = drain.is_leaving(pod) or pod_status.condition(pod, "DisruptionTarget").get("status") == "True"
    return drain.may_end(pod) and pod.get("status", {}).get("phase") == "Succeeded" and not is_disturbed


def new(pods: Sequence[Pod], completed: int, wish: Wish, owners: Sequence[Owner]) -> Debt:
    """Return the debt to a workload with these pods. Those beyond its wish are leaving anyway, by a rollout or by scaling."""
    ready = sum(map(serves, pods))
    if wish.is_exact and wish.pods is not None:
        ready = min(ready, wish.pods)
    return {"ready": ready, "wish": wish.pods, "completed": completed, "owners": [*owners]}


def remaining(debt: Debt, completed: int) -> Debt:
    """Return a debt less the pods that have completed since, given how many have in all. Nothing replaces a finished task."""
    if debt["wish"] is not None or completed <= debt["completed"]:
        return debt
    return debt | {"ready": max(debt["ready"] - (completed - debt["completed"]), 0), "completed": completed}


def needed(debt: Debt, wish: Wish) -> int:
    """Return how many ready pods settle a debt. A wish that is not exact counts only if it has fallen."""
    if wish.pods is None:
        return debt["ready"]
    has_fallen = debt["wish"] is not None and wish.pods < debt["wish"]
    return min(debt["ready"], wish.pods) if wish.is_exact or has_fallen else debt["ready"]


def shortfall(debt: Debt, wish: Wish, pods: Sequence[Pod], now: float) -> Shortfall | None:
    """Return what a workload with these pods still lacks; None if the debt is settled."""
    result = lack(pods, needed(debt, wish))
    if unproven := [drain.name_of(pod) for pod in pods if serves(pod) and not pays(pod, now)]:
        reason = result["cause"] if result["ready"] < result["needed"] else f"{unproven[0]} has only just started"
        result |= {"ready": result["ready"] - len(unproven), "cause": reason}
    return result if result["ready"] < result["needed"] else None


def lack(pods: Sequence[Pod], count: int) -> Shortfall:
    """Compare the pods of a workload with the number that it should have ready."""
    hosts = dict(collections.Counter(pod["spec"]["nodeName"] for pod in pods if serves(pod)))
    placed = [pod for pod in pods if pod["spec"].get("nodeName") and not drain.is_leaving(pod)]
    unready = [pod for pod in placed if not serves(pod)]
    return {
        "ready": sum(hosts.values()),
        "needed": count,
        "hosts": hosts,
        "unready_on": sorted({pod["spec"]["nodeName"] for pod in unready}),
        "crashing_on": sorted({pod["spec"]["nodeName"] for pod in unready if _has_restarted(pod)}),
        "is_waiting": len(placed) < count,
        "cause": cause(pods),
    }


def _has_restarted(pod: Pod) -> bool:
    return any(container.get("restartCount") for container in pod["status"].get("containerStatuses") or ())


def ready_elsewhere(short: Shortfall, nodes: Collection[str]) -> int:
    """Return how many ready pods a workload has outside these nodes."""
    return sum(count for node, count in short["hosts"].items() if node not in nodes)


def cause(pods: Sequence[Pod]) -> str:
    """Name the pod for which a workload waits, and say why. The newest pod is most likely the replacement."""
    unready = [pod for pod in pods if not serves(pod)]
    if not unready:
        return "its owner has created no replacement"
    pod = max(unready, key=lambda pod: (not drain.is_leaving(pod), pod["metadata"].get("creationTimestamp", "")))
    name, node = drain.name_of(pod), pod["spec"].get("nodeName")
    if not node:
        message = pod_status.condition(pod, "PodScheduled").get("message", "").partition(" preemption: ")[0]
        return f"{name} is Pending: {message[:500].rstrip('.') or 'it has no node yet'}"
    if drain.is_leaving(pod):
        return f"{name} on {node} is still terminating"
    reason = pod_status.why_not_ready(pod).rstrip(".")
    return f"{name} on {node} is not ready" + ("" if reason == "not ready" else f" ({reason})")


def wish_of(owner: Object, scale: Object | None) -> Wish:
    """Return the wish of an owner that exists. ``scale`` is its subresource of that name, if it has one."""
    spec = _section(owner, "spec")
    if scale is not None:
        pods = scale.get("spec", {}).get("replicas", 0)  # the API omits a 0
        is_ordered = spec.get("podManagementPolicy") == "OrderedReady"
        return Wish(pods, is_exact=True, refused_since=_refused_since(owner), is_ordered=is_ordered)
    if isinstance(spec.get("replicas"), int):
        return Wish(spec["replicas"])
    is_halted = spec.get("runStrategy") == "Halted" or spec.get("running") is False  # a VirtualMachine of KubeVirt
    return Wish(0, is_exact=True) if is_halted or _is_finished(owner) else Wish()


def wish_after_deletion(name: str, parent: Object, wish: Wish) -> Wish:
    """
    Return the wish of a workload whose own object is gone, given the ``parent`` that owned it and the parent's ``wish``.

    A parent of the same name brings the object back, as a VirtualMachine does its instance. Any other parent has deleted it on
    purpose, or replaces it under a new name. Then the workload wishes nothing once the parent has all its replicas.
    """
    if parent["metadata"]["name"] == name:
        return wish if wish.pods == 0 else Wish()  # the parent's number may count something else
    ready = _section(parent, "status").get("readyReplicas")
    is_short = isinstance(ready, int) and ready < (wish.pods or 0)
    return Wish() if is_short else Wish(0, is_exact=True)


def _is_finished(owner: Object) -> bool:
    """Tell whether an owner has done its task. Its phase does not tell: an evicted virtual machine has "Succeeded", too."""
    return bool(_section(owner, "status").get("completionTime"))


def _section(owner: Object, name: str) -> Object:
    """Return an object's ``spec`` or ``status``. A custom resource may have anything under these names."""
    section = owner.get(name)
    return section if isinstance(section, dict) else {}


def _refused_since(owner: Object) -> float | None:
    """Return since when a Deployment or a ReplicaSet cannot create pods; None if it can."""
    failure = pod_status.condition(owner, "ReplicaFailure") if owner.get("apiVersion") == "apps/v1" else {}
    return clock.epoch(failure["lastTransitionTime"]) if failure.get("status") == "True" else None


def merged(earlier: Mapping[str, Debt], later: Mapping[str, Debt]) -> dict[str, Debt]:
    """Return both sets of debts in one. A later drain must not take what an earlier one has cost for the normal state."""
    higher = {key: debt for key, debt in earlier.items() if key not in later or debt["ready"] > later[key]["ready"]}
    return {**later, **higher}


def combined(sets: Iterable[Mapping[str, Debt]]) -> dict[str, Debt]:
    """Return any number of sets of debts in one, merged in the order given."""
    return functools.reduce(merged, sets, dict[str, Debt]())


def of_baseline(baseline: Baseline) -> dict[str, Debt]:
    """Return the debts of a drained node whose trial release 1.3 has left open. It knew only the owners of the group ``apps``."""
    result: dict[str, Debt] = {}
    for key, workload in baseline["workloads"].items():
        _, kind, name = WorkloadKey.parse(key)
        if workload["ready"] and kind != "DaemonSet":
            owners = [Owner(apiVersion="apps/v1", kind=kind, name=name)] if workload["generation"] else []
            result[key] = {"ready": workload["ready"], "wish": workload["desired"], "completed": 0, "owners": owners}
    return result


def describe(key: str, short: Shortfall) -> str:
    """Return a sentence, without its full stop, about a debt that is open."""
    return f"{WorkloadKey.parse(key).title} has {short['ready']} of {short['needed']} pods ready: {short['cause']}"

"""
This module finds the pods that fail on the nodes which a roll has changed, and tells whether they point at the change.

The nodes that have not got the change yet are the control group.
"""

import bisect
import collections
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import TypedDict

from k8s_core.model.nodes.cluster_state import ClusterState, PodInfo
from k8s_core.model.nodes.drain import LASTING_S

START_S = 120  # for which a new pod may be starting
MAX_PODS = 10  # of one node, so that the response stays small
MIN_STUCK = 3  # new pods of one workload that have to be stuck on changed nodes until that is no chance


class FailingPod(TypedDict):
    """Describes a pod on a changed node that should be ready, and is not."""

    key: str
    name: str
    owner: str
    error: str
    fails_elsewhere: bool  # so do at least half of its siblings on the other nodes
    works_elsewhere: bool  # it has siblings on the other nodes, and all of them are ready
    is_stuck: bool  # it has crashed, or has not been ready for a long time
    is_starting: bool


class FailingPods(TypedDict):
    """Holds the failing pods of one node."""

    pods: list[FailingPod]
    is_widespread: bool  # at least half of its pods fail, and of several workloads that work on other nodes


def find(cluster: ClusterState, changed: Collection[str]) -> dict[str, FailingPods]:
    """Return the failing pods of those changed nodes that have some."""
    changed, anywhere, working = {*changed}, collections.Counter[str](), collections.Counter[str]()
    failing: dict[str, list[float]] = collections.defaultdict(list)  # for how long, on the other nodes
    for node in (node for node in cluster.nodes.values() if node.summary["ready"]):
        for pod in (pod for pod in node.pods if pod.owner):
            anywhere[pod.owner] += not pod.error
            if node.name not in changed and pod.error:
                failing[pod.owner].append(pod.unready_s)
            elif node.name not in changed:
                working[pod.owner] += 1
    for durations in failing.values():
        durations.sort()

    def describe(pod: PodInfo) -> FailingPod:
        # A sibling that was broken long before has another fault.
        alike = bisect.bisect(failing[pod.owner], pod.unready_s + LASTING_S)
        return FailingPod(
            key=pod.key,
            name=pod.name,
            owner=pod.owner,
            error=pod.error[:100],
            fails_elsewhere=alike >= max(working[pod.owner], 1),
            works_elsewhere=bool(working[pod.owner]) and not alike,
            is_stuck=pod.has_crashed or pod.unready_s > LASTING_S,
            is_starting=not pod.has_crashed and pod.unready_s < START_S,
        )

    result: dict[str, FailingPods] = {}
    for node in (node for node in cluster.nodes.values() if node.name in changed):
        services = [pod for pod in node.pods if pod.is_service]
        if pods := [describe(pod) for pod in sorted(services, key=lambda pod: pod.unready_s) if pod.error]:
            # The scheduler prefers a node that was just drained, also for pods that would work nowhere.
            owners = [
                pod["owner"] for pod in pods if anywhere[pod["owner"]] and not (pod["fails_elsewhere"] or pod["is_starting"])
            ]
            pods.sort(key=lambda pod: pod["fails_elsewhere"])
            result[node.name] = {"pods": pods[:MAX_PODS], "is_widespread": is_widespread(owners, len(services))}
    return result


def is_widespread(owners: Sequence[str], total: int) -> bool:
    """Tell whether so many of a node's pods fail that the node is the likely cause. ``owners`` has the owner of each."""
    return len({*owners}) > 1 and 2 * len(owners) >= total


def suspicious(
    found: Mapping[str, FailingPods],
    witnesses: Mapping[str, Collection[str]],
    failed_before: Mapping[str, Collection[str]],
    total: int,
    can_revert: bool,
) -> Iterator[tuple[str, FailingPod]]:
    """
    Yield each node and pod that speaks against the change. Of ``total`` changed nodes, ``witnesses`` has the former pods.

    One such pod is enough if a rollback can test the suspicion. Otherwise, pods count only together, as a single one may have any
    fault of its own. The pods in ``failed_before`` did so without the change.
    """
    relevant = [
        (name, pod)
        for name in found
        for pod in found[name]["pods"]
        if not (pod["fails_elsewhere"] or pod["key"] in failed_before[name])
    ]
    lost = collections.Counter(pod["owner"] for name, pod in relevant if pod["key"] in witnesses[name])
    stuck = collections.Counter(pod["owner"] for _, pod in relevant if pod["is_stuck"] and pod["works_elsewhere"])
    for name, pod in relevant:
        is_witness = pod["key"] in witnesses[name] and (can_revert or lost[pod["owner"]] >= min(total, 2))
        is_one_of_many = found[name]["is_widespread"] and not pod["is_starting"]
        if is_witness or is_one_of_many or (pod["is_stuck"] and stuck[pod["owner"]] >= MIN_STUCK):
            yield name, pod

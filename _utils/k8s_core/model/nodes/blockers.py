"""This module finds what keeps a node from being drained, and what a drain does to the workloads on it."""

import collections
import itertools
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Literal, TypedDict

from k8s_core.model.nodes.census import Budget, Replicas, Site, Tenant
from k8s_core.model.nodes.drain import WorkloadKey
from k8s_core.model.nodes.seating import Rooms, Seating
from k8s_core.model.util import messages

BlockerKind = Literal["budget", "unmanaged-pod", "last-worker", "no-room", "single-replica", "degraded"]
MAX_NAMES = 5


class Blocker(TypedDict):
    """Describes one obstacle to the drain of a node, or one outage that the drain causes. Its fields are a public interface."""

    node: str
    kind: BlockerKind
    subject: str  # NAMESPACE/NAME of the budget, the pod or the workload
    said: str
    blocks: bool  # the node is set aside unless this changes. Otherwise it is drained


Group = Budget | Replicas | str  # what limits evictions. A text stands for the operators that guard a namespace's pods


@dataclass
class Toll:
    """Holds what the drain of one node takes from the workloads."""

    demand: Mapping[Group, int]  # its ready pods
    pods: list[Tenant] = field(default_factory=list)  # those that need a place elsewhere, and have one
    waiting: Mapping[Replicas, int] = field(default_factory=dict)  # those that have to wait for this node
    blockers: list[Blocker] = field(default_factory=list)
    is_slow: bool = False  # the drain has to wait for something that may pass


def allowed(group: Group, is_now: bool) -> int:
    """Return how many pods of a group a wave may take. Nothing tells what an operator needs, so it gets one node at a time."""
    return 1 if isinstance(group, str) else group.allowed if is_now else group.usual


def toll(site: Site, rooms: Rooms, ignored: Collection[str], leaving: Collection[str]) -> Toll:
    """Return what the drain of a node would take if it went alone. ``ignored`` has the overrides that apply to the node."""
    movable = site.movable
    result = Toll(collections.Counter(group for pod in movable if not pod.error for group in _groups(pod)))
    if "drain" in ignored:
        return result
    replicas = [pod for pod in movable if pod.workload]
    homeless = dict.fromkeys(Seating(rooms).unseated(site, replicas))
    result.pods = [pod for pod in replicas if pod not in homeless]
    result.waiting = collections.Counter(pod.workload for pod in homeless if pod.workload and not pod.error)
    unmanaged = [pod for pod in movable if not pod.owner and "unmanaged-pods" not in ignored]
    result.is_slow = bool(unmanaged) or any(own.is_never or own.is_exhausted for pod in movable for own in _refusing(pod))
    found = itertools.chain(
        _of_budgets(site, movable, homeless),
        (_unmanaged(site, pod) for pod in unmanaged),
        _of_spreading(site, replicas, result.demand),
        (_without_room(site, pod, result, rooms, ignored, leaving) for pod in homeless if not pod.error),
        _of_replicas(site, replicas),
    )
    distinct = [*{(blocker["kind"], blocker["subject"]): blocker for blocker in found}.values()]
    result.blockers = [blocker for blocker in distinct if blocker["blocks"]] or distinct  # nobody feels a drain that is blocked
    return result


def _groups(pod: Tenant) -> Iterator[Group]:
    yield from pod.budgets
    if pod.workload and (not pod.budgets or len(pod.workload.budgets) > 1):  # no budget then covers the whole workload
        yield pod.workload
    if _is_guarded(pod) and any(budget.is_never for budget in pod.budgets):
        yield pod.name.partition("/")[0]


def _is_guarded(pod: Tenant) -> bool:
    """
    Tell whether a Kubernetes operator may change a pod's budget once its node is cordoned, as Longhorn and CloudNativePG do.

    That is likely if it owns the pod or the budget, or if the budget singles out some pods of a workload, such as its primary.
    """
    if not (pod.budgets and pod.owner):
        return False
    is_built_in = WorkloadKey.parse(pod.owner).kind in ("ReplicaSet", "StatefulSet", "Job")
    return not is_built_in or pod.budgets[0].has_owner or bool(pod.workload and len(pod.workload.budgets) > 1)


def _refusing(pod: Tenant) -> list[Budget]:
    """Return the budgets that forbid the eviction of a pod just now."""
    return [] if pod.is_pending else [own for own in pod.budgets if not (own.allowed or (pod.error and own.spares_unready))]


def _of_budgets(site: Site, pods: Collection[Tenant], homeless: Collection[Tenant]) -> Iterator[Blocker]:
    for pod in (pod for pod in pods if pod.budgets and not pod.is_pending):
        budget, said = pod.budgets[0], ""
        if len(pod.budgets) > 1:
            said = f"the budgets {', '.join(own.name for own in pod.budgets)} overlap, so the API evicts none of their pods"
        elif _refusing(pod) and (budget.is_never or budget.fault):
            if _is_guarded(pod) or not pod.is_service:
                said = f"the budget {budget.name} allows no eviction now, so the drain waits for its pod or its operator"
                yield _blocker(site, "budget", budget.name, said, blocks=False)
                continue
            verdict = "never allows an eviction" if budget.is_never else f"allows no eviction {budget.fault}"
            said = f"the budget {budget.name} {verdict}"
        if said:
            yield _blocker(site, "budget", budget.name, said)
    stuck = collections.Counter(budget for pod in homeless if not (pod.error or _is_guarded(pod)) for budget in pod.budgets)
    for budget, count in stuck.items():
        if 0 < budget.allowed < count:
            said = f"the budget {budget.name} allows fewer evictions than it has pods here that fit on no other node"
            yield _blocker(site, "budget", budget.name, said)


def _unmanaged(site: Site, pod: Tenant) -> Blocker:
    ending = "so nothing would recreate it" if pod.is_service else "so the drain waits for it to end"
    return _blocker(site, "unmanaged-pod", pod.name, f"the pod {pod.name} has no owner, {ending}", pod.is_service)


def _without_room(
    site: Site, pod: Tenant, own: Toll, rooms: Rooms, ignored: Collection[str], leaving: Collection[str]
) -> Blocker:
    assert pod.workload
    subject, title = _named(pod.workload)
    others = (other for other in rooms.eligible(pod.shape) if other is not site and other.name not in leaving)
    first = [*itertools.islice(others, MAX_NAMES + 1)]
    if first and not rooms.is_usable(first[0]) and "last-worker" not in ignored:
        names = messages.some([other.name for other in first], MAX_NAMES, len(rooms.eligible(pod.shape)) - 1 if first[1:] else 0)
        said = f"it is the last worker that can run {title}, as the others are cordoned or do not work: {names}"
        return _blocker(site, "last-worker", subject, said)
    reason = "no other node has room" if first else "selector, tolerations or volumes allow no other node"
    outcome = "stay Pending" if site.name in leaving else "wait for this node"
    said = f"{own.waiting[pod.workload]} of {pod.workload.total} pods of {title} will {outcome}, as {reason}"
    return _blocker(site, "no-room", subject, said, blocks=False)


def _of_spreading(site: Site, pods: Collection[Tenant], demand: Mapping[Group, int]) -> Iterator[Blocker]:
    for workload in (pod.workload for pod in pods if pod.workload and pod.is_spread):
        if (count := demand.get(workload, 0)) > workload.allowed:
            subject, title = _named(workload)
            said = f"{count} of {workload.total} pods of {title} may wait for this node, as they have to be spread evenly"
            yield _blocker(site, "no-room", subject, said, blocks=False)


def _of_replicas(site: Site, pods: Collection[Tenant]) -> Iterator[Blocker]:
    for workload in (pod.workload for pod in pods if pod.workload and not (pod.error or _is_guarded(pod))):
        subject, title = _named(workload)
        if workload.total - workload.down == 1:
            said = f"{title} has one {'working ' if workload.down else ''}replica, and is down until that is ready again"
            yield _blocker(site, "single-replica", subject, said, blocks=False)
        elif workload.down and workload.is_stateful and workload.budgets == {()}:
            said = f"{title} has no budget, already lacks {workload.down} of {workload.total} members, and loses one more"
            yield _blocker(site, "degraded", subject, said, blocks=False)


def _named(workload: Replicas) -> tuple[str, str]:
    namespace, kind, name = WorkloadKey.parse(workload.key)
    return f"{namespace}/{name}", f"{kind} {namespace}/{name}"


def _blocker(site: Site, kind: BlockerKind, subject: str, said: str, blocks: bool = True) -> Blocker:
    return {"node": site.name, "kind": kind, "subject": subject, "said": said, "blocks": blocks}

"""This module finds what keeps a node from being drained, and what a drain does to the workloads on it."""

import collections
import enum
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal, NamedTuple, TypedDict

from k8s_core.model.config.derive import workers
from k8s_core.model.config.node_schema import Marks
from k8s_core.model.nodes import displacement, drain
from k8s_core.model.nodes.cluster_state import Budget, NodeInfo, PodInfo, WorkloadInfo
from k8s_core.model.nodes.drain import WorkloadKey
from k8s_core.model.nodes.scheduling import NodeIndex, Placement
from k8s_core.model.util import grouping, messages

BlockerKind = Literal["budget", "unmanaged-pod", "last-worker", "no-room", "single-replica", "degraded"]
MAX_NAMES = 5
CORDON = {"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule", "value": ""}


class Blocker(TypedDict):
    """Describes one obstacle to the drain of a node, or one outage that the drain causes. Its fields are a public interface."""

    node: str
    kind: BlockerKind
    subject: str  # NAMESPACE/NAME of the budget, the pod or the workload
    said: str
    blocks: bool  # the node is set aside unless this changes. Otherwise it is drained


class Fate(enum.Enum):
    """Says what becomes of an evicted pod."""

    MOVES = enum.auto()
    WAITS = enum.auto()  # for its node
    HAS_NO_PLACE = enum.auto()  # it can neither move nor return


class PodForecast(NamedTuple):
    """Holds the fate of one pod, and the reason why it does not move."""

    fate: Fate
    reason: str = ""
    is_guess: bool = False  # the scheduler may know better, so this never blocks a drain
    lacks_peers: bool = False  # other nodes would suit it, but none of them takes pods


Group = (
    Budget | WorkloadInfo | str
)  # what limits evictions. A text stands for the pods of a namespace that an operator looks after


@dataclass
class Disruption:
    """Holds what the drain of one node takes from the workloads."""

    taken: Mapping[Group, int]  # its ready pods
    pods: Mapping[PodInfo, PodForecast] = field(default_factory=dict)  # those that their workloads will replace
    blockers: list[Blocker] = field(default_factory=list)
    is_slow: bool = False  # the drain has to wait for something that may pass
    goes_alone: bool = False  # the floor can tell that a replacement waits for this node only if no other is cordoned

    def having(self, fate: Fate) -> list[PodInfo]:
        return [pod for pod, forecast in self.pods.items() if forecast.fate is fate]


def allowed(group: Group, is_now: bool) -> int:
    """Return how many pods of a group a wave may take. Nothing tells what an operator needs, so it gets one node at a time."""
    return 1 if isinstance(group, str) else group.allowed if is_now else group.usual


def disruption(node: NodeInfo, index: NodeIndex, ignored: Collection[str], marks: Marks | None) -> Disruption:
    """Return what the drain of a node would take if it went alone. The last two arguments are those of its ``Candidate``."""
    movable = [pod for pod in node.pods if not pod.stays]
    taken = collections.Counter(group for pod in movable if not pod.error for group in _groups(pod))
    if "drain" in ignored:
        return Disruption(taken)
    workloads = grouping.by_key((pod.workload, pod) for pod in movable if pod.workload and not pod.is_down)
    forecasts = _forecasts(node, workloads, index, marks)
    unmanaged = [pod for pod in movable if not pod.owner and "unmanaged-pods" not in ignored]
    overdrawn = [*_of_waiting_pods(node, forecasts)]
    found = [*_of_budgets(node, movable), *overdrawn, *(_unmanaged(node, pod) for pod in unmanaged)]
    for workload, pods in workloads.items():
        left = [forecasts[pod] for pod in pods if forecasts[pod].fate is not Fate.MOVES and not _is_agent(pod)]
        found += _of_placement(node, workload, left, "last-worker" in ignored)
        found += _of_replicas(node, workload, pods, sum(not own.is_guess for own in left), "workloads" in ignored)
    found = [blocker for blocker in found if blocker["blocks"]] or found  # nobody feels a drain that is blocked
    distinct = {(blocker["kind"], blocker["subject"]): blocker for blocker in found}
    is_refused = any(budget.is_never or budget.is_exhausted for pod in movable for budget in _refusing(pod))
    is_slow = bool(unmanaged or overdrawn) or is_refused
    goes_alone = any(own.is_guess and pod.workload and taken[pod.workload] > pod.workload.usual for pod, own in forecasts.items())
    return Disruption(taken, forecasts, [*distinct.values()], is_slow, goes_alone)


def _forecasts(
    node: NodeInfo, workloads: Mapping[WorkloadInfo, Sequence[PodInfo]], index: NodeIndex, marks: Marks | None
) -> dict[PodInfo, PodForecast]:
    """Return the forecast of each pod. Each step takes the pods that the earlier ones would still let move."""
    forecasts = {pod: _by_constraint(node, pod, index, marks) for pods in workloads.values() for pod in pods}
    for workload in (workload for workload in workloads if workload.spreads):
        pods = [pod for pod in workloads[workload] if forecasts[pod].fate is Fate.MOVES]
        forecasts |= _by_spread(node, workload, pods, index) if pods else {}
    for pod in Placement(index).without_room(node, [pod for pod in forecasts if forecasts[pod].fate is Fate.MOVES]):
        forecasts[pod] = PodForecast(Fate.WAITS, "no other node seems to have room", is_guess=True)
    return forecasts


def _by_constraint(node: NodeInfo, pod: PodInfo, index: NodeIndex, marks: Marks | None) -> PodForecast:
    """Return the forecast that follows from the labels, the taints and the state of the nodes."""
    if _is_agent(pod):
        return PodForecast(Fate.HAS_NO_PLACE if _obstacle_to_return(node, pod, index, marks) else Fate.WAITS)
    eligible = index.eligible(pod.demand.constraint)
    others = [other.name for other in eligible[: MAX_NAMES + 2] if other is not node]
    if others and others[0] in index.usable:
        if pod.has_claims:
            return PodForecast(Fate.WAITS, "it is not known which other node has the devices that they claim", is_guess=True)
        return PodForecast(Fate.MOVES)
    reason = "selector, tolerations or volumes allow no other node"
    if others:
        names = messages.some(others, MAX_NAMES, len(eligible) - 1 if others[MAX_NAMES:] else 0)
        reason = f"the others are cordoned or do not work: {names}"
    if obstacle := _obstacle_to_return(node, pod, index, marks):
        return PodForecast(Fate.HAS_NO_PLACE, f"{obstacle}, and {reason}")
    return PodForecast(Fate.WAITS, reason, lacks_peers=bool(others))


def _is_agent(pod: PodInfo) -> bool:
    """Tell whether a pod serves only its node. Longhorn recreates such a pod only there, and not while that is cordoned."""
    return WorkloadKey.parse(pod.owner).kind == "InstanceManager"


def _obstacle_to_return(node: NodeInfo, pod: PodInfo, index: NodeIndex, marks: Marks | None) -> str:
    """Return why the scheduler would not put a pod on its own node again; "" if it would."""
    constraint = index.constraints[pod.demand.constraint]
    if node.name in index.leaving:
        return "this node is being removed"
    if node.summary["cordon"] == "operator" and not displacement.tolerates(constraint.tolerations, CORDON):
        return "you have cordoned this node"
    changed = node.summary | {"labels": marks["labels"], "taints": marks["taints"]} if marks else node.summary
    if not displacement.admits(node.name, changed, constraint):
        return "this node's labels or taints would not let them return"
    return ""


def _by_spread(node: NodeInfo, workload: WorkloadInfo, pods: Sequence[PodInfo], index: NodeIndex) -> dict[PodInfo, PodForecast]:
    """Return the forecasts of the pods that a strict spread keeps from moving."""
    counts = [index.held_by_spread(node, workload, pods, spread) for spread in workload.spreads]
    selector = workload.spreads[counts.index(max(counts))].get("labelSelector")
    # Only the workload's own pods were counted. A budget with the same selector shows that the scheduler counts no others.
    is_certain = any(budget.selector == selector and budget.pods == workload.total for budget in pods[0].budgets)
    reason = "they have to be spread evenly, and the scheduler counts a cordoned node for that"
    return dict.fromkeys(pods[: max(counts)], PodForecast(Fate.WAITS, reason, is_guess=not is_certain))


def _groups(pod: PodInfo) -> Iterator[Group]:
    yield from pod.budgets
    if pod.workload and (not pod.budgets or len(pod.workload.budgets) > 1):  # no budget then covers the whole workload
        yield pod.workload
    # Each virtual machine has an owner of its own, so nothing tells which of them stand in for each other.
    is_lone_machine = pod.is_machine and pod.workload and pod.workload.total == 1
    if is_lone_machine or (_is_guarded(pod) and any(budget.is_never for budget in pod.budgets)):
        yield pod.name.partition("/")[0]


def _is_guarded(pod: PodInfo) -> bool:
    """
    Tell whether a Kubernetes operator may change a pod's budget once its node is cordoned, as Longhorn and CloudNativePG do.

    That is likely if it owns the pod or the budget, or if the budget singles out some pods of a workload, such as its primary.
    """
    if not (pod.budgets and pod.owner):
        return False
    is_built_in = WorkloadKey.parse(pod.owner).kind in ("ReplicaSet", "StatefulSet", "Job")
    return not is_built_in or pod.budgets[0].has_owner or bool(pod.workload and len(pod.workload.budgets) > 1)


def _refusing(pod: PodInfo) -> list[Budget]:
    """Return the budgets that forbid the eviction of a pod just now."""
    return [] if pod.is_pending else [own for own in pod.budgets if not (own.allowed or (pod.error and own.spares_unready))]


def _of_budgets(node: NodeInfo, pods: Collection[PodInfo]) -> Iterator[Blocker]:
    """Yield the budgets that allow not even the first eviction."""
    for pod in (pod for pod in pods if pod.budgets and not pod.is_pending):
        budget = pod.budgets[0]
        is_stuck = _refusing(pod) and (budget.is_never or budget.fault)
        if len(pod.budgets) > 1:
            said = f"the budgets {', '.join(own.name for own in pod.budgets)} overlap, so the API evicts none of their pods"
            yield _blocker(node, "budget", budget.name, said)
        elif is_stuck and (_is_guarded(pod) or not pod.is_service):
            said = f"the budget {budget.name} allows no eviction now, so the drain waits for its pod or its operator"
            yield _blocker(node, "budget", budget.name, said, blocks=False)
        elif is_stuck:
            verdict = "never allows an eviction" if budget.is_never else f"allows no eviction {budget.fault}"
            yield _blocker(node, "budget", budget.name, f"the budget {budget.name} {verdict}")
            yield from _of_last_pods(node, pod.workload, pods) if pod.workload else ()


def _of_last_pods(node: NodeInfo, workload: WorkloadInfo, pods: Collection[PodInfo]) -> Iterator[Blocker]:
    """Yield the workload whose budget holds its last pods, or its majority, on this node, with the pod that is the cause."""
    taken = sum(pod.workload is workload and not pod.error for pod in pods)
    if workload.down and taken and not drain.survives(workload.settled, taken):
        subject, title = _named(workload)
        yield _blocker(node, "degraded", subject, f"{title} depends on its pods here, as {workload.cause}")


def _of_waiting_pods(node: NodeInfo, forecasts: Mapping[PodInfo, PodForecast]) -> Iterator[Blocker]:
    """Yield the budgets that the pods which do not move would use up before the node is empty."""
    pods = (pod for pod, own in forecasts.items() if own.fate is not Fate.MOVES and not (pod.error or _is_guarded(pod)))
    for budget, left in grouping.by_key((budget, forecasts[pod]) for pod in pods for budget in pod.budgets).items():
        if budget.usual and len(left) > max(budget.allowed, 1):
            is_certain = sum(not own.is_guess for own in left) > budget.usual
            said = (
                f"the budget {budget.name} allows fewer evictions than the {len(left)} pods here that "
                f"{'cannot' if is_certain else 'may not be able to'} move, as {left[0].reason}"
            )
            yield _blocker(node, "budget", budget.name, said, blocks=is_certain)


def _unmanaged(node: NodeInfo, pod: PodInfo) -> Blocker:
    ending = "so nothing would recreate it" if pod.is_service else "so the drain waits for it to end"
    return _blocker(node, "unmanaged-pod", pod.name, f"the pod {pod.name} has no owner, {ending}", pod.is_service)


def _of_placement(node: NodeInfo, workload: WorkloadInfo, left: Sequence[PodForecast], is_overridden: bool) -> Iterator[Blocker]:
    """Yield what becomes of the pods of a workload that do not move."""
    if not left:
        return
    subject, title = _named(workload)
    is_worker = workers.CONTROL_PLANE_TAINT not in node.summary["taints"]
    if placeless := [own for own in left if own.fate is Fate.HAS_NO_PLACE]:
        said = f"{len(placeless)} of {workload.total} pods of {title} would have no place, as {placeless[0].reason}"
        yield _blocker(node, "last-worker", subject, said, blocks=not is_overridden)
    elif is_worker and not is_overridden and (alone := [own for own in left if own.lacks_peers]):
        yield _blocker(node, "last-worker", subject, f"it is the last worker that can run {title}, as {alone[0].reason}")
    else:
        outcome = "may stay Pending" if any(own.is_guess for own in left) else "will wait for this node"
        said = f"{len(left)} of {workload.total} pods of {title} {outcome}, as {left[0].reason}"
        yield _blocker(node, "no-room", subject, said, blocks=False)


def _of_replicas(
    node: NodeInfo, workload: WorkloadInfo, pods: Sequence[PodInfo], waiting: int, is_overridden: bool
) -> Iterator[Blocker]:
    """Yield what it means for a workload to lose these pods. Those that are not ``waiting`` leave one after another."""
    if all(pod.error or _is_guarded(pod) for pod in pods):
        return
    counts = workload.settled
    is_degraded = workload.is_stateful and counts.down > 0 and workload.budgets == {()}
    is_fatal = is_degraded and not drain.survives(counts, min(waiting + 1, len(pods)))
    if counts.ready == 1:
        subject, title = _named(workload)
        said = f"{title} has one {'working ' if counts.down else ''}replica, and is down until that is ready again"
        yield _blocker(node, "single-replica", subject, said, blocks=is_fatal and not is_overridden)
    elif is_degraded:
        subject, title = _named(workload)
        outcome = "would be left without a majority" if is_fatal else "loses another one"
        said = f"{title} has no budget, already lacks {counts.down} of {counts.wanted} members, and {outcome} ({workload.cause})"
        yield _blocker(node, "degraded", subject, said, blocks=is_fatal and not is_overridden)


def _named(workload: WorkloadInfo) -> tuple[str, str]:
    key = WorkloadKey.parse(workload.key)
    return f"{key.namespace}/{key.name}", key.title


def _blocker(node: NodeInfo, kind: BlockerKind, subject: str, said: str, blocks: bool = True) -> Blocker:
    return {"node": node.name, "kind": kind, "subject": subject, "said": said, "blocks": blocks}

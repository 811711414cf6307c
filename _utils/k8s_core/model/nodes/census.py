"""This module condenses a cluster's Nodes, pods, budgets and volumes into what the choice of a wave needs."""

import collections
import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from k8s_core.model.config import node_schema
from k8s_core.model.nodes import displacement, drain, node_gate, node_reports
from k8s_core.model.nodes.node_reports import NodeObject
from k8s_core.model.util import clock

Object = Mapping[str, Any]
Amounts = tuple[tuple[str, float], ...]  # by resource
LASTING_S = 300  # after which a pod that is not ready, or a budget that allows no eviction, is not expected to recover
BRIEF_S = 60
SHARE = 4  # a workload without a budget can spare one in so many of its pods


class Shape(NamedTuple):
    """Holds all that decides on which nodes a pod fits."""

    constraint: str  # the key of its ``Constraint``
    requests: Amounts


class Constraint(NamedTuple):
    """Holds what a pod demands of a node's labels and taints."""

    selector: Mapping[str, str]
    affinities: Sequence[Object]  # node selectors that all have to match: the pod's own, and those of its volumes
    tolerations: Sequence[Object]


@dataclass(eq=False, slots=True)
class Budget:
    """Describes a PodDisruptionBudget."""

    name: str  # NAMESPACE/NAME
    selector: Object
    allowed: int
    usual: int  # what it allows while no pod of it is starting
    is_exhausted: bool  # it has allowed none for longer than a pod usually takes to start
    is_never: bool  # it allows no eviction even while all its pods are ready
    fault: str  # why it has allowed none for a long time; "" if it has not
    has_owner: bool  # a Kubernetes operator maintains it
    spares_unready: bool  # it lets a pod go that runs and is not ready


@dataclass(eq=False, slots=True)
class Replicas:
    """Counts the pods of a Deployment, a StatefulSet or another owner."""

    key: str  # NAMESPACE/KIND/NAME
    total: int = 0
    ready: int = 0
    down: int = 0  # its pods that have not been ready for a long time
    unschedulable: int = 0
    budgets: set[tuple[Budget, ...]] = field(default_factory=set)  # those of each pod

    @property
    def allowed(self) -> int:
        """Return how many ready pods a wave may take now if no budget says so."""
        return self._spare(self.total - self.ready)

    @property
    def usual(self) -> int:
        """Return the same for a later wave, when the pods that are starting now are ready."""
        return self._spare(self.down)

    @property
    def is_stateful(self) -> bool:
        return drain.WorkloadKey.parse(self.key).kind == "StatefulSet"

    def _spare(self, missing: int) -> int:
        return 1 if self.is_stateful else max(self.total // SHARE - missing, 1)


@dataclass(eq=False, slots=True)
class Tenant:
    """Describes a pod that runs on a node, or is about to."""

    key: str
    name: str  # NAMESPACE/NAME
    owner: str  # NAMESPACE/KIND/NAME of its controlling owner, whose pods all have the same template; "" without one
    workload: Replicas | None  # None without an owner, and for a pod that ends by itself
    budgets: Sequence[Budget]
    shape: Shape
    stays: bool  # a drain leaves it on the node
    is_service: bool  # it does not end by itself
    is_pending: bool
    has_probes: bool
    is_spread: bool  # the scheduler must spread its siblings evenly, and counts a cordoned node for that
    has_crashed: bool
    error: str  # why it is not ready
    unready_s: float


@dataclass(eq=False, slots=True)
class Site:
    """Describes a node as a place for pods."""

    name: str
    node: NodeObject
    taints: list[dict[str, str]]  # those that keep pods away for good
    free: dict[str, float]
    pods: list[Tenant] = field(default_factory=list)

    @property
    def movable(self) -> list[Tenant]:
        return [pod for pod in self.pods if not pod.stays]


class Census:
    """Reads each object once and keeps none, so that time and memory grow only linearly with the cluster."""

    def __init__(
        self, nodes: Iterable[Object], budgets: Iterable[Object], volumes: Iterable[Object], pods: Iterable[Object], now: float
    ) -> None:
        self.sites = {node["metadata"]["name"]: _site(node) for node in nodes}
        self.constraints: dict[str, Constraint] = {}
        self._workloads: dict[str, Replicas] = {}
        self._shapes: dict[Shape, Shape] = {}
        self._budgets: dict[tuple[str, ...], list[Budget]] = collections.defaultdict(list)  # by namespace and one label
        selecting = [_budget(budget, now) for budget in budgets if budget["spec"].get("selector") is not None]
        uses = collections.Counter(label for budget in selecting for label in _labels(budget))
        for budget in selecting:
            label: tuple[str, ...] = min(_labels(budget), key=uses.__getitem__, default=())
            place = (budget.name.partition("/")[0], *label)
            self._budgets[place].append(budget)
        self._volumes = {
            (claim.get("namespace"), claim.get("name")): affinity["required"]
            for volume in volumes
            if volume.get("status", {}).get("phase") == "Bound" and (claim := volume["spec"].get("claimRef"))
            if "required" in (affinity := volume["spec"].get("nodeAffinity", {}))
        }
        for pod in pods:
            if not (drain.has_ended(pod) or drain.is_test_pod(pod)):
                self._add(pod, now)

    def _add(self, pod: Object, now: float) -> None:
        spec, status, is_ready = pod["spec"], pod.get("status", {}), node_gate.is_ready(pod)
        since = node_gate.condition(pod, "Ready").get("lastTransitionTime") or pod["metadata"].get("creationTimestamp")
        is_service, workload, unready_s = (
            not drain.ends_by_itself(pod),
            None,
            now - clock.epoch(since) if since and not is_ready else 0,
        )
        is_leaving = bool(pod["metadata"].get("deletionTimestamp"))
        # A StatefulSet does not replace a pod that is stuck on a dead node.
        if is_service and (key := drain.replica_of(pod)) and (not is_leaving or drain.controller_of(pod) == "StatefulSet"):
            workload = self._workloads.get(key) or self._workloads.setdefault(key, Replicas(key))
            workload.total += 1
            workload.ready += is_ready and not is_leaving
            workload.down += unready_s > LASTING_S
            workload.unschedulable += drain.is_unschedulable(pod)
        if is_leaving or not (site := self.sites.get(spec.get("nodeName", ""))):
            return
        shape, budgets = self._shape(pod), tuple(self._budgets_of(pod))
        if workload:
            workload.budgets.add(budgets)
        for resource, amount in shape.requests:
            site.free[resource] = site.free.get(resource, 0) - amount
        site.pods.append(
            Tenant(
                key=node_gate.pod_key(pod),
                name=drain.name_of(pod),
                owner=drain.workload_of(pod),
                workload=workload,
                budgets=budgets,
                shape=shape,
                stays=drain.stays(pod),
                is_service=is_service,
                is_pending=status.get("phase") == "Pending",
                has_probes=bool(node_gate.probe_s(pod)),
                is_spread=any(own["whenUnsatisfiable"] == "DoNotSchedule" for own in spec.get("topologySpreadConstraints", ())),
                has_crashed=any(container.get("restartCount") for container in status.get("containerStatuses") or ()),
                error="" if is_ready else node_gate.why_not_ready(pod),
                unready_s=unready_s,
            )
        )

    def _shape(self, pod: Object) -> Shape:
        spec, namespace = pod["spec"], pod["metadata"]["namespace"]
        claims = [(namespace, own["persistentVolumeClaim"]["claimName"]) for own in spec.get("volumes") or () if _is_claim(own)]
        affinities = [displacement.affinity_of(spec), *(self._volumes.get(claim) for claim in claims)]
        constraint = Constraint(spec.get("nodeSelector", {}), [*filter(None, affinities)], spec.get("tolerations", ()))
        key = "" if drain.stays(pod) else json.dumps(constraint)
        self.constraints.setdefault(key, constraint)
        shape = Shape(key, (*sorted(displacement.requests(spec).items()), ("pods", 1)))
        return self._shapes.setdefault(shape, shape)

    def _budgets_of(self, pod: Object) -> Iterator[Budget]:
        namespace, labels = pod["metadata"]["namespace"], pod["metadata"].get("labels", {})
        for label in ((), *labels.items()):
            for budget in self._budgets.get((namespace, *label), ()):
                if displacement.matches(budget.selector, labels):
                    yield budget


def _labels(budget: Budget) -> list[tuple[str, ...]]:
    return [*budget.selector.get("matchLabels", {}).items()]


def _is_claim(volume: Object) -> bool:
    return "persistentVolumeClaim" in volume


def _site(node: Object) -> Site:
    summary = node_reports.summarize(node)
    free = {name: displacement.quantity(amount) for name, amount in node.get("status", {}).get("allocatable", {}).items()}
    return Site(node["metadata"]["name"], summary, [*map(node_schema.taint_object, node_reports.dedication(summary))], free)


def _budget(budget: Object, now: float) -> Budget:
    metadata, status = budget["metadata"], budget.get("status", {})
    allowed, healthy, desired = (status.get(key, 0) for key in ("disruptionsAllowed", "currentHealthy", "desiredHealthy"))
    is_current = status.get("observedGeneration", 0) >= metadata.get("generation", 0)
    condition = node_gate.condition(budget, "DisruptionAllowed")
    since = condition.get("lastTransitionTime")
    exhausted_s = now - clock.epoch(since) if since and not allowed else 0
    fault = f"({condition.get('message', '')[:200]})" if condition.get("reason") == "SyncFailed" else "until more pods are ready"
    return Budget(
        name=drain.name_of(budget),
        selector=budget["spec"]["selector"],
        allowed=allowed,
        usual=max(allowed, status.get("expectedPods", 0) - desired),
        is_exhausted=exhausted_s > BRIEF_S,
        is_never=is_current
        and not allowed
        and condition.get("reason") != "SyncFailed"
        and desired >= status.get("expectedPods", 0),
        fault=fault if exhausted_s > LASTING_S else "",
        has_owner=bool(metadata.get("ownerReferences")),
        spares_unready=budget["spec"].get("unhealthyPodEvictionPolicy") == "AlwaysAllow" or 0 < desired <= healthy,
    )

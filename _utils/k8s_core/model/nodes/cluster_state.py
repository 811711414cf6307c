"""This module condenses a cluster's Nodes, pods, budgets and volumes into what the choice of a wave needs."""

import collections
import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from k8s_core.model.nodes import debts, displacement, drain, floor, node_gate, node_reports
from k8s_core.model.nodes.displacement import Constraint
from k8s_core.model.nodes.drain import LASTING_S, Counts
from k8s_core.model.nodes.node_reports import NodeObject
from k8s_core.model.objects import pod_status
from k8s_core.model.util import clock

Object = Mapping[str, Any]
BRIEF_S = 60
HOST_PORT = "hostPort:"  # begins the name of a resource that stands for a port, of which each node has one
LOWEST_PRIORITY = -(2**31)


class Demand(NamedTuple):
    """Holds all that decides on which nodes a pod fits."""

    constraint: str  # the key of its ``Constraint``
    requests: tuple[tuple[str, float], ...]  # by resource
    priority: int  # it preempts pods below this one


@dataclass(eq=False, slots=True)
class Budget:
    """Describes a PodDisruptionBudget."""

    name: str  # NAMESPACE/NAME
    selector: Object
    pods: int
    allowed: int
    usual: int  # what it allows while no pod of it is starting
    is_exhausted: bool  # it has allowed none for longer than a pod usually takes to start
    is_never: bool  # it allows no eviction even while all its pods are ready
    fault: str  # why it has allowed none for a long time; "" if it has not
    has_owner: bool  # a Kubernetes operator maintains it
    spares_unready: bool  # it lets a pod go that runs and is not ready


@dataclass(eq=False, slots=True)
class WorkloadInfo:
    """Counts the pods of a Deployment, a StatefulSet or another owner."""

    key: str  # NAMESPACE/KIND/NAME
    is_stateful: bool
    spreads: Sequence[Object]  # its strict topology spread constraints for which a cordoned node counts
    nodes: list["NodeInfo"] = field(default_factory=list)  # that of each pod
    budgets: set[tuple[Budget, ...]] = field(default_factory=set)  # those of each pod
    total: int = 0
    ready: int = 0
    down: int = 0  # its pods that have not been ready for a long time
    cause: str = ""  # names one of them, and why

    @property
    def settled(self) -> Counts:
        """Return its counts once the pods that are starting now are ready."""
        return Counts(self.is_stateful, self.total, self.total - self.down, self.down)

    @property
    def allowed(self) -> int:
        """Return how many ready pods a wave may take now if no budget says so."""
        return drain.spare(self.settled._replace(ready=self.ready))

    @property
    def usual(self) -> int:
        """Return the same for a later wave."""
        return drain.spare(self.settled)


@dataclass(eq=False, slots=True)
class PodInfo:
    """Describes a pod that runs on a node, or is about to."""

    key: str
    name: str  # NAMESPACE/NAME
    owner: str  # NAMESPACE/KIND/NAME of its controlling owner, whose pods all have the same template; "" without one
    workload: WorkloadInfo | None  # None without an owner, and for a pod that ends by itself
    budgets: Sequence[Budget]
    demand: Demand
    stays: bool  # a drain leaves it on the node
    is_service: bool  # it does not end by itself
    is_machine: bool  # a service that no kubelet restarts, such as a virtual machine
    is_pending: bool
    is_down: bool
    has_claims: bool  # of devices
    has_probes: bool
    has_crashed: bool
    error: str  # why it is not ready
    unready_s: float


@dataclass(eq=False, slots=True)
class NodeInfo:
    """Describes a node as a place for pods."""

    name: str
    summary: NodeObject
    allocatable: Mapping[str, float]
    requested: dict[int, dict[str, float]] = field(default_factory=dict)  # by priority and resource
    pods: list[PodInfo] = field(default_factory=list)

    def free(self, resource: str, priority: int) -> float:
        """Return how much of a resource a pod can get here if it preempts those below this priority."""
        total = 1 if resource.startswith(HOST_PORT) else self.allocatable.get(resource, 0)
        return total - sum(amounts.get(resource, 0) for level, amounts in self.requested.items() if level >= priority)


class ClusterState:
    """Reads each object once and keeps none, so that time and memory grow only linearly with the cluster."""

    def __init__(
        self, nodes: Iterable[Object], budgets: Iterable[Object], volumes: Iterable[Object], pods: Iterable[Object], now: float
    ) -> None:
        self.nodes = {node["metadata"]["name"]: _node(node) for node in nodes}
        self.constraints: dict[str, Constraint] = {}
        self._workloads: dict[str, WorkloadInfo] = {}
        self._demands: dict[Demand, Demand] = {}
        self._budgets: dict[tuple[str, ...], list[Budget]] = collections.defaultdict(list)  # by namespace and one label
        selecting = [_budget(budget, now) for budget in budgets if budget["spec"].get("selector") is not None]
        uses = collections.Counter(label for budget in selecting for label in _labels(budget))
        for budget in selecting:
            label: tuple[str, ...] = min(_labels(budget), key=uses.__getitem__, default=())
            place = (budget.name.partition("/")[0], *label)
            self._budgets[place].append(budget)
        self._volumes = {
            (claim.get("namespace"), claim.get("name")): {"nodeAffinity": volume["spec"]["nodeAffinity"]}
            for volume in volumes
            if volume.get("status", {}).get("phase") == "Bound" and (claim := volume["spec"].get("claimRef"))
            if "nodeAffinity" in volume["spec"]
        }
        for pod in pods:
            if not (drain.has_ended(pod) or drain.is_test_pod(pod)):
                self._add(pod, now)

    def _add(self, pod: Object, now: float) -> None:
        spec, status, is_ready = pod["spec"], pod.get("status", {}), pod_status.is_ready(pod)
        is_service, is_down = not drain.ends_by_itself(pod), floor.is_down(pod, now)
        workload = self._count(pod, is_ready, is_down) if is_service else None
        if drain.is_leaving(pod) or not (node := self.nodes.get(spec.get("nodeName", ""))):
            return
        demand, budgets = self._demand(pod), tuple(self._budgets_of(pod))
        if workload:
            workload.budgets.add(budgets)
            workload.nodes.append(node)
        requested = node.requested.setdefault(spec.get("priority", 0), {})
        for resource, amount in demand.requests:
            requested[resource] = requested.get(resource, 0) + amount
        since = pod_status.condition(pod, "Ready").get("lastTransitionTime") or pod["metadata"].get("creationTimestamp")
        node.pods.append(
            PodInfo(
                key=node_gate.pod_key(pod),
                name=drain.name_of(pod),
                owner=drain.workload_of(pod),
                workload=workload,
                budgets=budgets,
                demand=demand,
                stays=drain.stays(pod),
                is_service=is_service,
                is_machine=is_service and spec.get("restartPolicy") == "Never",
                is_pending=status.get("phase") == "Pending",
                is_down=is_down,
                has_claims=bool(spec.get("resourceClaims")),
                has_probes=bool(node_gate.probe_s(pod)),
                has_crashed=any(container.get("restartCount") for container in status.get("containerStatuses") or ()),
                error="" if is_ready else pod_status.why_not_ready(pod),
                unready_s=now - clock.epoch(since) if since and not is_ready else 0,
            )
        )

    def _count(self, pod: Object, is_ready: bool, is_down: bool) -> WorkloadInfo | None:
        """Count a pod for its workload, and return that. Only a stateless workload replaces a pod that is still terminating."""
        if not (key := drain.replica_of(pod)):
            return None
        if key not in self._workloads:
            spreads = [*filter(_is_strict, pod["spec"].get("topologySpreadConstraints", ()))]
            self._workloads[key] = WorkloadInfo(key, drain.is_stateful(key), spreads)
        workload, is_leaving = self._workloads[key], drain.is_leaving(pod)
        if workload.is_stateful or not is_leaving:
            workload.total += 1
            workload.ready += is_ready and not is_leaving
            workload.down += is_down
            workload.cause = workload.cause or (debts.cause([pod]) if is_down else "")
        return workload

    def _demand(self, pod: Object) -> Demand:
        spec, namespace = pod["spec"], pod["metadata"]["namespace"]
        claims = [(namespace, own["persistentVolumeClaim"]["claimName"]) for own in spec.get("volumes") or () if _is_claim(own)]
        constraint = displacement.constraint_of(spec, [self._volumes[claim] for claim in claims if claim in self._volumes])
        key = "" if drain.stays(pod) else json.dumps(constraint)
        self.constraints.setdefault(key, constraint)
        priority = LOWEST_PRIORITY if spec.get("preemptionPolicy") == "Never" else spec.get("priority", 0)
        demand = Demand(key, tuple(sorted(_requests(pod).items())), priority)
        return self._demands.setdefault(demand, demand)

    def _budgets_of(self, pod: Object) -> Iterator[Budget]:
        namespace, labels = pod["metadata"]["namespace"], pod["metadata"].get("labels", {})
        for label in ((), *labels.items()):
            for budget in self._budgets.get((namespace, *label), ()):
                if displacement.matches(budget.selector, labels):
                    yield budget


def _requests(pod: Object) -> dict[str, float]:
    """Return what a pod needs of a node. A Node does not list the extended resources that DRA provides, so they are left out."""
    requests = displacement.requests(pod["spec"]) | {"pods": 1}
    for mapping in pod.get("status", {}).get("extendedResourceClaimStatus", {}).get("requestMappings", ()):
        requests.pop(mapping["resourceName"], None)
    ports = (port for container in pod["spec"]["containers"] for port in container.get("ports", ()) if port.get("hostPort"))
    return requests | {f"{HOST_PORT}{port['hostPort']}/{port.get('protocol', 'TCP')}": 1 for port in ports}


def _is_strict(spread: Object) -> bool:
    return bool(spread["whenUnsatisfiable"] == "DoNotSchedule" and spread.get("nodeTaintsPolicy") != "Honor")


def _labels(budget: Budget) -> list[tuple[str, ...]]:
    return [*budget.selector.get("matchLabels", {}).items()]


def _is_claim(volume: Object) -> bool:
    return "persistentVolumeClaim" in volume


def _node(node: Object) -> NodeInfo:
    amounts = {name: displacement.quantity(amount) for name, amount in node.get("status", {}).get("allocatable", {}).items()}
    return NodeInfo(node["metadata"]["name"], node_reports.summarize(node), amounts)


def _budget(budget: Object, now: float) -> Budget:
    metadata, status = budget["metadata"], budget.get("status", {})
    allowed, healthy, desired = (status.get(key, 0) for key in ("disruptionsAllowed", "currentHealthy", "desiredHealthy"))
    is_current = status.get("observedGeneration", 0) >= metadata.get("generation", 0)
    condition = pod_status.condition(budget, "DisruptionAllowed")
    since = condition.get("lastTransitionTime")
    exhausted_s = now - clock.epoch(since) if since and not allowed else 0
    fault = f"({condition.get('message', '')[:200]})" if condition.get("reason") == "SyncFailed" else "until more pods are ready"
    return Budget(
        name=drain.name_of(budget),
        selector=budget["spec"]["selector"],
        pods=status.get("expectedPods", 0),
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

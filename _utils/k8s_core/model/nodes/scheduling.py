"""
This module predicts where the scheduler would put the pods of drained nodes.

It knows selectors, node affinity, taints, requests, host ports, priorities and strict spreads, but no affinity between pods.
"""

import collections
import math
from collections.abc import Collection, Iterable, Sequence

from k8s_core.model.nodes import displacement
from k8s_core.model.nodes.cluster_state import HOST_PORT, ClusterState, Demand, NodeInfo, Object, PodInfo, WorkloadInfo
from k8s_core.model.nodes.displacement import Constraint

Filling = tuple[collections.Counter[str], collections.Counter[int]]
MAX_TRIES = 20  # of nodes that are too small for a pod, after which the still smaller ones are left out


class NodeIndex:
    """Finds the nodes that suit a pod. Each answer is computed once, so that a plan takes linear time."""

    def __init__(self, cluster: ClusterState, usable: Collection[str], leaving: Collection[str]) -> None:
        self.constraints, self.usable, self.leaving = cluster.constraints, usable, leaving
        self._nodes = [node for node in cluster.nodes.values() if node.summary["release"] and node.name not in leaving]
        self._labelled: dict[tuple[str, str], list[NodeInfo]] = collections.defaultdict(list)
        for node in self._nodes:
            for label in node.summary["labels"].items():
                self._labelled[label].append(node)
        self._eligible: dict[str, list[NodeInfo]] = {}
        self._by_room: dict[Demand, list[NodeInfo]] = {}
        self._domains: dict[tuple[str, str], collections.Counter[str]] = {}
        self._fillings: dict[tuple[WorkloadInfo, str, str], Filling] = {}

    def eligible(self, constraint: str) -> list[NodeInfo]:
        """Return the nodes whose labels and taints allow a pod, whatever their state. Those that take pods come first."""
        if constraint not in self._eligible:
            rules = self.constraints[constraint]
            nodes = (node for node in self._narrowed(rules) if displacement.admits(node.name, node.summary, rules))
            self._eligible[constraint] = sorted(nodes, key=lambda node: node.name not in self.usable)
        return self._eligible[constraint]

    def by_room(self, size: Demand) -> list[NodeInfo]:
        """Return the nodes that could take a pod of this size now. Those that could take the most such pods come first."""
        if size not in self._by_room:
            room = {
                node: min(node.free(resource, size.priority) / amount for resource, amount in size.requests)
                for node in self.eligible(size.constraint)
                if node.name in self.usable
            }
            nodes = (node for node in room if round(room[node], 3) >= 1)
            self._by_room[size] = sorted(nodes, key=room.__getitem__, reverse=True)
        return self._by_room[size]

    def held_by_spread(self, node: NodeInfo, workload: WorkloadInfo, pods: Sequence[PodInfo], spread: Object) -> int:
        """
        Return how many of these pods a strict spread would allow only on their own node.

        The scheduler still counts the domain of a cordoned node, so each eviction lowers what the other domains may hold.
        """
        constraint, key = pods[0].demand.constraint, spread["topologyKey"]
        home, domains = node.summary["labels"].get(key), self._open_domains(constraint, key)
        is_open = node.name in self.usable and displacement.admits(node.name, node.summary, self.constraints[constraint])
        if home is None or domains[home] > is_open:  # another node of the domain takes them
            return 0
        counts, filling = self._filling(workload, constraint, key)
        filling, held = filling - collections.Counter({counts[home]: int(is_open)}), 0
        for left in reversed(range(counts[home] - len(pods), counts[home])):
            fewest = min(+filling, default=None)
            if fewest is None or fewest + 1 - min(fewest, left) > spread["maxSkew"]:
                held += 1
            else:
                filling.update({fewest: -1, fewest + 1: 1})
        return held

    def _open_domains(self, constraint: str, key: str) -> collections.Counter[str]:
        """Count the nodes that take pods, by their value of a topology key."""
        if (constraint, key) not in self._domains:
            labels = (node.summary["labels"] for node in self.eligible(constraint) if node.name in self.usable)
            self._domains[constraint, key] = collections.Counter(own[key] for own in labels if key in own)
        return self._domains[constraint, key]

    def _filling(self, workload: WorkloadInfo, constraint: str, key: str) -> Filling:
        """Count a workload's pods by domain, and the open domains by their number of those pods."""
        if (workload, constraint, key) not in self._fillings:
            domains = self._open_domains(constraint, key)
            counts = collections.Counter(node.summary["labels"].get(key, "") for node in workload.nodes)
            filling = collections.Counter(count for domain, count in counts.items() if domain in domains)
            filling[0] = len(domains) - filling.total()
            self._fillings[workload, constraint, key] = counts, filling
        return self._fillings[workload, constraint, key]

    def _narrowed(self, constraint: Constraint) -> Iterable[NodeInfo]:
        """Return few nodes among which all eligible ones are, so that a pod that is tied to its node costs no full scan."""
        choices: list[Collection[NodeInfo]] = [self._nodes]
        choices += [self._labelled.get(label, ()) for label in constraint.selector.items()]
        for affinity in constraint.affinities:
            terms = affinity.get("nodeSelectorTerms", ())
            lists: list[Object] = [
                next((own for own in term.get("matchExpressions", ()) if own["operator"] == "In"), {}) for term in terms
            ]
            if all(lists):
                labels = [(own["key"], value) for own in lists for value in own["values"]]
                choices.append(dict.fromkeys(node for label in labels for node in self._labelled.get(label, ())))
        return min(choices, key=len)


class Placement:
    """Holds the nodes that the pods of one wave have got so far."""

    def __init__(self, index: NodeIndex) -> None:
        self._index, self._drained = index, set[NodeInfo]()
        self._arrivals: dict[NodeInfo, list[PodInfo]] = collections.defaultdict(list)
        self._used: dict[NodeInfo, dict[str, float]] = collections.defaultdict(dict)
        self._positions: dict[Demand, int] = {}  # by size, where the last pod has found room

    def without_room(self, node: NodeInfo, pods: Sequence[PodInfo]) -> list[PodInfo]:
        """Drain a node, and return those of these pods that find no room."""
        self._drained.add(node)
        return [pod for pod in _largest_first(pods) if not self._place(pod)]

    def add(self, node: NodeInfo, pods: Sequence[PodInfo]) -> bool:
        """Drain a node if these pods find room, and so do the pods that were to go there. Otherwise change nothing."""
        self._drained.add(node)
        hosts: list[NodeInfo] = []
        for pod in _largest_first([*pods, *self._arrivals.get(node, ())]):
            if not (host := self._place(pod)):
                for host in hosts:
                    self._use(host, self._arrivals[host].pop().demand, -1)
                self._drained.remove(node)
                return False
            hosts.append(host)
        return True

    def _place(self, pod: PodInfo) -> NodeInfo | None:
        size = _size(pod.demand)
        nodes, start = self._index.by_room(size), self._positions.get(size, 0)
        for positions in (range(start, len(nodes)), range(start)):
            if (position := self._search(pod.demand, nodes, positions)) is not None:
                self._positions[size], node = position, nodes[position]
                self._arrivals[node].append(pod)
                self._use(node, pod.demand, 1)
                return node
        return None

    def _search(self, demand: Demand, nodes: Sequence[NodeInfo], positions: range) -> int | None:
        """Return the first of these positions whose node has room. The nodes that this wave has filled count as no try."""
        tries = 0
        for position in positions:
            if (node := nodes[position]) in self._drained:
                continue
            used = self._used.get(node, {})
            if all(node.free(name, demand.priority) - used.get(name, 0) > amount - 1e-4 for name, amount in demand.requests):
                return position
            tries += not self._arrivals.get(node)
            if tries == MAX_TRIES:
                break
        return None

    def _use(self, node: NodeInfo, demand: Demand, sign: int) -> None:
        used = self._used[node]
        for resource, amount in demand.requests:
            used[resource] = used.get(resource, 0) + sign * amount


def _size(demand: Demand) -> Demand:
    """Round requests down to powers of two, so that a cluster has few sizes of pods, however many their requests are."""
    amounts = ((name, 2.0 ** math.floor(math.log2(amount))) for name, amount in demand.requests if not name.startswith(HOST_PORT))
    return demand._replace(requests=tuple(amounts))


def _largest_first(pods: Sequence[PodInfo]) -> list[PodInfo]:
    return sorted(pods, key=lambda pod: [-dict(pod.demand.requests).get(resource, 0) for resource in ("cpu", "memory")])

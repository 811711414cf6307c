"""This module divides the nodes of a roll into waves that their workloads can bear."""

import collections
import itertools
from collections.abc import Iterator, Mapping, Sequence
from typing import Literal, TypedDict

from k8s_core.model.config.node_schema import Marks
from k8s_core.model.nodes import blockers, node_health, node_reports
from k8s_core.model.nodes.blockers import Blocker, Disruption, Fate, Group
from k8s_core.model.nodes.cluster_state import ClusterState, NodeInfo
from k8s_core.model.nodes.node_health import Impact
from k8s_core.model.nodes.scheduling import NodeIndex, Placement
from k8s_core.model.util import grouping

LATE = 100  # is added to the rank of the nodes whose drain may have to wait, so that they hold up no other
MAX_MISSES = 200  # nodes of a pool that are tried in vain for one wave; the limit keeps the time for all waves linear
MAX_MISFITS = 10  # nodes whose pods find no room, after which a wave counts as full


class Candidate(TypedDict):
    """Describes a node that waits for its wave."""

    name: str
    pool: str
    rank: int  # lower ranks go first, and a wave has one rank. Rank 0 is never postponed, nor is one from LATE on
    wave_limit: int  # the most nodes in its wave
    pool_limit: int  # and the most of its pool
    drain: Literal["no", "maybe", "yes"]  # with "maybe", that is decided only once the wave has begun
    ignored: list[str]  # the overrides that apply to it
    marks: Marks | None  # all its labels and taints after the change; None if they stay


class WaveOrder(TypedDict):
    """Holds what only the master knows about a roll."""

    candidates: list[Candidate]  # in the order in which they would go one at a time
    unproven: list[str]  # the pools that need a canary
    unfit: list[str]  # nodes that can take no pods, although their Nodes do not show it
    leaving: list[str]  # nodes that are being removed
    returning: list[str]  # nodes that take pods by the time of the first drain, although their Nodes say otherwise
    reads_pods: bool  # False if the change cannot hurt pods. Only a plan of all waves then lists them


class Forecast(TypedDict):
    """Holds the next wave, and the later ones as they would be if no pod moved."""

    waves: list[list[str]]  # a node that is blocked is in none
    blockers: list[Blocker]
    proves: bool  # the next wave is a canary whose pods are as telling as any in its pool
    late: list[str]  # the examined candidates that are blocked, or whose drain may have to wait
    placeless: dict[str, list[str]]  # by examined candidate, the workloads whose pods would have no place


def plan(cluster: ClusterState, order: WaveOrder, only_next: bool = False) -> Forecast:
    """Return the waves of a roll. With ``only_next``, no more candidates are examined than the next wave needs."""
    planner = _Planner(cluster, order)
    waves = [*itertools.islice(planner.waves(), 1 if only_next else None)]
    first = waves[0] if waves else []
    names = [candidate["name"] for candidate in order["candidates"]]
    found = [blocker for name in names if name in planner.disruptions for blocker in planner.disruptions[name].blockers]
    if only_next:
        found = [own for own in found if own["blocks"] and (own["node"] in planner.blocked or own["node"] in first)]
    return {
        "waves": waves,
        "blockers": found,
        "proves": not planner.proofs.isdisjoint(first),
        "late": [name for name in names if name in planner.late],
        "placeless": {name: keys for name, own in planner.disruptions.items() if (keys := _placeless(own))},
    }


def _placeless(disruption: Disruption) -> list[str]:
    return sorted({pod.workload.key for pod in disruption.having(Fate.HAS_NO_PLACE) if pod.workload})


class _Planner:
    """Forms one wave after another. It examines the drain of a node only when that node is considered for a wave."""

    def __init__(self, cluster: ClusterState, order: WaveOrder) -> None:
        self.disruptions: dict[str, Disruption] = {}
        self.blocked: set[str] = set()  # in no wave
        self.late: set[str] = set()  # blocked or postponed
        self.proofs: set[str] = set()  # the canaries that are as telling as any node of their pool
        self._cluster, self._candidates = cluster, order["candidates"]
        self._unproven, leaving = {*order["unproven"]}, {*order["leaving"]}
        usable = {name for name, node in cluster.nodes.items() if _takes_pods(node)} - {*order["unfit"]}
        self._index = NodeIndex(cluster, (usable | {*order["returning"]}) - leaving, leaving)

    def waves(self) -> Iterator[list[str]]:
        """Yield the names in each wave, in the order of the candidates."""
        positions = {candidate["name"]: position for position, candidate in enumerate(self._candidates)}
        ranks, is_first = {candidate["rank"] for candidate in self._candidates}, True
        for rank in sorted(ranks | {rank + LATE for rank in ranks if 0 < rank < LATE}):
            # Once the lower ranks are planned, it is known which of their nodes were postponed.
            waiting = [own for own in self._candidates if own["rank"] == rank or self._was_postponed(own, rank)]
            for wave in self._of_rank(rank, waiting, is_first):
                is_first = False
                yield sorted((candidate["name"] for candidate in wave), key=positions.__getitem__)

    def _was_postponed(self, candidate: Candidate, rank: int) -> bool:
        return candidate["rank"] + LATE == rank and self._rank(candidate) == rank

    def _rank(self, candidate: Candidate) -> int | None:
        """Return the rank in which a candidate has its turn; None if it is blocked."""
        name, rank = candidate["name"], candidate["rank"]
        if name not in self.disruptions:
            self._examine(candidate)
        if name in self.blocked:
            return None
        return rank + LATE if name in self.late and 0 < rank < LATE else rank

    def _examine(self, candidate: Candidate) -> None:
        node = self._cluster.nodes.get(candidate["name"])
        if not node or candidate["drain"] == "no" or not node_reports.can_drain(node.summary):
            return
        disruption = blockers.disruption(node, self._index, candidate["ignored"], candidate["marks"])
        self.disruptions[node.name] = disruption
        is_blocked = any(blocker["blocks"] for blocker in disruption.blockers)
        if is_blocked or disruption.is_slow:
            self.late.add(node.name)
        if is_blocked and candidate["drain"] == "yes":
            self.blocked.add(node.name)

    def _of_rank(self, rank: int, candidates: Sequence[Candidate], is_first: bool) -> Iterator[list[Candidate]]:
        """Yield the waves of one rank. The canaries go first, each alone."""
        taken: set[str] = set()
        pools = grouping.by_key((candidate["pool"], candidate) for candidate in candidates)
        for pool in pools:
            if pool in self._unproven and (canary := self._canary(rank, pools[pool])):
                taken.add(canary["name"])
                if self._is_telling(canary):
                    self.proofs.add(canary["name"])
                    self._unproven.remove(pool)
                yield [canary]
        queues = {pool: collections.deque(own for own in pools[pool] if own["name"] not in taken) for pool in pools}
        for first in candidates:
            queue = queues[first["pool"]]
            if not queue or queue[0] is not first or self._rank(queue.popleft()) != rank:
                continue
            wave = _Wave(self._cluster.nodes, self.disruptions, self._index, is_first and not taken)
            wave.add(first)
            for queue in sorted(filter(None, queues.values()), key=lambda queue: -len(queue) / queue[0]["pool_limit"]):
                self._fill(wave, queue, rank)
            taken.update(candidate["name"] for candidate in wave.members)
            yield wave.members

    def _fill(self, wave: "_Wave", queue: collections.deque[Candidate], rank: int) -> None:
        """Move to a wave as many nodes of one pool as it can take."""
        misses: list[Candidate] = []
        while queue and len(misses) < MAX_MISSES and wave.has_place(queue[0]):
            candidate = queue.popleft()
            if self._rank(candidate) == rank and not wave.add(candidate):
                misses.append(candidate)
        queue.extendleft(reversed(misses))

    def _canary(self, rank: int, candidates: Sequence[Candidate]) -> Candidate | None:
        """Return the node with the best score. Of equal nodes, one whose drain nobody feels makes the better canary."""
        by_score = grouping.by_key((self._score(candidate), candidate) for candidate in candidates)
        for score in sorted(by_score, reverse=True):
            felt = []
            for candidate in (own for own in by_score[score] if self._rank(own) == rank):
                if candidate["name"] not in self.disruptions or not self.disruptions[candidate["name"]].blockers:
                    return candidate
                felt.append(candidate)
            if felt:
                return felt[0]
        return None

    def _is_telling(self, canary: Candidate) -> bool:
        """Tell whether no node of a canary's pool has a better score, apart from those that are blocked or postponed."""
        score = self._score(canary)
        better = (own for own in self._candidates if own["pool"] == canary["pool"] and self._score(own) > score)
        return not any(own["rank"] < LATE and self._rank(own) == own["rank"] for own in better)

    def _score(self, candidate: Candidate) -> int:
        """Return how well a node's pods would show a fault: best are ready pods with probes that the node runs for users."""
        node = self._cluster.nodes.get(candidate["name"])
        if not node or node.summary["cordon"] == "operator":
            return 0
        ready = (pod for pod in node.pods if pod.is_service and not pod.error)
        return max((1 + pod.has_probes + 2 * (not pod.stays) for pod in ready), default=0)


def _takes_pods(node: NodeInfo) -> bool:
    return not node.summary["cordon"] and node_health.impact(node_health.of_object(node.summary)) < Impact.UNFIT


class _Wave:
    """Collects nodes as long as the limits, the workloads and the room on the other nodes allow it."""

    def __init__(
        self, nodes: Mapping[str, NodeInfo], disruptions: Mapping[str, Disruption], index: NodeIndex, is_now: bool
    ) -> None:
        self.members: list[Candidate] = []
        self._misfits, self._is_now = 0, is_now
        self._nodes, self._disruptions, self._placement = nodes, disruptions, Placement(index)
        self._pools, self._taken = collections.Counter[str](), collections.Counter[Group]()

    def has_place(self, candidate: Candidate) -> bool:
        limit = min(member["wave_limit"] for member in itertools.chain([candidate], self.members))
        return (
            self._misfits < MAX_MISFITS and len(self.members) < limit and self._pools[candidate["pool"]] < candidate["pool_limit"]
        )

    def add(self, candidate: Candidate) -> bool:
        """Add a node if the workloads allow it. One node may have more pods than they can spare, as its drain is paced."""
        if disruption := self._disruptions.get(candidate["name"]):
            taken = self._taken
            if disruption.goes_alone and self.members:
                return False
            if any(
                group in taken and taken[group] + count > blockers.allowed(group, self._is_now)
                for group, count in disruption.taken.items()
            ):
                return False
            if not self._placement.add(self._nodes[candidate["name"]], disruption.having(Fate.MOVES)) and self.members:
                self._misfits += 1
                return False
            taken.update(disruption.taken)
            if disruption.goes_alone:
                self._misfits = MAX_MISFITS
        self.members.append(candidate)
        self._pools[candidate["pool"]] += 1
        return True

"""Move the pods off nodes through the Eviction API, no faster than their workloads can spare them, and see them return."""

import collections
import functools
import json
import time
from collections.abc import Collection, Mapping, Sequence

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.clients import apiserver
from k8s_core.machine.clients.apiserver import Client, Object
from k8s_core.machine.cluster import nodes
from k8s_core.machine.cluster.nodes import CONFLICT, TRIES
from k8s_core.machine.cluster.wishes import Owners
from k8s_core.model.config.types import Instance
from k8s_core.model.nodes import debts, displacement, drain, floor, node_reports
from k8s_core.model.nodes.debts import Debt, DrainStart, Shortfall, Wish
from k8s_core.model.nodes.drain import Counts, Hold, RemainingPod, WorkloadKey
from k8s_core.model.nodes.node_reports import NodeObject
from k8s_core.system import observations, waiting

ROUND_S, POLL_S = 5, 0.5
AT_ONCE = 10  # evictions


def begin(api: Instance, names: Collection[str]) -> dict[str, DrainStart]:
    """
    Cordon the nodes that can be drained, and return each Node with the debts to the workloads on it.

    The cordon comes first, so that no pod arrives after the debts are read. A node without a Node is left out.
    """
    able = [name for name, node in nodes.listed(api, names).items() if node_reports.can_drain(node)]
    nodes.cordon(api, able)
    owed = debts_of(api, able)
    return {name: {"node": node, "debts": owed.get(name, {})} for name, node in nodes.listed(api, names).items()}


def debts_of(api: Instance, names: Collection[str]) -> dict[str, dict[str, Debt]]:
    """Return by node what its drain would owe to the workloads on it."""
    with Client(api, TRIES) as client:
        workloads = _LiveWorkloads(client, Owners(client))
        owed = {name: filter(debts.is_owed, nodes.pods_on(client, name)) for name in names}
        return {name: {drain.replica_of(pod): workloads.debt_for(pod) for pod in owed[name]} for name in names}


def shortfalls(api: Instance, owed: Mapping[str, Debt]) -> dict[str, Shortfall]:
    """Return the debts that are still open."""
    result, now = {}, time.time()
    with Client(api, TRIES) as client:
        owners = Owners(client)
        workloads = _LiveWorkloads(client, owners)
        for key in owed:
            debt, pods = workloads.remaining(key, owed[key]), workloads.pods(key)
            if sum(debts.pays(pod, now) for pod in pods) >= debt["ready"]:
                continue  # which spares the requests for its owner
            if lack := debts.shortfall(debt, owners.wish(WorkloadKey.parse(key).namespace, debt["owners"]), pods, now):
                result[key] = lack
    return result


def evict(
    api: Instance,
    names: Collection[str],
    forced: Collection[str],
    uids: Collection[str] | None,
    unpaced: Collection[str],
    owed: Mapping[str, Debt] | None = None,
    placeless: Collection[str] = (),
) -> dict[str, list[RemainingPod]]:
    """
    Cordon nodes, and evict their pods for a few seconds. Returns the pods that are left, by node.

    A pod without an owner is evicted only from a node in ``forced``. On any other, no pod is touched while it is there. Later
    calls name the ``uids`` of the pods that were left: one that tolerates the cordon is replaced on the same node, and must not
    be evicted again and again. The floor holds on all nodes but the ``unpaced``. ``owed`` has the stored debts of this
    drain. The operator has accepted that the replacements of the workloads in ``placeless`` find no node.
    """
    if uids is None:
        nodes.cordon(api, names)
    with Client(api, TRIES) as client:
        owners, wanted = Owners(client), None if uids is None else {*uids}
        for _ in waiting.attempts(ROUND_S, POLL_S):
            pods = [pod for name in names for pod in nodes.pods_on(client, name) if drain.must_leave(pod)]
            wanted = {pod["metadata"]["uid"] for pod in pods} if wanted is None else wanted
            floors = _Floors(client, owners, owed, unpaced, placeless)
            left = _evict_round(api, [pod for pod in pods if pod["metadata"]["uid"] in wanted], forced, floors)
            names = [*dict.fromkeys(pod["spec"]["nodeName"] for pod, _ in left)]
            if all(hold.cause in ("unmanaged", "untouched") for _, hold in left):
                break
        floors = _Floors(client, owners, owed, unpaced, placeless)  # the last round has changed the counts
        return drain.by_node((pod, floors.explained(pod, hold)) for pod, hold in left)


def _evict_round(api: Instance, pods: Sequence[Object], forced: Collection[str], floors: "_Floors") -> list[tuple[Object, Hold]]:
    """Evict the pods that may go now, and return each pod with the reason why it is still there."""
    occupied = {pod["spec"]["nodeName"] for pod in pods if _is_unmanaged(pod)} - {*forced}
    holds, due = dict[str, Hold](), dict[str, Object]()
    # A StatefulSet recreates no member while a lower one is not ready, so the highest goes first.
    for pod in sorted(pods, key=floor.ordinal, reverse=True):
        uid = pod["metadata"]["uid"]
        if pod["spec"]["nodeName"] in occupied:
            holds[uid] = _hold_beside_unmanaged(pod)
        elif floors.take(pod):
            due[uid] = pod
        else:
            holds[uid] = drain.PACED
    holds |= observations.parallel(lambda uid: _evict(api, due[uid]), due, AT_ONCE)
    return [(pod, holds[pod["metadata"]["uid"]]) for pod in pods]


def _is_unmanaged(pod: Object) -> bool:
    return not (drain.controller(pod) or drain.is_leaving(pod))


def _hold_beside_unmanaged(pod: Object) -> Hold:
    if not _is_unmanaged(pod):
        return drain.UNTOUCHED
    return drain.UNFINISHED if drain.ends_by_itself(pod) else drain.UNMANAGED


class _LiveWorkloads:
    """Lists the pods of each namespace once. An owner's status would not do, because it still counts a pod just evicted."""

    def __init__(self, client: Client, owners: Owners) -> None:
        self._client, self._owners = client, owners
        self._listed: dict[str, list[Object]] = {}  # by namespace
        self._pods: dict[str, list[Object]] = collections.defaultdict(list)  # by workload, as are the rest
        self._ready, self._completed = collections.Counter[str](), collections.Counter[str]()
        self._debts: dict[str, Debt] = {}

    def in_namespace(self, namespace: str) -> list[Object]:
        """Return all pods of a namespace."""
        if namespace not in self._listed:
            self._listed[namespace] = [*self._client.items(f"/api/v1/namespaces/{namespace}/pods")]
            for pod in self._listed[namespace]:
                # The debts of release 1.3 name a ReplicaSet, not its Deployment.
                for key in {drain.replica_of(pod), drain.workload_of(pod)}:
                    self._ready[key] += debts.serves(pod)
                    self._completed[key] += debts.has_completed(pod)
                    if not drain.has_ended(pod):
                        self._pods[key].append(pod)
        return self._listed[namespace]

    def pods(self, key: str) -> list[Object]:
        """Return the pods of a workload that have not ended."""
        self._read(key)
        return self._pods[key]

    def ready(self, key: str) -> int:
        self._read(key)
        return self._ready[key]

    def remaining(self, key: str, debt: Debt) -> Debt:
        self._read(key)
        return debts.remaining(debt, self._completed[key])

    def debt_for(self, pod: Object) -> Debt:
        """Return what the eviction of a pod would owe."""
        if (key := drain.replica_of(pod)) not in self._debts:
            pods, chain = self.pods(key), self._owners.chain(pod)
            wish = self._owners.wish(pod["metadata"]["namespace"], chain)
            self._debts[key] = debts.new(pods, self._completed[key], wish, chain)
        return self._debts[key]

    def _read(self, key: str) -> None:
        self.in_namespace(WorkloadKey.parse(key).namespace)


class _Floors:
    """Decides from the pods of one moment which evictions the workloads can spare. No pod costs a pass over its workload."""

    def __init__(
        self,
        client: Client,
        owners: Owners,
        owed: Mapping[str, Debt] | None,
        unpaced: Collection[str],
        placeless: Collection[str],
    ) -> None:
        self._client, self._owners = client, owners
        self._owed, self._unpaced, self._placeless = owed, unpaced, placeless
        self._workloads, self._now = _LiveWorkloads(client, owners), time.time()
        self._counts: dict[str, Counts] = {}
        self._selectors: dict[str, list[Object]] = {}
        self._volumes: dict[str, list[Object]] = {}
        self._has_budget = functools.cache(self._is_covered)
        self._unproven_successor = functools.cache(self._find_unproven_successor)
        self._exhausted: set[tuple[str, str]] = set()  # workload and node
        self._culprits: dict[tuple[str, str], tuple[str, bool]] = {}  # by workload and node

    def take(self, pod: Object) -> bool:
        """Tell whether a pod may go now, and count it as gone if so. The API enforces budgets."""
        key, node = drain.replica_of(pod), pod["spec"]["nodeName"]
        if not debts.is_owed(pod):
            return True
        is_paced = node not in self._unpaced
        if self._has_outgrown_debt(pod):
            return False
        if is_paced and (self._would_not_return(pod) or self._unproven_successor(key, node)):
            return False
        if self._has_budget(key):
            return True
        if is_paced and ((key, node) in self._exhausted or not self._can_spare(pod)):
            self._exhausted.add((key, node))
            return False
        counts = self._count(pod)
        self._counts[key] = counts._replace(ready=counts.ready - 1)
        return True

    def explained(self, pod: Object, hold: Hold) -> Hold:
        """Return a hold with the pod that is its cause, if the floor or a budget holds a pod because another is not ready."""
        if hold.cause not in ("paced", "budget") or not debts.is_owed(pod):
            return hold
        if (place := (drain.replica_of(pod), pod["spec"]["nodeName"])) not in self._culprits:
            self._culprits[place] = self._culprit(pod)
        return Hold(hold.cause, hold.reason, *self._culprits[place])

    def _culprit(self, pod: Object) -> tuple[str, bool]:
        """Name the pod for which this one waits, and tell whether their workload depends on its pods on this node."""
        key = drain.replica_of(pod)
        if successor := self._unproven_successor(key, pod["spec"]["nodeName"]):
            return f"{drain.name_of(successor)} on {successor['spec']['nodeName']} has only just started", True
        counts, siblings = self._count(pod), self._workloads.pods(key)
        if counts.ready < counts.wanted:
            culprit = debts.describe(key, debts.lack(siblings, counts.wanted))
        else:  # one budget may cover several workloads, such as the monitors of Ceph
            siblings = self._in_budget_of(pod)
            counts = Counts(is_stateful=True, wanted=len(siblings), ready=sum(map(debts.serves, siblings)))
            if counts.ready == counts.wanted:
                return "", False
            culprit = f"In the same budget, {debts.cause(siblings)}"
        here = sum(1 for own in siblings if debts.serves(own) and own["spec"]["nodeName"] == pod["spec"]["nodeName"])
        return culprit, not drain.survives(counts, here)

    def _find_unproven_successor(self, key: str, name: str) -> drain.Pod | None:
        return floor.unproven_successor(name, self._workloads.pods(key), self._now)

    def _has_outgrown_debt(self, pod: Object) -> bool:
        """
        Tell whether a workload has gained ready pods since its debt was read. The master has to store the new number first.

        Otherwise a sibling that has recovered meanwhile would settle the debt in place of the evicted pod, or nothing be owed.
        """
        key = drain.replica_of(pod)
        if self._owed is None or key in self._placeless:
            return False
        stored = self._owed[key]["ready"] if key in self._owed else 0
        return self._workloads.ready(key) > stored and self._workloads.debt_for(pod)["ready"] > stored

    def _would_not_return(self, pod: Object) -> bool:
        """Tell whether a StatefulSet would leave this member missing, because it waits for a lower one that is down."""
        key = drain.replica_of(pod)
        if WorkloadKey.parse(key).kind != "StatefulSet":
            return False
        lower = (own for own in self._workloads.pods(key) if floor.ordinal(own) < floor.ordinal(pod))
        return any(floor.is_down(own, self._now) for own in lower) and self._wish(pod).is_ordered

    def _can_spare(self, pod: Object) -> bool:
        key, node, counts = drain.replica_of(pod), pod["spec"]["nodeName"], self._count(pod)
        if drain.spare(counts):
            return True
        pods = self._workloads.pods(key)
        # The operator or the webhook that a replacement needs is drained, too, and has nowhere else to run.
        missing = counts.wanted - len(pods) if counts.wanted > len(pods) and floor.is_only_node(node, pod, self._nodes) else 0
        waiting = missing + sum(self._cannot_come(node, own) for own in floor.unplaced(counts, pods, self._now))
        return bool(drain.spare(floor.with_waiting(counts, self._debt(key), waiting)))

    def _debt(self, key: str) -> Debt | None:
        return self._workloads.remaining(key, self._owed[key]) if self._owed and key in self._owed else None

    def _wish(self, pod: Object) -> Wish:
        debt = self._debt(drain.replica_of(pod))
        return self._owners.wish(pod["metadata"]["namespace"], debt["owners"] if debt else self._owners.chain(pod))

    def _count(self, pod: Object) -> Counts:
        if (key := drain.replica_of(pod)) not in self._counts:
            self._counts[key] = floor.count(key, self._workloads.pods(key), self._wish(pod), self._debt(key), self._now)
        return self._counts[key]

    def _is_covered(self, key: str) -> bool:
        """Tell whether budgets cover all the ready pods of a workload."""
        return all(self._budgets_of(pod) for pod in self._workloads.pods(key) if debts.serves(pod))

    def _in_budget_of(self, pod: Object) -> list[Object]:
        """Return the pods that share a budget with this one, and have not ended."""
        selectors, others = self._budgets_of(pod), self._workloads.in_namespace(pod["metadata"]["namespace"])
        return [own for own in others if not drain.has_ended(own) and any(_selects(selector, own) for selector in selectors)]

    def _budgets_of(self, pod: Object) -> list[Object]:
        """Return the selectors of the budgets that cover a pod."""
        namespace = pod["metadata"]["namespace"]
        if namespace not in self._selectors:
            budgets = self._client.items(f"/apis/policy/v1/namespaces/{namespace}/poddisruptionbudgets")
            self._selectors[namespace] = [own["spec"]["selector"] for own in budgets if own["spec"].get("selector") is not None]
        return [selector for selector in self._selectors[namespace] if _selects(selector, pod)]

    def _cannot_come(self, name: str, pod: drain.Pod) -> bool:
        """Tell whether the drain of this node would wait in vain for a pod that has no node."""
        if drain.replica_of(pod) in self._placeless:
            return True
        uid = pod["metadata"]["uid"]
        if uid not in self._volumes:
            self._volumes[uid] = [*nodes.volumes_of(self._client, pod)]
        return floor.waits_only_for(name, pod, self._volumes[uid], self._nodes)

    @functools.cached_property
    def _nodes(self) -> dict[str, NodeObject]:
        return nodes.listed(self._client.api)


def _selects(selector: Object, pod: Object) -> bool:
    return displacement.matches(selector, pod["metadata"].get("labels", {}))


def _evict(api: Instance, pod: Object) -> Hold:
    """Return why the pod is still there."""
    metadata = pod["metadata"]
    if metadata.get("deletionTimestamp"):
        return drain.terminating(pod)
    place = {key: metadata[key] for key in ("name", "namespace")}
    # A StatefulSet gives the same name to the pod that replaces this one.
    options = {"preconditions": {"uid": metadata["uid"]}}
    body = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": place, "deleteOptions": options})
    try:
        response = apiserver.request(api, f"/api/v1/namespaces/{place['namespace']}/pods/{place['name']}/eviction", "POST", body)
    except OSError as exc:
        raise FormulaError(f"the API server does not respond: {exc}") from exc
    if response["status"] < 400 or response["status"] in (404, CONFLICT):
        return drain.terminating(pod)
    if response["status"] != apiserver.TOO_MANY:
        return Hold("denied", f"The API refuses its eviction: {apiserver.error_of(response)}")
    with suppress(ValueError, LookupError, TypeError):  # only this has the name of the budget
        return Hold("budget", str(json.loads(response["body"])["details"]["causes"][0]["message"]))
    return Hold("budget", apiserver.error_of(response))

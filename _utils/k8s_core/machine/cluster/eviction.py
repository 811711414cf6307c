"""Move the pods off nodes through the Eviction API, no faster than their workloads can spare them."""

import json
from collections.abc import Collection, Mapping, Sequence

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.clients import apiserver
from k8s_core.machine.clients.apiserver import Client, Object
from k8s_core.machine.cluster import nodes
from k8s_core.machine.cluster.nodes import CONFLICT, TRIES
from k8s_core.model.config.types import Instance
from k8s_core.model.nodes import drain, node_gate
from k8s_core.model.nodes.drain import Floor, Hold, RemainingPod, WorkloadKey
from k8s_core.system import observations, waiting

ROUND_S, POLL_S = 5, 0.5
AT_ONCE = 10  # evictions


def evict(
    api: Instance, names: Collection[str], forced: Collection[str], uids: Collection[str] | None, floors: Mapping[str, Floor]
) -> dict[str, list[RemainingPod]]:
    """
    Cordon nodes, and evict their pods for a few seconds. Returns the pods that are left, by node.

    A pod without an owner is evicted only from a node in ``forced``. On any other, no pod is touched while it is there. Later
    calls name the ``uids`` of the pods that were left: one that tolerates the cordon is replaced on the same node, and must not
    be evicted again and again. ``floors`` has by workload how many pods must remain.
    """
    if uids is None:
        nodes.cordon(api, names)
    with Client(api, TRIES) as client:
        pace, wanted = _Pace(client, floors), None if uids is None else {*uids}
        for _ in waiting.attempts(ROUND_S, POLL_S):
            pods = {name: [*filter(drain.must_leave, nodes.pods_on(client, name))] for name in names}
            wanted = {pod["metadata"]["uid"] for own in pods.values() for pod in own} if wanted is None else wanted
            pace.forget()
            held = [
                entry
                for name, own in pods.items()
                for entry in _hold([pod for pod in own if pod["metadata"]["uid"] in wanted], name in forced, pace)
            ]
            due = {pod["metadata"]["uid"]: pod for pod, hold in held if not hold}
            holds = _evict_all(api, due)
            left = [(pod, hold or holds[pod["metadata"]["uid"]]) for pod, hold in held]
            names = [*dict.fromkeys(pod["spec"]["nodeName"] for pod, _ in left)]
            if all(hold.cause in ("unmanaged", "untouched") for _, hold in left):
                break
        return drain.by_node(left)


def _is_unmanaged(pod: Object) -> bool:
    return not (drain.controller_of(pod) or pod["metadata"].get("deletionTimestamp"))


def _hold(pods: Sequence[Object], is_forced: bool, pace: "_Pace") -> list[tuple[Object, Hold | None]]:
    """Return each pod of one node with the reason why it cannot be evicted yet; None if it can."""
    if not is_forced and (own := [*filter(_is_unmanaged, pods)]):
        reasons = {pod["metadata"]["uid"]: drain.UNFINISHED if drain.ends_by_itself(pod) else drain.UNMANAGED for pod in own}
        return [(pod, reasons.get(pod["metadata"]["uid"], drain.UNTOUCHED)) for pod in pods]
    return [(pod, None if pace.allows(pod) else drain.PACED) for pod in pods]


class _Pace:
    """Counts the ready pods of the workloads that have a floor. An owner's status still counts a pod just evicted."""

    def __init__(self, client: Client, floors: Mapping[str, Floor]) -> None:
        self._client, self._floors = client, floors
        self._spare: dict[str, int] = {}

    def forget(self) -> None:
        self._spare = {}

    def allows(self, pod: Object) -> bool:
        """Tell whether a pod may go now, and count it as gone if so."""
        key = drain.replica_of(pod)
        if key not in self._floors or not _serves(pod):
            return True
        if key not in self._spare:
            self._count(pod["metadata"]["namespace"])
        self._spare[key] -= 1
        return self._spare[key] >= 0

    def _count(self, namespace: str) -> None:
        pods: dict[str, list[Object]] = {key: [] for key in self._floors if WorkloadKey.parse(key).namespace == namespace}
        for pod in self._client.items(f"/api/v1/namespaces/{namespace}/pods"):
            if not drain.has_ended(pod) and (key := drain.replica_of(pod)) in pods:
                pods[key].append(pod)
        for key, own in pods.items():
            floor, ready = self._floors[key], sum(map(_serves, own))
            spare = max(ready - floor["ready"], ready + sum(map(drain.is_unschedulable, own)) - floor["settled"])
            self._spare[key] = spare if spare > 0 else int(self._is_whole(key, ready))

    def _is_whole(self, key: str, ready: int) -> bool:
        """Tell whether a workload has all the pods that it wants, as it has after it was scaled down below its floor."""
        namespace, kind, name = WorkloadKey.parse(key)
        if kind not in ("Deployment", "ReplicaSet", "StatefulSet"):
            return False
        owner = self._client.find(f"/apis/apps/v1/namespaces/{namespace}/{kind.lower()}s/{name}")
        return not owner or ready >= owner["spec"].get("replicas", 1)


def _serves(pod: Object) -> bool:
    return node_gate.is_ready(pod) and not pod["metadata"].get("deletionTimestamp")


def _evict_all(api: Instance, pods: Mapping[str, Object]) -> dict[str, Hold]:
    return observations.parallel(lambda uid: _evict(api, pods[uid]), pods, AT_ONCE)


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

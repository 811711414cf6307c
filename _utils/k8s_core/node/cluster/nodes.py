"""The Nodes of the cluster: their state, labels and taints, and the eviction of their pods."""

import json
import time
from collections.abc import Collection, Mapping
from typing import Any

from k8s_core.errors import FormulaError, log_ignored, suppress
from k8s_core.model import drain, nodes
from k8s_core.model.config.schema import FORMULA
from k8s_core.model.config.types import Instance
from k8s_core.model.drain import Blocker
from k8s_core.model.nodes import Marks, NodeObject
from k8s_core.node.clients import apiserver
from k8s_core.node.clients.apiserver import ApiError, Client, Object
from k8s_core.system import observations

NODES = "/api/v1/nodes"
TRIES = 3
CONFLICT, CONFLICT_TRIES = 409, 10  # kubelet and controllers write to a Node, too
ROUND_S = 5


def listed(api: Instance, names: Collection[str] | None = None, probe: bool = False) -> dict[str, NodeObject]:
    """Return these Nodes, as far as they exist, or all. Raises FormulaError."""
    with Client(api, 1 if probe else TRIES) as client:
        objects = client.items(NODES, probe=probe) if names is None else (client.find(f"{NODES}/{name}") for name in names)
        return {node["metadata"]["name"]: nodes.summarize(node) for node in objects if node}


def mark(api: Instance, marks: Mapping[str, tuple[Marks, Marks]]) -> None:
    """Give Nodes their declared labels and taints in the place of the previous ones."""
    with Client(api, TRIES) as client:
        for name, (declared, previous) in marks.items():
            for retries in reversed(range(CONFLICT_TRIES)):
                try:
                    _patch(client, name, nodes.marks_patch(client.call(f"{NODES}/{name}"), declared, previous), FORMULA)
                    break
                except ApiError as exc:
                    if exc.status != CONFLICT or not retries:
                        raise
                    log_ignored(exc)


def evict(api: Instance, names: Collection[str], force: bool, uids: Collection[str] | None) -> dict[str, list[Blocker]]:
    """
    Cordon nodes, and evict their pods for a few seconds. Returns the pods that are left, by node.

    Nothing is touched if a pod has no controller that would recreate it, unless ``force``. Later calls name the ``uids`` of the
    pods that were left: one that tolerates the cordon is replaced on the same node, and must not be evicted again and again.
    """
    with Client(api, TRIES) as client:
        if uids is None:
            if not force and (blockers := unmanaged(api, names)):
                return blockers
            cordon(api, names)
            uids = [pod["metadata"]["uid"] for pod in _pods(client, names)]
        deadline = time.monotonic() + ROUND_S
        while True:
            left = [(pod, _evict(api, pod)) for pod in _pods(client, names) if pod["metadata"]["uid"] in uids]
            if not left or time.monotonic() > deadline:
                return drain.by_node(left)
            observations.pause(1)


def unmanaged(api: Instance, names: Collection[str]) -> dict[str, list[Blocker]]:
    """Return by node the pods that no controller would recreate."""
    with Client(api, TRIES) as client:
        return drain.by_node((pod, drain.UNMANAGED) for pod in _pods(client, names) if not drain.controller_of(pod))


def cordon(api: Instance, names: Collection[str]) -> None:
    """Cordon the nodes that are not cordoned yet."""
    with Client(api, TRIES) as client:
        for name in (name for name, node in listed(api, names).items() if not node["cordon"]):
            _cordon(client, name)


def uncordon(api: Instance, names: Collection[str]) -> list[str]:
    """Uncordon those that ``evict`` has cordoned, and return them."""
    cordoned = [name for name, node in listed(api, names).items() if node["cordon"] == "formula"]
    with Client(api, TRIES) as client:
        for name in cordoned:
            _patch(client, name, {"spec": {"unschedulable": None}}, nodes.CORDON_MANAGER)
    return cordoned


def delete(api: Instance, name: str) -> None:
    Client(api, TRIES).find(f"{NODES}/{name}", method="DELETE")


def _cordon(client: Client, name: str) -> None:
    """Only server-side apply records its manager on an object that has no such records yet."""
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "spec": {"unschedulable": True}}
    path = f"{NODES}/{name}?fieldManager={nodes.CORDON_MANAGER}&force=true"
    client.call(path, "PATCH", node, content_type="application/apply-patch+yaml")


def _patch(client: Client, name: str, patch: Mapping[str, Any], manager: str) -> None:
    client.call(f"{NODES}/{name}?fieldManager={manager}", "PATCH", patch, content_type="application/merge-patch+json")


def _pods(client: Client, names: Collection[str]) -> list[Object]:
    return [pod for name in names for pod in client.items("/api/v1/pods", f"spec.nodeName={name}") if drain.must_leave(pod)]


def _evict(api: Instance, pod: Object) -> str:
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
    with suppress(ValueError, LookupError, TypeError):  # only this has the name of the budget
        return str(json.loads(response["body"])["details"]["causes"][0]["message"])
    return apiserver.error_of(response)

"""Read the cluster's Nodes and their volumes, set their labels and taints, and cordon them."""

import re
from collections.abc import Collection, Iterator, Mapping
from typing import Any

from k8s_core.errors import FormulaError, log_ignored, suppress
from k8s_core.machine.clients.apiserver import ApiError, Client, Object
from k8s_core.model.config import node_schema
from k8s_core.model.config.node_schema import Marks
from k8s_core.model.config.schema import FORMULA
from k8s_core.model.config.types import Instance
from k8s_core.model.nodes import displacement, drain, node_reports
from k8s_core.model.nodes.node_reports import NodeObject
from k8s_core.system import observations

NODES = "/api/v1/nodes"
TRIES = 3
CONFLICT, CONFLICT_TRIES = 409, 10  # kubelet and controllers write to a Node, too


def listed(api: Instance, names: Collection[str] | None = None, probe: bool = False) -> dict[str, NodeObject]:
    """Return these Nodes, as far as they exist, or all. Raises FormulaError."""
    with Client(api, 1 if probe else TRIES) as client:
        objects = client.items(NODES, probe=probe) if names is None else (client.find(f"{NODES}/{name}") for name in names)
        return {node["metadata"]["name"]: node_reports.summarize(node) for node in objects if node}


def network_installers(api: Instance) -> list[str]:
    """Return the DaemonSets that mount the nodes' directory of CNI lists. Raises FormulaError."""
    with Client(api, TRIES) as client:
        return [
            f"{entry['metadata']['namespace']}/{entry['metadata']['name']}"
            for entry in client.items("/apis/apps/v1/daemonsets")
            if any(
                (volume.get("hostPath") or {}).get("path", "").rstrip("/") == node_schema.CNI_LISTS
                for volume in entry["spec"]["template"]["spec"].get("volumes") or ()
            )
        ]


def mark(api: Instance, marks: Mapping[str, tuple[Marks, Marks]], obstacles: Mapping[str, str]) -> None:
    """Replace the previous labels and taints of Nodes by the declared ones. Those with ``obstacles`` take no pods."""
    with Client(api, TRIES) as client:
        for name, (declared, previous) in marks.items():
            for retries in reversed(range(CONFLICT_TRIES)):
                try:
                    patch = node_reports.marks_patch(client.call(f"{NODES}/{name}"), declared, previous, obstacles.get(name, ""))
                    _patch(client, name, patch, FORMULA)
                    break
                except ApiError as exc:
                    if exc.status != CONFLICT or not retries:
                        raise
                    log_ignored(exc)


def unreleased(api: Instance, names: Collection[str]) -> dict[str, list[str]]:
    """Return by node the volumes that are still in use, although no pod there needs them."""
    volumes = {}
    with Client(api, TRIES) as client:
        for name in names:
            in_use = (client.find(f"{NODES}/{name}") or {}).get("status", {}).get("volumesInUse") or []
            sources = [source for pod in pods_on(client, name) if not drain.has_ended(pod) for source in volumes_of(client, pod)]
            volumes[name] = [volume for volume in in_use if not any(drain.is_volume(volume, source) for source in sources)]
    return {name: own for name, own in volumes.items() if own}


def volumes_of(client: Client, pod: drain.Pod) -> Iterator[Object]:
    """Yield the volumes of a pod, and the specifications of the PersistentVolumes behind its claims."""
    claims = f"/api/v1/namespaces/{pod['metadata']['namespace']}/persistentvolumeclaims"
    for volume in pod["spec"].get("volumes") or ():
        yield volume
        generated = f"{pod['metadata']['name']}-{volume['name']}" if "ephemeral" in volume else ""
        name = volume.get("persistentVolumeClaim", {}).get("claimName", generated)
        if name and (claim := client.find(f"{claims}/{name}")) and (bound := claim["spec"].get("volumeName")):
            yield (client.find(f"/api/v1/persistentvolumes/{bound}") or {}).get("spec", {})


def stranded(api: Instance, leaving: Collection[str]) -> dict[str, list[str]]:
    """Return by node the claims whose volumes no node could reach without the ``leaving`` ones. Raises FormulaError."""
    objects, claims = listed(api), dict[str, list[str]]()
    with Client(api, TRIES) as client:
        for volume in client.items("/api/v1/persistentvolumes"):
            if not (required := volume["spec"].get("nodeAffinity", {}).get("required")):
                continue
            hosts = [name for name in leaving if name in objects and displacement.fits(required, objects[name]["labels"], name)]
            others = (name for name in objects if name not in leaving)
            if hosts and not any(displacement.fits(required, objects[name]["labels"], name) for name in others):
                for name in hosts if (claim := _lasting_claim(client, volume)) else ():
                    claims.setdefault(name, []).append(claim)
    return claims


def _lasting_claim(client: Client, volume: Object) -> str:
    """Return the claim of a volume as NAMESPACE/NAME; "" if it has none, or only an ephemeral one, which ends with its pod."""
    if volume.get("status", {}).get("phase") != "Bound":
        return ""
    namespace, name = (volume["spec"]["claimRef"][key] for key in ("namespace", "name"))
    claim = client.find(f"/api/v1/namespaces/{namespace}/persistentvolumeclaims/{name}")
    owners = claim["metadata"].get("ownerReferences", ()) if claim else ()
    return f"{namespace}/{name}" if claim and not any(owner["kind"] == "Pod" for owner in owners) else ""


def start_times(api: Instance, names: Collection[str]) -> dict[str, float]:
    """Return when these kubelets started. One that does not tell is left out."""

    def start_time(name: str) -> float:
        with suppress(FormulaError, IndexError, ValueError):
            metrics = Client(api).send(f"{NODES}/{name}/proxy/metrics/probes", probe=True, accept="*/*")["body"]
            return float(re.findall(r"^process_start_time_seconds (\S+)", metrics, re.M)[0])
        return 0

    return {name: moment for name, moment in observations.parallel(start_time, names).items() if moment}


def pods_on(client: Client, name: str) -> list[Object]:
    return [*client.items("/api/v1/pods", f"spec.nodeName={name}")]


def cordon(api: Instance, names: Collection[str]) -> None:
    """Cordon the uncordoned nodes. Only server-side apply records its manager on an object that has no such records yet."""
    with Client(api, TRIES) as client:
        for name in (name for name, node in listed(api, names).items() if not node["cordon"]):
            patch = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "spec": {"unschedulable": True}}
            path = f"{NODES}/{name}?fieldManager={node_schema.CORDON_MANAGER}&force=true"
            client.call(path, "PATCH", patch, content_type="application/apply-patch+yaml")


def uncordon(api: Instance, names: Collection[str]) -> list[str]:
    """Uncordon those that ``cordon`` has cordoned, and return them."""
    cordoned = [name for name, node in listed(api, names).items() if node["cordon"] == "formula"]
    with Client(api, TRIES) as client:
        for name in cordoned:
            _patch(client, name, {"spec": {"unschedulable": None}}, node_schema.CORDON_MANAGER)
    return cordoned


def delete(api: Instance, name: str) -> None:
    Client(api, TRIES).find(f"{NODES}/{name}", method="DELETE")


def _patch(client: Client, name: str, patch: Mapping[str, Any], manager: str) -> None:
    client.call(f"{NODES}/{name}?fieldManager={manager}", "PATCH", patch, content_type="application/merge-patch+json")

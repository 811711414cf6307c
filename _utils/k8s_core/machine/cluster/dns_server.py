"""Read and apply the objects of CoreDNS, and run its test pod. The master decides; see ``master/addons/dns.py``."""

import json
import shlex
import time
import urllib.parse
from collections.abc import Collection, Iterable, Iterator

from k8s_core.errors import suppress
from k8s_core.machine.clients.apiserver import ApiError, Client, Object
from k8s_core.machine.cluster import nodes, objects
from k8s_core.machine.cluster.nodes import TRIES
from k8s_core.machine.cluster.objects import path_of
from k8s_core.model.config.derive.coredns import NAME, NAMESPACE, SERVICE
from k8s_core.model.config.node_schema import DnsServer
from k8s_core.model.config.schema import FORMULA
from k8s_core.model.config.types import Instance
from k8s_core.model.nodes import dns_change, dns_objects, dns_pods, drain
from k8s_core.model.nodes.dns_change import DnsNotes, DnsState, DnsSurvey
from k8s_core.model.nodes.dns_objects import MANAGED_BY, title
from k8s_core.model.nodes.dns_pods import DnsPod, DnsProgress
from k8s_core.system import waiting

PODS = f"/api/v1/namespaces/{NAMESPACE}/pods"
DEPLOYMENT = f"/apis/apps/v1/namespaces/{NAMESPACE}/deployments/{NAME}"


def survey(api: Instance, server: DnsServer, leaving: Collection[str]) -> DnsSurvey:
    """Compare the cluster's DNS with ``server``. Raises FormulaError."""
    places = dns_change.places(nodes.listed(api), leaving)
    with Client(api, TRIES) as client:
        live = client.find(DEPLOYMENT) or {}
        replicas = live["spec"]["replicas"] if live else 0
        documents = [*dns_objects.access(), dns_objects.service(server), dns_objects.budget(len(places["allowed"]))]
        # The master compares the good template with the declared one, whose forwarders may depend on this survey.
        documents.append(dns_objects.deployment(_notes(live).get("good") or dns_objects.template(server), replicas))
        present = {title(document): found for document in documents if (found := client.find(_path(document)))}
        foreign = {("", name): found for name, found in present.items() if _manager(found) != FORMULA}
        foreign |= {("", title(rival)): rival for rival in _rivals(client)}
        occupant = ""
        for service in client.items("/api/v1/services", f"spec.clusterIP={server['address']}"):
            namespace, name = service["metadata"]["namespace"], service["metadata"]["name"]
            if all(port["port"] != 53 for port in service["spec"].get("ports", ())) and name != SERVICE:
                occupant = f"{namespace}/{name}"
            elif (namespace, name) != (NAMESPACE, SERVICE):
                foreign[namespace, f"service/{name}"] = service | {"kind": "Service"}
        present_progress = _progress(client, live)
    compared = [document for document in documents if title(document) in present and not foreign]
    template, spec = live["spec"]["template"] if live else {}, present.get(f"service/{SERVICE}", {}).get("spec", {})
    return {
        "foreign": [{"kind": found["kind"], "title": name, "namespace": place} for (place, name), found in foreign.items()],
        "occupant": occupant,
        "release": next(filter(None, map(_release, foreign.values())), ""),
        "selector": spec.get("selector", {}),
        "address": spec.get("clusterIP", ""),
        "missing": [name for name in map(title, documents) if name not in present],
        "changed": [title(document) for document in compared if objects.differences(api, document)],
        "replicas": replicas,
        "template": template
        and {"image": template["spec"]["containers"][0]["image"], "annotations": template["metadata"].get("annotations", {})},
        "notes": _notes(live),
        "progress": present_progress,
        "places": places,
    }


def state(api: Instance) -> DnsState:
    """Describe the formula's CoreDNS. It has no pods if the Deployment is missing, or is another's. Raises FormulaError."""
    with Client(api) as client:
        live = client.find(DEPLOYMENT)
        if not live or _manager(live) != FORMULA:
            return {"notes": {}, "progress": {"pods": {}, "updated": 0, "is_complete": False, "error": ""}}
        return {"notes": _notes(live), "progress": _progress(client, live)}


def evict(api: Instance, name: str) -> None:
    """Evict a pod of CoreDNS. Raises FormulaError, also if its budget forbids that."""
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name, "namespace": NAMESPACE}}
    with Client(api, TRIES) as client:
        client.call(f"{PODS}/{name}/eviction", "POST", eviction)


def apply(api: Instance, documents: Iterable[Object]) -> None:
    """Apply objects in their order. A Deployment without replicas keeps its number, which Kubernetes would reset to one."""
    for document in documents:
        if document["kind"] == "Deployment" and not document["spec"]["replicas"]:
            live = Client(api, TRIES).find(DEPLOYMENT)
            document["spec"]["replicas"] = live and live["spec"]["replicas"] or dns_change.FIRST_REPLICAS
        objects.apply(api, document)


def progress(api: Instance, timeout_s: float) -> DnsProgress:
    """Wait until the Deployment has updated all its pods, but at most ``timeout_s``, and return how far it has come."""
    with Client(api, TRIES) as client:
        waiting.until(lambda: _is_complete(client.call(DEPLOYMENT)), timeout_s, 0.5)
        return _progress(client, client.call(DEPLOYMENT))


def replace_test_pod(api: Instance, pod: Object | None, timeout_s: float) -> dict[str, DnsPod]:
    """Delete the test pods, also those of a run that was killed. Then start ``pod``, and return it by its name."""
    with Client(api, TRIES) as client:
        for former in filter(drain.is_test_pod, _pods(client)):
            client.find(f"{PODS}/{former['metadata']['name']}?gracePeriodSeconds=0", method="DELETE")
        if not pod:
            return {}
        name = client.call(PODS, "POST", pod)["metadata"]["name"]

        def read() -> DnsPod:
            return dns_pods.summarize(client.call(f"{PODS}/{name}"), time.time())

        waiting.until(lambda: not (summary := read())["error"] or summary["is_hopeless"], timeout_s, 0.5)
        if not (summary := read())["error"]:
            waiting.pause(dns_objects.SETTLE_S)
            return {name: read()}
        if not summary["address"]:  # only an event says why a pod has no sandbox
            with suppress(ApiError):
                for event in client.items(f"/api/v1/namespaces/{NAMESPACE}/events", f"involvedObject.name={name},type=Warning"):
                    summary["error"] = event.get("message", summary["error"])[:500]
        return {name: summary}


def _path(document: Object) -> str:
    """Return the API path of an object of CoreDNS. Their plurals are regular, so the API server need not be asked."""
    return path_of(document, {"name": f"{document['kind'].lower()}s"})


def _rivals(client: Client) -> Iterator[Object]:
    """Yield the other workloads whose pods the Service would select."""
    for kind in ("Deployment", "DaemonSet"):
        for item in client.items(f"/apis/apps/v1/namespaces/{NAMESPACE}/{kind.lower()}s"):
            is_selected = dns_objects.SELECTOR.items() <= item["spec"]["template"]["metadata"].get("labels", {}).items()
            if is_selected and (kind, item["metadata"]["name"]) != ("Deployment", NAME):
                yield item | {"kind": kind}


def _manager(document: Object) -> str:
    return str(document["metadata"].get("labels", {}).get(MANAGED_BY, ""))


def _release(document: Object) -> str:
    name, namespace = (
        document["metadata"].get("annotations", {}).get(f"meta.helm.sh/release-{key}") for key in ("name", "namespace")
    )
    return shlex.join([name, "-n", namespace]) if name and namespace else ""


def _notes(deployment: Object) -> DnsNotes:
    with suppress(KeyError, ValueError, TypeError):  # without notes, the pods count as untested
        notes: DnsNotes = {**json.loads(deployment["metadata"]["annotations"][dns_objects.NOTES])}  # type: ignore[typeddict-item]
        return notes
    return {}


def _pods(client: Client) -> list[Object]:
    selector = ",".join(f"{key}={value}" for key, value in dns_objects.SELECTOR.items())
    return client.call(f"{PODS}?{urllib.parse.urlencode({'labelSelector': selector})}").get("items") or []


def _is_complete(deployment: Object) -> bool:
    status, counts = deployment.get("status", {}), ("replicas", "updatedReplicas", "availableReplicas")
    is_current = status.get("observedGeneration", 0) >= deployment["metadata"]["generation"]
    return is_current and all(status.get(key, 0) == deployment["spec"]["replicas"] for key in counts)


def _progress(client: Client, deployment: Object) -> DnsProgress:
    status = deployment.get("status", {})
    pods = [pod for pod in _pods(client) if not (drain.is_test_pod(pod) or drain.has_ended(pod))]
    staying = [pod for pod in pods if "deletionTimestamp" not in pod["metadata"]]
    return {
        "pods": {pod["metadata"]["name"]: dns_pods.summarize(pod, time.time()) for pod in staying},
        "updated": status.get("updatedReplicas", 0),
        "is_complete": bool(deployment) and _is_complete(deployment),
        "error": next(
            (entry["message"][:500] for entry in status.get("conditions", ()) if entry["type"] == "ReplicaFailure"), ""
        ),
    }

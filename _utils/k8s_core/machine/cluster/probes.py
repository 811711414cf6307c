"""Probe nodes through the API without starting a pod, and find out whether the cluster's DNS Service has an endpoint."""

import math
import urllib.parse
from collections.abc import Collection, Mapping, Sequence

from k8s_core.machine.clients.apiserver import ApiError, Client
from k8s_core.machine.cluster import nodes, workloads
from k8s_core.model.config.node_schema import Dns
from k8s_core.model.config.types import Instance
from k8s_core.model.nodes.node_health import LOGS, SANDBOX
from k8s_core.model.nodes.node_reports import NodeObject
from k8s_core.system import observations, waiting
from k8s_core.system.waiting import Deadline

CONNECTIONS = 16
TRIES = 3  # a kubelet that has just started may refuse the first request
LIMIT_S = 20  # for all requests to kubelets


def probed(
    api: Instance, objects: Mapping[str, NodeObject], kubelets: Collection[str], timeout_s: float = LIMIT_S
) -> dict[str, NodeObject]:
    """
    Return the Nodes with the results of their probes. Raises FormulaError.

    The API server tries to reach the ``kubelets`` in their order. Those that get no turn within ``timeout_s`` have no result.
    """
    deadline, sandboxes = Deadline(timeout_s), workloads.without_sandbox(api) if objects else {}
    names, errors = [name for name in kubelets if name in objects and objects[name]["reports"]], dict[str, str]()

    def reach(share: Sequence[str]) -> None:
        with Client(api) as client:
            for name in share:
                if not deadline.is_over():
                    errors[name] = kubelet_error(client, f"{nodes.NODES}/{name}/proxy/healthz/ping", deadline.left_s)

    observations.parallel(reach, [tuple(names[start::CONNECTIONS]) for start in range(CONNECTIONS)], CONNECTIONS)
    return {
        name: node | {"probes": {SANDBOX: sandboxes.get(name, "")} | ({LOGS: errors[name]} if name in errors else {})}
        for name, node in objects.items()
    }


def kubelet_error(client: Client, path: str, timeout_s: float = math.inf) -> str:
    """Return why the API server cannot pass a request on to a kubelet; "" if it can."""
    deadline = Deadline(timeout_s)
    for attempt in waiting.tries(TRIES, lambda failures: failures):
        try:
            client.send(path, probe=True, accept="*/*")
            return ""
        except ApiError as exc:
            error = exc
        if not error.status or deadline.left_s < attempt + 1:  # the next pause would end too late
            break
    return f"logs cannot be read, as the API server does not reach its kubelet: {error.reason[:300]}"


def dns(api: Instance, address: str) -> Dns:
    """Return the state of the Service at the address that pods ask for names. Raises FormulaError."""
    with Client(api) as client:
        service = next(client.items("/api/v1/services", f"spec.clusterIP={address}", probe=True), None)
        if not service:
            return {"address": address, "namespace": "", "name": "", "selector": "", "ready": 0}
        namespace, name = service["metadata"]["namespace"], service["metadata"]["name"]
        query = urllib.parse.urlencode({"labelSelector": f"kubernetes.io/service-name={name}"})
        slices = client.call(f"/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices?{query}", probe=True)
    endpoints = [endpoint for part in slices.get("items") or () for endpoint in part.get("endpoints") or ()]
    return {
        "address": address,
        "namespace": namespace,
        "name": name,
        "selector": ",".join(f"{key}={value}" for key, value in sorted((service["spec"].get("selector") or {}).items())),
        "ready": sum(endpoint.get("conditions", {}).get("ready") is not False for endpoint in endpoints),
    }

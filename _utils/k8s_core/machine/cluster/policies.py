"""Find the policies that may restrict the traffic of pods: those of Kubernetes, and those of the pod networks."""

import hashlib
from collections.abc import Collection, Iterator

from k8s_core.machine.clients.apiserver import HEADS, Client, Object
from k8s_core.model.config.types import Instance
from k8s_core.model.nodes import drain, isolation
from k8s_core.model.nodes.traffic import ALL_NAMESPACES, NO_POLICIES

GROUPS = ("networking.k8s.io", "policy.networking.k8s.io", "crd.projectcalico.org", "cilium.io", "crd.antrea.io")


def restricted(api: Instance) -> list[str]:
    """Return the namespaces that have policies. Raises FormulaError."""
    with Client(api) as client:
        return sorted({policy.get("namespace") or ALL_NAMESPACES for policy in _listed(client, "")})


def isolated(api: Instance, names: Collection[str]) -> dict[str, list[str]]:
    """Return by direction the workloads on these nodes that a NetworkPolicy isolates. Raises FormulaError."""
    with Client(api) as client:
        policies, nodes = [*client.items("/apis/networking.k8s.io/v1/networkpolicies")], {*names}
        namespaces = sorted({policy["metadata"]["namespace"] for policy in policies})
        pods = (pod for namespace in namespaces for pod in client.items(f"/api/v1/namespaces/{namespace}/pods"))
        return isolation.isolated(policies, (pod for pod in pods if pod["spec"].get("nodeName") in nodes))


def digest(client: Client) -> str:
    """Return a text that changes with the policies that may apply to the test pod. Raises FormulaError."""
    versions = sorted(f"{policy['uid']} {policy.get('generation')}" for policy in _listed(client, drain.TEST_NAMESPACE))
    return hashlib.sha256("\n".join(versions).encode()).hexdigest()[:16] if versions else NO_POLICIES


def _listed(client: Client, namespace: str) -> Iterator[Object]:
    """Yield the metadata of the policies for a namespace, or for all if it is ""."""
    for group in (group for group in client.call("/apis")["groups"] if group["name"] in GROUPS):
        root = f"/apis/{group['preferredVersion']['groupVersion']}"
        for kind in (kind for kind in client.call(root)["resources"] if kind["name"].endswith("networkpolicies")):
            scope = f"namespaces/{namespace}/" if namespace and kind["namespaced"] else ""
            yield from (policy["metadata"] for policy in client.items(f"{root}/{scope}{kind['name']}", accept=HEADS))

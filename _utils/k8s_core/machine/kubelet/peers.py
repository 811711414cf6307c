"""Ask the API, with the rights of kube-proxy, for the pods to which the nodes' pods send packets."""

import itertools
from collections.abc import Iterator

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.kubelet import registration
from k8s_core.model.nodes import drain, node_reports
from k8s_core.model.nodes.traffic import Peer

MAX_NODES, MAX_PODS = 3, 2  # the second is for each node
MAX_LOOKUPS = 10  # of Nodes
# Every node asks every minute, so it reads only the beginning of each list.
SLICES = [f"/apis/discovery.k8s.io/v1/{scope}endpointslices?limit=20" for scope in (f"namespaces/{drain.TEST_NAMESPACE}/", "")]


def service() -> str:
    """Return the address of the Service ``kubernetes``. Raises FormulaError, OSError and ValueError."""
    return str(registration.get("/api/v1/namespaces/default/services/kubernetes")["spec"]["clusterIP"])


def targets(name: str, is_ipv6: bool) -> list[Peer]:
    """
    Return ready pods on the nodes whose names follow this one, so that the nodes check each other in a ring.

    The pods of this node that the other nodes choose are among them.
    """
    kind, by_node = "IPv6" if is_ipv6 else "IPv4", dict[str, list[Peer]]()
    for peer in _endpoints(kind):
        by_node.setdefault(peer["node"], []).append(peer)

    def chosen(node: str) -> list[Peer]:
        return [*_with_own_address(by_node[node])][:MAX_PODS] if node in by_node else []

    ring = sorted(by_node.keys() - {name}, key=lambda other: (other < name, other))
    following = itertools.islice(filter(None, map(chosen, ring[:MAX_LOOKUPS])), MAX_NODES)
    return [*chosen(name), *itertools.chain.from_iterable(following)]


def _endpoints(kind: str) -> Iterator[Peer]:
    for part in (part for path in SLICES for part in registration.get(path)["items"] if part["addressType"] == kind):
        for endpoint in part.get("endpoints") or ():
            if endpoint.get("nodeName") and endpoint.get("conditions", {}).get("ready") and endpoint.get("targetRef"):
                yield {
                    "node": endpoint["nodeName"],
                    "namespace": part["metadata"]["namespace"],
                    "addresses": endpoint["addresses"][:1],
                }


def _with_own_address(candidates: list[Peer]) -> Iterator[Peer]:
    """Yield one pod of each namespace among those of a node, but none that uses the node's network."""
    with suppress(FormulaError):  # the Node is gone
        node, seen = node_reports.summarize(registration.get(f"/api/v1/nodes/{candidates[0]['node']}")), set()
        for peer in candidates:
            if peer["addresses"][0] not in node["addresses"] and peer["namespace"] not in seen:
                seen.add(peer["namespace"])
                yield peer

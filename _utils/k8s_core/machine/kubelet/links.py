"""Find the routes and links of the formula's Flannel that a node has lost. Nothing restores them while flanneld runs."""

import functools
import ipaddress
import os
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.kubelet import flannel, pod_rules, registration
from k8s_core.machine.kubelet.flannel import BRIDGE
from k8s_core.model.nodes import drain
from k8s_core.model.nodes.node_health import Stuck
from k8s_core.model.util import messages
from k8s_core.system import files, waiting

NODES = "/api/v1/nodes?limit=20"  # every node asks every minute. A link that goes down takes the routes to all nodes with it
PUBLIC_ADDRESSES = {4: "public-ip", 6: "public-ipv6"}  # by IP version, the annotation of a node that flanneld can reach
ROUTE_S = 1  # in which flanneld adds the route to a new node
LINKS, IFF_UP = "/sys/class/net", 0x1


def route_error(name: str) -> str:
    """Return to which nodes the routes are gone; "" if to none, or if that cannot be told. host-gw restores its own."""
    with suppress(FormulaError, OSError, ValueError):  # other checks report the API
        expected = dict(_ranges_of_others(name))
        for _ in waiting.attempts(ROUTE_S, 0.25):
            routed = {network for version in {own.version for own in expected} for network in _routed(version)}
            if not (lost := sorted({node for network, node in expected.items() if network not in routed})):
                return ""
        return Stuck(f"the routes of flanneld to {messages.some(lost, drain.MAX_PODS)} are gone, as after a link was down")
    return ""


def _ranges_of_others(name: str) -> Iterator[tuple[ipaddress.IPv4Network | ipaddress.IPv6Network, str]]:
    """Yield each pod range to which this node's flanneld has added a route, with the name of its Node."""
    nodes, versions = registration.get(NODES, whole_s=registration.BRIEF_S, most_mib=8)["items"], flannel.versions()
    for node in (node for node in nodes if node["metadata"]["name"] != name):
        notes = {key.rpartition("/")[2]: value for key, value in node["metadata"].get("annotations", {}).items()}
        if notes.get("kube-subnet-manager") == "true" and notes.get("backend-type") == "vxlan":
            for network in map(ipaddress.ip_network, node["spec"].get("podCIDRs", ())):
                if notes.get(PUBLIC_ADDRESSES[network.version]) and network.version in versions:
                    yield network, node["metadata"]["name"]


def _routed(version: int) -> Iterator[ipaddress.IPv4Network | ipaddress.IPv6Network]:
    """Yield the ranges that have a route. Nothing answers ARP in a tunnel, so a route there also needs its neighbour."""
    neighbours = {entry["dst"] for entry in flannel.ip(f"-{version}", "neighbour", "show", "nud", "permanent")}
    for route in flannel.ip(f"-{version}", "route", "show"):
        is_tunnel = flannel.TUNNEL.fullmatch(route.get("dev", ""))
        if "/" in route["dst"] and (not is_tunnel or route.get("gateway") in neighbours):
            yield ipaddress.ip_network(route["dst"])


def bridge_error(sandboxes: Iterable[Mapping[str, Any]]) -> str:
    """Return which of these pods have lost their link to the bridge, or their route; "" if none has. Raises FormulaError."""
    routed, lost = functools.cache(_on_bridge), set[str]()
    for sandbox in sandboxes:
        result = sandbox.get("result") or {}
        names = [own["name"] for own in result.get("interfaces", ()) if not own.get("sandbox")]
        if BRIDGE not in names:
            continue
        networks = [ipaddress.ip_interface(own["address"]).network for own in result.get("ips", ())]
        is_routed = all(network in routed(network.version) for network in networks)
        is_attached = all(_is_attached(name) for name in names if name.startswith("veth"))
        if not (is_routed and is_attached) and pod_rules.runs(sandbox):  # its link also goes when the pod ends
            lost.add(pod_rules.pod_of(sandbox))
    if not lost:
        return ""
    pods = messages.some(sorted(lost), drain.MAX_PODS)
    return f"these pods are cut off from the bridge {BRIDGE}, or it has lost its route: {pods}"


def _on_bridge(version: int) -> set[ipaddress.IPv4Network | ipaddress.IPv6Network]:
    """Return the ranges that are routed to the bridge. It has none while it is down, or lacks its address."""
    routes = flannel.ip(f"-{version}", "route", "show", "dev", BRIDGE)
    return {ipaddress.ip_network(route["dst"]) for route in routes if "/" in route["dst"]}


def _is_attached(port: str) -> bool:
    is_up = int(files.text(f"{LINKS}/{port}/flags") or "0", 16) & IFF_UP
    return bool(is_up) and os.path.exists(f"{LINKS}/{BRIDGE}/brif/{port}")

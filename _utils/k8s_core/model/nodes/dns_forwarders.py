"""
This module chooses the forwarders of CoreDNS from the DNS servers of the nodes, if the pillar declares none.

A pod that read its node's resolv.conf would take whatever that file says when the pod starts. A cache on the node's loopback is
the pod's own address there, so CoreDNS would ask itself, and exit. With the servers in the Corefile, only a tested change alters
them.
"""

import collections
from collections.abc import Iterable, Mapping

from k8s_core.model.config.derive import coredns
from k8s_core.model.config.node_schema import RESOLVER
from k8s_core.model.config.sections import Shared
from k8s_core.model.nodes import dns_objects
from k8s_core.model.nodes.dns_change import DnsPlaces, DnsState
from k8s_core.model.nodes.inventory import Inventory
from k8s_core.model.nodes.node_reports import Resolvers
from k8s_core.model.util import net

RARITY = 4  # a server is left out if another one is on more than so many times as many nodes
ByNode = Mapping[str, Resolvers | None]  # None for a node that has not reported


def reported(inventory: Inventory, places: DnsPlaces) -> dict[str, Resolvers | None]:
    """Return the servers of the nodes that may run CoreDNS. A node with a taint has no say, as it never gets a query."""
    allowed = {*places["allowed"]}
    members = [node for node in inventory if node.name in allowed and node.minion]
    return {node.name: node.machine["resolvers"] if node.machine else None for node in members}


def in_use(state: DnsState) -> list[str] | None:
    """Return the servers of the nodes with which CoreDNS has last passed; None if it did not have them from there."""
    text = state["notes"].get("good", {}).get("metadata", {}).get("annotations", {}).get(dns_objects.INHERITED)
    return None if text is None else text.split()


def reads_resolver(state: DnsState) -> bool:
    """Tell whether the pods that have last passed take their forwarders from resolv.conf. The first block has those."""
    corefile = state["notes"].get("good", {}).get("metadata", {}).get("annotations", {}).get(dns_objects.COREFILE, "")
    return RESOLVER in corefile.partition("\n}")[0].split()


def choose(cfg: Shared, state: DnsState, resolvers: ByNode) -> list[str] | None:
    """Return the servers to inherit; None if the pillar declares forwarders, or the pods may go on reading resolv.conf."""
    if cfg["coredns"]["forwarders"] or _may_stay(cfg, state, resolvers):
        return None
    by_node = [_usable(cfg, own["given"] or ()) or _usable(cfg, own["upstream"]) if own else [] for own in resolvers.values()]
    present, former = _common(by_node), in_use(state) or []
    # A node that is silent or has only a cache may still depend on a former server.
    is_partial = not by_node or not all(by_node)
    return former if is_partial and {*present} <= {*former} else present


def _may_stay(cfg: Shared, state: DnsState, resolvers: ByNode) -> bool:
    """Tell whether pods that read resolv.conf are as declared, and safe for now. An update of the formula replaces no pod."""
    is_unchanged = state["notes"].get("good") == dns_objects.template(coredns.server(cfg))
    is_crashing = any(pod["is_crashing"] for pod in state["progress"]["pods"].values())
    return is_unchanged and not is_crashing and not unfit(cfg, resolvers)


def unfit(cfg: Shared, resolvers: ByNode) -> list[str]:
    """Return the nodes on which a pod that reads resolv.conf would exit."""
    given = {name: own["given"] for name, own in resolvers.items() if own and own["given"] is not None}
    return [name for name, servers in given.items() if not servers or len(_usable(cfg, servers)) < len(servers)]


def _usable(cfg: Shared, servers: Iterable[str]) -> list[str]:
    """Return the servers that are not CoreDNS itself. A worker is not trusted, so anything but an address is dropped."""
    own = net.parse_ip(coredns.address(cfg))
    addresses = [net.parse_ip(server) for server in servers if "%" not in server]
    plain = [getattr(ip, "ipv4_mapped", None) or ip for ip in addresses if ip]
    return [str(ip) for ip in plain if not (ip.is_loopback or ip.is_unspecified or ip == own)]


def _common(by_node: Iterable[Iterable[str]]) -> list[str]:
    """Return the servers that are not rare, so that one odd node does not get a share of all queries."""
    counts = collections.Counter(server for servers in by_node for server in {*servers})
    ranked = sorted(counts, key=lambda server: (-counts[server], server))[: coredns.MOST_FORWARDERS]
    return sorted(server for server in ranked if counts[server] * RARITY >= counts[ranked[0]])

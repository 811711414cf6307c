"""This module turns the pillar key ``coredns`` into a Corefile."""

import ipaddress
from collections.abc import Sequence

from k8s_core.errors import suppress
from k8s_core.model.config.grammar.dns_values import canonical, is_within
from k8s_core.model.config.node_schema import RESOLVER, DnsServer
from k8s_core.model.config.parse import placeholders
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.config.sections import DnsZone, Shared
from k8s_core.model.formats.corefile import block, directives

KEY = f"{PILLAR}:coredns"
HEALTH_PORT, READY_PORT, METRICS_PORT = 8080, 8181, 9153
LAMEDUCK_S = 10  # a terminating pod responds until all nodes have stopped sending it queries
NAMESPACE, NAME, SERVICE = "kube-system", "coredns", "kube-dns"
OWN_OBJECTS = {  # the API version, by kind, namespace and name
    ("Service", NAMESPACE, SERVICE): "v1",
    ("ServiceAccount", NAMESPACE, NAME): "v1",
    ("Deployment", NAMESPACE, NAME): "apps/v1",
    ("PodDisruptionBudget", NAMESPACE, NAME): "policy/v1",
    ("ClusterRole", None, NAME): "rbac.authorization.k8s.io/v1",
    ("ClusterRoleBinding", None, NAME): "rbac.authorization.k8s.io/v1",
}
MOST_FORWARDERS = 15  # CoreDNS takes no more
KUBERNETES = ("pods insecure", "ttl 30")  # the options of that plugin


def address(cfg: Shared) -> str:
    """Return the address of the Service."""
    return str(placeholders.values(cfg, None)["dns_ip"])


def server(cfg: Shared, inherited: list[str] | None = None) -> DnsServer:
    """Return the declared CoreDNS. ``inherited`` has the servers of the nodes, as ``dns_forwarders`` chooses them."""
    return {
        "image": cfg["coredns"]["image"],
        "corefile": corefile(cfg, inherited),
        "replicas": int(cfg["coredns"]["replicas"] or 0),
        "domain": canonical(cfg["cluster"]["domain"]),
        "address": address(cfg),
        "is_dual_stack": "," in cfg["cluster"]["service_cidr"],
        "inherited": inherited,
    }


def corefile(cfg: Shared, inherited: Sequence[str] | None = None) -> str:
    """Return the configuration of CoreDNS. It has no ``reload``, because a pod keeps the Corefile with which it was tested."""
    own, domain = cfg["coredns"], canonical(cfg["cluster"]["domain"])
    forwarders = own["forwarders"] or ([RESOLVER] if inherited is None else inherited)
    general = [
        block("health", [f"lameduck {LAMEDUCK_S}s"]),
        "ready",
        block(f"kubernetes {domain} in-addr.arpa ip6.arpa", [*KUBERNETES, "fallthrough in-addr.arpa ip6.arpa"]),
        *_forward(forwarders),
        block("cache 30", [f"disable success {domain}", f"disable denial {domain}"]),  # a new Service resolves at once
        "loop",
        "loadbalance",
    ]
    # A query goes only to the longest zone that matches, so a zone must not hide the names or the addresses of the cluster.
    zones = {canonical(name): _with_reverse_names(cfg, name, _zone(zone, forwarders)) for name, zone in own["zones"].items()}
    if any(is_within(domain, name) for name in zones):
        zones[domain] = ["ready", block("kubernetes", KUBERNETES), "loadbalance"]
    blocks = [(".", general), *sorted(zones.items())]
    return "".join(block(f"{name}:53", [*_monitoring(entries), *entries]) + "\n" for name, entries in blocks)


def _plugins(entries: Sequence[str]) -> set[str]:
    return {directive.name for directive in directives("\n".join(entries))}


def _monitoring(entries: Sequence[str]) -> list[str]:
    """Return the plugins that each zone gets. A zone's text may have them already, and CoreDNS takes each only once."""
    return [line for line in ("errors", f"prometheus :{METRICS_PORT}") if line.split()[0] not in _plugins(entries)]


def _zone(zone: DnsZone, general: Sequence[str]) -> list[str]:
    if "text" in zone:
        return [zone["text"]]
    hosts = [f"{address} {canonical(name)}" for name, addresses in sorted(zone.get("hosts", {}).items()) for address in addresses]
    # Without a file of its own, the plugin would serve the pod's /etc/hosts, too.
    fixed = [block("hosts /dev/null", [*hosts, "ttl 30", "fallthrough"])] if hosts else []
    return [*fixed, *_forward(zone.get("forwarders") or general), "cache 30", "loop", "loadbalance"]


def _with_reverse_names(cfg: Shared, zone: str, entries: list[str]) -> list[str]:
    """Let a reverse zone answer for the Services and pods in it. All other addresses, also those of nodes, stay the site's."""
    cluster = cfg["cluster"]
    ranges = [text for text in f"{cluster['service_cidr']},{cluster['pod_cidr']}".split(",") if _covers_part(zone, text)]
    if not ranges or "kubernetes" in _plugins(entries):
        return entries
    return [block(f"kubernetes {canonical(cluster['domain'])} {' '.join(ranges)}", [*KUBERNETES, "fallthrough"]), *entries]


def _covers_part(zone: str, cidr: str) -> bool:
    """Tell whether a zone has the reverse name of any address in a range."""
    network, labels = ipaddress.ip_network(cidr), canonical(zone).split(".")[::-1]
    first, last = (own.reverse_pointer.split(".")[::-1][: len(labels)] for own in (network[0], network[-1]))
    suffix, base = 2, 10 if network.version == 4 else 16  # the suffix is in-addr.arpa or ip6.arpa
    if labels[:suffix] != first[:suffix] or len(labels) > len(first):
        return False
    with suppress(ValueError):  # a label such as 0-25, for a classless delegation
        low, own, high = ([int(label, base) for label in name[suffix:]] for name in (first, labels, last))
        return low <= own <= high
    return False


def _forward(forwarders: Sequence[str]) -> list[str]:
    return [block(f"forward . {' '.join(forwarders)}", ["max_concurrent 1000"])] if forwarders else []

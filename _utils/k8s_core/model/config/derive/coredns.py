"""This module turns the pillar key ``coredns`` into a Corefile, and finds the errors in that key."""

import re
from collections.abc import Iterable, Iterator, Sequence

from k8s_core.model.config.grammar.dns_values import canonical
from k8s_core.model.config.node_schema import DnsServer
from k8s_core.model.config.parse import placeholders
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.config.sections import DnsZone, Shared
from k8s_core.model.util import net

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


def server(cfg: Shared) -> DnsServer:
    return {
        "image": cfg["coredns"]["image"],
        "corefile": corefile(cfg),
        "replicas": int(cfg["coredns"]["replicas"] or 0),
        "domain": canonical(cfg["cluster"]["domain"]),
        "address": placeholders.values(cfg, None)["dns_ip"],
        "is_dual_stack": "," in cfg["cluster"]["service_cidr"],
    }


def corefile(cfg: Shared) -> str:
    """Return the configuration of CoreDNS. It has no ``reload``, because a pod keeps the Corefile with which it was tested."""
    own, domain = cfg["coredns"], canonical(cfg["cluster"]["domain"])
    kubernetes = ["pods insecure", "ttl 30"]
    general = [
        _block("health", [f"lameduck {LAMEDUCK_S}s"]),
        "ready",
        _block(f"kubernetes {domain} in-addr.arpa ip6.arpa", [*kubernetes, "fallthrough in-addr.arpa ip6.arpa"]),
        _forward(own["forwarders"]),
        _block("cache 30", [f"disable success {domain}", f"disable denial {domain}"]),  # a new Service resolves at once
        "loop",
        "loadbalance",
    ]
    zones = {canonical(name): _zone(zone, own["forwarders"]) for name, zone in own["zones"].items()}
    if any(_is_within(domain, name) for name in zones):  # a query goes to the longest zone that matches
        zones[domain] = ["ready", _block("kubernetes", kubernetes), "loadbalance"]
    blocks = [(".", general), *sorted(zones.items())]
    return "".join(_block(f"{name}:53", [*_monitoring(entries), *entries]) + "\n" for name, entries in blocks)


def _monitoring(entries: Sequence[str]) -> list[str]:
    """Return the plugins that each zone gets. A zone's text may have them already, and CoreDNS takes each only once."""
    present = re.findall(r"^\s*(\S+)", "\n".join(entries), re.M)
    return [line for line in ("errors", f"prometheus :{METRICS_PORT}") if line.split()[0] not in present]


def _zone(zone: DnsZone, general: Sequence[str]) -> list[str]:
    if "text" in zone:
        return [zone["text"]]
    hosts = [f"{address} {canonical(name)}" for name, addresses in sorted(zone.get("hosts", {}).items()) for address in addresses]
    # Without a file of its own, the plugin would serve the pod's /etc/hosts, too.
    fixed = [_block("hosts /dev/null", [*hosts, "ttl 30", "fallthrough"])] if hosts else []
    return [*fixed, _forward(zone.get("forwarders") or general), "cache 30", "loop", "loadbalance"]


def _forward(forwarders: Sequence[str]) -> str:
    return _block(f"forward . {' '.join(forwarders) or '/etc/resolv.conf'}", ["max_concurrent 1000"])


def _block(head: str, entries: Iterable[str]) -> str:
    return "\n".join([f"{head} {{", *(f"    {line}".rstrip() for entry in entries for line in entry.splitlines()), "}"])


def errors(cfg: Shared) -> Iterator[str]:
    """Yield each error with its key."""
    own = cfg["coredns"]
    if not own["managed"]:
        return
    address, domain = server(cfg)["address"], canonical(cfg["cluster"]["domain"])
    if (ip := net.parse_ip(address)) and (ip.is_link_local or ip.is_loopback):
        yield (
            f"{PILLAR}:cluster:dns_ip: the Service of CoreDNS cannot have {address}. For a DNS cache on each node, write that "
            "address as worker:files:kubelet.yaml:clusterDNS instead."
        )
    for name, document in cfg["objects"].items():
        metadata = document.get("metadata", {})
        if (document.get("kind"), metadata.get("namespace"), metadata.get("name")) in OWN_OBJECTS:
            yield f"{PILLAR}:objects:{name}: {KEY}:managed maintains this {document['kind']}, too. Remove one of the two keys."
    yield from _of_forwarders(f"{KEY}:forwarders", own["forwarders"], address)
    names = [*map(canonical, own["zones"])]
    for name, zone in own["zones"].items():
        key = f"{KEY}:zones:{name}"
        if names.count(canonical(name)) > 1:
            yield f"{key}: this zone is there twice, in different spellings. Keep one."
        if _is_within(name, domain):
            yield f"{key}: would hide the names of Services, which end in {domain}. Write a zone outside of that domain."
        if not any(zone.values()):
            yield f"{key}: is empty, expected forwarders, hosts or text."
        elif "text" in zone and len(zone) > 1:
            yield f"{key}: text stands for the whole zone. Remove either text, or forwarders and hosts."
        yield from _of_forwarders(f"{key}:forwarders", zone.get("forwarders", ()), address)
        for host in (host for host in zone.get("hosts", ()) if not _is_within(host, name)):
            yield f"{key}:hosts:{host}: is not in this zone. Write the full name, which ends in {canonical(name)}."


def _of_forwarders(key: str, forwarders: Sequence[str], own_address: str) -> Iterator[str]:
    if own_address in forwarders:
        yield f"{key}: {own_address} is CoreDNS itself (cluster:dns_ip). Write the servers that know the other names."
    if len(forwarders) > MOST_FORWARDERS:
        yield f"{key}: has {len(forwarders)} servers, and CoreDNS takes at most {MOST_FORWARDERS}."


def _is_within(name: str, zone: str) -> bool:
    return f".{canonical(name)}".endswith(f".{canonical(zone)}")

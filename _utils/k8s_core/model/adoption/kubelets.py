"""This module derives the pillar keys with which declared nodes reach DNS and the API as the running kubelets do."""

import collections
from collections.abc import Collection, Iterable, Mapping

from k8s_core.model.adoption.inspection import Inspection, Kubelet
from k8s_core.model.adoption.keys import Files
from k8s_core.model.adoption.ledger import Entries, Ledger
from k8s_core.model.config.schema import API, MANAGER
from k8s_core.model.pki import pem
from k8s_core.model.util import messages, net

MANIFESTS, DNS, DOMAIN = (("worker", "files", "kubelet.yaml", key) for key in ("staticPodPath", "clusterDNS", "clusterDomain"))
REPOINT_PROXY = (
    "declare an endpoint (docs/endpoint.md), write its URL as `server` with `kubectl -n kube-system edit configmap kube-proxy`, "
    "and remove worker:server"
)


def is_local(url: str) -> bool:
    """Tell whether a URL leads to the machine that uses it."""
    address = net.parse_ip(net.host(url))
    return address.is_loopback if address else net.host(url) == "localhost"


def way_to_api(cluster: Mapping[str, Files], controllers: Collection[str]) -> Ledger:
    """
    Return the pillar entries for the API's endpoint, or for the workers' local proxy to the API.

    ``controllers`` holds the names and addresses of the controllers. A worker's kubeconfig cannot be read through the API, so its
    server is inferred: installers give kube-proxy the same server, and joining nodes get the server in the ConfigMap
    cluster-info.
    """

    def shared(urls: Iterable[str]) -> list[str]:
        return [url for url in urls if net.host(url) and not is_local(url) and net.host(url) not in controllers]

    ledger, inspections = Ledger(), [files.inspection for files in cluster.values()]
    servers = [inspection.get("servers", {}) for inspection in inspections]
    certificate = next(iter(cluster.values())).text(API, "tls-cert-file")
    of_nodes = shared(own.get(client, "") for client in ("kubelet", "kube-proxy", "cluster-info") for own in servers)
    of_nodes = [url for url in of_nodes if not pem.lacks(certificate, [str(net.host(url))])]  # other URLs are outdated
    of_admins = shared(inspection["server"] for inspection in inspections)
    urls = [*of_nodes, *of_admins, *shared(files.kubeconfig(MANAGER).get("server", "") for files in cluster.values())]
    if urls:
        host, port = net.place(urls[0])
        ledger.entries |= {("endpoint", "host"): host} | ({} if port == 6443 else {("endpoint", "port"): port or 443})
        if of_admins and net.place(of_admins[0]) != (host, port):
            ledger.entries |= {("admin", "server"): _with_port(of_admins[0]), ("worker", "server"): _with_port(urls[0])}
    if proxy := next((own["kube-proxy"] for own in servers if is_local(own.get("kube-proxy", ""))), ""):
        ledger.entries["worker", "server"] = _with_port(proxy)
        for directory in [own["manifests"] for own in _running(inspections).values() if own["manifests"]][:1]:
            ledger.entries[MANIFESTS] = directory  # kubespray's proxy is a static pod
        ledger.notes.append(
            f"Workers reach the API through a proxy of their own at {proxy}, and worker:server keeps that. The formula installs "
            f"no such proxy. Before you add a worker, {REPOINT_PROXY}."
        )
    elif not urls and len(cluster) > 1:
        ledger.notes.append(
            "No shared address of the API was found, so declared workers would depend on the first controller. Declare an "
            "endpoint before you declare them (docs/endpoint.md)."
        )
    return ledger


def dns(inspections: Iterable[Inspection], default_ip: str, domain: str) -> Ledger:
    """Return the pillar entries for the DNS servers and the domain that most kubelets give their pods, except for defaults."""
    ledger, groups = Ledger(), collections.defaultdict[tuple[tuple[str, ...], str], list[str]](list)
    for name, kubelet in _running(inspections).items():
        if addresses := tuple(str(address) for address in map(net.parse_ip, kubelet["dns"]) if address):
            groups[addresses, kubelet["domain"].rstrip(".") or domain].append(name)
    if not groups:
        ledger.notes.append(f"No kubelet has reported its DNS server. Unless pods use {default_ip}, set cluster:dns_ip.")
        return ledger
    (addresses, own_domain), *others = sorted(groups, key=lambda group: -len(groups[group]))
    entries: Entries = {("cluster", "dns_ip"): addresses[0]} if addresses[0] != default_ip else {}
    if len(addresses) > 1:
        entries[DNS] = ["{dns_ip}", *addresses[1:]]
    if own_domain != domain:
        entries[DOMAIN] = own_domain
    notes = [
        f"Pods on {messages.some(groups[group], 5)} ask {', '.join(group[0])} for {group[1]}. The pillar follows the other "
        f"kubelets, with {', '.join(addresses)} for {own_domain}."
        for group in others
    ]
    return Ledger(entries, notes=notes)


def _running(inspections: Iterable[Inspection]) -> dict[str, Kubelet]:
    return {name: kubelet for inspection in inspections for name, kubelet in inspection.get("kubelets", {}).items()}


def _with_port(url: str) -> str:
    host, port = net.place(url)
    return net.url(str(host), port or 443)

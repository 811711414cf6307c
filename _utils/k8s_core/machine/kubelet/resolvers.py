"""Read the DNS servers of this machine. ``model.nodes.dns_forwarders`` decides which of them CoreDNS asks."""

from k8s_core.machine.probe import installer
from k8s_core.model.config.node_schema import RESOLVER, UPSTREAM_RESOLVER
from k8s_core.model.nodes.node_reports import Resolvers
from k8s_core.system import files, lookup

# Where systemd-resolved, NetworkManager, and resolvconf for dnsmasq list the servers behind their cache.
UPSTREAM_FILES = (UPSTREAM_RESOLVER, "/run/NetworkManager/no-stub-resolv.conf", "/run/dnsmasq/resolv.conf")


def report() -> Resolvers:
    """Return the servers that the kubelet gives to pods with the node's DNS, and those behind a cache on this machine."""
    if not (flags := installer.kubelet_flags()):  # its unit chooses the file when it starts
        return {"given": None, "upstream": []}
    path = flags.get("resolv-conf") or installer.kubelet_settings().get("resolvConf") or RESOLVER
    return {"given": _servers(str(path)), "upstream": [server for name in UPSTREAM_FILES for server in _servers(name)]}


def _servers(path: str) -> list[str]:
    return lookup.settings(files.text(path)).servers

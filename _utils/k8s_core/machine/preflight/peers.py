"""Check whether the other etcd members will accept connections from this one."""

import ipaddress
import socket

from k8s_core.errors import suppress
from k8s_core.machine.clients import readiness
from k8s_core.machine.generation import disk
from k8s_core.model.config.grammar.flags import is_on
from k8s_core.model.config.types import Component
from k8s_core.model.pki import pem
from k8s_core.model.util import messages
from k8s_core.system import files, link, run


def refusals(etcd: Component, directory: str) -> list[str]:
    """
    Return an error for each source address that the peer certificate drafted in ``directory`` does not cover.

    etcd checks a peer's certificate against the address that the connection comes from (``checkCertSAN``). The kernel picks
    that address by route, so on an interface with several it need not be the declared one.
    """
    flags = disk.staged_flags(etcd, directory)
    if "source-address" in etcd["ignore"] or is_on(flags.get("peer-skip-client-san-verification")):
        return []
    certificate = files.text(flags.get("peer-client-cert-file") or flags.get("peer-cert-file", ""))
    sans = pem.valid_for(certificate)
    neighbours = _by_source(etcd)
    # A machine resolves its own name to all its addresses. Only a member that serves shows that the others do so, too.
    own_name = f"DNS:{socket.gethostname()}" if neighbours and not readiness.serves(etcd) else None
    return [
        f"kubernetes_controller:controllers: this controller is declared as {etcd['address']}, but connects to "
        f"{', '.join(minions)} from {source}. Its etcd peer certificate does not cover that address, so they would reject it. "
        f"Make {etcd['address']} the source address of the route (`ip route get {etcd['neighbours'][minions[0]]}`), declare "
        f"{source} instead, or add it to kubernetes_controller:pki:certificates:etcd-peer:sans. "
        f"{messages.override('source-address')}"
        for source, minions in neighbours.items()
        if sans and not _covers([san for san in sans if san != own_name], source)
    ]


def _by_source(etcd: Component) -> dict[str, list[str]]:
    """Group the other controllers by the source address of the route to them, where that is not the declared address."""
    neighbours: dict[str, list[str]] = {}
    for minion, address in etcd["neighbours"].items():
        with suppress(run.Failed):  # other checks report a missing route or address
            source = link.route(address).get("prefsrc", etcd["address"])
            if source != etcd["address"] and link.interface_of(etcd["address"]):
                neighbours.setdefault(source, []).append(minion)
    return neighbours


def _covers(sans: list[str], source: str) -> bool:
    """Tell whether SANs match an address: literally, or by a forward or reverse lookup, as in etcd."""
    if f"IP:{ipaddress.ip_address(source)}" in sans:
        return True
    names = [san.removeprefix("DNS:") for san in sans if san.startswith("DNS:")]
    with suppress(OSError):
        host = socket.gethostbyaddr(source)[0] if names else ""
        if any(host == name or name.startswith("*.") and host.endswith(name[1:]) for name in names):
            return True
    for name in names:
        with suppress(OSError, UnicodeError):
            if source in {entry[4][0] for entry in socket.getaddrinfo(name, None)}:
                return True
    return False

"""Check whether a component can bind its addresses."""

import errno
import os
import socket
import urllib.parse
from collections.abc import Iterator

from k8s_core.errors import log_ignored, suppress
from k8s_core.machine.generation import adoption, disk, live
from k8s_core.model.config.types import Component, Settings
from k8s_core.model.controllers.causes import Cause, Finding
from k8s_core.model.util import net
from k8s_core.system import processes

LISTENERS = ("listen-client-urls", "listen-peer-urls", "listen-metrics-urls")  # flags of etcd


def conflicts(component: Component) -> Iterator[Finding]:
    """Yield each address and port that the declared generation could not bind."""
    name, key = component["name"], f"kubernetes_controller:{component['key']}"
    bound = [(address, port) for address, port, _ in _bound(component, disk.flags(component["home"]))]
    for address, port, flag in _bound(component, component["settings"]):
        reason = _cannot_bind(address, port)
        if reason is None or (address, port) in bound and processes.of_unit(name).pid:
            continue
        if reason != errno.EADDRINUSE:
            detail = f"{key}:settings:{flag}: {name} cannot bind {address}:{port} here ({os.strerror(reason)})."
            yield Finding(Cause.REFUSED, detail)
            continue
        listener = processes.listener(port, address or None) or processes.Listener()
        is_predecessor = adoption.pending(component) and os.path.basename(listener.binary or "").startswith(name)
        if not is_predecessor and (not listener.pid or not processes.is_of_unit(listener.pid, name)):
            detail = (
                f"{key}:settings:{flag}: port {port} of {address or 'all addresses'} is held by process {listener.pid} "
                f"({listener.binary}), so {name} could not start. Stop that process, or choose another port"
            )
            yield Finding(Cause.PORT_IN_USE, detail + (f" by {key}:port." if flag == "secure-port" else "."), str(listener.pid))


def _bound(component: Component, flags: Settings) -> list[tuple[str, int, str]]:
    """Return [(address, port, flag)] that a component binds with ``flags``; an address "" is all of them."""
    if component["name"] == "etcd":
        return [(host or "", port or 0, flag) for flag in LISTENERS for _, port, host in places(urls(flags, flag))]
    port = flags.get("secure-port", str(component["port"]))
    address = flags.get("bind-address", "")
    is_bound = flags and port.isdigit() and int(port)
    return [("" if address in net.WILDCARDS else address, int(port), "secure-port")] if is_bound else []


def urls(flags: Settings, name: str) -> list[str]:
    return [url for url in flags.get(name, "").split(",") if url]


def places(urls: list[str]) -> Iterator[tuple[str, int | None, str | None]]:
    """Yield scheme, port and host of each URL that is valid. Nobody is asked at another, and none is declared."""
    for url in urls:
        with suppress(ValueError):
            parts = urllib.parse.urlsplit(url)
            yield parts.scheme, parts.port, parts.hostname


def _cannot_bind(address: str, port: int) -> int | None:
    """Return the errno of a trial bind, which never listens, or None. The address "" stands for all of IPv4 and IPv6."""
    flags = socket.AI_PASSIVE | socket.AI_NUMERICHOST
    try:
        candidates = socket.getaddrinfo(address or None, port, type=socket.SOCK_STREAM, flags=flags)
    except socket.gaierror as exc:
        log_ignored(exc)
        return None  # a name, or no address at all: the binary says what it thinks of it
    for family, kind, _, _, endpoint in candidates:
        try:
            with socket.socket(family, kind) as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                probe.bind(endpoint)
        except (OSError, OverflowError) as exc:
            reason = getattr(exc, "errno", None) or errno.EINVAL
            if address or reason != errno.EAFNOSUPPORT:  # a kernel may be without IPv6
                return reason
    return None


def holder(component: Component) -> Finding | None:
    """Return another process that holds the port of the live generation."""
    if not (flags := live.flags(component)):
        return None
    address, port = live.address(component, flags)
    pid, binary = processes.listener(port, address) or processes.Listener()
    if not pid or processes.is_of_unit(pid, component["name"]):
        return None
    if binary == component.get("binary") and not processes.executable(pid):  # its own, which has just exited
        return None
    return Finding(Cause.PORT_IN_USE, f"Port {port} is held by process {pid} ({binary}): stop it, then run this again", str(pid))

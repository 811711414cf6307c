"""This module reads NO_PROXY as Go does (golang.org/x/net/http/httpproxy), and so as containerd and Kubernetes do."""

import ipaddress
import re
import urllib.parse
from collections.abc import Iterable

from k8s_core.errors import suppress
from k8s_core.model.config.grammar import values
from k8s_core.model.util import messages, net

HOST_AND_PORT = re.compile(r"(?:\[([^]]*)\]|([^:\[\]]*)):([0-9]*)")
DOMAIN = re.compile(r"(\*?\.)?(\w[\w.-]*)(?<!\.)")
PRIVATE_NAME = re.compile(r".*\.(internal|local|localdomain|lan|home\.arpa)|[^.]*")


def _split(entry: str) -> tuple[str, str]:
    match = HOST_AND_PORT.fullmatch(entry)
    return (match[1] or match[2] or "", match[3]) if match else (entry, "")


def _is_range(entry: str) -> bool:
    with suppress(ValueError):
        return bool(re.search(r"/[0-9]+$", entry) and ipaddress.ip_network(entry, strict=False))
    return False


def can_match(entry: str) -> bool:
    """Tell whether an entry matches any host. Go accepts every text, and takes what it does not know for a domain."""
    host = _split(entry)[0]
    if entry == "*" or _is_range(entry) or net.is_ip(host):
        return True
    domain = DOMAIN.fullmatch(host)
    return bool(domain and not net.is_ip(domain[2]) and not values.host_fault(domain[2]))


def unmatched(entries: Iterable[str]) -> str:
    """Return a note on the entries that match no host; "" if there are none."""
    words = [entry.strip() for entry in entries if entry.strip() and not can_match(entry.strip().lower())]
    if not words:
        return ""
    return (
        f"no host matches {messages.some(words, 5)}, so the proxy is not bypassed there. An entry is a host, HOST:PORT, a domain "
        "such as .example.com, or a range such as 10.0.0.0/8."
    )


def is_bypassed(url: str, entries: Iterable[str]) -> bool:
    """Tell whether a request for a URL goes past the proxy."""
    host, port = net.place(url)
    port, address = port or (80 if url.startswith("http:") else 443), net.parse_ip(host)
    if host == "localhost" or (address and address.is_loopback):
        return True
    for entry in map(str.lower, entries):
        name, own_port = _split(entry)
        if entry == "*" or (_is_range(entry) and net.is_within(str(host), [entry])):
            return True
        is_named = address == net.parse_ip(name) if address else _is_in_domain(str(host), name)
        if is_named and own_port in ("", str(port)):
            return True
    return False


def _is_in_domain(host: str, domain: str) -> bool:
    return host.endswith(domain.removeprefix("*")) if domain.startswith((".", "*.")) else f".{host}".endswith(f".{domain}")


def is_private(url: str) -> bool:
    """Tell whether a URL has an address or a name that exists only inside a site."""
    host = urllib.parse.urlsplit(url).hostname or ""
    return not address.is_global if (address := net.parse_ip(host)) else bool(PRIVATE_NAME.fullmatch(host))

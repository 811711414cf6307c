"""This module reads NO_PROXY as Go does (golang.org/x/net/http/httpproxy), and so as containerd and Kubernetes do."""

import ipaddress
import re
from collections.abc import Iterable

from k8s_core.errors import suppress
from k8s_core.model.config.grammar import values
from k8s_core.model.util import messages, net

HOST_AND_PORT = re.compile(r"(?:\[([^]]*)\]|([^:\[\]]*)):([0-9]*)")
DOMAIN = re.compile(r"(\*?\.)?(\w[\w.-]*)(?<!\.)")


def _is_range(entry: str) -> bool:
    with suppress(ValueError):
        return bool(re.search(r"/[0-9]+$", entry) and ipaddress.ip_network(entry, strict=False))
    return False


def can_match(entry: str) -> bool:
    """Tell whether an entry matches any host. Go accepts every text, and takes what it does not know for a domain."""
    match = HOST_AND_PORT.fullmatch(entry)
    host = match[1] or match[2] or "" if match else entry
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

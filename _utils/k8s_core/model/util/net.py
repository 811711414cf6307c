"""This module parses and formats IP addresses and URLs."""

import ipaddress
import urllib.parse
from collections.abc import Iterable

from k8s_core.errors import suppress

IPAddress = ipaddress.IPv4Address | ipaddress.IPv6Address
WILDCARDS = ("0.0.0.0", "::", "")  # noqa: S104 (compared with, not bound)


def url(address: str, port: int | str, scheme: str = "https") -> str:
    return f"{scheme}://{bracketed(address)}:{port}"


def bracketed(address: str) -> str:
    """Return an address in the form that a port can follow: an IPv6 address gets brackets."""
    return f"[{address}]" if ":" in str(address) else address


def host(url: str) -> str | None:
    """Return the host of a URL. An IPv6 address is returned in its canonical form, which the resolved pillar uses too."""
    name = urllib.parse.urlsplit(url).hostname
    return str(parse_ip(name)) if is_ip(name) else name


def place(url: str) -> tuple[str | None, int | None]:
    """Return host and port of a URL, to be compared with those of another one."""
    return host(url), urllib.parse.urlsplit(url).port


def parse_ip(text: str | None) -> IPAddress | None:
    """Parse an IP address. Return None for any other text, which is not an error and so is not logged."""
    try:
        return ipaddress.ip_address(text or "")
    except ValueError:
        return None


def is_ip(text: str | None) -> bool:
    return parse_ip(text) is not None


def is_within(address: str, ranges: Iterable[str]) -> bool:
    """Tell whether an address, which may have a prefix length, is in one of these ranges. An invalid one is in none."""
    with suppress(ValueError):
        return any(ipaddress.ip_interface(address).ip in ipaddress.ip_network(text, strict=False) for text in ranges)
    return False

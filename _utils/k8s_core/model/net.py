"""Addresses and URLs."""

import ipaddress
import urllib.parse

WILDCARDS = ("0.0.0.0", "::", "")  # noqa: S104 (compared with, not bound)


def url(address: str, port: int | str, scheme: str = "https") -> str:
    return f"{scheme}://{bracketed(address)}:{port}"


def bracketed(address: str) -> str:
    """Return an address as it stands before a colon."""
    return f"[{address}]" if ":" in str(address) else address


def host(url: str) -> str | None:
    """Return the host of a URL. An IPv6 address can be written in many ways: it has the one that the pillar has, too."""
    found = urllib.parse.urlsplit(url).hostname
    try:
        return str(ipaddress.ip_address(found or ""))
    except ValueError:
        return found


def place(url: str) -> tuple[str | None, int | None]:
    """Return host and port of a URL, to be compared with those of another one."""
    return host(url), urllib.parse.urlsplit(url).port


def is_ip(text: str) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return True

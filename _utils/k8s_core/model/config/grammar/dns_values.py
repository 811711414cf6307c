"""This module parses the pillar values of CoreDNS. They end up in its Corefile, which has no quoting to rely on."""

import re
from typing import Any

from k8s_core.model.config.grammar import kinds, values
from k8s_core.model.config.grammar.kinds import Invalid, Scalar
from k8s_core.model.config.grammar.node_values import Words
from k8s_core.model.formats import corefile
from k8s_core.model.util import net

LABEL = r"[A-Za-z0-9_]([A-Za-z0-9_-]{0,61}[A-Za-z0-9])?"
NAME = rf"(?=.{{1,254}}$){LABEL}(\.{LABEL})*\.?"


def canonical(domain: str) -> str:
    """Return the spelling of a DNS name by which it is compared."""
    return domain.lower().removesuffix(".")


def is_within(name: str, zone: str) -> bool:
    return f".{canonical(name)}".endswith(f".{canonical(zone)}")


def _forwarder(value: Any) -> str:
    word: str = values.word(value).removeprefix("dns://")
    if protocol := re.match(r"[a-z0-9]+://", word, re.I):
        raise Invalid(
            f"takes only servers of plain DNS, as ADDRESS or ADDRESS:PORT. For {protocol[0]}, give a zone a `text` with "
            "`forward` (docs/dns.md)"
        )
    match = re.fullmatch(r"(?:\[(.+)\]|([^:]+)):([0-9]{1,5})", word)
    ip, port = (net.parse_ip(match[1] or match[2]), int(match[3])) if match else (net.parse_ip(word.strip("[]")), 53)
    if not ip or "%" in word or not 0 < port < 1 << 16:
        raise ValueError
    if ip.is_loopback or ip.is_unspecified:
        raise Invalid(f"{ip} is the pod of CoreDNS itself. Write an address at which other machines reach that server")
    return str(ip) if port == 53 else f"{net.bracketed(str(ip))}:{port}"


def _block(value: Any) -> str:
    text: str = values.text(value).strip()
    if not text:
        raise ValueError
    try:
        corefile.directives(text)
    except corefile.UnclosedQuote:
        raise Invalid("has a quote without an end") from None
    except corefile.UnmatchedBrace:
        raise Invalid("has braces that do not match. CoreDNS sees a brace only if it has spaces around it") from None
    return text


def _name(value: Any) -> str:
    word: str = values.word(value)
    if ip := net.parse_ip(word):
        raise Invalid(f"{word} is an address, expected a name. To look up its name, write {ip.reverse_pointer}")
    return word


name = values.matching("a DNS name, such as db.example.com", NAME, clean=_name)
key = values.matching("a DNS name, such as corp.example.com", NAME, "not {words}", values.text.function)
forwarders = Words(
    Scalar("an IP address, with or without a port", _forwarder, values.STRING, kinds.IS_NOT), optional=True, distinct=True
)
block = Scalar("lines of a Corefile", _block, values.STRING)

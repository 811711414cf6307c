"""Ask one DNS server for a name, as a pod's resolver would. Salt's own lookups need dig, and cannot choose their namespace."""

import re
import secrets
import socket
import struct
from collections.abc import Sequence
from typing import NamedTuple

from k8s_core.model.nodes.traffic import NO_SUCH_NAME
from k8s_core.model.util import net
from k8s_core.system import packets

PORT, A, PTR, AAAA, INTERNET, RECURSION_DESIRED = 53, 1, 12, 28, 1, 0x100
REVERSE = (".in-addr.arpa", ".ip6.arpa")
HEADER = struct.Struct("!6H")  # ID, flags, and the sizes of the four sections
CODES = {0: NO_SUCH_NAME, 2: "SERVFAIL", 3: NO_SUCH_NAME, 5: "REFUSED"}
NAME = re.compile(r"(?:[\w-]{1,63}\.)*[\w-]{1,63}\.?", re.ASCII)


class ResolverSettings(NamedTuple):
    """Holds what a resolv.conf says."""

    servers: list[str]
    domains: list[str]


def settings(text: str) -> ResolverSettings:
    """Parse a resolv.conf. A pod may have written it, so whatever is no address or domain is dropped."""
    lines = [line.split() for line in text.splitlines()]
    servers = [words[1] for words in lines if words[:1] == ["nameserver"] and net.is_ip("".join(words[1:2]))]
    servers = [server for server in servers if "%" not in server]  # a zone may be any text
    domains = next((words[1:] for words in reversed(lines) if words[:1] == ["search"]), [])
    return ResolverSettings(servers[:3], [domain for domain in domains if NAME.fullmatch(domain)][:6])


def error(server: str, names: Sequence[str], timeout_s: float) -> str:
    """Return why a server has an address for none of these names; "" if it has one. A reverse name needs a PTR record."""
    outcome = "no valid name"
    try:
        with socket.socket(socket.AF_INET6 if ":" in server else socket.AF_INET, socket.SOCK_DGRAM) as connection:
            connection.settimeout(timeout_s)
            connection.connect((server, PORT))
            for name in filter(NAME.fullmatch, names):
                if name.lower().rstrip(".").endswith(REVERSE):
                    outcome = _ask(connection, name, PTR)
                elif (outcome := _ask(connection, name, A)) == NO_SUCH_NAME:
                    outcome = _ask(connection, name, AAAA)
                if not outcome:
                    break
    except OSError as exc:
        return packets.explain(exc)
    return outcome


def _ask(connection: socket.socket, name: str, kind: int) -> str:
    identifier = secrets.randbits(16)
    labels = b"".join(bytes([len(label)]) + label.encode() for label in [*name.rstrip(".").split("."), ""])
    connection.send(HEADER.pack(identifier, RECURSION_DESIRED, 1, 0, 0, 0) + labels + struct.pack("!2H", kind, INTERNET))
    echoed, flags, _, answers, _, _ = HEADER.unpack_from(connection.recv(512).ljust(HEADER.size, b"\xff"))
    if echoed != identifier:
        return "an invalid message"
    code = flags & 0xF
    return "" if answers and not code else CODES.get(code, f"the code {code}")

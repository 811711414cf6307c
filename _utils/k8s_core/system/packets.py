"""Send single packets, and tell what has become of them. The other side needs no server, as its kernel responds."""

import errno
import secrets
import socket
import struct
from collections.abc import Collection
from typing import NamedTuple

from k8s_core.errors import describe, suppress

NO_RESPONSE = "no response"
PMTUDISC_PROBE = 3  # sets "don't fragment", and ignores what the kernel has learned of the path
EXTENDED_ERROR = 16  # the size of sock_extended_err, after which comes the address of whoever sent the error


class Family(NamedTuple):
    """Holds the constants of ip(7) or ipv6(7), some of which Python lacks."""

    domain: int
    level: int
    icmp: int
    receive_errors: int
    discover_mtu: int
    mtu: int
    echo: int
    reply: int
    header: int  # the size of the IP header
    address: slice  # in a socket address
    unused: str  # an address for documentation, to which only the default route leads


IPV4 = Family(socket.AF_INET, socket.IPPROTO_IP, socket.IPPROTO_ICMP, 11, 10, 14, 8, 0, 20, slice(4, 8), "192.0.2.1")
IPV6 = Family(socket.AF_INET6, socket.IPPROTO_IPV6, socket.IPPROTO_ICMPV6, 25, 23, 24, 128, 129, 40, slice(8, 24), "2001:db8::1")


def _family(address: str) -> Family:
    return IPV6 if ":" in address else IPV4


def explain(error: OSError) -> str:
    return NO_RESPONSE if isinstance(error, TimeoutError) else describe(error)


def connection_error(address: str, port: int, timeout_s: float, may_be_closed: bool = False) -> str:
    """
    Return why no TCP connection can be made; "" if it can.

    With ``may_be_closed``, a reset is enough, since packets have then passed both ways. A firewall's ICMP refusal is not.
    """
    family = _family(address)
    with socket.socket(family.domain) as connection:
        connection.settimeout(timeout_s)
        connection.setsockopt(family.level, family.receive_errors, 1)
        try:
            connection.connect((address, port))
        except OSError as exc:
            sender = _error_sender(connection, family)
            if not (may_be_closed and exc.errno == errno.ECONNREFUSED and not sender):
                return f"{explain(exc)}, says {sender}" if sender else explain(exc)
    return ""


def full_size(address: str) -> int:
    """
    Return the size of the largest packet that a program here would send to an address.

    That is the MTU of the default route, if there is one. The route to the address itself has learned from earlier failures.
    """
    family = _family(address)
    with socket.socket(family.domain, socket.SOCK_DGRAM) as connection:  # which sends nothing when it connects
        if connection.connect_ex((family.unused, 1)):
            connection.connect((address, 1))
        return connection.getsockopt(family.level, family.mtu)


def echo_error(address: str, size: int, own_addresses: Collection[str], timeout_s: float) -> str:
    """
    Return why an echo request of ``size`` bytes does not reach an address in one piece; "" if it does. This needs root.

    If another machine reports that the packet is too large, the sender adapts, so that is no error.
    """
    family, token = _family(address), secrets.token_bytes(4)
    message = (bytes([family.echo, 0, 0, 0]) + token).ljust(size - family.header, b"\0")
    with socket.socket(family.domain, socket.SOCK_RAW, family.icmp) as connection:
        connection.settimeout(timeout_s)
        connection.setsockopt(family.level, family.receive_errors, 1)
        connection.setsockopt(family.level, family.discover_mtu, PMTUDISC_PROBE)
        try:
            connection.connect((address, 0))
            connection.send(message[:2] + _checksum(message[:8]) + message[4:])
            for _ in range(100):  # the socket also gets the replies to others
                packet = connection.recv(100)
                reply = packet[(packet[0] & 0xF) * 4 :] if family is IPV4 else packet
                if reply[:1] == bytes([family.reply]) and reply[4:8] == token:
                    return ""
        except OSError as exc:
            if exc.errno != errno.EMSGSIZE:
                return explain(exc)
            sender = _error_sender(connection, family)
            return "" if sender and sender not in own_addresses else "its own node cannot forward so much"
    return NO_RESPONSE


def _checksum(header: bytes) -> bytes:
    """Return the checksum of an ICMP message whose data are zeros. For IPv6, the kernel replaces it."""
    return struct.pack("!H", 0xFFFF - sum(struct.unpack("!4H", header)) % 0xFFFF)


def _error_sender(connection: socket.socket, family: Family) -> str:
    """Return the address from which a socket has got an ICMP error; "" if it has got none."""
    connection.setblocking(False)
    with suppress(OSError):
        for _, _, data in connection.recvmsg(1, 256, socket.MSG_ERRQUEUE)[1]:
            if any(packed := data[EXTENDED_ERROR:][family.address]):
                return socket.inet_ntop(family.domain, packed)
    return ""

"""Query the local network segment: routes, and which machines claim an address (ARP, RFC 826; neighbor discovery, RFC 4861)."""

import ipaddress
import json
import socket
import struct
from collections.abc import Collection
from typing import Any

from k8s_core.errors import suppress
from k8s_core.system import run
from k8s_core.system.waiting import Deadline

ARP, IPV6, ETHERNET = 0x0806, 0x86DD, 1
ATTEMPTS = 3  # a request or its reply may be lost


def route(address: str) -> dict[str, Any]:
    """Return the kernel's route to an address (``dev``, ``prefsrc``, ``gateway``). Raises run.ProgramError if there is none."""
    return dict(json.loads(run.output(run.program(["ip", "-json", "route", "get", address])))[0])


def interface_of(address: str) -> str | None:
    """Return the interface of this machine that has an address."""
    fields = run.output(run.program(["ip", "-oneline", "address", "show", "to", address])).split()
    return fields[1] if fields else None


def claimants(interface: str, source: str, addresses: Collection[str], timeout_s: float) -> dict[str, set[str]]:
    """
    Return the MAC addresses of the other machines that answer for each address. ``source`` is this machine's own address.

    The kernel's neighbor table cannot tell this: it keeps one answer, and never asks for an address that is local. A packet
    socket also sees the replies that a firewall or the reverse path filter would drop.
    """
    macs: dict[str, set[str]] = {address: set() for address in addresses}
    targets = {ipaddress.ip_address(address).packed: address for address in addresses}
    sender, protocol = ipaddress.ip_address(source).packed, IPV6 if ":" in source else ARP
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM) as connection:
        connection.bind((interface, protocol))
        *_, hardware, own_mac = connection.getsockname()
        for _ in range(ATTEMPTS if hardware == ETHERNET else 0):
            for target in targets:
                packet, destination = (_solicitation if protocol == IPV6 else _arp_request)(own_mac, sender, target)
                connection.sendto(packet, (interface, protocol, 0, 0, destination))
            deadline = Deadline(timeout_s / ATTEMPTS)
            while remaining_s := deadline.left_s:
                connection.settimeout(remaining_s)
                with suppress(TimeoutError):
                    packet, (*_, mac) = connection.recvfrom(64)
                    if address := targets.get(_claimed(protocol, packet)):
                        macs[address].add(mac.hex(":"))
    return macs


def receives(protocol: int, address: str, timeout_s: float) -> bool:
    """Tell whether a packet of an IP protocol, in the family of ``address``, passes this machine's firewall in time."""
    with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_RAW, protocol) as connection:
        connection.settimeout(timeout_s)
        with suppress(TimeoutError):
            connection.recv(1)
            return True
    return False


def _arp_request(mac: bytes, source: bytes, target: bytes) -> tuple[bytes, bytes]:
    """Return the packet, and the MAC address to send it to."""
    return struct.pack("!HHBBH6s4s6x4s", ETHERNET, 0x0800, 6, 4, 1, mac, source, target), b"\xff" * 6


def _solicitation(mac: bytes, source: bytes, target: bytes) -> tuple[bytes, bytes]:
    """Return the packet, and the MAC address of the target's solicited-node multicast group."""
    group = ipaddress.ip_address("ff02::1:ff00:0").packed[:13] + target[13:]
    body = struct.pack("!4x16sBB6s", target, 1, 1, mac)
    length, kind = len(body) + 4, 135
    summed = source + group + struct.pack("!IIB3x", length, socket.IPPROTO_ICMPV6, kind) + body
    checksum = -int.from_bytes(summed, "big") % 0xFFFF  # the one's complement sum of 16-bit words, RFC 1071
    header = struct.pack("!IHBB", 6 << 28, length, socket.IPPROTO_ICMPV6, 255) + source + group
    return header + struct.pack("!BxH", kind, checksum) + body, b"\x33\x33" + group[12:]


def _claimed(protocol: int, packet: bytes) -> bytes:
    """Return the address of an ARP reply or a neighbor advertisement; nothing for any other packet."""
    if protocol == ARP:
        return packet[14:18] if packet[6:8] == b"\x00\x02" else b""
    return packet[48:64] if packet[6:7] + packet[40:41] == bytes([socket.IPPROTO_ICMPV6, 136]) else b""

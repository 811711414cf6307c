"""
The lab's network: a bridge in a namespace of the lab's own, and one namespace with ``tap0`` per node.

All labs have the same addresses, as nothing leads out of a lab, and nothing in.
"""

import contextlib
import json
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from .shell import LabError, run

NETNS = Path("/run/netns")
BRIDGE = "bridge"
GATEWAY = "10.8.0.1"
PREFIX = 24
PREFIX_6 = 64
INTERFACE = "tap0"


def _ip(netns, *words, check=True):
    return run(["ip", "-n", netns, *words], check=check)


def _namespace(name):
    """Make the network namespace ``name`` where it is missing; what a kill left half-made is replaced."""
    if run(["ip", "netns", "exec", name, "true"], check=False).returncode:
        run(["ip", "netns", "delete", name], check=False)
        run(["ip", "netns", "add", name])
    _ip(name, "link", "set", "lo", "up")


def ipv6(address):
    """Return the IPv6 address of whoever has this IPv4 address, with the same end: ``fd10:8::101`` for ``10.8.0.101``."""
    return f"fd10:8::{address.rpartition('.')[2]}"


def _give(netns, address, link):
    """Give an interface an IPv4 address and the IPv6 one that belongs to it."""
    _ip(netns, "address", "replace", f"{address}/{PREFIX}", "dev", link)
    if Path("/proc/sys/net/ipv6").exists():  # a kernel may be without it
        # At once, as nobody else can have it: an address that is still being looked for on the network cannot be bound.
        _ip(netns, "address", "replace", f"{ipv6(address)}/{PREFIX_6}", "dev", link, "nodad")


def _links(netns):
    return {link["ifname"] for link in json.loads(_ip(netns, "-json", "link", "show").stdout)}


def make_bridge(netns):
    """Make the lab's namespace and bridge where they are missing."""
    _namespace(netns)
    if BRIDGE not in _links(netns):
        # An address of its own, or it would change with each port and the nodes would keep a stale one.
        _ip(netns, "link", "add", BRIDGE, "address", "02:00:0a:08:00:01", "type", "bridge")
    _give(netns, GATEWAY, BRIDGE)
    _ip(netns, "link", "set", BRIDGE, "up")


def attach(lab_netns, netns, port, address):
    """Join the node's namespace ``netns`` to the bridge, by a cable whose end in the lab is called ``port``."""
    _namespace(netns)
    if INTERFACE not in _links(netns):
        _ip(lab_netns, "link", "delete", port, check=False)
        mac = "02:00:" + ":".join(f"{int(part):02x}" for part in address.split("."))
        words = ["type", "veth", "peer", "name", INTERFACE, "address", mac, "netns", netns]
        _ip(lab_netns, "link", "add", port, *words)
    _ip(lab_netns, "link", "set", port, "master", BRIDGE, "up")
    _give(netns, address, INTERFACE)
    _ip(netns, "link", "set", INTERFACE, "up")


def attached(lab_netns, netns, port):
    """Return whether both ends of the cable of ``attach`` are there, plugged in or not."""
    ends = ((lab_netns, port), (netns, INTERFACE))
    return all(_ip(name, "link", "show", "dev", link, check=False).returncode == 0 for name, link in ends)


def set_cable(lab_netns, port, plugged):
    """Plug the node's cable into the bridge, or pull it: the node keeps its address and loses its carrier."""
    _ip(lab_netns, "link", "set", port, "up" if plugged else "down")


@contextlib.contextmanager
def delayed(lab_netns: str, port: str, milliseconds: float, loss_percent: float = 0) -> Iterator[None]:
    """
    Delay each way of a node's cable during the block, and lose some of its packets. The node can keep running.

    The cable is plugged into a bridge of its own, from which relay.py leads to the lab's.
    """
    near, far, bridge = (f"{name}{port}" for name in ("n-", "f-", "b-"))  # at most 15 letters
    if near in _links(lab_netns):
        raise LabError(f"{port} has a delay already; end that `lab delay` first.")
    relay = [sys.executable, "-I", str(Path(__file__).with_name("relay.py")), near, far, str(milliseconds), str(loss_percent)]
    # In a session of its own, so that Ctrl-C does not end it before the cable is back.
    with subprocess.Popen(
        ["ip", "netns", "exec", lab_netns, *relay], stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True
    ) as process:
        if not process.stdout.readline():
            raise LabError("A delay needs /dev/net/tun.")
        try:
            if bridge not in _links(lab_netns):  # a killed command leaves it
                _ip(lab_netns, "link", "add", bridge, "up", "type", "bridge")
            _ip(lab_netns, "link", "set", near, "master", BRIDGE, "txqueuelen", "10000", "up")
            _ip(lab_netns, "link", "set", far, "master", bridge, "txqueuelen", "10000", "up")
            _ip(lab_netns, "link", "set", port, "master", bridge)
            yield
        finally:  # the lab may be gone by now
            _ip(lab_netns, "link", "set", port, "master", BRIDGE, check=False)
            _ip(lab_netns, "link", "delete", bridge, check=False)


def names(pattern):
    """Return the network namespaces that ``pattern`` matches as a whole."""
    return sorted(path.name for path in NETNS.glob("kclab-*") if pattern.fullmatch(path.name))


def remove(netns):
    """Remove a network namespace and all that is in it."""
    run(["ip", "netns", "delete", netns], check=False)
    deadline = time.monotonic() + 5
    while (NETNS / netns).exists() and time.monotonic() < deadline:
        time.sleep(0.05)
        run(["ip", "netns", "delete", netns], check=False)

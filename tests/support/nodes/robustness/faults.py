"""Each fault is a context manager: it begins while a command runs, and is healed when the block ends."""

import contextlib
import os
import shutil
import signal

from kclab import network
from kclab.shell import run

NOBODY = "02:00:00:00:00:00"  # a MAC address


@contextlib.contextmanager
def power_cut(world, nodes, process):
    world.cut_power(nodes, process)
    yield
    world.lab.power_on()


@contextlib.contextmanager
def unplugged(world, nodes, process):
    for node in nodes:
        node.disconnect()
    yield
    for node in nodes:
        node.connect()


@contextlib.contextmanager
def partition(world, nodes, process):
    """Packets between these machines and the other controllers vanish. Clients reach both sides."""
    pairs = [(node, peer) for node in nodes for peer in world.lab.nodes if peer.name not in {node.name for node in nodes}]
    entries = [(source.netns, target.address) for pair in pairs for source, target in (pair, pair[::-1])]
    for netns, address in entries:
        run(["ip", "-n", netns, "neighbour", "replace", address, "dev", network.INTERFACE, "lladdr", NOBODY, "nud", "permanent"])
    yield
    for netns, address in entries:
        run(["ip", "-n", netns, "neighbour", "delete", address, "dev", network.INTERFACE])


@contextlib.contextmanager
def frozen(world, nodes, process):
    for node in nodes:
        node.freeze()
    yield
    for node in nodes:
        node.thaw()


@contextlib.contextmanager
def killed_salt(world, nodes, process):
    """Kill the minion with its jobs, or the master's daemon."""
    units = [(node, "salt-master" if node is world.lab.master else "salt-minion") for node in nodes]
    for node, unit in units:
        node.exec(["systemctl", "kill", "--signal=KILL", unit], check=False)  # it fails for a process that has just ended
        node.exec(["systemctl", "stop", unit])
    yield
    for node, unit in units:
        node.exec(["systemctl", "start", "--no-block", unit])


@contextlib.contextmanager
def full_disk(world, nodes, process):
    fillers = [node.disk.mountpoint / "filler" for node in nodes]
    for filler in fillers:
        with open(filler, "wb") as file:
            length, size = 0, shutil.disk_usage(filler.parent).total
            while size >= 4096:
                try:
                    os.posix_fallocate(file.fileno(), length, size)
                    length += size
                except OSError:
                    size //= 2
    yield
    for filler in fillers:
        filler.unlink()


@contextlib.contextmanager
def ctrl_c(world, nodes, process):
    process.send(signal.SIGINT)
    yield


@contextlib.contextmanager
def killed_command(world, nodes, process):
    process.send(signal.SIGKILL)
    yield

"""
Puts a machine of the lab far away: each frame to or from it arrives later. The cluster can keep running.

Not every kernel has ``tc netem``. So the machine's cable is led through two tap devices, between which this file, as a program,
passes the frames. The devices take TCP's large frames unsplit, so that the delay costs little CPU and does not limit the rate.
"""

import collections
import contextlib
import fcntl
import os
import select
import struct
import subprocess
import sys
import time
import zlib

# From linux/if_tun.h: a tap with a virtio header, which offloads checksums and the splitting of TCP over IPv4 and IPv6.
TUNSETIFF, TUNSETOFFLOAD = 0x400454CA, 0x400454D0
FLAGS, OFFLOADS = 0x0002 | 0x1000 | 0x4000, 0x01 | 0x02 | 0x04
FRAME_BYTES = 1 << 17
BRIDGE = "bridge"  # as in kclab.network, which the program cannot import


@contextlib.contextmanager
def delayed(netns, port, milliseconds):
    """Delay each way of the cable ``port`` during the block. For a node of a lab: ``delayed(lab.netns, node.name, 75)``."""

    def link(*words):
        subprocess.run(["ip", "-n", netns, "link", *words], check=True)

    near, far, bridge = (f"{name}-{zlib.crc32(port.encode()):08x}" for name in ("near", "far", "delay"))  # at most 15 letters
    command = ["ip", "netns", "exec", netns, sys.executable, "-I", __file__, near, far, str(milliseconds)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as line:
        if not line.stdout.readline():
            raise RuntimeError("The delay needs root and /dev/net/tun.")
        link("add", bridge, "up", "type", "bridge")
        try:
            link("set", near, "master", BRIDGE, "txqueuelen", "10000", "up")
            link("set", far, "master", bridge, "txqueuelen", "10000", "up")
            link("set", port, "master", bridge)
            yield
        finally:
            link("set", port, "master", BRIDGE)
            link("delete", bridge)


def _tap(name):
    """Return the descriptor of a new device, which goes when this process ends."""
    handle = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(handle, TUNSETIFF, struct.pack("16sH22x", name.encode(), FLAGS))
    fcntl.ioctl(handle, TUNSETOFFLOAD, OFFLOADS)
    return handle


def _pass_frames(one, other, delay_s):
    """Write to each device what was read from the other ``delay_s`` before, until standard input is closed."""
    opposite, on_the_way = {one: other, other: one}, collections.deque()
    while True:
        timeout_s = max(0, on_the_way[0][0] - time.monotonic()) if on_the_way else None
        for handle in select.select([one, other, sys.stdin], [], [], timeout_s)[0]:
            if handle is sys.stdin:
                return
            on_the_way.append((time.monotonic() + delay_s, opposite[handle], os.read(handle, FRAME_BYTES)))
        while on_the_way and on_the_way[0][0] <= time.monotonic():
            _, handle, frame = on_the_way.popleft()
            with contextlib.suppress(OSError):  # the device is not up yet
                os.write(handle, frame)


if __name__ == "__main__":
    taps = [_tap(name) for name in sys.argv[1:3]]
    print("ready", flush=True)
    _pass_frames(*taps, float(sys.argv[3]) / 1000)

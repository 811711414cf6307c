"""
This program passes frames between two new tap devices, late and with loss, because not every kernel has ``tc netem``.

Usage: relay.py TAP TAP MILLISECONDS PERCENT. It ends, and the devices with it, when its standard input is closed.
"""

import collections
import contextlib
import fcntl
import os
import random
import select
import struct
import sys
import time

# From linux/if_tun.h: a tap with a virtio header, which offloads checksums and the splitting of TCP over IPv4 and IPv6.
TUNSETIFF, TUNSETOFFLOAD = 0x400454CA, 0x400454D0
FLAGS, OFFLOADS = 0x0002 | 0x1000 | 0x4000, 0x01 | 0x02 | 0x04
FRAME_BYTES = 1 << 17


def _tap(name: str, offloads: int) -> int:
    """Return the descriptor of a new device, which goes when this process ends."""
    handle = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(handle, TUNSETIFF, struct.pack("16sH22x", name.encode(), FLAGS))
    fcntl.ioctl(handle, TUNSETOFFLOAD, offloads)
    return handle


def _pass_frames(one: int, other: int, delay_s: float, loss: float) -> None:
    """Write to each device what was read from the other ``delay_s`` before, except the share ``loss``."""
    opposite, on_the_way = {one: other, other: one}, collections.deque[tuple[float, int, bytes]]()
    while True:
        timeout_s = max(0, on_the_way[0][0] - time.monotonic()) if on_the_way else None
        for handle in select.select([one, other, sys.stdin.fileno()], [], [], timeout_s)[0]:
            if handle not in opposite:
                return
            frame = os.read(handle, FRAME_BYTES)
            if random.random() >= loss:
                on_the_way.append((time.monotonic() + delay_s, opposite[handle], frame))
        while on_the_way and on_the_way[0][0] <= time.monotonic():
            _, handle, frame = on_the_way.popleft()
            with contextlib.suppress(OSError):  # the device is not up yet
                os.write(handle, frame)


def main(one: str, other: str, milliseconds: str, percent: str) -> None:
    # TCP's large frames cost little CPU and do not limit the rate. But a real network loses single packets, not 40 in a row.
    offloads = 0 if float(percent) else OFFLOADS
    taps = _tap(one, offloads), _tap(other, offloads)
    print("ready", flush=True)
    _pass_frames(*taps, float(milliseconds) / 1000, float(percent) / 100)


if __name__ == "__main__":
    main(*sys.argv[1:])

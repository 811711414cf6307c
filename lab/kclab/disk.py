"""A machine's own disk: a file system on a loop device, which loses what was not flushed when its power is cut."""

import fcntl
import os
import struct
import time
from pathlib import Path

from . import host
from .shell import LabError, run

SIZE_BYTES = 8 << 30  # sparse
# For each file system: its package, and the options of mkfs.
FILESYSTEMS = {"ext4": ("e2fsprogs", ["-q", "-m0", "-E", "lazy_itable_init,lazy_journal_init"]), "xfs": ("xfsprogs", ["-q"])}
FS_IOC_SHUTDOWN, NOLOGFLUSH = 0x8004587D, 2
RELEASE_TIMEOUT_S = 30


class Disk:
    """The disk in a node's directory. A node without one keeps its files on this machine's file system."""

    def __init__(self, directory: Path) -> None:
        self.image, self.mountpoint = directory / "disk.img", directory / "disk"

    @property
    def exists(self) -> bool:
        return self.image.exists()

    def format(self, filesystem: str) -> None:
        package, options = FILESYSTEMS[filesystem]
        host.require({f"mkfs.{filesystem}": package})
        self.image.parent.mkdir(parents=True, exist_ok=True)
        with open(self.image, "wb") as file:
            file.truncate(SIZE_BYTES)
        run([f"mkfs.{filesystem}", *options, self.image])

    def mount(self) -> None:
        if not os.path.ismount(self.mountpoint):
            self.mountpoint.mkdir(exist_ok=True)
            run(["mount", "-o", "loop", self.image, self.mountpoint])

    def flush(self) -> None:
        run(["sync", "--file-system", self.mountpoint])

    def shut_down(self) -> None:
        """Stop all writes at once. Neither cached data nor the journal reach the disk any more."""
        handle = os.open(self.mountpoint, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.ioctl(handle, FS_IOC_SHUTDOWN, struct.pack("I", NOLOGFLUSH))
        finally:
            os.close(handle)

    def wait_until_released(self) -> None:
        """Wait until the unmounted file system is gone. Mounting it earlier would bring back the one that was shut down."""
        deadline = time.monotonic() + RELEASE_TIMEOUT_S
        while run(["losetup", "--associated", self.image]).stdout:
            if time.monotonic() > deadline:
                raise LabError(f"{self.image} is still in use after {RELEASE_TIMEOUT_S} s. Close the files that are open on it.")
            time.sleep(0.05)

"""
The space for the copy of the data in a rehearsal: its own file system, in memory or in a directory of the operator's choice.
/run is often too small for it, and whatever serves needs /run, too.
"""

import contextlib
import ctypes
import os
import re
import shutil
import threading
from collections.abc import Iterator

from k8s_core.errors import suppress
from k8s_core.machine.generation import owners, script
from k8s_core.system import files, processes, run

WHERE = "/run/kubernetes-rehearsal/data"
UNIT = r"run-kubernetes\x2drehearsal-data.mount"  # as systemd wants it for that path
NAME = "kubernetes-rehearsal"  # in the operator's directory
SHARE = 0.5  # of the memory that is available: whatever serves may want more of it meanwhile
PUNCH_HOLE, BLOCK = 0x01 | 0x02, 4096  # FALLOC_FL_KEEP_SIZE and FALLOC_FL_PUNCH_HOLE; the size of the smallest hole
LIBC = ctypes.CDLL(None, use_errno=True)
LIBC.fallocate.argtypes = [ctypes.c_int, ctypes.c_int, ctypes.c_int64, ctypes.c_int64]


def unit(directory: str) -> str:
    """Return the unit that mounts ``directory``, emptied, or memory for ""."""
    if directory:
        path = os.path.join(directory, NAME)
        shutil.rmtree(path, ignore_errors=True)
        os.mkdir(path, mode=0o700)
        os.chmod(path, owners.PASSABLE)
        mount = {"What": path, "Type": "none", "Options": "bind"}
    else:
        size_mib = int(SHARE * (processes.available_mib() or 0))
        mount = {"What": "tmpfs", "Type": "tmpfs", "Options": f"mode=0{owners.PASSABLE:o},size={size_mib or 1}M,nosuid,nodev"}
    mount |= {"Where": WHERE, "LazyUnmount": "yes"}
    return script.unit_text({"Unit": {"Description": "Data of a rehearsal"}, "Mount": mount})


def clear(units: str) -> bool:
    """Unmount the file system and remove its content. Returns whether there was one. ``units`` is the directory of its unit."""
    path = os.path.join(units, UNIT)
    if not os.path.exists(path):
        return False
    run.program(["systemctl", "stop", UNIT])
    if match := re.search("^What=(/.*)$", files.text(path), re.M):
        shutil.rmtree(match[1], ignore_errors=True)
    os.unlink(path)
    return True


@contextlib.contextmanager
def moved(source: str, target: str) -> Iterator[None]:
    """
    While another program copies ``source`` to ``target``, free the space of what it has copied: both are in memory.

    If more were freed than was read, the copy would not match the checksum at its end, and that program would refuse it.
    """
    finished = threading.Event()

    def free_copied(handle: int) -> None:
        while not finished.wait(0.02):
            with suppress(OSError):  # it is not there yet
                copied = os.stat(target).st_size // BLOCK * BLOCK
                LIBC.fallocate(handle, PUNCH_HOLE, 0, copied)  # a disk that cannot keeps both

    with open(source, "r+b") as handle:
        helper = threading.Thread(target=free_copied, args=(handle.fileno(),))
        helper.start()
        try:
            yield
        finally:
            finished.set()
            helper.join()

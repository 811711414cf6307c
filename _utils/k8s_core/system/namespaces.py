"""Find the files of a running process on the host, also if it runs in a container or a sandboxed unit."""

import os
import re
from typing import NamedTuple

from k8s_core.errors import suppress
from k8s_core.model.util.paths import holds
from k8s_core.system import files

KERNEL = ("/dev", "/proc", "/sys")
# Kubelet, container runtime and systemd delete these together with the pod or unit.
EPHEMERAL = re.compile(r"/pods/[0-9a-f-]{32,36}/|/(sandboxes|[\w-]*containers)/[0-9a-f]{64}/|/systemd-private-|^/run/systemd/")


class Mount(NamedTuple):
    device: str
    root: str  # the mounted path within its file system; "" for all of it
    point: str  # "" for /


def table(pid: int | str = "self") -> list[Mount]:
    """Return the mounts that a process sees. Of several at one point, only the top one is returned."""

    def path(field: str) -> str:
        return re.sub(r"\\([0-7]{3})", lambda code: chr(int(code[1], 8)), field).removesuffix("//deleted").rstrip("/")

    rows = [line.split(" ") for line in files.text(f"/proc/{pid}/mountinfo").splitlines()]
    return [*{row[4]: Mount(row[2], path(row[3]), path(row[4])) for row in rows}.values()]


def host_paths(pid: int) -> dict[str, str]:
    """Return the host's path for each mount point that only this process has, if the host has a lasting path for it."""
    host, paths = table(), {}
    for mount in sorted({*table(pid)} - {*host}):
        if not mount.point or any(holds(top, mount.point) for top in KERNEL):
            continue
        sources = [source for source in host if source.device == mount.device and holds(source.root, mount.root)]
        sources.sort(key=lambda source: len(source.root), reverse=True)
        candidates = [source.point + mount.root.removeprefix(source.root) for source in sources]
        candidates = [path for path in candidates if not EPHEMERAL.search(path)]
        # The process's own spelling comes first, so that a path through a link stays as the operator knows it.
        matches = [path for path in (mount.point, *candidates) if is_same(f"/proc/{pid}/root{mount.point}", path)]
        if matches or candidates:  # nothing matches a file that was replaced on the host since
            paths[mount.point] = (matches or candidates)[0]
    return paths


def open_files(pid: int) -> dict[str, str]:
    """Return the descriptors of a process, as paths in /proc, by the paths under which the process sees their files."""
    descriptors = {}
    with suppress(OSError):
        for number in os.listdir(f"/proc/{pid}/fd"):
            with suppress(FileNotFoundError):
                descriptors[os.readlink(f"/proc/{pid}/fd/{number}")] = f"/proc/{pid}/fd/{number}"
    return descriptors


def is_same(path: str, other: str) -> bool:
    """Tell whether two paths exist and lead to the same file."""
    with suppress(OSError):
        return os.path.samefile(path, other)
    return False

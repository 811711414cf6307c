"""Find the mounts that this machine declares. A mount point is still a directory when nothing is mounted on it."""

import glob
import os
import re
import shlex

from k8s_core.errors import FormulaError
from k8s_core.model.util.paths import holds
from k8s_core.system import files, run

FSTAB, UNITS, MOUNTS = "/etc/fstab", "/etc/systemd/system/*.mount", "/proc/self/mounts"
TIMEOUT_S = 30
DISKS = ("ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs")
VOLUMES = ("/var/lib/kubelet", "/run")  # of pods, which may be on a server that is gone


def require(path: str, key: str) -> None:
    """Raise FormulaError if fstab or a mount unit puts a path on a file system that is not mounted. ``key`` declares the path."""
    real = resolve(path, key)
    mounted = {point for point, kind in _table(MOUNTS) if kind != "autofs"}
    declared = [point for point, _ in _table(FSTAB) if point.startswith("/")]
    declared += [point for unit in glob.glob(UNITS) for point in re.findall(r"^Where *= *(/.*?) *$", files.text(unit), re.M)]
    for point in sorted({*map(os.path.normpath, declared)} - {"/"}):
        # Only a point above the path is looked at: another one may be on a server that is gone.
        if (holds(point, real) or holds(point, path)) and os.path.realpath(point) not in mounted:
            raise FormulaError(
                f"{key}: {point} is not mounted, so {path} would be on the disk below it. Run `mount {shlex.quote(point)}`."
            )


def disks() -> list[str]:
    """Return the mount points of this machine's own disks."""
    points = [point for point, kind in _table(MOUNTS) if kind in DISKS and not any(holds(top, point) for top in VOLUMES)]
    return [*dict.fromkeys(["/", *points])]


def in_memory() -> set[str]:
    """Return the mount points whose files no disk has."""
    return {point for point, kind in _table(MOUNTS) if kind in ("tmpfs", "ramfs")}


def is_shared(path: str) -> bool:
    """Tell whether a path is on a file system that other machines may use too, such as NFS."""
    kinds = dict(_table(MOUNTS))

    def is_local(place: str) -> bool:
        point = max((point for point in kinds if holds(point, place)), key=len, default="/")
        return point == "/" or kinds[point] in (*DISKS, "tmpfs", "overlay")

    return not (is_local(path) and is_local(os.path.realpath(path)))  # in this order, because a server may be gone


def resolve(path: str, key: str) -> str:
    """
    Return a path without links, after starting its automount. Raises FormulaError if its file system does not respond.

    Another process asks, because only SIGKILL ends the wait for an NFS server that is gone.
    """
    script = 'stat --file-system -- "$1/." >/dev/null 2>&1; exec realpath --canonicalize-missing -- "$1"'
    try:
        return run.output(run.program(["sh", "-c", script, "sh", path], timeout_s=TIMEOUT_S)).removesuffix("\n")
    except run.ProgramError as exc:
        raise FormulaError(f"{key}: the file system of {path} does not respond: {exc.reason}.") from exc


def _table(path: str) -> list[tuple[str, str]]:
    """Return mount point and type of each line of a file in the format of fstab(5)."""
    lines = [fields for line in files.text(path).splitlines() if (fields := line.split())[1:] and not fields[0].startswith("#")]
    return [(re.sub(r"\\([0-7]{3})", lambda code: chr(int(code[1], 8)), fields[1]), "".join(fields[2:3])) for fields in lines]

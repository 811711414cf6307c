"""Mounts that this machine declares. A mount point is still a directory when nothing is mounted on it."""

import glob
import os
import re

from k8s_core.errors import FormulaError
from k8s_core.model.paths import holds
from k8s_core.system import files

FSTAB, UNITS, MOUNTS = "/etc/fstab", "/etc/systemd/system/*.mount", "/proc/self/mounts"


def require(path: str, key: str) -> None:
    """Raise FormulaError if fstab or a mount unit puts a path on a file system that is not mounted. ``key`` declares the path."""
    os.path.exists(f"{path}/.")  # starts an automount
    real = os.path.realpath(path)
    mounted = {point for point, kind in _table(MOUNTS) if kind != "autofs"}
    declared = [point for point, _ in _table(FSTAB) if point.startswith("/")]
    declared += [point for unit in glob.glob(UNITS) for point in re.findall(r"^Where *= *(/.*?) *$", files.text(unit), re.M)]
    for point in sorted(map(os.path.realpath, declared)):
        if point != "/" and holds(point, real) and point not in mounted:
            raise FormulaError(f"{key}: {point} is not mounted, so {path} would be on the disk below it. Run `mount {point}`.")


def _table(path: str) -> list[tuple[str, str]]:
    """Return mount point and type of each line of a file in the format of fstab(5)."""
    lines = [fields for line in files.text(path).splitlines() if (fields := line.split())[1:] and not fields[0].startswith("#")]
    return [(re.sub(r"\\([0-7]{3})", lambda code: chr(int(code[1], 8)), fields[1]), "".join(fields[2:3])) for fields in lines]

"""A directory with backups, on the master or on a controller."""

import os
import shutil
from typing import Any

from k8s_core.errors import FormulaError, suppress
from k8s_core.model import backup
from k8s_core.system import files

MAX_NOTE_BYTES = 4096


def scan(directory: str) -> dict[str, Any]:
    """Return ``sizes`` and ``notes`` as ``model.backup.copies`` takes them."""
    sizes = {}
    for name in filter(backup.is_ours, os.listdir(directory) if os.path.isdir(directory) else ()):
        with suppress(FileNotFoundError):  # it has just expired
            sizes[name] = os.path.getsize(os.path.join(directory, name))
    small = [name for name, size in sizes.items() if name.endswith((backup.INDEX, backup.PROOF)) and size < MAX_NOTE_BYTES]
    return {"sizes": sizes, "notes": {name: files.text(os.path.join(directory, name)) for name in small}}


def require_room(directory: str, needed: int, purpose: str) -> None:
    """Raise FormulaError unless ``needed`` bytes and a reserve fit on the disk of a directory."""
    free = shutil.disk_usage(directory).free
    if free < needed + backup.RESERVE:
        raise FormulaError(
            f"{directory} has {backup.size(free)} free, and {purpose} needs {backup.size(needed + backup.RESERVE)}. "
            "Free disk space there, and run this again."
        )

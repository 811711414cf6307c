"""
Previous versions of irreplaceable files, in ``kept/STAMP/`` of the directory of certificates (STAMP is the time in UTC).

Each is under its old path. Only the operator deletes one; of the operator's kubeconfig the latest versions stay. ``directory`` is
the directory of certificates everywhere.
"""

import contextlib
import datetime
import fcntl
import glob
import os
from collections.abc import Iterator

from k8s_core.errors import FormulaError
from k8s_core.system import files
from k8s_core.system.pki import tree

KEPT = "kept"


def keep(directory: str, path: str, name: str | None = None, stamp: str | None = None, most: int | None = None) -> str:
    """
    Archive the file at ``path`` before it is replaced or removed, and return where. The same content is not archived twice.

    ``name`` defaults to its path below ``directory``. A common ``stamp`` keeps what one run replaces together. With ``most``,
    only so many of the latest versions stay.
    """
    name, text = name or os.path.relpath(path, directory), read(path)
    for known in listed(directory, name):
        if known != path and read(known) == text:
            return known
    stamp = stamp or now()
    for number in range(1, 1000):
        target = os.path.join(directory, KEPT, stamp if number == 1 else f"{stamp}-{number}", name)
        if not os.path.exists(target):
            break
    os.stat(directory)  # it is not made, as it may only be unmounted
    files.create(target, text)
    for old in listed(directory, name)[most:] if most else ():
        os.unlink(old)
    return target


def now() -> str:
    """Return this moment in the form that the names below ``kept/`` have."""
    return datetime.datetime.now(datetime.timezone.utc).strftime("%Y%m%dT%H%M%SZ")


def listed(directory: str, name: str = "**") -> list[str]:
    """Return the paths of what is kept, the latest first: of one file (``name``, its path below the directory), or of all."""
    pattern = os.path.join(glob.escape(os.path.join(directory, KEPT)), "*", name if name == "**" else glob.escape(name))
    return sorted((path for path in glob.glob(pattern, recursive=True) if os.path.isfile(path)), reverse=True)


def sweep(directory: str) -> int:
    """Remove the temporary files of interrupted writes, and return their number. The caller must hold ``locked``."""
    present = tree.own_files(directory)
    nested = tuple(path.removesuffix(".lock") for path in present if path.endswith("/.lock"))  # other clusters may be writing
    paths = [path for path in present if os.path.basename(path).startswith(files.SCRATCH) and not path.startswith(nested)]
    for path in paths:
        os.unlink(os.path.join(directory, path))
    return len(paths)


@contextlib.contextmanager
def locked(directory: str) -> Iterator[None]:
    """Keep other runs from changing the files of the directory. Nothing is locked if it does not exist yet."""
    if not os.path.isdir(directory):
        yield
        return
    with open(os.path.join(directory, ".lock"), "ab", opener=files.private) as handle:
        fcntl.flock(handle, fcntl.LOCK_EX)
        yield


def read(path: str) -> str:
    try:
        with open(path, **files.EXACTLY) as handle:
            return str(handle.read())
    except OSError as exc:
        raise FormulaError(f"{path}: {exc.strerror}") from exc

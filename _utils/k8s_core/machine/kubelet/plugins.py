"""
The standard CNI plugins, where pod networks expect them. They are copies of the distribution's, as the pods that install a
network see only that directory. A copy follows its package until something else replaces it.
"""

import filecmp
import glob
import json
import os
import shutil

from k8s_core.errors import FormulaError
from k8s_core.machine.kubelet import layout
from k8s_core.system import files

PACKAGED, DIRECTORY = "/usr/lib/cni", "/opt/cni/bin"
NEEDED = ("bridge", "host-local", "loopback", "portmap")  # by containerd and Flannel
RECORD = f"{layout.HOME}/plugins.json"  # by name, the size and time of each file that was copied. A copy keeps both
PREVIOUS = ".previous"  # below DIRECTORY: the copies that an update has replaced, until it has passed its gate


def missing() -> list[str]:
    return [name for name in NEEDED if not os.path.exists(f"{DIRECTORY}/{name}")]


def is_due() -> bool:
    """Tell whether ``install`` has work to do. Release 1.1 kept no record of its copies."""
    is_unrecorded = os.path.exists(layout.OWN_RUNTIME) and not os.path.exists(RECORD)
    return bool(is_unrecorded or missing())


def untrusted() -> str:
    """Return an error if another account could replace the plugins, which the runtime runs as root."""
    return files.untrusted(DIRECTORY)


def lacking() -> list[str]:
    """Return the packaged plugins to add: all that a machine lacks, if it lacks a needed one."""
    return [name for name in _packaged() if not _stamp(f"{DIRECTORY}/{name}")] if missing() else []


def install() -> list[str]:
    """Add the lacking plugins, and return their names. Raises FormulaError and OSError."""
    _require_trust()
    names = lacking()
    _copy(names)
    return names


def has_update() -> bool:
    """Tell whether the package has changed, or an update waits for ``conclude``."""
    return bool(_outdated() or os.path.isdir(f"{DIRECTORY}/{PREVIOUS}")) and not untrusted()


def update() -> None:
    """Replace the outdated copies, and keep them for ``conclude``. Raises FormulaError and OSError."""
    _require_trust()
    names = _outdated()
    os.makedirs(f"{DIRECTORY}/{PREVIOUS}", mode=0o700, exist_ok=True)
    for name in names:
        if not os.path.exists(f"{DIRECTORY}/{PREVIOUS}/{name}"):  # after an interruption, that is the one which has worked
            os.link(f"{DIRECTORY}/{name}", f"{DIRECTORY}/{PREVIOUS}/{name}")
    files.flush([DIRECTORY])
    _copy(names)


def conclude(has_failed: bool) -> None:
    """Keep an update, or put the previous copies back."""
    record = files.load(RECORD)
    for path in glob.glob(f"{DIRECTORY}/{PREVIOUS}/*") if has_failed else ():
        name = os.path.basename(path)
        if _stamp(f"{DIRECTORY}/{name}") in record.get(name, ()):
            files.move(path, f"{DIRECTORY}/{name}")
    shutil.rmtree(f"{DIRECTORY}/{PREVIOUS}", ignore_errors=True)


def _require_trust() -> None:
    if error := untrusted():
        raise FormulaError(error)


def _outdated() -> list[str]:
    record, stamps = files.load(RECORD), {name: _stamp(f"{DIRECTORY}/{name}") for name in _packaged()}
    return [name for name, stamp in stamps.items() if stamp in record.get(name, ()) and stamp != _stamp(f"{PACKAGED}/{name}")]


def _copy(names: list[str]) -> None:
    """Copy plugins, each by one rename. The record also gets those that are equal to the packaged ones already."""
    record = files.load(RECORD)
    for name in _packaged():
        paths = f"{PACKAGED}/{name}", f"{DIRECTORY}/{name}"
        is_same = name not in names and (os.path.isfile(paths[1]) and not os.path.islink(paths[1]) and filecmp.cmp(*paths))
        if is_same:
            shutil.copystat(*paths)
        if is_same or name in names:  # with each version that an interruption or a rollback can leave
            record[name] = [stamp for stamp in map(_stamp, (*paths, f"{DIRECTORY}/{PREVIOUS}/{name}")) if stamp]
    for directory in (layout.HOME, DIRECTORY):
        os.makedirs(directory, exist_ok=True)
    files.write(RECORD, json.dumps(record))
    for name in sorted(names, key=lambda name: name in NEEDED):  # so that an interruption leaves one of these missing
        files.move(shutil.copy2(f"{PACKAGED}/{name}", f"{DIRECTORY}/{files.SCRATCH}plugin"), f"{DIRECTORY}/{name}")


def _packaged() -> list[str]:
    return sorted(os.path.basename(path) for path in glob.glob(f"{PACKAGED}/*") if os.path.isfile(path))


def _stamp(path: str) -> str:
    return f"{os.path.getsize(path)} {int(os.path.getmtime(path))}" if os.path.exists(path) else ""

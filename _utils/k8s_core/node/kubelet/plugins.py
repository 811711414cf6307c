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
from k8s_core.node.kubelet import layout
from k8s_core.system import files

PACKAGED, DIRECTORY = "/usr/lib/cni", "/opt/cni/bin"
NEEDED = ("bridge", "host-local", "loopback", "portmap")  # by containerd and Flannel
RECORD = f"{layout.HOME}/plugins.json"  # by name, the size and time of each file that was copied. A copy keeps both


def missing() -> list[str]:
    return [name for name in NEEDED if not os.path.exists(f"{DIRECTORY}/{name}")]


def is_due() -> bool:
    """Tell whether ``install`` has work to do. Release 1.1 kept no record of its copies."""
    is_unrecorded = os.path.exists(layout.OWN_RUNTIME) and not os.path.exists(RECORD)
    return bool(is_unrecorded or missing() or outdated())


def untrusted() -> str:
    """Return an error if another account could replace the plugins, which the runtime runs as root."""
    return files.untrusted(DIRECTORY)


def outdated() -> list[str]:
    """Return the packaged plugins to copy: all that a machine lacks if it lacks a needed one, and those with an update."""
    record, is_incomplete = files.load(RECORD), bool(missing())
    stamps = {name: _stamp(f"{DIRECTORY}/{name}") for name in _packaged()}
    return [
        name
        for name, stamp in stamps.items()
        if (stamp in record.get(name, ()) and stamp != _stamp(f"{PACKAGED}/{name}")) or (is_incomplete and not stamp)
    ]


def install() -> list[str]:
    """Copy the outdated plugins, each by one rename, and return their names. Raises FormulaError and OSError."""
    if error := untrusted():
        raise FormulaError(error)
    names, record = outdated(), files.load(RECORD)
    for name in _packaged():
        paths = f"{PACKAGED}/{name}", f"{DIRECTORY}/{name}"
        is_same = name not in names and (os.path.isfile(paths[1]) and not os.path.islink(paths[1]) and filecmp.cmp(*paths))
        if is_same:
            shutil.copystat(*paths)
        if is_same or name in names:
            record[name] = [stamp for stamp in map(_stamp, paths) if stamp]  # both, in case this is interrupted
    for directory in (layout.HOME, DIRECTORY):
        os.makedirs(directory, exist_ok=True)
    files.write(RECORD, json.dumps(record))
    for name in sorted(names, key=lambda name: name in NEEDED):  # so that an interruption leaves one of these missing
        files.move(shutil.copy2(f"{PACKAGED}/{name}", f"{DIRECTORY}/{files.SCRATCH}plugin"), f"{DIRECTORY}/{name}")
    return names


def _packaged() -> list[str]:
    return sorted(os.path.basename(path) for path in glob.glob(f"{PACKAGED}/*") if os.path.isfile(path))


def _stamp(path: str) -> str:
    return f"{os.path.getsize(path)} {int(os.path.getmtime(path))}" if os.path.exists(path) else ""

"""
Keep the past of a cluster's encryption keys: which have stopped encrypting, which an evicted machine had, and their successors.

The file is in the directory of certificates, so backups carry it. It has no secrets.
"""

import glob
import json
import os
from collections.abc import Collection, Iterable
from dataclasses import asdict, dataclass, field

from k8s_core.errors import FormulaError
from k8s_core.model.config.types import Pki
from k8s_core.model.etcd.bootstrap import Mark
from k8s_core.model.keys import succession
from k8s_core.model.keys.pairs import SERVICE_ACCOUNT
from k8s_core.model.keys.succession import Handout, Successor
from k8s_core.system import files
from k8s_core.system.pki import fingerprints

FILE = "encryption.json"


@dataclass
class History:
    """Holds the content of the file."""

    former: list[str] = field(default_factory=list)  # fingerprints, so that a copy under another name is recognized
    exposed: dict[str, list[str]] = field(default_factory=dict)  # the evicted machines that had a key, by its name
    successors: dict[str, Successor] = field(default_factory=dict)  # recorded once no API server has the replaced key
    is_replacing: bool = False  # a rotation to successors has begun, and not ended


def read(directory: str) -> History:
    """Return the history in a directory of certificates. Raises FormulaError if it is damaged."""
    path = os.path.join(directory, FILE)
    return parsed(files.text(path), path)


def parsed(text: str, path: str) -> History:
    try:
        return History(**json.loads(text or "{}"))
    except (ValueError, TypeError):
        raise FormulaError(f"{path} is damaged. Restore it from the newest backup: it says which key encrypts.") from None


def write(directory: str, history: History) -> None:
    if history != read(directory):
        files.write(os.path.join(directory, FILE), json.dumps(asdict(history), indent=1) + "\n")


def marked(directory: str, mark: Mark) -> Mark:
    """Return a cluster mark with what the controllers need to know of the history."""
    history = read(directory)
    handout: Handout = {"successors": history.successors, "former": history.former}
    return {**mark, succession.IN_MARK: handout} if any(handout.values()) else mark


def fingerprints_of(pki: Pki, names: Iterable[str]) -> list[str]:
    """Return the fingerprints of those of some keys that the master has."""
    return sorted({fingerprints.of_secret(files.stored_text(path)) for name in names for path in paths(pki, name)})


def is_former(pki: Pki, name: str, writing: Collection[str]) -> bool:
    """
    Tell whether a key was given up for one of those that are ``writing`` now, or an evicted machine had it.

    Releases up to 1.3.0 kept no history. So a key that the master has generated before one that is writing counts, too.
    """
    history = read(pki["directory"])
    if name in writing:
        return False
    if name in history.exposed or {*fingerprints_of(pki, [name])} & {*history.former, *fingerprints_of(pki, history.exposed)}:
        return True
    times = {key: os.path.getmtime(path) for key in (name, *writing) for path in paths(pki, key)}
    return pki["encryption"]["managed"] and name in times and times[name] < max(times.values())


def generated(pki: Pki) -> list[str]:
    """Return the names of the encryption keys that the master has generated or adopted."""
    names = glob.glob("*", root_dir=os.path.join(pki["directory"], "shared"))
    return sorted(name for name in names if not name.startswith(f"{SERVICE_ACCOUNT}."))


def paths(pki: Pki, name: str) -> list[str]:
    """Return the master's files of a key. It may have been generated or brought, whatever the pillar says now."""
    root, file = glob.escape(pki["directory"]), glob.escape(pki["files"].get(name, name))
    patterns = (f"{root}/shared/{glob.escape(name)}", f"{root}/brought/{file}", f"{root}/brought/*/{file}")
    return [path for pattern in patterns for path in sorted(glob.glob(pattern))]

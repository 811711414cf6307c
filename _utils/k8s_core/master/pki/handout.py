"""
This module stores the deployed configuration: the master's own, and each controller's in its host directory.

A controller has its own record of what it runs. It needs the master's copy for the list of machines, and after a reinstallation.
"""

import contextlib
import os
from collections.abc import Iterator, Mapping

from k8s_core.errors import suppress
from k8s_core.master.minions import deployment
from k8s_core.master.pki import links
from k8s_core.model.config import pillar_copy
from k8s_core.model.config.pillar_copy import FILE, SHARE, PillarCopy
from k8s_core.model.config.types import Pki
from k8s_core.system import files
from k8s_core.system.pki import tree


def read(pki: Pki, minion: str) -> PillarCopy | None:
    """Return the copy in a controller's host directory; None if it is missing or damaged."""
    with suppress(ValueError, LookupError, TypeError):
        return pillar_copy.stored(pillar_copy.loads(files.text(_path(pki, minion)) or "{}"))
    return None


def store(pki: Pki, own: PillarCopy, controllers: Mapping[str, PillarCopy]) -> list[str]:
    """Store the configuration, and take it from former controllers. Returns the minions whose pillar has changed."""
    changed = [minion for minion, copy in controllers.items() if _hand_out(pki, minion, copy)]
    _write(os.path.join(pki["directory"], deployment.FILE), own)
    former = [minion for minion in tree.holders(pki["directory"], f"{SHARE}/{FILE}") if minion not in controllers]
    for minion in former:
        _take_back(pki, minion)
    return [*changed, *former]


def withdraw(pki: Pki) -> None:
    """Delete the configuration of a cluster that the formula no longer runs."""
    files.remove(os.path.join(pki["directory"], deployment.FILE))
    for minion in tree.holders(pki["directory"], f"{SHARE}/{FILE}"):
        _take_back(pki, minion)


@contextlib.contextmanager
def lent(pki: Pki, copies: Mapping[str, PillarCopy]) -> Iterator[None]:
    """Hand copies to machines that are no controllers yet. They keep them only if they have become controllers at the end."""
    try:
        for minion, copy in copies.items():
            _hand_out(pki, minion, copy)
        yield
    finally:
        deployed = deployment.read(pki["directory"])
        for minion in copies.keys() - {*(deployed.declared["controllers"] if deployed else ())}:
            _take_back(pki, minion)


def is_stored(path: str) -> bool:
    """Tell whether a path below ``pki:directory`` is one of these files."""
    return path == deployment.FILE or path.endswith(f"/{SHARE}/{FILE}")


def _hand_out(pki: Pki, minion: str, copy: PillarCopy) -> bool:
    directory = os.path.dirname(_path(pki, minion))
    for _, link in links.lacking(pki, [directory]):
        link()
    files.make_directories(directory)
    return _write(_path(pki, minion), copy)


def _take_back(pki: Pki, minion: str) -> None:
    directory = os.path.dirname(_path(pki, minion))
    files.remove(_path(pki, minion))
    files.remove_empty(directory, os.path.dirname(directory))


def _write(path: str, copy: PillarCopy) -> bool:
    if is_changed := files.text(path) != (text := pillar_copy.dumps(copy)):
        files.write(path, text)
    return is_changed


def _path(pki: Pki, minion: str) -> str:
    return os.path.join(pki["directory"], tree.HOSTS, minion, SHARE, FILE)

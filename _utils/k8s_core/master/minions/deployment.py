"""
This module finds the deployed configuration of a cluster on the master.

It is stored with the cluster's keys, because it has secrets. An index in the master's cache directory leads there without the
pillar, which may not render. Without the index, the pillar or the default names the directory.
"""

import glob
import json
import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from k8s_core.errors import FormulaError
from k8s_core.model.config import pillar_copy
from k8s_core.model.config.pillar_copy import Edit, Path, PillarCopy
from k8s_core.model.config.schema import PILLAR
from k8s_core.system import files

FILE = "deployed.json"  # in ``pki:directory``
UNNAMED = "-"  # in the index; no cluster's name begins so


@dataclass
class Basis:
    """Describes the configuration that a run works from."""

    copy: PillarCopy | None = None  # the master's, without the overrides of this run
    deployed: PillarCopy | None = None  # as the master has stored it
    is_assumed: bool = False  # none is stored, so ``copy`` is derived from the pillar
    is_guessed: bool = False  # and the pillar is invalid, so ``copy`` is good only for replacing certificates
    edits: list[Edit] = field(default_factory=list)  # the keys that the command needs from the pillar
    taken: list[Path] = field(default_factory=list)  # those of them that differ from the deployed ones
    pillars: dict[str, Mapping[str, Any]] = field(default_factory=dict)  # in a deploy: those that the controllers have pinned
    manifests: dict[str, str] = field(default_factory=dict)  # in a deploy: the SHA-256 of each file, by its entry in ``objects``
    recorded: list[str] = field(default_factory=list)  # the keys that this run has put into force

    def sets(self, key: Path) -> bool:
        """Tell whether the command brings all controllers to its value of a key, which may be the deployed one."""
        return any(tuple(edit["path"]) == key for edit in self.edits)


def read(directory: str) -> PillarCopy | None:
    """Return the configuration in a ``pki:directory``; None if there is none. Raises FormulaError if it cannot be read."""
    if not os.path.lexists(path := os.path.join(directory, FILE)):
        return None
    try:
        with open(path, encoding="utf-8") as file:
            copy = pillar_copy.stored(pillar_copy.loads(file.read()))
    except OSError as exc:
        raise FormulaError(f"Cannot read the deployed configuration: {files.explain(exc)}") from exc
    except (ValueError, LookupError, TypeError):
        raise FormulaError(f"{path} is damaged. Delete it. The next deploy stores the configuration again.") from None
    if copy.declared.get("pki", {}).get("directory", copy.present_defaults["pki"]["directory"]) == directory:
        return copy
    return copy.edited([{"path": [PILLAR, "pki", "directory"], "value": directory}])  # the directory was moved


def indexed(opts: Mapping[str, Any]) -> dict[str, str]:
    """Return the ``pki:directory`` of each cluster that this master has deployed, by its name; "" for a cluster without one."""
    directories = {
        os.path.basename(path): files.load(path).get("directory") for path in glob.glob(f"{glob.escape(_index(opts))}/*")
    }
    return {
        "" if name == UNNAMED else name: directory
        for name, directory in sorted(directories.items())
        if directory and os.path.lexists(os.path.join(directory, FILE))
    }


def index(opts: Mapping[str, Any], name: str, directory: str) -> None:
    """Note where a cluster's configuration is, and forget the name that the cluster had before. Raises OSError."""
    known = indexed(opts)
    if known.get(name) != directory:
        files.create(os.path.join(_index(opts), name or UNNAMED), json.dumps({"directory": directory}) + "\n")
    for former in (other for other in known if other != name and known[other] == directory):
        files.remove(os.path.join(_index(opts), former or UNNAMED))


def _index(opts: Mapping[str, Any]) -> str:
    return os.path.join(opts["cachedir"], PILLAR, ".deployed")

"""Stores the master's notes on each node, as one file per node in nodes.d, beside the run lock."""

import json
import os
from typing import cast

from k8s_core.errors import suppress
from k8s_core.model.nodes import node_reports, trial
from k8s_core.model.nodes.inventory import Notes
from k8s_core.system import files

DIRECTORY = "nodes.d"


def empty() -> Notes:
    return {
        "server": "",
        "credentials": {},
        "digest": "",
        "trial": None,
        "rollback": {"change": "", "error": "", "has_killed": False},
        "aside": {},
    }


def exist(record_dir: str) -> bool:
    directory = os.path.join(record_dir, DIRECTORY)
    return os.path.isdir(directory) and bool(os.listdir(directory))


def load(record_dir: str, name: str) -> Notes:
    """Read a node's notes. A key that an earlier release did not write gets its default."""
    stored = {**empty(), **files.load(_path(record_dir, name))}
    if "trials" in stored:  # as release 1.2 wrote them
        with suppress(AttributeError, KeyError, TypeError):
            stored |= {"trial": trial.migrated(stored.pop("trials"))}
    return cast(Notes, stored) if node_reports.has_type(stored, Notes) else empty()


def save(record_dir: str, name: str, notes: Notes) -> None:
    """Write a node's notes, or remove them if they are empty. Raises OSError."""
    if notes == empty():
        files.remove(_path(record_dir, name))
    else:
        files.create(_path(record_dir, name), json.dumps(notes) + "\n")


def _path(record_dir: str, name: str) -> str:
    return os.path.join(record_dir, DIRECTORY, name)

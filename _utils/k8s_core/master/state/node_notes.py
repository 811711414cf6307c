"""Stores the master's notes on each node, as one file per node in nodes.d, beside the run lock."""

import json
import os
from typing import Any, cast

from k8s_core.errors import suppress
from k8s_core.model.nodes import debts, node_reports, trial
from k8s_core.model.nodes.inventory import Notes
from k8s_core.system import files

DIRECTORY = "nodes.d"


def empty() -> Notes:
    return {
        "server": "",
        "credentials": {},
        "digest": "",
        "trial": None,
        "rollback": {"change": "", "error": "", "has_killed": False, "delay_s": 0, "subjects": []},
        "debts": {},
        "aside": {},
    }


def exist(record_dir: str) -> bool:
    directory = os.path.join(record_dir, DIRECTORY)
    return os.path.isdir(directory) and bool(os.listdir(directory))


def load(record_dir: str, name: str) -> Notes:
    """Read a node's notes. A key that an earlier release did not write gets its default."""
    stored = {**empty(), **files.load(_path(record_dir, name))}
    with suppress(AttributeError, KeyError, TypeError):  # damaged notes count as none
        _migrate(stored)
    return cast(Notes, stored) if node_reports.has_type(stored, Notes) else empty()


def _migrate(stored: dict[str, Any]) -> None:
    """Give the notes of an earlier release today's form."""
    stored["rollback"] = {**empty()["rollback"], **stored["rollback"]}
    if "trials" in stored:  # release 1.2
        stored["trial"] = trial.migrated(stored.pop("trials"))
    elif stored["trial"] and "cordons" in stored["trial"]:  # release 1.3
        stored["trial"]["is_held"] = bool(stored["trial"].pop("cordons"))
    else:
        return
    if stored["trial"] and stored["trial"]["is_drained"]:
        stored["debts"] = debts.of_baseline(stored["trial"]["baseline"])


def save(record_dir: str, name: str, notes: Notes) -> None:
    """Write a node's notes, or remove them if they are empty. Raises OSError."""
    path = _path(record_dir, name)
    if notes == empty():
        files.remove(path)
    elif os.path.exists(path):  # reading the directory for each change would make a roll's time quadratic
        files.replace(path, json.dumps(notes) + "\n")
    else:
        files.create(path, json.dumps(notes) + "\n")


def _path(record_dir: str, name: str) -> str:
    return os.path.join(record_dir, DIRECTORY, name)

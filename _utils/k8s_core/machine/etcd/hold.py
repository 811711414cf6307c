"""Keep the note of a restore on this controller. It says how far the restore is, and blocks all other changes meanwhile."""

import json
import os
from typing import Any, cast

from k8s_core.errors import FormulaError
from k8s_core.machine.clients import etcdctl
from k8s_core.machine.generation import owners
from k8s_core.model.backups import restore
from k8s_core.model.config.types import Component, Components
from k8s_core.system import files

NOTE = "restore.json"
DISARM_S = 30  # members that have just started may be slow


def last_note(components: Components) -> restore.RestoreNote:
    """Return the progress of the last restore on this controller, for the master."""
    progress = files.load(os.path.join(components["etcd"]["home"], NOTE)) if "etcd" in components else {}
    return cast(restore.RestoreNote, {key: value for key, value in progress.items() if key != "backup"})


def refuse_if_held(components: Components) -> None:
    """Raise FormulaError while only a restore may start this controller's components, or move its data."""
    if error := restore.refusal(last_note(components)):
        raise FormulaError(error)


def noted(etcd: Component, name: str) -> restore.RestoreNote:
    """Return the progress of a restore here: ``step`` (ready, aside, in; missing before), and other recorded facts."""
    progress = files.load(os.path.join(etcd["home"], NOTE))
    return cast(restore.RestoreNote, progress) if progress.get("name") == name else {"name": name}


def note(etcd: Component, name: str, **facts: Any) -> restore.RestoreNote:
    """Record the progress of a restore (see ``noted``), and return all that is recorded."""
    progress = cast(restore.RestoreNote, {**noted(etcd, name), **facts})
    owners.make(etcd["home"], f"{owners.PASSABLE:04o}")
    files.write(os.path.join(etcd["home"], NOTE), json.dumps(progress, sort_keys=True) + "\n")
    return progress


def may_have_alarms(etcd: Component) -> bool:
    """Tell whether the member has not served since a restore. Its alarms are then those of the snapshot."""
    return bool(files.load(os.path.join(etcd["home"], NOTE)).get("alarms"))


def disarm(etcd: Component) -> None:
    etcdctl.ask(etcd, ["alarm", "disarm"], etcdctl.environment(etcd), timeout_s=DISARM_S)


def note_served(etcd: Component) -> None:
    """Record that later alarms are the member's own."""
    if may_have_alarms(etcd):
        note(etcd, files.load(os.path.join(etcd["home"], NOTE))["name"], alarms=False)

"""
Stores the plan of a restore, and builds the messages about it.

The plan is restore.json in ``backups:sets``. The snapshot and, for a new master, the keys are staged beside it. A preview writes
the plan, with a name that the operator passes as ``confirm``.
"""

import glob
import json
import os
import time
from collections.abc import Mapping
from typing import Any, Final, Literal, cast

from k8s_core.model.backups.restore import RestoreRehearsal
from k8s_core.model.runs import operation, request
from k8s_core.model.runs.request import Request
from k8s_core.model.util import clock, messages
from k8s_core.system import files

PLAN = "restore.json"
MAX_KINDS = 6  # in a message
ASKED: Final = "asked"
BEGUN: Final = "begun"
DONE: Final = "done"


class RestorePlan(RestoreRehearsal, total=False):
    """Holds the content of restore.json. Earlier releases wrote fewer fields."""

    name: str  # also the token that confirms the restore
    state: Literal["asked", "begun", "done"]
    source: dict[str, str]
    controllers: dict[str, str]
    at: float  # the time of the preview
    preview: str  # the command that repeats the preview
    adopts: bool  # the master imports the keys of the backup

    # The snapshot
    path: str
    taken: str
    size: int
    revision: int
    totalKey: int

    # Its rehearsal
    node: str  # the controller that rehearsed it

    # The progress
    bump: int
    committed: bool  # a quorum has the restored data
    abandoned: bool
    away_s: float | None
    ended: float


def plan(directory: str) -> RestorePlan:
    """Return the plan of the last restore; {} without one."""
    return cast(RestorePlan, files.load(os.path.join(directory, PLAN)))


def write(directory: str, restore: RestorePlan) -> None:
    files.write(os.path.join(directory, PLAN), json.dumps(restore, indent=1, sort_keys=True) + "\n")


def remove(directory: str) -> None:
    files.remove(os.path.join(directory, PLAN))
    clear(directory)


def clear(directory: str) -> None:
    """Remove all staged files, except those of a restore that has begun or can still be confirmed."""
    restore = plan(directory)
    is_confirmable = restore.get("state") == ASKED and operation.is_fresh(restore["at"], time.time())
    is_needed = is_confirmable or restore.get("state") == BEGUN
    needed = {snapshot_path(directory, restore["name"]), keys_path(directory, restore["name"])} if is_needed else set()
    for path in {*glob.glob(os.path.join(glob.escape(directory), "restore-????????T??????Z.*"))} - needed:
        files.remove_tree(path)


def new_name(directory: str) -> str:
    """Return a name for a new restore: the current time, or the next second if the last restore has that name."""
    now, last = time.time(), plan(directory).get("name")
    names = (clock.compact(moment) for moment in (now, now + 1))
    return next(name for name in names if name != last)


def snapshot_path(directory: str, name: str) -> str:
    return os.path.join(directory, f"restore-{name}.db.gz")


def has_staged_keys(directory: str, name: str | None) -> bool:
    """Tell whether a restore has keys that the master has not completely imported yet."""
    return bool(name and os.path.isdir(keys_path(directory, name)))


def keys_path(directory: str, name: str) -> str:
    return os.path.join(directory, f"restore-{name}.pki")


def command(wanted: Request, source: Mapping[str, str], confirm: str = "") -> str:
    """Return the command that previews a restore, or confirms it."""
    words = [source["file"]] if "file" in source else []
    keywords = {key: value for key, value in source.items() if key != "file"}
    return request.command(wanted, "restore", *words, **keywords, confirm=confirm)


def refusal(
    restore: RestorePlan, wanted: Request, source: Mapping[str, str], confirm: str, controllers: Mapping[str, str]
) -> str:
    """
    Return why this confirmation of a restore is refused, or "".

    For a restore that has begun, expiry is not checked here, because it depends on the state of the controllers.
    """
    preview = f"Preview it first.\n  Next: {restore.get('preview') or command(wanted, source)}"
    if restore.get("state") == BEGUN:
        if restore.get("abandoned") or restore.get("controllers", controllers) != controllers:
            return f"The restore {restore['name']} cannot be continued.\n  Next: {request.command(wanted, 'abandon', 'restore')}"
        return "" if (restore["name"], restore["source"]) == (confirm, source) else unfinished(restore, wanted)
    if restore.get("name") != confirm or restore["source"] != source:
        reason = "belongs to another source" if restore.get("name") == confirm else "is not the token of the last preview"
        return f"confirm={confirm} {reason}. Preview it first.\n  Next: {command(wanted, source)}"
    if restore["state"] == ASKED and not operation.is_fresh(restore["at"], time.time()):
        return f"confirm={confirm} is older than an hour, and the cluster has changed since. {preview}"
    if restore["state"] == ASKED and restore.get("controllers", controllers) != controllers:
        return f"kubernetes_controller:controllers has changed since the preview. {preview}"
    return ""


def unfinished(restore: RestorePlan, wanted: Request) -> str:
    """Return the error that names an unfinished restore and the command that continues it."""
    resume = command(wanted, restore["source"], restore["name"])
    return f"The restore {restore['name']} has begun and is not complete.\n  Next: {resume}"


def question(restore: RestorePlan, wanted: Request, controllers: Mapping[str, str], notes: list[str]) -> str:
    """Return the text of the preview, which ends with the command that confirms the restore."""
    tried = "was not tried, as no controller has all components live at its declared address"
    if restore.get("untried"):
        tried = f"could not be tried on {restore['node']} ({restore['untried'].rstrip('.')})"
    elif restore.get("node"):
        tried = f"passed its rehearsal on {restore['node']} in {restore['seconds']} s"
    differing = restore.get("differing")
    unknown = "The difference from the current data is not known: etcd does not respond, or has no data."
    lines = [
        f"The snapshot ({restore['taken']}; revision {restore['revision']}, {restore['totalKey']} keys) {tried}.",
        unknown if differing is None else describe_differences(differing),
        *notes,
        f"A restore stops the control plane on {', '.join(controllers)} for about a minute, and moves the current data aside.",
        f"  To restore: {command(wanted, restore['source'], restore['name'])}",
    ]
    return "\n".join(lines)


def describe_differences(differing: dict[str, Any]) -> str:
    """Describe what a restore would do to the cluster's objects, from the comparison that a controller made."""
    verbs = {"lost": "would be lost", "back": "would come back", "former": "would be reverted"}
    parts = [
        f"{sum(differing[way].values())} {verb} ({_by_kind(differing[way])})" for way, verb in verbs.items() if differing[way]
    ]
    if not parts:
        return "The snapshot has the same objects as the cluster."
    text = f"Of the cluster's objects, {'; '.join(parts)}."
    if names := differing["names"]:
        text += f"\nThese would be lost: {messages.some(names, len(names), sum(differing['lost'].values()))}."
    return text


def _by_kind(counts: dict[str, int]) -> str:
    ranked = sorted(counts.items(), key=lambda item: -item[1])
    more = sum(number for _, number in ranked[MAX_KINDS:])
    parts = [f"{kind} {number}" for kind, number in ranked[:MAX_KINDS]]
    if more:
        parts.append(f"{more} of other kinds")
    return ", ".join(parts)


def ended(restore: RestorePlan, wanted: Request, earlier: bool = False) -> str:
    """Return the final message of a restore, once all members have the data. With ``earlier``, a previous run restored it."""
    undo = f"The previous data are kept.\n  To undo the restore: {command(wanted, {'former': restore['name']})}"
    if earlier:
        moment = clock.timestamp(restore["ended"])
        return f"An earlier run restored the snapshot at {moment}, so this one did not repeat it. {undo}"
    downtime = f" No API server served for {restore['away_s']} s." if restore.get("away_s") else ""
    return f"All members of etcd have the data of the snapshot.{downtime} {undo}"


def away_s(stopped: list[float | None], ready: list[float | None]) -> float | None:
    """Return the API's downtime in seconds, from the times at which each API server stopped and became ready again."""
    if not any(stopped) or not any(ready):
        return None
    return round(min(filter(None, ready)) - max(filter(None, stopped)), 1)

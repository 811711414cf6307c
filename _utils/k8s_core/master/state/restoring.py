"""
The plan of a restore, restore.json in ``backups:sets``, and what is staged beside it: the snapshot, and a new master's keys.

A preview writes it, with a name that the operator repeats as ``confirm``.
"""

import glob
import json
import os
import shutil
import time
from collections.abc import Mapping
from typing import Any, Final, Literal, TypedDict, cast

from k8s_core.model import clock, operation, request
from k8s_core.model.request import Request
from k8s_core.system import files

PLAN = "restore.json"
ASKED: Final = "asked"
BEGUN: Final = "begun"
DONE: Final = "done"


class Plan(TypedDict, total=False):
    """The content of restore.json. Earlier releases wrote fewer fields."""

    name: str  # which confirms it
    state: Literal["asked", "begun", "done"]
    source: dict[str, str]
    controllers: dict[str, str]
    at: float  # the time of the preview
    preview: str  # the command that repeats the preview
    adopts: bool  # the master takes the keys of the backup

    # The snapshot
    path: str
    taken: str
    size: int
    revision: int
    totalKey: int

    # Its rehearsal
    node: str
    seconds: float
    untried: str  # why there was none
    differing: dict[str, Any] | None

    # The progress
    bump: int
    committed: bool  # a quorum has the restored data
    abandoned: bool
    away_s: float | None
    ended: float


def plan(directory: str) -> Plan:
    """Return the plan of the last restore; {} without one."""
    return cast(Plan, files.load(os.path.join(directory, PLAN)))


def write(directory: str, restore: Plan) -> None:
    files.write(os.path.join(directory, PLAN), json.dumps(restore, indent=1, sort_keys=True) + "\n")


def remove(directory: str) -> None:
    files.remove(os.path.join(directory, PLAN))
    clear(directory)


def clear(directory: str) -> None:
    """Remove the staged files that the plan has no use for."""
    restore = plan(directory)
    is_needed = restore.get("state") == BEGUN or (
        restore.get("state") == ASKED and operation.is_fresh(restore["at"], time.time())
    )
    needed = {snapshot_path(directory, restore["name"]), keys_path(directory, restore["name"])} if is_needed else set()
    for path in {*glob.glob(os.path.join(glob.escape(directory), "restore-????????T??????Z.*"))} - needed:
        (shutil.rmtree if os.path.isdir(path) else os.unlink)(path)


def new_name(directory: str) -> str:
    """Return the present time, or a later one if the last restore has that name."""
    now, last = time.time(), plan(directory).get("name")
    names = (time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(moment)) for moment in (now, now + 1))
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


def refusal(restore: Plan, wanted: Request, source: Mapping[str, str], confirm: str, controllers: Mapping[str, str]) -> str:
    """Return why a restore cannot be confirmed so; "" if it can. Whether one that has begun has expired depends on the nodes."""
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


def unfinished(restore: Plan, wanted: Request) -> str:
    resume = command(wanted, restore["source"], restore["name"])
    return f"The restore {restore['name']} has begun and is not complete.\n  Next: {resume}"


def question(restore: Plan, wanted: Request, controllers: Mapping[str, str], notes: list[str]) -> str:
    """Return what the operator reads before the confirmation."""
    tried = "was not tried, as no controller has all components live at its declared address"
    if restore.get("untried"):
        tried = f"could not be tried on {restore['node']} ({restore['untried'].rstrip('.')})"
    elif restore.get("node"):
        tried = f"passed its rehearsal on {restore['node']} in {restore['seconds']} s"
    differing = restore.get("differing")
    unknown = "The difference from the current data is not known: etcd does not answer, or has no data."
    lines = [
        f"The snapshot ({restore['taken']}; revision {restore['revision']}, {restore['totalKey']} keys) {tried}.",
        unknown if differing is None else describe_differences(differing),
        *notes,
        f"A restore stops the control plane on {', '.join(controllers)} for about a minute, and moves the current data aside.",
        f"  To restore: {command(wanted, restore['source'], restore['name'])}",
    ]
    return "\n".join(lines)


def describe_differences(differing: dict[str, Any]) -> str:
    """Return what a restore would do to the objects of the cluster, from the comparison that a node made."""
    verbs = {"lost": "would be lost", "back": "would come back", "former": "would be reverted"}
    parts = [
        f"{sum(differing[way].values())} {verb} ({_by_kind(differing[way])})" for way, verb in verbs.items() if differing[way]
    ]
    if not parts:
        return "The snapshot has the same objects as the cluster."
    more = sum(differing["lost"].values()) - len(differing["names"])
    lost = f"\nThese would be lost: {', '.join(differing['names'])}{f' and {more} more' * bool(more)}." * bool(differing["names"])
    return f"Of the cluster's objects, {'; '.join(parts)}.{lost}"


def _by_kind(counts: dict[str, int], most: int = 6) -> str:
    ranked = sorted(counts.items(), key=lambda item: -item[1])
    more = sum(number for _, number in ranked[most:])
    return ", ".join([f"{kind} {number}" for kind, number in ranked[:most]] + [f"{more} of other kinds"] * bool(more))


def ended(restore: Plan, wanted: Request, earlier: bool = False) -> str:
    """Return what the operator reads when all members have the data."""
    back = f"The previous data are kept.\n  To go back: {command(wanted, {'former': restore['name']})}"
    if earlier:
        return (
            f"An earlier run restored the snapshot at {clock.timestamp(restore['ended'])}, so this one did not repeat it. {back}"
        )
    away = f" No API server served for {restore['away_s']} s." if restore.get("away_s") else ""
    return f"All members of etcd have the data of the snapshot.{away} {back}"


def away_s(stopped: list[float | None], ready: list[float | None]) -> float | None:
    """Return for how many seconds no API server served, from the moments at which each stopped and served."""
    if not any(stopped) or not any(ready):
        return None
    return round(min(filter(None, ready)) - max(filter(None, stopped)), 1)

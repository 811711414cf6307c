"""This module tells how far the controllers are in a restore, and whether abandoning it completes it or rolls it back."""

from collections.abc import Collection, Mapping
from typing import Any, TypedDict

from k8s_core.model.etcd.quorum import quorum
from k8s_core.model.keys.pairs import InUse

READY, ASIDE, IN = "ready", "aside", "in"  # the new data is prepared; the old data is moved aside; the new data is in place
OUT, BACK = "out", "back"  # in a rollback: the new data is moved out again; the previous data is in place


class RestoreNote(TypedDict, total=False):
    """Holds the progress of a restore on one controller, as stored in its restore.json."""

    name: str
    step: str
    members: int  # of the restored cluster
    held: bool  # from the stop of its components until the restore ends. Release 1.0.0 lacks it.
    rollback: bool  # a rollback has begun
    alarms: bool  # False once the restored cluster has had a quorum
    stopped: float  # when its API server stopped serving
    ready: float | None  # when that API server served again
    backup: dict[str, str]  # the keys in etcd that record the last backups, and that must survive the restore


class RestoreState(RestoreNote):
    """Adds to a controller's note what it has now."""

    live: list[str]  # the components that have a live generation
    whole: bool  # all is live that can serve restored data
    joins: bool  # the declared API server has more keys to read them with
    touched: bool  # its previous data are moved aside
    revision: int  # of its data; 0 for none
    keys: InUse


class RestoreRehearsal(TypedDict, total=False):
    """Holds the result of the rehearsal on a snapshot."""

    seconds: float
    untried: str  # why the rehearsal could not run
    differing: dict[str, Any] | None  # what the restore would change


def is_held(note: Mapping[str, Any]) -> bool:
    """Tell whether only the restore may start this controller's components."""
    return bool(note.get("held", note.get("step") == ASIDE))


def has_exchanged(note: Mapping[str, Any]) -> bool:
    """Tell whether a controller has moved its previous data aside."""
    return note.get("step") in (ASIDE, IN)


def is_committed(notes: Collection[Mapping[str, Any]], declared: int) -> bool:
    """
    Tell whether the previous data is out of use for good, judging by the notes of the controllers that respond.

    Until then, etcd may have served the previous data again, for instance after a reboot, and accepted writes that no preview has
    shown.
    """
    if any(note.get("rollback") for note in notes):
        return False
    members = max((note["members"] for note in notes if "members" in note), default=declared)
    has_served = any(note.get("step") == IN and note.get("alarms") is False for note in notes)
    return has_served or sum(map(has_exchanged, notes)) >= quorum(members)


def refusal(note: Mapping[str, Any]) -> str:
    """Return why a state run must not touch this controller; "" if it may."""
    if not is_held(note):
        return ""
    return (
        f"The restore {note.get('name')} is unfinished on this controller, so its etcd may have other data than the others. "
        "Nothing was touched. On the master, `salt-run k8s_rollout.status` prints the command that ends the restore."
    )

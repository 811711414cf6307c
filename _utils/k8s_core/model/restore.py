"""How far the controllers are in a restore, and whether it is completed or rolled back if it is abandoned."""

from collections.abc import Collection, Mapping
from typing import Any, TypedDict

from k8s_core.model.etcd.quorum import quorum

READY, ASIDE, IN = "ready", "aside", "in"  # the new data are prepared; the old ones are aside; the new ones are in place
OUT, BACK = "out", "back"  # a rollback: the new data are moved out again; the previous ones are in place


class Note(TypedDict, total=False):
    """restore.json on a controller."""

    name: str
    step: str
    members: int  # of the restored cluster
    held: bool  # from the stop of its components until the restore ends. Release 1.0.0 lacks it.
    rollback: bool  # one has begun
    alarms: bool  # False once the new data have had a quorum
    stopped: float  # when its API server stopped serving
    ready: float | None  # and when it served again
    backup: dict[str, str]  # etcd's keys on the last backups, which are to survive


def is_held(note: Mapping[str, Any]) -> bool:
    """Tell whether only the restore may start this controller's components."""
    return bool(note.get("held", note.get("step") == ASIDE))


def has_exchanged(note: Mapping[str, Any]) -> bool:
    return note.get("step") in (ASIDE, IN)


def is_committed(notes: Collection[Mapping[str, Any]], declared: int) -> bool:
    """
    Tell whether the previous data are out of use for good, from the notes of the controllers that respond.

    Until then they may have served again, after a reboot for instance, and have writes that nobody has seen in a preview.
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

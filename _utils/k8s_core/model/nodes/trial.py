"""This module defines the trial, which is the one state that the master stores for a node that is being changed."""

from collections.abc import Mapping
from typing import Any, Literal, TypedDict

from k8s_core.model.nodes import node_gate
from k8s_core.model.nodes.node_gate import Baseline

# observed: the node has a baseline, and was at most drained.
# open: it has got a change, and has not passed the gate with it.
# passed: it works, and the roll looks back at it until the roll ends.
Stage = Literal["observed", "open", "passed"]


class Trial(TypedDict):
    """
    Records what worked on a node, and which changes it has got since.

    The master stores it, so that a second run cannot mistake the damage of the first for the node's normal state.
    """

    stage: Stage
    changes: dict[str, str]  # by action, an identifier of what the node got. There are several only if it never passed between
    is_held: bool  # the node stays cordoned until it passes
    baseline: Baseline
    excused: list[str]  # the keys of the pods that failed before the change
    observed: float  # when the baseline was taken; 0 if it is only assumed
    is_drained: bool  # the pods of the baseline were moved off the node
    needs_drain: bool  # the change, and so its rollback
    exits: dict[str, int]  # by unit, how often systemd had restarted it when the node passed
    error: str


def new(changes: dict[str, str], baseline: Baseline, observed: float, stage: Stage = "observed") -> Trial:
    return {
        "stage": stage, "changes": changes, "is_held": False, "baseline": baseline, "excused": [], "observed": observed,
        "is_drained": False, "needs_drain": False, "exits": {}, "error": "",
    }  # fmt: skip


def assumed(action: str, change: str, *checks: str) -> Trial:
    """Return the trial of a change that release 1.1 has begun, without a baseline."""
    return new({action: change}, node_gate.expecting(*checks), 0, "open") | {"is_held": True}


def migrated(trials: Mapping[str, Any]) -> Trial | None:
    """
    Return the trial for the notes of release 1.2, which had one for each action.

    The oldest baseline is from before all changes, so it judges them all.
    """
    begun = {action: trial for action, trial in trials.items() if trial["has_begun"]}
    if not (relevant := begun or dict(sorted(trials.items(), key=lambda item: item[1]["observed"])[-1:])):
        return None
    ordered = sorted(relevant.values(), key=lambda trial: trial["observed"])
    changes = {action: trial["change"] for action, trial in relevant.items()}
    merged = new(changes, ordered[0]["baseline"], ordered[0]["observed"], "open" if begun else "observed")
    merged["is_held"] = bool(begun)
    merged["is_drained"] = merged["needs_drain"] = any(trial["is_drained"] for trial in ordered)
    merged["error"] = next((trial["error"] for trial in ordered if trial["error"]), "")
    return merged

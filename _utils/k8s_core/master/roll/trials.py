"""
This module moves the stored trial of a node through its stages.

The gate judges a node by the trial in its record. That is the stored one, unless the node still fails the trial of another
action. This action must not be blamed for that, so the stored trial then only lists it.
"""

import time

from k8s_core.master.engine.step import Run
from k8s_core.master.nodes import inventory
from k8s_core.master.nodes.wording import ignores
from k8s_core.master.roll.action import Action
from k8s_core.model.nodes import node_gate, trial
from k8s_core.model.nodes.node_gate import Observation
from k8s_core.model.nodes.node_health import CHECKS, Impact
from k8s_core.model.nodes.progress import NodeProgress
from k8s_core.model.nodes.trial import Trial
from k8s_core.model.runs import operation


def observe(run: Run, action: Action, member: NodeProgress, observation: Observation) -> None:
    """Store a node's baseline. What an earlier attempt has broken does not count as broken before."""
    node, baseline, changes = member.node, node_gate.baseline(observation), {action.name: action.change(member.node)}
    earlier, member.trial = node.notes["trial"], trial.new(changes, baseline, time.time())
    member.trial["excused"] = [key for key in observation["pods"] if key not in baseline["pods"]]
    if node.trial and action.name not in node.unverified:
        return
    if node.trial:
        is_same = node.unverified[action.name] == changes[action.name]
        member.trial = node.trial | {"baseline": node_gate.merged(node.trial["baseline"], baseline, is_same), "error": ""}
        member.trial |= {"changes": node.unverified | changes, "observed": time.time()}
    elif earlier and earlier["stage"] == "observed" and operation.is_fresh(earlier["observed"], time.time()):
        member.trial["baseline"] = node_gate.merged(earlier["baseline"], baseline, False)  # it may have been drained since
    node.notes["trial"] = member.trial
    inventory.save(run, node)


def begin(run: Run, member: NodeProgress) -> None:
    """Record that the node is changed now, so that a later run checks it if this run ends early."""
    member.changed_at = member.changed_at or time.monotonic()
    if not member.has_trial:
        return
    is_drained = member.is_drained and not ignores(run, "drain", member.node)
    member.trial |= {"stage": "open", "is_drained": member.trial["is_drained"] or is_drained}
    member.trial["needs_drain"] |= member.is_drained
    _stored(member)["changes"] |= member.trial["changes"]
    record(run, member, "", is_held=is_drained)


def record(run: Run, member: NodeProgress, error: str, is_held: bool = False) -> None:
    """Record why the node has not passed, and whether it has to stay cordoned until it does."""
    member.trial["error"], stored = error, _stored(member)
    stored["error"] = error or stored["error"]
    stored["is_held"] |= is_held
    inventory.save(run, member.node)


def close(run: Run, member: NodeProgress, looks_back: bool = False) -> None:
    """End the trial of a node that works as before. With ``looks_back``, keep what the roll needs to look back at it."""
    node, stored, baseline = member.node, _stored(member), member.trial["baseline"]
    if stored is member.trial:
        node.notes["trial"] = stored if looks_back else None
    else:
        stored["changes"] = {name: change for name, change in stored["changes"].items() if name not in member.trial["changes"]}
        lost = {*stored["baseline"]["checks"]} - {*baseline["checks"]}
        stored["is_held"] &= any(CHECKS[check].impact >= Impact.UNFIT for check in lost)
    if looks_back and node.api:
        pods = {key: pod for key, pod in baseline["pods"].items() if pod["stays"] or not member.trial["is_drained"]}
        baseline = baseline | {"boot_id": node.api["boot_id"], "pods": pods, "workloads": {}}
    member.trial |= {"stage": "passed", "baseline": baseline, "is_held": False, "is_drained": False, "error": ""}
    member.trial["observed"] = time.time()
    inventory.save(run, node)


def forget(run: Run, member: NodeProgress) -> None:
    """Delete the trial of a node that has passed, or that was not changed."""
    if member.node.notes["trial"] is member.trial and member.trial["stage"] != "open":
        member.node.notes["trial"] = None
        inventory.save(run, member.node)


def _stored(member: NodeProgress) -> Trial:
    return member.node.notes["trial"] or member.trial

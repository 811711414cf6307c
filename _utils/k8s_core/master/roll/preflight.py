"""This module finds what refuses a roll, and what keeps single nodes out of it, before any node is touched."""

from collections.abc import Iterator

from k8s_core.master.engine.step import Run, Step, refusal, warning
from k8s_core.master.nodes import aside
from k8s_core.master.nodes.wording import FORBIDDEN, by_reason, ignores, leave_out, override
from k8s_core.master.roll import gate
from k8s_core.master.roll.state import Errors, Importance, Roll, Screening
from k8s_core.model.nodes.inventory import Node, NodeKind
from k8s_core.model.nodes.progress import NodeState
from k8s_core.model.util import grouping

TITLE = "Run the preflight of the nodes"


def steps(run: Run, roll: Roll) -> Iterator[Step]:
    """Yield the refusal of a roll, or set aside the nodes that cannot take part."""
    screening = screen(run, roll)
    if screening.errors and roll.is_required:
        yield refuse(run, screening.errors)
    roll.set_aside(run, roll.members, joined(screening.all))
    undrained = [member.node for member in roll.having(NodeState.WAITING) if member.drain == "yes" and member.node.api]
    if harms := {node.name: roll.action.without_drain(node) for node in undrained if ignores(run, "drain", node)}:
        yield warning(TITLE, *by_reason({name: f"not drained, as requested, so {harm}." for name, harm in harms.items()}))


def refuse(run: Run, errors: Errors, ending: str = "No kubelet was changed.") -> Step:
    """Return the step that fails the run with these preflight errors. Leaving nodes out helps only if they are few."""
    names = [*dict.fromkeys(name for name, _ in errors)]
    is_exception = 2 * len(names) <= len(aside.workers(run)) and len(names) < aside.MANY
    return refusal(TITLE, "\n".join([*by_reason(errors), f"{ending} {leave_out(run, names) if is_exception else ''}".rstrip()]))


def joined(errors: Errors) -> dict[str, str]:
    """Return all reasons of each node as one text."""
    return {name: " ".join(dict.fromkeys(reasons)) for name, reasons in grouping.by_key(errors).items()}


def screen(run: Run, roll: Roll) -> Screening:
    """Return the result of the preflight, which runs only on the first call."""
    if roll.screening is None:
        errors, troubles = _of_nodes(run, roll)
        roll.screening = Screening([*errors, *_of_cluster(run, roll)], troubles)
    return roll.screening


def suspects(run: Run, roll: Roll) -> list[Node]:
    """Return the nodes that have got this change, have not passed the gate with it, and so hold up all others."""
    members = [node for node in run.nodes if roll.is_suspect(node) and node.minion and not node.is_skipped]
    return [node for node in members if not (node.error and (node.kind is NodeKind.LEAVING or ignores(run, "node-gate", node)))]


def _of_nodes(run: Run, roll: Roll) -> Screening:
    action, members = roll.action, roll.members
    errors = [(member.name, error) for member in members for error in action.errors(run, member)]
    troubles = [(member.name, error) for member in members for error in action.troubles(run, member)]
    if not (run.test or run.request.overrule_test):
        troubles += [(member.name, FORBIDDEN) for member in members if member.node.machine and member.node.machine["test"]]
    if roll.importance is Importance.ESSENTIAL or aside.are_many(run, (run.nodes[name] for name, _ in troubles)):
        errors, troubles = [*errors, *troubles], []
    down = {member.name for member in members if member.was_down}
    return Screening([own for own in errors if own[0] not in down], [*troubles, *(own for own in errors if own[0] in down)])


def _of_cluster(run: Run, roll: Roll) -> Iterator[tuple[str, str]]:
    """Yield what in the cluster keeps a roll of nodes that are in service from being safe."""
    if not (members := [member for member in roll.members if member.is_in_service or member.drain != "no"]):
        return
    if run.nodes.listing_error and not run.request.is_preview:
        yield from ((member.name, f"its Node cannot be read: {run.nodes.listing_error}") for member in members)
        return
    for node in suspects(run, roll):
        if node.error:
            advice = f"Bring it back, or remove it by a deploy. {override(run, 'node-gate', [node.name])}"
            yield node.name, f"has not responded since it got this change. {advice}"
    tested = [member for member in members if member.node.serves and roll.action.has_test_pod and roll.is_required]
    if any(not member.was_down for member in tested) and (error := gate.test_pod_error(run)):
        yield from ((member.name, error) for member in tested)

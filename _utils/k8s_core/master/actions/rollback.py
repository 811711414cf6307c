"""This module rolls back interrupted changes for which the master has no baseline, so that it can take one."""

from collections.abc import Iterable

from k8s_core.master.actions import update
from k8s_core.master.engine.step import Run
from k8s_core.master.nodes import changes
from k8s_core.master.roll import stages
from k8s_core.master.roll.action import Action, names
from k8s_core.master.roll.state import Importance, Roll
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.node_reports import Update
from k8s_core.model.nodes.progress import NodeProgress, Wave, outcome
from k8s_core.model.runs.result import Result


class Rollback(Action):
    """Returns a node to its good generation. Like any change, that needs a drain if running containers would not survive it."""

    name = "rollback"
    # It has no gate. The update that follows has one.
    stages = (stages.drain, stages.apply_change, stages.keep_change, *stages.RETURN_TO_SERVICE)
    has_test_pod = False

    def without_drain(self, node: Node) -> str:
        return update.without_drain(node)

    def title(self, wave: Wave) -> str:
        return f"Roll back the interrupted change of {names(wave)}"

    def apply(self, run: Run, wave: Wave) -> dict[str, Update]:
        outcomes = update.conclude(run, {member.name: "its change was interrupted" for member in wave})
        return {name: outcome("" if result["result"] == "old serving" else result["error"]) for name, result in outcomes.items()}

    def report(self, run: Run, wave: Wave) -> Result:
        return Result("Rolled back.", changes={member.name: "rolled back" for member in wave if not member.update["error"]})


def roll(nodes: Iterable[Node]) -> Roll:
    """Return the roll for those of the nodes that are in the middle of a change of which this master has no baseline."""
    members = [
        NodeProgress(node, "yes" if changes.rollback_drains(node.machine) else "no", is_in_service=False)
        for node in nodes
        if node.machine and _is_unverified(node)
    ]
    return Roll(Rollback(), members, Importance.OPTIONAL)


def _is_unverified(node: Node) -> bool:
    machine, trial = node.machine, node.trial if update.KubeletUpdate.name in node.unverified else None
    return bool(
        node.api and machine and machine["unfinished"] and len(machine["releases"]) > 1 and not (trial and trial["observed"])
    )

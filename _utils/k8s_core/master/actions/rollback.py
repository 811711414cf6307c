"""This module rolls back interrupted changes for which the master has no baseline, so that it can take one."""

from collections.abc import Iterable, Mapping

from k8s_core.master.actions import update
from k8s_core.master.engine.step import Run
from k8s_core.master.nodes import changes
from k8s_core.master.nodes.wording import some
from k8s_core.master.roll.action import Action, Batch, NodeTask, outcome
from k8s_core.master.roll.roll import Roll
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.node_reports import Update
from k8s_core.model.runs.result import Result


class Rollback(Action):
    """Returns a node to its good generation. Like any change, that needs a drain if running containers would not survive it."""

    name = "rollback"
    affects_pods = has_test_pod = False  # the update that follows tries a test pod

    def without_drain(self, task: NodeTask) -> str:
        return update.without_drain(task.node)

    def title(self, batch: Batch) -> str:
        return f"Roll back the interrupted change of {some(task.name for task in batch)}"

    def apply(self, run: Run, batch: Batch) -> dict[str, Update]:
        outcomes = update.conclude(run, {task.name: "its change was interrupted" for task in batch})
        return {name: outcome("" if result["result"] == "old serving" else result["error"]) for name, result in outcomes.items()}

    def report(self, run: Run, batch: Batch, outcomes: Mapping[str, Update]) -> Result:
        return Result("Rolled back.", changes={name: "rolled back" for name, result in outcomes.items() if not result["error"]})


def roll(updates: Iterable[NodeTask]) -> Roll:
    """Return the roll for those of the nodes that are in the middle of a change of which this master has no baseline."""
    tasks = [
        NodeTask(task.node, changes.rollback_drains(task.node.machine))
        for task in updates
        if task.node.machine and _is_unverified(task.node)
    ]
    return Roll(Rollback(), tasks, is_required=False)


def _is_unverified(node: Node) -> bool:
    machine, trial = node.machine, node.trial if update.KubeletUpdate.name in node.unverified else None
    return bool(
        node.api and machine and machine["unfinished"] and len(machine["releases"]) > 1 and not (trial and trial["observed"])
    )

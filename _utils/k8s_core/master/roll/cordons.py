"""
This module sets and lifts the formula's cordons.

A cordon belongs to the node, and not to the action that has set it. Any run lifts it, unless the node's trial holds it.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass

from k8s_core.master.engine.step import Phase, Run, Step
from k8s_core.master.minions import remote
from k8s_core.master.nodes import jobs
from k8s_core.master.nodes.wording import some
from k8s_core.model.nodes import node_reports
from k8s_core.model.nodes.inventory import Node, NodeKind
from k8s_core.model.runs.result import Result


def expect(run: Run, members: Iterable[Node]) -> None:
    """Note that these nodes are about to be cordoned, so that they are uncordoned however the run ends."""
    for entry in (node.api for node in members if node.api):
        entry["cordon"] = entry["cordon"] or "formula"
    if (undo := Phase("", _lift_all)) not in run.undo:
        run.undo.append(undo)


def lift(members: Iterable[Node]) -> Iterator[Step]:
    """Yield the step that uncordons those of the nodes that the formula has cordoned, and that no trial holds."""
    if free := [node for node in members if node.cordon == "formula" and not node.is_held]:
        yield step(free)


def lift_leftovers(run: Run, but: Collection[str] = ()) -> Iterator[Step]:
    """Yield the step that uncordons the nodes that an earlier run has drained, and has not disturbed any further."""
    staying = [node for node in run.nodes if node.kind is not NodeKind.LEAVING and node.name not in but]
    return lift(node for node in staying if node.api and node_reports.can_drain(node.api))


def step(members: Sequence[Node]) -> Step:
    return Uncordon(f"Uncordon {some(node.name for node in members)}", members)


def _lift_all(run: Run) -> Iterator[Step]:
    return lift(run.nodes)


@dataclass(frozen=True)
class Cordon(Step):
    members: Sequence[Node]
    part, listed = "drain", False

    def execute(self, run: Run) -> Result:
        expect(run, self.members)
        jobs.ask(run, remote.api.cordon([node.name for node in self.members]))
        return Result()


@dataclass(frozen=True)
class Uncordon(Step):
    """Uncordons the nodes that the formula has cordoned. A node that the operator has cordoned stays cordoned."""

    members: Sequence[Node]
    part = "drain"

    def execute(self, run: Run) -> Result:
        names = [node.name for node in self.members]
        names = names if run.test else jobs.ask(run, remote.api.uncordon(names))
        for entry in (node.api for node in self.members if node.api):
            entry["cordon"] = ""
        if not names:
            return Result("Nothing to uncordon.")
        message = f"Pods {'would' if run.test else 'can'} be scheduled on {some(names)} again."
        return Result(message, run.changed, dict.fromkeys(names, "uncordoned"))

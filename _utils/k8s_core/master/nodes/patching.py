"""This module defines the reboot as an action of the roll."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from k8s_core.errors import FormulaError
from k8s_core.master.controllers.steps import CheckHealth, options
from k8s_core.master.engine.step import Report, Run, Step, error_of
from k8s_core.master.nodes import drain, inventory, jobs, roll
from k8s_core.master.nodes.action import Action, Batch
from k8s_core.master.nodes.reboot import ApplyOwn, CheckRestartable, MarkDone, Reboot, RebootProgress, Settle
from k8s_core.master.nodes.wording import by_reason
from k8s_core.master.state import node_notes
from k8s_core.model.nodes.inventory import Node, NodeKind
from k8s_core.model.runs.result import Result


def check_controllers(run: Run, names: list[str]) -> Iterator[Step]:
    """Yield the steps that check that these controllers are healthy, and that the cluster would survive a reboot."""
    yield CheckHealth(f"Check the health of {names[0] if len(names) == 1 else 'the cluster'}", names, options=options(run.config))
    yield CheckRestartable()


def machines(run: Run, minions: Iterable[str]) -> dict[str, Node]:
    """Return the inventory entry of each minion. A controller without a kubelet gets a placeholder that has no API object."""
    known = {node.minion: node for node in run.nodes.of(NodeKind.DECLARED)} | inventory.find_controllers(run)
    return {minion: known.get(minion) or Node(minion, NodeKind.FOREIGN, node_notes.empty(), minion) for minion in minions}


def requiring(run: Run, members: Sequence[Node]) -> set[str]:
    """Return the minions that are to be rebooted. Raises FormulaError."""
    asked = [node.minion for node in members if run.request.reboot.if_required and not node.is_unsynced]
    with run.transport.limited(jobs.QUESTION_S):
        responses = run.transport.call(asked, "k8s_reboot.required")
    errors = {minion: error_of(responses.get(minion)) for minion in asked if not isinstance(responses.get(minion), bool)}
    if errors and not run.request.is_preview:
        raise FormulaError("\n".join(by_reason(errors)))
    return {node.minion for node in members if responses.get(node.minion) is not False}


@dataclass
class Patching(Action):
    """Applies the operator's SLS to a machine, and then reboots the machine if a reboot is due."""

    progress: RebootProgress
    reboots: bool = True  # whether the current machine is rebooted; ``draining`` sets it
    name = "reboot"
    is_sequential = True

    def skip(self, run: Run, batch: Batch) -> list[Step]:
        if run.request.reboot.sls or self.name in batch[0].node.trials or self.draining(run, batch):
            return []
        return [*self.disturb(run, batch), *self.finish(run, batch)]

    def prepare(self, run: Run, batch: Batch) -> Iterator[Step]:
        minion, sls = batch[0].node.minion, run.request.reboot.sls
        if sls:
            yield ApplyOwn(f"Apply {', '.join(sls)} on {minion}", [minion], sls)
            if not run.test and minion in run.config["controllers"]:
                yield from check_controllers(run, [minion])

    def draining(self, run: Run, batch: Batch) -> list[Node]:
        self.reboots = bool(requiring(run, [batch[0].node]))
        return [batch[0].node] if self.reboots else []

    def disturb(self, run: Run, batch: Batch) -> Iterator[Step]:
        minion = batch[0].node.minion
        if not self.reboots:
            caveat = " The SLS may change that." if run.test and run.request.reboot.sls else ""
            yield Report(f"Skip {minion}", Result(f"Its system requires no reboot.{caveat}"), prominent=True)
            return
        yield Reboot(f"Reboot {minion}", minion, self.progress)
        if not run.test and minion in run.config["controllers"]:
            yield CheckHealth(f"Check the health of {minion}", [minion], options=options(run.config))
            yield Settle(f"Wait until {minion} takes requests", minion, self.progress)

    def timeout_s(self, run: Run) -> float:
        return run.request.reboot.timeout_s if self.reboots else super().timeout_s(run)

    def finish(self, run: Run, batch: Batch) -> Iterator[Step]:
        yield MarkDone(f"Record that {batch[0].node.minion} is done", batch[0].node.minion, self.progress)


def release(run: Run) -> Iterator[Step]:
    """
    Yield the steps that return the nodes of an abandoned reboot to service.

    A node that has failed its gate stays cordoned, but does not block a later reboot.
    """
    run.nodes = inventory.read(run)
    inventory.list_objects(run, run.nodes)  # the API may be down; then the status names a node that is left cordoned
    members = [node for node in run.nodes if Patching.name in node.trials]
    for node in members:
        node.trials[Patching.name]["change"] = ""
        inventory.save(run, node)
    inventory.find_controllers(run)
    if reporting := [node for node in members if node.reports and node.minion]:
        yield from roll.recheck(run, Patching.name, reporting, 0, is_required=False)
    yield from drain.uncordon_leftovers(run)

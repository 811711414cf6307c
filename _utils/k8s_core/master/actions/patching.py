"""This module defines the reboot as an action of the roll."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from k8s_core.master.actions.reboot import ApplyOwn, CheckRestartable, MarkDone, Reboot, Settle
from k8s_core.master.actions.reboot_progress import RebootProgress
from k8s_core.master.controllers.steps import CheckHealth, options
from k8s_core.master.engine.step import Report, Run, Step
from k8s_core.master.minions import remote
from k8s_core.master.nodes import inventory, jobs
from k8s_core.master.nodes.wording import some, subject
from k8s_core.master.roll import drain, recheck
from k8s_core.master.roll.action import Action, Batch, Members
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


def requiring(run: Run, members: Sequence[Node]) -> tuple[set[str], dict[str, str]]:
    """Return the minions that are to be rebooted, and by node why some cannot tell. In a preview, those count as due."""
    asked = [node for node in members if run.request.reboot.if_required and not node.is_unsynced]
    replies = jobs.read(run, asked, jobs.QUESTION_S, remote.node.needs_reboot(), bool)
    return {
        node.minion for node in members if replies.results.get(node.name, True)
    }, {} if run.request.is_preview else replies.errors


@dataclass
class Patching(Action):
    """Applies the operator's SLS to machines, and then reboots those whose reboot is due."""

    progress: RebootProgress
    due: set[str] = field(default_factory=set)  # the minions of the present wave that are rebooted; ``draining`` sets it
    name = "reboot"
    begins_with_controllers = True

    def has_preparation(self, run: Run) -> bool:
        return bool(run.request.reboot.sls)

    def prepare(self, run: Run, members: Members) -> Iterator[Step]:
        minions, sls = [task.node.minion for task in members.tasks], run.request.reboot.sls
        yield ApplyOwn(f"Apply {', '.join(sls)} on {some(minions)}", minions, sls, members=members)
        if not run.test and minions[0] in run.config["controllers"]:
            yield from check_controllers(run, minions)

    def draining(self, run: Run, members: Members) -> Batch:
        self.due, errors = requiring(run, [task.node for task in members.tasks])
        members.drop(errors)
        return [task for task in members.tasks if task.node.minion in self.due]

    def disturb(self, run: Run, members: Members) -> Iterator[Step]:
        if idle := [task.node.minion for task in members.tasks if task.node.minion not in self.due]:
            yield skip(run, idle)
        if minions := [task.node.minion for task in members.tasks if task.node.minion in self.due]:
            yield Reboot(f"Reboot {some(minions)}", minions, self.progress, members)
        if minions and not run.test and (minion := minions[0]) in run.config["controllers"]:
            yield CheckHealth(f"Check the health of {minion}", [minion], options=options(run.config))
            yield Settle(f"Wait until {minion} takes requests", [minion], self.progress)

    def timeout_s(self, run: Run) -> float:
        return run.request.reboot.timeout_s if self.due else super().timeout_s(run)

    def finish(self, run: Run, batch: Batch) -> Iterator[Step]:
        yield mark_done(self.progress, [task.node.minion for task in batch])


def skip(run: Run, minions: Sequence[str]) -> Step:
    """Return the step that says that these machines are not rebooted."""
    caveat = " The SLS may change that." if run.test and run.request.reboot.sls else ""
    return Report(
        f"Skip {some(minions)}",
        Result(f"{'Their systems require' if len(minions) > 1 else 'Its system requires'} no reboot.{caveat}"),
        prominent=True,
    )


def mark_done(progress: RebootProgress, minions: Sequence[str]) -> Step:
    return MarkDone(f"Record that {subject(minions, 'is', 'are')} done", minions, progress)


def release(run: Run) -> Iterator[Step]:
    """
    Yield the steps that return the nodes of an abandoned reboot to service.

    A node that has failed its gate stays cordoned, but does not block a later reboot.
    """
    run.nodes = inventory.read(run)
    inventory.list_objects(run, run.nodes)  # the API may be down; then the status names a node that is left cordoned
    members = [node for node in run.nodes if Patching.name in node.unverified]
    for node in run.nodes:
        if (trial := node.notes["trial"]) and Patching.name in trial["changes"]:
            trial["changes"][Patching.name] = "abandoned"
            inventory.save(run, node)
    inventory.find_controllers(run)
    yield from recheck.steps(run, [node for node in members if node.reports], 0, is_required=False)
    yield from drain.uncordon_leftovers(run)

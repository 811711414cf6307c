"""This module defines the reboot as an action of the roll."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from k8s_core.master.actions.reboot import ApplyOwn, CheckRestartable, MarkDone, Reboot, Settle
from k8s_core.master.actions.reboot_progress import RebootProgress
from k8s_core.master.controllers.steps import CheckHealth, options
from k8s_core.master.engine.step import Bookkeeping, Report, Run, Step
from k8s_core.master.minions import remote
from k8s_core.master.nodes import inventory, jobs
from k8s_core.master.nodes.wording import some, subject
from k8s_core.master.roll import conditions, cordons, debts, planning, recheck, remedies, stages
from k8s_core.master.roll.action import Action, names
from k8s_core.master.state import node_notes
from k8s_core.model.config.node_schema import KUBELET
from k8s_core.model.nodes import trial
from k8s_core.model.nodes.check import Failed
from k8s_core.model.nodes.inventory import Node, NodeKind
from k8s_core.model.nodes.node_health import READY
from k8s_core.model.nodes.progress import NodeProgress, NodeState, Wave
from k8s_core.model.runs.result import Outcome, Result


def check_controllers(run: Run, names: list[str]) -> Iterator[Step]:
    """Yield the steps that check that these controllers are healthy, and that the cluster would survive a reboot."""
    yield CheckHealth(f"Check the health of {names[0] if len(names) == 1 else 'the cluster'}", names, options=options(run.config))
    yield CheckRestartable()


def machines(run: Run, minions: Iterable[str], interrupted: Sequence[str]) -> dict[str, Node]:
    """Return the inventory entry of each minion. A controller without a kubelet gets a placeholder that has no API object."""
    known = {node.minion: node for node in run.nodes.of(NodeKind.DECLARED)} | inventory.find_controllers(run)
    if any(node.is_ready for node in run.nodes):
        _migrate(known[minion] for minion in interrupted if minion in known)
    return {own: known.get(own) or Node(own, NodeKind.FOREIGN, node_notes.empty(), own) for own in (*minions, *interrupted)}


def _migrate(interrupted: Iterable[Node]) -> None:
    """Give a trial to the nodes at which a reboot of release 1.1 has ended. It stored none, so only their cordon tells."""
    for node in interrupted:
        if node.cordon == "formula" and not node.notes["trial"]:
            node.notes["trial"] = trial.assumed(Patching.name, Patching.name, KUBELET, READY)


def requiring(run: Run, members: Sequence[Node]) -> tuple[set[str], dict[str, str]]:
    """Return the minions that are to be rebooted, and by node why some cannot tell. In a preview, those count as due."""
    asked = [node for node in members if run.request.reboot.if_required and not node.is_unsynced]
    replies = jobs.read(run, asked, jobs.QUESTION_S, remote.node.needs_reboot(), bool)
    due = {node.minion for node in members if replies.results.get(node.name, True)}
    return due, {} if run.request.is_preview else replies.errors


def record_debts(run: Run, action: Action, wave: Wave) -> Iterator[Step]:
    """Record the debts before the SLS. The drain would not count the pods that the SLS has broken, nor would the gate."""
    if run.request.reboot.sls and (members := [member for member in wave if member.node.serves]):
        yield Bookkeeping(f"Count the ready pods of {names(members)}", lambda run: debts.record(run, members), about="drain")


def apply_sls(run: Run, action: Action, wave: Wave) -> Iterator[Step]:
    """Apply the operator's SLS while the machines still serve."""
    minions, sls, progress = [member.node.minion for member in wave], run.request.reboot.sls, run.kept(Patching).progress
    if sls:
        yield ApplyOwn(f"Apply {', '.join(sls)} on {some(minions)}", minions, sls, wave=wave, progress=progress)
        if not run.test and minions[0] in run.config["controllers"]:
            yield from check_controllers(run, minions)


def find_due(run: Run, action: Action, wave: Wave) -> Iterator[Step]:
    """Ask which machines are to be rebooted. Only those are drained."""
    due, errors = requiring(run, [member.node for member in wave])
    for member in wave:
        member.drain = "yes" if member.node.minion in due else "no"
        member.trouble = Failed(errors[member.name]) if member.name in errors else None
    if idle := [member.node.minion for member in wave if member.drain == "no"]:
        yield skip(run, idle)


def check_drain_again(run: Run, action: Action, wave: Wave) -> Iterator[Step]:
    """Ask again whether the cluster can bear the drain, because the SLS may have taken an hour."""
    members = [member for member in wave if member.drain == "yes" and member.node.api]
    if not (members and (run.request.reboot.sls or run.request.reboot.if_required)):
        return
    yield from () if all(member.node.is_in_drain for member in members) else conditions.steps(run, have_held=True)
    forecast = planning.ask(run, planning.order(run, action, members, len(members)))["forecast"]
    blocked = remedies.of_blocked(run, action, forecast)
    for member in members:
        member.trouble = Failed(blocked[member.name]) if member.name in blocked else None
        member.placeless = forecast["placeless"].get(member.name, [])


def reboot(run: Run, action: Action, wave: Wave) -> Iterator[Step]:
    if not (members := [member for member in wave if member.drain == "yes"]):
        return
    minions, progress = [member.node.minion for member in members], run.kept(Patching).progress
    yield Reboot(f"Reboot {some(minions)}", minions, progress, members)
    if (minion := minions[0]) in run.config["controllers"]:
        yield CheckHealth(f"Check the health of {minion}", [minion], options=options(run.config))
        yield Settle(f"Wait until {minion} takes requests", [minion], progress)


def record_done(run: Run, action: Action, wave: Wave) -> Iterator[Step]:
    yield mark_done(run.kept(Patching).progress, [member.node.minion for member in wave])


@dataclass
class Patching(Action):
    """Applies the operator's SLS to machines, and then reboots those whose reboot is due."""

    progress: RebootProgress
    repeated: Wave = ()  # the nodes that have got an older version of the SLS
    name = "reboot"
    stages = (
        stages.record_baseline,
        record_debts,
        apply_sls,
        find_due,
        check_drain_again,
        stages.drain,
        reboot,
        *stages.PASS_GATE,
        *stages.RETURN_TO_SERVICE,
        record_done,
    )
    begins_with_controllers = True

    def outdated(self) -> Wave:
        return [member for member in self.repeated if member.state is NodeState.WAITING]

    def is_proof(self, member: NodeProgress) -> bool:
        return super().is_proof(member) and member.drain == "yes"  # a patch may do its harm only at the boot

    def preview(self, run: Run, wave: Wave) -> Iterator[Step]:
        yield from apply_sls(run, self, wave)
        yield from find_due(run, self, wave)
        if minions := [member.node.minion for member in wave if member.drain == "yes"]:
            self.progress.note_boot_ids(run, dict.fromkeys(minions, "planned"))  # for the summary; a dry run saves nothing
            result = Result(f"{some(minions)} would be rebooted.", Outcome.PLANNED, dict.fromkeys(minions, "reboot"))
            yield Report(f"Reboot {some(minions)}", result, about="reboot")
        yield from record_done(run, self, wave)

    def title(self, wave: Wave) -> str:
        return f"Reboot {names(wave)}"

    def timeout_s(self, run: Run, wave: Wave) -> float:
        return run.request.reboot.timeout_s if any(member.drain == "yes" for member in wave) else super().timeout_s(run, wave)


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
        if (stored := node.notes["trial"]) and Patching.name in stored["changes"]:
            stored["changes"][Patching.name] = "abandoned"
            inventory.save(run, node)
    inventory.find_controllers(run)
    yield from recheck.steps(run, [node for node in members if node.reports], 0, is_required=False)
    yield from cordons.lift_leftovers(run)

"""This module has the phases of a rolling reboot of the controllers and the declared workers."""

import time
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace

from k8s_core.master.actions import corrections, patching, reboot_progress
from k8s_core.master.actions.reboot import Finish, Recover, Settle, StartComponents
from k8s_core.master.actions.reboot_progress import RebootProgress
from k8s_core.master.controllers.steps import Survey
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Run, Step, phase, question, refusal, warning
from k8s_core.master.nodes import aside, inventory
from k8s_core.master.nodes.wording import some
from k8s_core.master.roll import announcing, cordons, debts, gate, loop, polling, preflight
from k8s_core.master.roll.state import Roll
from k8s_core.model.config.types import Config
from k8s_core.model.nodes import node_reports
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.patch import Comparison
from k8s_core.model.nodes.progress import NodeProgress
from k8s_core.model.runs.operation import OperationKind
from k8s_core.model.runs.result import Result
from k8s_core.model.util import globs, messages

MAX_NAMED = 30  # workers in the preview; its JSON has all


@phase("Check the arguments")
def check_arguments(run: Run) -> Iterator[Step]:
    machines = _machines(run.config)
    kind = "a controller or a declared worker" if run.config["workers"] else "a controller"
    unknown = [minion for minion in _named(run) if minion not in machines]
    errors = [f"nodes: {minion} is not {kind}{messages.nearest(minion, machines)}." for minion in unknown]
    if errors := [*errors, *inventory.unknown_names(run)]:
        yield refusal("Check the arguments", "\n".join(errors))


def _machines(config: Config) -> list[str]:
    return [*dict.fromkeys([*config["controllers"], *config["workers"]])]


def _named(run: Run) -> list[str]:
    return globs.expand(run.request.reboot.nodes, _machines(run.config))


def _skipped(run: Run) -> set[str]:
    """Return the minions that the operator leaves out. A controller may have no node."""
    nodes = inventory.read(run) if run.request.skip else ()
    return {*globs.expand(run.request.skip, _machines(run.config)), *(node.minion for node in nodes if node.is_skipped)}


@phase("Check the controllers")
def check_controllers(run: Run) -> Iterator[Step]:
    """Check that the cluster would survive a reboot. First wait for the machine at which an earlier run was interrupted."""
    earlier = run.keep(RebootProgress.load(run))
    machines, controllers = _machines(run.config), list(run.config["controllers"])
    earlier.nodes = [minion for minion in earlier.nodes if minion in machines]
    skipped = _skipped(run) - {*controllers}
    interrupted = [minion for minion in earlier.interrupted if minion not in skipped]
    if interrupted and run.request.confirm:
        yield Recover(f"Wait for {some(interrupted)} to return", interrupted, earlier)
    if interrupted and (run.test or not run.request.confirm):  # that machine may be down, and a preview does not recover it
        yield Survey(required=False)
    else:
        yield Survey()
        yield from patching.check_controllers(run, controllers)
        yield from (Settle(f"Wait until {name} takes requests", [name], earlier) for name in interrupted if name in controllers)


@phase("Reboot the machines")
def reboot(run: Run) -> Iterator[Step]:
    """
    Reboot the controllers one after another, etcd's leader last, and then the workers in waves.

    Resume the earlier reboot if it has the same selection, however old it is. Otherwise start over.
    """
    earlier, selection = run.kept(RebootProgress), reboot_progress.selection(run.request)
    controllers, selected = run.config["controllers"], _named(run) or _machines(run.config)
    leaders = [minion for minion, status in run.cluster.controllers.items() if status.get("member", {}).get("leads")]
    order = sorted(dict.fromkeys(selected), key=lambda minion: (minion not in controllers, minion in leaders))
    if earlier.selection == selection and earlier.nodes:
        progress = replace(earlier, nodes=order)
    else:
        progress = RebootProgress(selection, order)
        if earlier.nodes:
            done, left = some(map(earlier.when, earlier.done)) or "no machine", some(earlier.remaining) or "none"
            text = f"An unfinished reboot completed {done}, and left {left}. This one takes other arguments, so it starts over."
            yield warning("Discard the unfinished reboot", text)
    yield from _steps(run, progress, earlier.interrupted)


@dataclass(frozen=True)
class RebootPlan:
    """Sorts the machines of a reboot by what this run does with them. Those that the operator skips are in no list."""

    members: dict[str, Node]  # all machines, by minion
    comparison: Comparison  # of the SLS with those that earlier runs have applied
    waiting: list[NodeProgress] = field(default_factory=list)  # for their wave
    silent: list[Node] = field(default_factory=list)  # they are due, and cannot be reached
    idle: list[str] = field(default_factory=list)  # they have no SLS to get, and require no reboot
    awaited: list[str] = field(default_factory=list)  # an earlier run has told them to reboot
    kept: list[str] = field(default_factory=list)  # an earlier run has completed them


def _plan(run: Run, progress: RebootProgress, members: dict[str, Node]) -> RebootPlan:
    """Decide which machines are due. Of those that an earlier run has reached, only some are due again."""
    wanted, skipped = run.request.reboot, _skipped(run)
    plan = RebootPlan(members, corrections.compare(run, progress, members, skipped))
    selected = [members[minion] for minion in progress.nodes if minion not in skipped]
    required, _ = patching.requiring(run, [node for node in selected if not node.error])
    again = {*plan.comparison.outdated}
    if wanted.if_required:  # only its system knows whether it needs a reboot, so a repetition costs no needless one
        again |= required | {minion for minion in plan.comparison.unknown if not members[minion].error}
    for node in selected:
        if not (progress[node.minion].is_due or node.minion in again):
            (plan.kept if progress[node.minion].is_done else plan.awaited).append(node.minion)
        elif node.error:
            plan.silent.append(node)
        elif node.minion in required or wanted.sls or patching.Patching.name in node.unverified:
            plan.waiting.append(NodeProgress(node, "yes" if node.minion in required else "maybe"))
        else:
            plan.idle.append(node.minion)
    return plan


def _name_unrepeated(run: Run, progress: RebootProgress, plan: RebootPlan) -> Iterator[Step]:
    """Warn of the machines that are not taken again, although they may lack something."""
    unknown = [minion for minion in (*plan.kept, *plan.awaited) if minion in plan.comparison.unknown]
    yield from corrections.name_unknown(run, unknown)
    if plan.kept and progress.is_stale(time.time()):
        text = f"{some(map(progress.when, plan.kept))}: not rebooted again, and so without any later update."
        yield warning("Continue the unfinished reboot", f"{text} To include them, repeat the command once it has finished.")


def _steps(run: Run, progress: RebootProgress, interrupted: list[str]) -> Iterator[Step]:
    members = patching.machines(run, progress.nodes, interrupted)
    plan = _plan(run, progress, members)
    repeated = [member for member in plan.waiting if member.node.minion in plan.comparison.outdated]
    action = run.keep(patching.Patching(progress, repeated))
    yield from _name_unrepeated(run, progress, plan)
    run.keep(aside.AsideList(lambda run: _repetition(run, members.values())))
    if run.request.confirm:  # the question has the list, too
        run.fail_later(aside.failure)
    aside.add_lacking(run, action.name, {node.name: node.error for node in plan.silent})
    reboots = Roll(action, [*plan.waiting], batch_size=run.request.batch_size or 1)
    # A machine at which an earlier run ended may be down, and only a confirmed run waits for it.
    if (run.request.confirm or not interrupted) and (errors := preflight.screen(run, reboots).errors):
        yield preflight.refuse(run, errors, "No machine was rebooted.")
    elif not run.request.confirm:
        yield _question(run, progress, plan, reboots)
    else:
        yield from _carry_out(run, progress, plan, reboots)


def _carry_out(run: Run, progress: RebootProgress, plan: RebootPlan, reboots: Roll) -> Iterator[Step]:
    rebooted = {minion: machine.boot_id for minion, machine in progress.machines.items()}
    nodes = [member.node for member in plan.waiting]
    troubled = [node for node in nodes if node.api and not (node.works or node_reports.lacks_only_network(node.api))]
    yield from corrections.name_outdated([node.minion for node in nodes if node.minion in plan.comparison.outdated])
    yield from cordons.lift_leftovers(run)  # before the next drain, whose pods need the room
    yield from [patching.skip(run, plan.idle)] if plan.idle else ()
    # A machine that has rebooted keeps its trial, and the roll checks that first.
    if finished := [*plan.awaited, *plan.idle]:
        yield patching.mark_done(progress, finished)
    for minion in finished:
        aside.forget(run, plan.members[minion], aside.REBOOT)
    yield from loop.steps(run, reboots)
    yield from debts.remaining(run)
    if troubled := [node for node in troubled if progress[node.minion].is_done and not run.test]:
        yield CheckMended(f"Check whether the reboot has mended {some(node.name for node in troubled)}", troubled)
    corrections.remember_outdated(run, progress, plan.members, plan.comparison)
    yield Finish("Finish the reboot", progress, rebooted)
    if run.set_aside and not run.test and (unfinished := operations.find(run, OperationKind.REBOOT)):
        yield operations.End("Record the end of the operation", unfinished)  # or the next patch day would take only these nodes
    yield from aside.name_skipped(run)


def _repetition(run: Run, members: Iterable[Node]) -> str:
    """Return the command that reboots the nodes that were set aside; "" if the reboot is unfinished, as it would discard that."""
    minions = [node.minion for node in members if node.name in run.set_aside]
    return f"{reboot_progress.resume_command(run.request, minions)} confirm=True" if run.is_complete else ""


@dataclass(frozen=True)
class CheckMended(Step):
    """Sets aside the nodes that did not work before their reboot, and still do not."""

    members: Sequence[Node]
    part = "nodes"

    def execute(self, run: Run) -> Result:
        members = self.members
        for _ in run.deadline(min(gate.TEST_POD_S, run.request.reboot.timeout_s)).attempts(polling.POLL_S):
            gate.observe(run, gate.vitals(run, members), [node.name for node in members if node.is_ready], 0, {})
            if not (members := [node for node in members if not node.works]):
                return Result("It works again.")
        aside.add(run, {node.name: f"it did not work before its reboot, and still does not: {node.trouble}" for node in members})
        return Result(f"{some(node.name for node in members)} still does not work.")


def _question(run: Run, progress: RebootProgress, plan: RebootPlan, reboots: Roll) -> Step:
    """Return the step that shows the whole reboot, and asks the operator to confirm it."""
    forecast = loop.forecast(run, reboots)
    planned = {name for wave in forecast["waves"] for name in wave}
    members = {member.node.minion: member.node for member in reboots.members if member.name in planned}
    aside.add(run, preflight.joined(preflight.screen(run, reboots).troubles))
    lines = [
        *_describe_resumption(progress, plan, members),
        *_describe(run, progress, members),
        *announcing.describe(reboots.action.name, forecast),
        *aside.lines(run),
    ]
    if not run.request.batch_size and (count := len(members.keys() - run.config["controllers"].keys())) > 2:
        size = "10%" if count >= 30 else max(count // 4, 2)
        if (waves := len(loop.forecast(run, reboots, size)["waves"])) < len(forecast["waves"]):
            lines.append(f"With batch_size={size}, the workloads allow it in {waves} waves.")
    step = question("Confirm the reboot", "\n".join(lines))
    fields = announcing.fields(run, reboots.action.name, forecast["waves"], forecast["blockers"])
    return replace(step, result=replace(step.result, fields=fields))


def _describe_resumption(progress: RebootProgress, plan: RebootPlan, due: Collection[str]) -> Iterator[str]:
    """Yield the lines that say what happens to the machines that an earlier run has reached."""
    if plan.kept:
        yield f"This continues an unfinished reboot, which has completed {some(map(progress.when, plan.kept))}."
    if plan.awaited:
        yield f"It first waits for {some(plan.awaited)}, and reboots it only if it has not rebooted yet."
    if outdated := [minion for minion in due if minion in plan.comparison.outdated]:
        yield corrections.describe(outdated, MAX_NAMED)


def _describe(run: Run, progress: RebootProgress, members: dict[str, Node]) -> list[str]:
    """Return the lines that say which machines are rebooted, and how."""
    wanted, count, due = run.request.reboot, len(run.config["controllers"]), [*members]
    lines = []
    controllers = [minion for minion in due if minion in run.config["controllers"]]
    if controllers:
        lines.append(f"These controllers are shut down gracefully and rebooted, one at a time: {', '.join(controllers)}.")
    if workers := [minion for minion in due if minion not in controllers]:
        pace = "in waves" if run.request.batch_size not in (0, 1) else "one at a time"
        lines.append(f"These workers are drained and rebooted, {pace}: {some(workers, MAX_NAMED)}.")
    if down := [f"{node.name} ({node.trouble})" for node in run.nodes if node.api and not node.works]:
        lines.append(f"These nodes do not work now, and take no drained pods: {some(down)}.")
    if with_pods := [minion for minion in controllers if members[minion].api]:
        lines.append(f"The pods on {', '.join(with_pods)} are drained, too.")
    if wanted.sls:
        lines.append(f"Each first gets the SLS {', '.join(wanted.sls)}.")
    if wanted.if_required:
        lines.append("A machine that requires no reboot is skipped.")
    if skipped := sorted(_skipped(run) & {*progress.remaining}):
        lines.append(f"These machines are left out, as requested: {some(skipped)}.")
    if count == 1 and controllers:
        lines.append("This is the only controller, so its reboot is an outage of the Kubernetes API.")
    elif count == 2 and controllers and run.config["etcd"]["managed"]:
        lines.append("etcd has no quorum without one of two members, so each reboot is an outage of the Kubernetes API.")
    return lines


@phase("Start the components")
def start_interrupted(run: Run) -> list[Step]:
    """Start the components of the machine at which a reboot is abandoned."""
    interrupted = RebootProgress.load(run).interrupted
    return [StartComponents(f"Start the components on {minion}", minion) for minion in interrupted]


@phase("Release the drained nodes")
def release_nodes(run: Run) -> Iterator[Step]:
    """Return the nodes of an abandoned reboot to service. Its SLS may be the reason, so the status no longer advises them."""
    progress = RebootProgress.load(run)
    yield from patching.release(run)
    selected, sls = {*progress.nodes}, {*progress.selection.get("sls", ())}
    for node in run.nodes:
        if (note := node.notes["aside"].get(aside.REBOOT)) and node.id in selected and {*note["sls"]} <= sls:
            aside.drop(run, node, aside.REBOOT)

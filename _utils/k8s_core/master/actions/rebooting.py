"""This module has the phases of a rolling reboot of the controllers and the declared workers."""

import time
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from k8s_core.master.actions import patching, reboot_progress
from k8s_core.master.actions.reboot import Finish, Recover, Settle, StartComponents
from k8s_core.master.actions.reboot_progress import RebootProgress
from k8s_core.master.controllers.steps import Survey
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Phase, Run, Step, phase, question, refusal, warning
from k8s_core.master.nodes import aside, inventory
from k8s_core.master.nodes.wording import some
from k8s_core.master.roll import (
    cordons,
    debts,
    gate,
    loop,
    polling,
    preflight,
)
from k8s_core.master.roll import progress as wave_progress
from k8s_core.master.roll.state import Roll
from k8s_core.model.config.types import Config
from k8s_core.model.nodes import node_health, node_reports, trial
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.progress import NodeProgress
from k8s_core.model.runs.operation import Operation, OperationKind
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
    earlier = run.keep(RebootProgress.of(operations.find(run, OperationKind.REBOOT)))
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
    earlier, request, selection = run.kept(RebootProgress), run.request, reboot_progress.selection(run.request)
    controllers, selected = run.config["controllers"], _named(run) or _machines(run.config)
    leaders = [minion for minion, status in run.cluster.controllers.items() if status.get("member", {}).get("leads")]
    order, again = sorted(dict.fromkeys(selected), key=lambda minion: (minion not in controllers, minion in leaders)), []
    if earlier.selection == selection and earlier.nodes:
        # Ask each machine again: only its operating system knows whether a reboot is required, and that may have changed.
        again = [*earlier.done, *earlier.boot_ids] if request.reboot.if_required else []
        progress = replace(
            earlier, nodes=order, done=[minion for minion in earlier.done if minion in order and minion not in again]
        )
        if progress.done and earlier.is_stale(time.time()):
            text = f"{some(map(progress.when, progress.done))}: not rebooted again, and so without any later update."
            yield warning("Continue the unfinished reboot", f"{text} To include them, repeat the command once it has finished.")
    else:
        progress = RebootProgress(selection, order)
        if earlier.nodes:
            done, left = some(map(earlier.when, earlier.done)) or "no machine", some(earlier.remaining) or "none"
            text = f"An unfinished reboot completed {done}, and left {left}. This one takes other arguments, so it starts over."
            yield warning("Discard the unfinished reboot", text)
    yield from _steps(run, progress, earlier.interrupted, again)


def _steps(run: Run, progress: RebootProgress, interrupted: list[str], again: list[str]) -> Iterator[Step]:
    rebooted, members = dict(progress.boot_ids), patching.machines(run, [*progress.nodes, *interrupted])
    action, skipped, wanted = run.keep(patching.Patching(progress)), _skipped(run), run.request.reboot
    for node in (members[minion] for minion in interrupted if any(other.is_ready for other in run.nodes)):
        if node.cordon == "formula" and not node.notes["trial"]:  # release 1.1 kept no baseline
            node.notes["trial"] = trial.assumed(action.name, action.name, "kubelet", node_health.READY)
    left = [minion for minion in progress.remaining if minion not in skipped]
    due = [members[minion] for minion in left if minion in again or minion not in rebooted]
    required, _ = patching.requiring(run, [node for node in due if not node.error])
    run.keep(aside.AsideList(lambda run: _repetition(run, members.values())))
    if run.request.confirm:  # the question has the list, too
        run.fail_later(aside.failure)
    aside.add(run, {node.name: node.error for node in due if node.error})
    idle = [
        node.minion for node in due if not (node.error or node.minion in required or wanted.sls or action.name in node.unverified)
    ]
    waiting = [
        NodeProgress(node, "yes" if node.minion in required else "maybe")
        for node in due
        if not node.error and node.minion not in idle
    ]
    reboots = Roll(action, [*waiting], batch_size=run.request.batch_size or 1)
    # A machine at which an earlier run ended may be down, and only a confirmed run waits for it.
    if (run.request.confirm or not interrupted) and (errors := preflight.screen(run, reboots).errors):
        yield preflight.refuse(run, errors, "No machine was rebooted.")
    elif not run.request.confirm:
        yield _question(run, progress, reboots, [minion for minion in left if members[minion] not in due])
    else:
        troubled = [
            member.node
            for member in waiting
            if member.node.api and not (member.node.works or node_reports.lacks_only_network(member.node.api))
        ]
        yield from cordons.lift_leftovers(run)  # before the next drain, whose pods need the room
        yield from [patching.skip(run, idle)] if idle else ()
        # A machine that has rebooted keeps its trial, and the roll checks that first.
        if finished := [minion for minion in left if minion in idle or members[minion] not in due]:
            yield patching.mark_done(progress, finished)
        yield from loop.steps(run, reboots)
        yield from debts.remaining(run)
        if troubled := [node for node in troubled if node.minion in progress.done and not run.test]:
            yield CheckMended(f"Check whether the reboot has mended {some(node.name for node in troubled)}", troubled)
        yield Finish("Finish the reboot", progress, rebooted)
        if run.operation and run.set_aside and not run.test:  # or the next patch day would take only these nodes
            yield operations.End("Record the end of the operation", run.operation)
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


def _question(run: Run, progress: RebootProgress, reboots: Roll, awaited: list[str]) -> Step:
    """Return the step that shows the whole reboot, and asks the operator to confirm it."""
    forecast = loop.forecast(run, reboots)
    planned = {name for wave in forecast["waves"] for name in wave}
    members = {member.node.minion: member.node for member in reboots.members if member.name in planned}
    aside.add(run, preflight.joined(preflight.screen(run, reboots).troubles))
    lines = [
        *_describe(run, progress, members, awaited),
        *wave_progress.describe(reboots.action.name, forecast),
        *aside.lines(run),
    ]
    if not run.request.batch_size and (count := len(members.keys() - run.config["controllers"].keys())) > 2:
        size = "10%" if count >= 30 else max(count // 4, 2)
        if (waves := len(loop.forecast(run, reboots, size)["waves"])) < len(forecast["waves"]):
            lines.append(f"With batch_size={size}, the workloads allow it in {waves} waves.")
    step = question("Confirm the reboot", "\n".join(lines))
    fields = wave_progress.fields(run, reboots.action.name, forecast["waves"], forecast["blockers"])
    return replace(step, result=replace(step.result, fields=fields))


def _describe(run: Run, progress: RebootProgress, members: dict[str, Node], awaited: list[str]) -> list[str]:
    """Return the lines that say which machines are rebooted, and how."""
    wanted, count, due = run.request.reboot, len(run.config["controllers"]), [*members]
    done = some(map(progress.when, progress.done))
    lines = []
    if done:
        lines.append(f"This continues an unfinished reboot, which has completed {done}.")
    if awaited:
        lines.append(f"It first waits for {some(awaited)}, and reboots it only if it has not rebooted yet.")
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
    interrupted = RebootProgress.of(run.kept(Operation)).interrupted
    return [StartComponents(f"Start the components on {minion}", minion) for minion in interrupted]


release_nodes = Phase("Release the drained nodes", patching.release)

"""This module has the phases of a rolling reboot of the controllers and the declared workers."""

import time
from collections.abc import Iterator
from dataclasses import replace

from k8s_core.master.controllers.steps import Survey
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Phase, Run, Step, phase, question, refusal, warning
from k8s_core.master.nodes import drain, inventory, patching, roll
from k8s_core.master.nodes import reboot as steps
from k8s_core.master.nodes.action import NodeTask
from k8s_core.master.nodes.reboot import Finish, MarkDone, RebootProgress, Recover, Settle, StartComponents
from k8s_core.master.nodes.wording import some
from k8s_core.model.config.types import Config
from k8s_core.model.nodes import node_health
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.runs.operation import Operation, OperationKind
from k8s_core.model.util import globs, messages


@phase("Check the arguments")
def check_arguments(run: Run) -> Iterator[Step]:
    machines = _machines(run.config)
    kind = "a controller or a declared worker" if run.config["workers"] else "a controller"
    if unknown := [minion for minion in _named(run) if minion not in machines]:
        errors = [f"nodes: {minion} is not {kind}{messages.nearest(minion, machines)}." for minion in unknown]
        yield refusal("Check the arguments", "\n".join(errors))


def _machines(config: Config) -> list[str]:
    return [*dict.fromkeys([*config["controllers"], *config["workers"]])]


def _named(run: Run) -> list[str]:
    return globs.expand(run.request.reboot.nodes, _machines(run.config))


@phase("Check the controllers")
def check_controllers(run: Run) -> Iterator[Step]:
    """Check that the cluster would survive a reboot. First wait for the machine at which an earlier run was interrupted."""
    earlier = run.keep(RebootProgress.of(operations.find(run, OperationKind.REBOOT)))
    machines, controllers = _machines(run.config), list(run.config["controllers"])
    earlier.nodes = [minion for minion in earlier.nodes if minion in machines]
    interrupted = earlier.interrupted
    for minion in interrupted if run.request.confirm else ():
        yield Recover(f"Wait for {minion} to return", minion, earlier)
    if interrupted and (run.test or not run.request.confirm):  # that machine may be down, and a preview does not recover it
        yield Survey(required=False)
    else:
        yield Survey()
        yield from patching.check_controllers(run, controllers)
        yield from (Settle(f"Wait until {name} takes requests", name, earlier) for name in interrupted if name in controllers)


@phase("Reboot the machines")
def reboot(run: Run) -> Iterator[Step]:
    """
    Reboot one machine after another: controllers, etcd's leader last, then workers.

    Resume the earlier reboot if it is recent and has the same arguments. Otherwise start over.
    """
    earlier, request, selection = run.kept(RebootProgress), run.request, steps.selection(run.request)
    controllers, selected = run.config["controllers"], _named(run) or _machines(run.config)
    is_stale = earlier.is_stale(time.time())
    if earlier.selection == selection and not is_stale and {*earlier.nodes} == {*selected}:
        # Ask each machine again: only its operating system knows whether a reboot is required, and that may have changed.
        again = [*earlier.done, *earlier.boot_ids] if request.reboot.if_required else []
        progress = replace(earlier, done=[minion for minion in earlier.done if minion not in again])
    else:
        leaders = [minion for minion, status in run.cluster.controllers.items() if status.get("member", {}).get("leads")]
        order = sorted(dict.fromkeys(selected), key=lambda minion: (minion not in controllers, minion in leaders))
        progress, again = RebootProgress(selection, order), []
        if earlier.nodes:
            reason = "That was more than an hour ago" if is_stale else "This one takes other machines or arguments"
            done, left = ", ".join(map(earlier.when, earlier.done)) or "no controller", ", ".join(earlier.remaining) or "none"
            text = f"An unfinished reboot completed {done}, and left {left}. {reason}, so it starts over."
            yield warning("Discard the unfinished reboot", text)
    yield from _steps(run, progress, earlier.interrupted, again)


def _steps(run: Run, progress: RebootProgress, interrupted: list[str], again: list[str]) -> Iterator[Step]:
    rebooted, members = dict(progress.boot_ids), patching.machines(run, [*progress.nodes, *interrupted])
    action = patching.Patching(progress)
    for node in (members[minion] for minion in interrupted if any(other.is_ready for other in run.nodes)):
        if node.cordon == "formula":  # release 1.1 kept no baseline
            node.notes["trials"].setdefault(action.name, inventory.assumed_trial(action.name, "kubelet", node_health.READY))
    due = {
        minion: members[minion]
        for minion in progress.remaining
        if (minion in again or minion not in rebooted) and not members[minion].error
    }
    required = patching.requiring(run, [node for node in due.values() if node.api])
    reboots = roll.Roll(action, [NodeTask(node, drains=minion in required) for minion, node in due.items()])
    errors = [(minion, members[minion].error) for minion in _named(run) if members[minion].error]
    if not run.request.confirm and interrupted:  # that machine may be down, and only a confirmed run waits for it
        yield question("Confirm the reboot", _question(run, progress, again, members))
    elif errors := errors or reboots.errors(run):
        yield roll.refuse(errors, "No machine was rebooted.")
    elif not run.request.confirm:
        yield question("Confirm the reboot", _question(run, progress, again, members))
    else:
        yield from drain.uncordon_leftovers(run)  # before the next drain, whose pods need the room
        # A machine that has rebooted keeps its trial, and the roll checks that first.
        yield from (
            MarkDone(f"Record that {minion} is done", minion, progress)
            for minion in progress.remaining
            if minion not in due and minion in rebooted
        )
        yield from reboots.steps(run)
        yield Finish("Finish the reboot", progress, rebooted)


def _question(run: Run, progress: RebootProgress, again: list[str], members: dict[str, Node]) -> str:
    """Return the preview of the reboot that the operator is asked to confirm."""
    wanted, count = run.request.reboot, len(run.config["controllers"])
    due = [minion for minion in progress.remaining if minion in again or minion not in progress.boot_ids]
    done = ", ".join(map(progress.when, progress.done))
    lines = []
    if done:
        lines.append(f"This continues an unfinished reboot, which has completed {done}.")
    lines += [
        f"It first waits for {minion}, and reboots it only if it has not rebooted yet."
        for minion in progress.remaining
        if minion not in due
    ]
    controllers = [minion for minion in due if minion in run.config["controllers"]]
    if controllers:
        lines.append(f"These controllers are shut down gracefully and rebooted, one at a time: {', '.join(controllers)}.")
    if workers := [minion for minion in due if minion not in controllers]:
        lines.append(f"These workers are drained and rebooted, one at a time: {', '.join(workers)}.")
    if down := [f"{node.name} ({node.trouble})" for node in run.nodes if node.api and not node.works]:
        lines.append(f"These nodes do not work now, and take no drained pods: {some(down)}.")
    if with_pods := [minion for minion in controllers if members[minion].api]:
        lines.append(f"The pods on {', '.join(with_pods)} are drained, too.")
    if wanted.sls:
        lines.append(f"Each first gets the SLS {', '.join(wanted.sls)}.")
    if wanted.if_required:
        lines.append("A machine that requires no reboot is skipped.")
    if count == 1 and controllers:
        lines.append("This is the only controller, so its reboot is an outage of the Kubernetes API.")
    elif count == 2 and controllers and run.config["etcd"]["managed"]:
        lines.append("etcd has no quorum without one of two members, so each reboot is an outage of the Kubernetes API.")
    return "\n".join(lines)


@phase("Start the components")
def start_interrupted(run: Run) -> list[Step]:
    """Start the components of the machine at which a reboot is abandoned."""
    interrupted = RebootProgress.of(run.kept(Operation)).interrupted
    return [StartComponents(f"Start the components on {minion}", minion) for minion in interrupted]


release_nodes = Phase("Release the drained nodes", patching.release)

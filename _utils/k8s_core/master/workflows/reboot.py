"""A rolling reboot of the controllers and the declared workers."""

import functools
import time
from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from k8s_core.master.controllers.steps import CheckHealth, Survey, options
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Plan, Report, Run, Step, question, refusal, warning
from k8s_core.master.nodes import drain, node_plan
from k8s_core.master.nodes import reboot as steps
from k8s_core.master.nodes.kubelets import FORBIDDEN, SurveyNodes, by_reason, is_forbidden
from k8s_core.master.nodes.reboot import ApplyOwn, CheckRestartable, Finish, MarkDone, Progress, Reboot, Recover, Settle
from k8s_core.model import messages
from k8s_core.model.config import workers as declaration
from k8s_core.model.config.types import Config
from k8s_core.model.operation import Kind
from k8s_core.model.request import Request
from k8s_core.model.result import Result


class Kubelet(NamedTuple):
    name: str  # of its Node
    must_be_ready: bool  # after the reboot
    is_left_cordoned: bool


def reboot(config: Config, request: Request) -> Iterator[Step]:
    """Reboot one machine after another: controllers, etcd's leader last, then workers. The same command resumes a run."""
    machines, kind = _machines(config), "a controller or a declared worker" if config["workers"] else "a controller"
    if unknown := [node for node in request.reboot.nodes if node not in machines]:
        errors = [f"nodes: {node} is not {kind}{messages.nearest(node, machines)}." for node in unknown]
        yield refusal("Check the arguments", "\n".join(errors))
    else:
        yield Plan("Look for an unfinished reboot", _begin)


def _machines(config: Config) -> list[str]:
    return [*dict.fromkeys([*config["controllers"], *config["workers"]])]


def _begin(run: Run) -> Iterator[Step]:
    earlier, controllers = Progress.of(operations.find(run, Kind.REBOOT)), list(run.config["controllers"])
    machines = _machines(run.config)
    earlier.nodes = [node for node in earlier.nodes if node in machines]
    interrupted = earlier.interrupted
    for node in interrupted if run.request.confirm else ():
        yield Recover(f"Wait for {node} to return", node, earlier)
    if interrupted and (run.test or not run.request.confirm):  # it may be down, and this run does not bring it back
        yield Survey(required=False)
    else:
        yield Survey()
        yield from _check(run, controllers)
        yield from (Settle(f"Wait until {node} takes requests", node, earlier) for node in interrupted if node in controllers)
    workers = [node for node in run.request.reboot.nodes or machines if node not in controllers]
    if workers and run.request.confirm:
        yield SurveyNodes(names=workers, with_objects=False)
    yield Plan("Plan the order", functools.partial(_roll, earlier))


def _check(run: Run, nodes: list[str]) -> Iterator[Step]:
    yield CheckHealth(f"Check the health of {nodes[0] if len(nodes) == 1 else 'the cluster'}", nodes, options=options(run.config))
    yield CheckRestartable()


def _roll(earlier: Progress, run: Run) -> Iterator[Step]:
    request, selection = run.request, steps.selection(run.request)
    controllers, selected = run.config["controllers"], request.reboot.nodes or _machines(run.config)
    is_stale = earlier.is_stale(time.time())
    if earlier.selection == selection and not is_stale and {*earlier.nodes} == {*selected}:
        # Only the system knows whether a reboot is required, and it may have changed its mind.
        again = [*earlier.done, *earlier.boot_ids] if request.reboot.if_required else []
        progress = replace(earlier, done=[node for node in earlier.done if node not in again])
    else:
        leaders = [node for node, status in run.cluster.nodes.items() if status.get("member", {}).get("leads")]
        nodes = sorted(dict.fromkeys(selected), key=lambda node: (node not in controllers, node in leaders))
        progress, again = Progress(selection, nodes), []
        if earlier.nodes:
            reason = "That was more than an hour ago" if is_stale else "This one takes other nodes or arguments"
            done, left = ", ".join(map(earlier.when, earlier.done)) or "no controller", ", ".join(earlier.remaining) or "none"
            text = f"An unfinished reboot completed {done}, and left {left}. {reason}, so it starts over."
            yield warning("Discard the unfinished reboot", text)
    if not request.confirm:
        yield question("Confirm the reboot", _question(run, progress, again))
        return
    errors = {node: run.nodes.unavailable[node] for node in request.reboot.nodes if node in run.nodes.unavailable}
    errors |= {node: FORBIDDEN for node, machine in run.nodes.machines.items() if is_forbidden(run, machine)}
    if errors:
        yield refusal("Check the workers", "\n".join(by_reason(errors)))
        return
    rebooted, kubelets = dict(progress.boot_ids), _kubelets(run)
    for node, kubelet in kubelets.items():  # before the next drain, whose pods need the room
        if node in earlier.interrupted:
            yield from _return(run, node, kubelet)
        elif kubelet.is_left_cordoned and not run.test:
            yield drain.uncordon([kubelet.name])
    due = [node for node in progress.remaining if (node in again or node not in rebooted) and node not in run.nodes.unavailable]
    yield from _check_drains(run, {kubelets[node].name: node for node in due if node in kubelets})
    for node in progress.remaining:
        if node in due:
            if request.reboot.sls:
                yield ApplyOwn(f"Apply {', '.join(request.reboot.sls)} on {node}", [node], request.reboot.sls)
                yield from () if run.test or node not in controllers else _check(run, [node])
            yield Plan(f"Reboot {node}", functools.partial(_reboot, node, kubelets.get(node), progress))
        yield MarkDone(f"Record that {node} is done", node, progress)
    yield Finish("Finish the reboot", progress, rebooted)


def _check_drains(run: Run, machines: dict[str, str]) -> Iterator[Step]:
    """Refuse now what a later drain would refuse. ``machines`` has the minion of each Node."""
    errors = drain.obstacles(run, [*machines], drain.listed(run)) if machines else {}
    if run.request.reboot.if_required:
        required = run.transport.call([machines[name] for name in errors], "k8s_reboot.required")
        errors = {name: error for name, error in errors.items() if required.get(machines[name]) is True}
    if errors:
        yield refusal("Check the drains", "\n".join(by_reason(errors)))


def _kubelets(run: Run) -> dict[str, Kubelet]:
    """Return the machines that have a Node, whoever has installed their kubelets. That of one which is gone does not count."""
    objects = (drain.listed_if_possible(run) if run.config["apiserver"]["enabled"] else None) or {}
    active = {name: node for name, node in objects.items() if node["reports"] or node["cordon"] == "formula"}
    declared = declaration.declared(run.config)
    names = {machine: machine for machine in _machines(run.config) if machine in (objects if machine in declared else active)}
    for machine, address in run.config["controllers"].items():
        # Any kubelet can claim an address, but it does not know another machine's boot id.
        for name in (name for name, node in active.items() if machine not in names and address in node["addresses"]):
            boot = run.transport.call([machine], "k8s_reboot.status").get(machine)
            if active[name]["cordon"] == "formula" or isinstance(boot, dict) and boot["boot_id"] == active[name]["boot_id"]:
                names[machine] = name
    return {
        machine: Kubelet(
            name, node_plan.must_be_ready(name, objects), objects[name]["cordon"] == "formula" and objects[name]["ready"]
        )
        for machine, name in names.items()
    }


def _return(run: Run, node: str, kubelet: Kubelet | None) -> Iterator[Step]:
    if kubelet and not run.test:
        if kubelet.must_be_ready:
            yield steps.AwaitNode(f"Wait until {kubelet.name} is Ready", node, kubelet.name)
        yield drain.uncordon([kubelet.name])


def _reboot(node: str, kubelet: Kubelet | None, progress: Progress, run: Run) -> Iterator[Step]:
    is_known = node not in run.nodes.unsynced
    if run.request.reboot.if_required and is_known and not run.call(node, "k8s_reboot.required", bool):
        caveat = " The SLS may change that." if run.test and run.request.reboot.sls else ""
        yield Report(f"Skip {node}", Result(f"Its system requires no reboot.{caveat}"), prominent=True)
        return
    if kubelet:
        yield drain.drain([kubelet.name])
    yield Reboot(f"Reboot {node}", node, progress)
    if not run.test and node in run.config["controllers"]:
        yield CheckHealth(f"Check the health of {node}", [node], options=options(run.config))
        yield Settle(f"Wait until {node} takes requests", node, progress)
    yield from _return(run, node, kubelet)


def _question(run: Run, progress: Progress, again: list[str]) -> str:
    wanted, count = run.request.reboot, len(run.config["controllers"])
    nodes = [node for node in progress.remaining if node in again or node not in progress.boot_ids]
    done = ", ".join(map(progress.when, progress.done))
    lines = [f"This continues an unfinished reboot, which has completed {done}."] * bool(done)
    lines += [
        f"It first waits for {node}, and reboots it only if it has not rebooted yet."
        for node in progress.remaining
        if node not in nodes
    ]
    controllers = [node for node in nodes if node in run.config["controllers"]]
    for kind, names in (("controllers", controllers), ("workers", [node for node in nodes if node not in controllers])):
        lines += [f"These {kind} are drained and rebooted, one at a time: {', '.join(names)}."] * bool(names)
    kubelets = _kubelets(run) if controllers else {}
    if evicted := [node for node in controllers if node in kubelets]:
        lines.append(f"The pods on {', '.join(evicted)} are evicted, too.")
    lines += [f"Each first gets the SLS {', '.join(wanted.sls)}."] * bool(wanted.sls)
    lines += ["A machine that requires no reboot is skipped."] * wanted.if_required
    if count == 1 and controllers:
        lines.append("This is the only controller, so its reboot is an outage of the Kubernetes API.")
    elif count == 2 and controllers and run.config["etcd"]["managed"]:
        lines.append("etcd has no quorum without one of two members, so each reboot is an outage of the Kubernetes API.")
    return "\n".join(lines)

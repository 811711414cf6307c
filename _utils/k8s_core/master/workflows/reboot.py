"""A rolling reboot of the controllers."""

import functools
import time
from collections.abc import Iterator
from dataclasses import replace

from k8s_core.master import operations
from k8s_core.master.step import Plan, Report, Run, Step, question, refusal, warning
from k8s_core.master.steps import reboot as steps
from k8s_core.master.steps.nodes import CheckHealth, Survey, options
from k8s_core.master.steps.reboot import ApplyOwn, CheckRestartable, Finish, MarkDone, Progress, Reboot, Recover, Settle
from k8s_core.model import messages
from k8s_core.model.config.types import Config
from k8s_core.model.operation import Kind
from k8s_core.model.request import Request
from k8s_core.model.result import Result


def reboot(config: Config, request: Request) -> Iterator[Step]:
    """Reboot one controller after another, etcd's leader last. The same command resumes a run that has not ended."""
    controllers = config["controllers"]
    if unknown := [node for node in request.reboot.nodes if node not in controllers]:
        errors = [f"nodes: {node} is not a controller{messages.nearest(node, controllers)}." for node in unknown]
        yield refusal("Check the arguments", "\n".join(errors))
    else:
        yield Plan("Look for an unfinished reboot", _begin)


def _begin(run: Run) -> Iterator[Step]:
    earlier, controllers = Progress.of(operations.find(run, Kind.REBOOT)), list(run.config["controllers"])
    earlier.nodes = [node for node in earlier.nodes if node in controllers]
    interrupted = earlier.interrupted
    for node in interrupted if run.request.confirm else ():
        yield Recover(f"Wait for {node} to return", node, earlier)
    if interrupted and (run.test or not run.request.confirm):  # it may be down, and this run does not bring it back
        yield Survey(required=False)
    else:
        yield Survey()
        yield from _check(run, controllers)
        yield from (Settle(f"Wait until {node} takes requests", node, earlier) for node in interrupted)
    yield Plan("Plan the order", functools.partial(_roll, earlier))


def _check(run: Run, nodes: list[str]) -> Iterator[Step]:
    yield CheckHealth(f"Check the health of {nodes[0] if len(nodes) == 1 else 'the cluster'}", nodes, options=options(run.config))
    yield CheckRestartable()


def _roll(earlier: Progress, run: Run) -> Iterator[Step]:
    request, selection = run.request, steps.selection(run.request)
    is_stale = earlier.is_stale(time.time())
    if (
        earlier.selection == selection
        and not is_stale
        and {*earlier.nodes} == {*(request.reboot.nodes or run.config["controllers"])}
    ):
        # Only the system knows whether a reboot is required, and it may have changed its mind.
        again = [*earlier.done, *earlier.boot_ids] if request.reboot.if_required else []
        progress = replace(earlier, done=[node for node in earlier.done if node not in again])
    else:
        leaders = [node for node, status in run.cluster.nodes.items() if status.get("member", {}).get("leads")]
        nodes = sorted(dict.fromkeys(request.reboot.nodes or run.config["controllers"]), key=lambda node: node in leaders)
        progress, again = Progress(selection, nodes), []
        if earlier.nodes:
            reason = "That was more than an hour ago" if is_stale else "This one takes other nodes or arguments"
            done, left = ", ".join(map(earlier.when, earlier.done)) or "no controller", ", ".join(earlier.remaining) or "none"
            text = f"An unfinished reboot completed {done}, and left {left}. {reason}, so it starts over."
            yield warning("Discard the unfinished reboot", text)
    if not request.confirm:
        yield question("Confirm the reboot", _question(run, progress, again))
        return
    rebooted = dict(progress.boot_ids)
    for node in progress.remaining:
        if node in again or node not in progress.boot_ids:  # otherwise the earlier run has rebooted it
            if request.reboot.sls:
                yield ApplyOwn(f"Apply {', '.join(request.reboot.sls)} on {node}", [node], request.reboot.sls)
                yield from () if run.test else _check(run, [node])
            yield Plan(f"Reboot {node}", functools.partial(_reboot, node, progress))
        yield MarkDone(f"Record that {node} is done", node, progress)
    yield Finish("Finish the reboot", progress, rebooted)


def _reboot(node: str, progress: Progress, run: Run) -> Iterator[Step]:
    if run.request.reboot.if_required and not run.call(node, "k8s_reboot.required", bool):
        caveat = " The SLS may change that." if run.test and run.request.reboot.sls else ""
        yield Report(f"Skip {node}", Result(f"Its system requires no reboot.{caveat}"), prominent=True)
        return
    yield Reboot(f"Reboot {node}", node, progress)
    if not run.test:
        yield CheckHealth(f"Check the health of {node}", [node], options=options(run.config))
        yield Settle(f"Wait until {node} takes requests", node, progress)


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
    lines += [f"These controllers are drained and rebooted, one at a time: {', '.join(nodes)}."] * bool(nodes)
    lines += [f"Each first gets the SLS {', '.join(wanted.sls)}."] * bool(wanted.sls)
    lines += ["A controller that requires no reboot is skipped."] * wanted.if_required
    if count == 1:
        lines.append("This is the only controller, so its reboot is an outage of the Kubernetes API.")
    elif count == 2 and run.config["etcd"]["managed"]:
        lines.append("etcd has no quorum without one of two members, so each reboot is an outage of the Kubernetes API.")
    return "\n".join(lines)

"""This module runs the unattended tasks that the master's timers start: a renewal, a backup or a drill of each cluster."""

import contextlib
import math
import threading
import time
from dataclasses import replace
from typing import Any

from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.commands import execution
from k8s_core.master.commands.parallel import Processes
from k8s_core.master.engine import loop
from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.minions.transport import Transport
from k8s_core.master.report import summary, terminal
from k8s_core.master.state import cluster as cluster_state
from k8s_core.master.state import task_log, timers
from k8s_core.master.state.task_log import TaskLog
from k8s_core.model.config.types import Config
from k8s_core.model.controllers import tasks
from k8s_core.model.etcd import bootstrap
from k8s_core.model.runs.record import Record
from k8s_core.model.runs.request import Request
from k8s_core.system.waiting import Deadline

RECONNECT_S, RETRY_S = 120, 5  # after a start of the master, its minions need a while
STAGGER_S = 60  # the longest that a cluster waits for the previous cluster
Runs = list[dict[str, Any]]


def run(task: str | None, request: Request, declaration: Declaration) -> Record:
    """
    Run a task. If ``task`` is None, run the tasks that were missed.

    Each cluster has its own process and its own time limit, so that its failure or hang does not affect the others.
    Returns ``retcode``, and ``runs``: ``cluster``, ``task`` and ``result`` of each.
    """
    settings, show = task_log.settings(declaration.opts), terminal.printer(declaration.opts)
    if task == tasks.DRILL and not settings.get("identity"):
        raise FormulaError("No drill is scheduled on this master. Run `salt-run k8s_rollout.drill identity=FILE`.")
    names = [request.cluster] if request.cluster else declaration.names()
    timeout_s = settings.get("timeout_s", math.inf)

    def run_cluster(name: str) -> Runs:
        return _run_tasks(task, replace(request, cluster=name or None), declaration)

    def on_death(name: str, reason: str) -> Runs:
        # Record nothing here, because whatever the child hung on could block this process, too. `TaskLog.begin` has already made
        # sure that the status shows the failure.
        return [_failure(task or "task", name or None, f"{reason}.", declaration)]

    # All clusters start within the first half of the limit, which units of release 1.1.0 apply to all of them together.
    stagger_s = min(STAGGER_S, timeout_s / 2 / len(names))
    waiting, running, results = list(names), Processes(on_death, timeout_s, timers.STOP_S), dict[str, Runs]()
    with loop.stop_signals() as stop:
        while running or (waiting and not stop.is_set()):
            if waiting and not stop.is_set() and running.youngest_s() >= stagger_s:
                name = waiting.pop(0)
                running.start(name, run_cluster, f"[{name}] " if len(names) > 1 else "")
            results |= running.collect(stop.is_set())
    runs = [entry for name in names for entry in results.get(name, ())]
    if not runs and not task:
        show("No scheduled task was missed.")
    return {"retcode": int(stop.is_set() or any(entry["result"] != "ok" for entry in runs)), "runs": runs}


def _run_tasks(task: str | None, request: Request, declaration: Declaration) -> Runs:
    """Run the tasks of one cluster."""
    settings, cluster, runs = task_log.settings(declaration.opts), request.cluster, []
    timeout = time.time() + settings["timeout_s"] if "timeout_s" in settings else 0
    try:
        log = TaskLog(declaration, request)
    except FormulaError as exc:
        return [_failure(task or "task", cluster, str(exc), declaration)]
    with loop.stop_signals() as stop:
        for name in [task] if task else task_log.WORKFLOWS:
            identity = settings.get("identity", "") if name == tasks.DRILL else ""
            wanted = replace(request, workflow=task_log.WORKFLOWS[name], scheduled=True, identity=identity)
            if stop.is_set() or not (task or log.was_missed(name)):
                continue
            if reason := _reason_to_skip(name, log, wanted, declaration, stop):
                terminal.printer(declaration.opts)(f"No {_title(name, cluster)}: {reason}")
                continue
            if name == tasks.DRILL and log.awaits_first_run(tasks.MASTER_BACKUP):
                terminal.printer(declaration.opts)(f"No {_title(name, cluster)}: the master's first backup is not due yet.")
                if not wanted.test:
                    log.postpone(name)
                    log.publish()
                continue
            if not wanted.test:
                log.begin(name, timeout)
            _wait_for_minions(wanted, declaration, stop)
            record = execution.run(wanted, declaration.reload())
            runs.append({"cluster": cluster, "task": name, "result": record["result"], "verdict": summary.verdict(record)})
    return runs


def _title(task: str, cluster: str | None) -> str:
    return f"{task} of {cluster}" if cluster else task


def _failure(task: str, cluster: str | None, reason: str, declaration: Declaration) -> dict[str, Any]:
    """Print and return the result of a task that has left no record."""
    verdict = f"The {_title(task, cluster)} FAILED: {reason}"
    terminal.printer(declaration.opts)(verdict)
    return {"cluster": cluster, "task": task, "result": "failed", "verdict": verdict}


def _reason_to_skip(name: str, log: TaskLog, request: Request, declaration: Declaration, stop: threading.Event) -> str:
    """Return why a task has nothing to do for a cluster; "" if it may have."""
    with suppress(CommandExecutionError):  # the run deals with an invalid pillar
        config = _config(request, declaration)
        if not log.applies(name):
            return "kubernetes_controller:backups:schedule is off."
        state = cluster_state.read(config["pki"]["directory"]).get("state")
        if state == bootstrap.FOUNDING:  # the master does not learn of a `state.apply` that founds the cluster
            _wait_for_minions(request, declaration, stop)
            if _has_served(config, declaration):
                return ""
        if state != bootstrap.FOUNDED:
            return "this master has not deployed or restored the cluster yet."
    return ""


def _has_served(config: Config, declaration: Declaration) -> bool:
    """Tell whether the API server of any controller has passed its gate."""
    with contextlib.closing(Transport(declaration.opts)) as transport:
        links = transport.call(list(config["controllers"]), "file.is_link", f"{config['conf_dir']}/good")
    return any(link is True for link in links.values())


def _config(request: Request, declaration: Declaration) -> Config:
    in_force = declaration.in_force(request.cluster)
    return in_force.resolve(in_force.declared(request.cluster))


def _wait_for_minions(request: Request, declaration: Declaration, stop: threading.Event) -> None:
    """Wait up to ``RECONNECT_S`` until all controllers respond. The run that follows reports those that still do not."""
    deadline = Deadline(RECONNECT_S, stop.is_set)
    with suppress(CommandExecutionError):
        controllers = {*_config(request, declaration)["controllers"]}
        while controllers and not deadline.is_over():
            transport = Transport(declaration.opts)
            with suppress(FormulaError):  # the master is not up yet
                controllers -= transport.call(sorted(controllers), "test.ping", timeout_s=RETRY_S, give_up=stop.is_set).keys()
            transport.close()
            stop.wait(RETRY_S if controllers else 0)

"""What the master's timers start: a renewal or a drill of each cluster, with nobody watching."""

import threading
import time
from collections.abc import Sequence
from dataclasses import replace

from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, suppress
from k8s_core.master import cluster as cluster_state
from k8s_core.master import commands, engine, task_log
from k8s_core.master.declaration import Declaration
from k8s_core.master.report import summary, terminal
from k8s_core.master.task_log import TaskLog
from k8s_core.master.transport import Transport
from k8s_core.model import bootstrap, tasks
from k8s_core.model.config import clusters
from k8s_core.model.record import Record
from k8s_core.model.request import Request

RECONNECT_S, RETRY_S = 120, 5  # after a start of the master, its minions need a while


def run(task: str | None, request: Request, declaration: Declaration) -> Record:
    """
    Run a task, or with None those that were missed. One cluster's failure does not keep the next from its turn.

    Returns ``retcode``, and ``runs``: ``cluster``, ``task`` and ``result`` of each.
    """
    settings, show, runs = task_log.settings(declaration.opts), terminal.printer(declaration.opts), []
    if task == tasks.DRILL and not settings.get("identity"):
        raise FormulaError("No drill is scheduled on this master. Run `salt-run k8s_rollout.drill identity=FILE`.")
    timeout = time.time() + settings["timeout_s"] if "timeout_s" in settings else 0
    names: Sequence[str | None] = [request.cluster] if request.cluster else clusters.names(declaration.stored)
    with engine.stop_signals() as stop:
        for cluster in names or [None]:
            for name in [task] if task else task_log.WORKFLOWS:
                wanted = replace(request, workflow=task_log.WORKFLOWS[name], cluster=cluster, scheduled=True)
                wanted = replace(wanted, identity=settings.get("identity", "") * (name == tasks.DRILL))
                log = TaskLog(declaration, wanted)
                if stop.is_set() or not (task or log.was_missed(name)):
                    continue
                if reason := _reason_to_skip(name, log, wanted, declaration):
                    show(f"No {name}{f' of {cluster}' * bool(cluster)}: {reason}")
                    continue
                if not wanted.test:
                    log.begin(name, timeout)
                _wait_for_minions(wanted, declaration, stop)
                record = commands.run(wanted, declaration.reload())
                runs.append({"cluster": cluster, "task": name, "result": record["result"], "verdict": summary.verdict(record)})
    if not runs and not task:
        show("No scheduled task was missed.")
    return {"retcode": int(stop.is_set() or any(entry["result"] != "ok" for entry in runs)), "runs": runs}


def _reason_to_skip(name: str, log: TaskLog, request: Request, declaration: Declaration) -> str:
    """A renewal is a rollout. On a new master that awaits a restore, it would bootstrap an empty cluster."""
    if name == tasks.DRILL and not log.schedule(name):
        return "kubernetes_controller:backups:recipients is not set, so its scheduled backups have no keys."
    with suppress(CommandExecutionError):  # the run reports an invalid pillar, and changes nothing
        config = declaration.resolve(declaration.declared(request.cluster))
        if cluster_state.read(config["pki"]["directory"]).get("state") != bootstrap.FOUNDED:
            return "this master has not deployed or restored the cluster yet."
    return ""


def _wait_for_minions(request: Request, declaration: Declaration, stop: threading.Event) -> None:
    """If they do not all respond in time, the run says so."""
    deadline = time.monotonic() + RECONNECT_S
    with suppress(CommandExecutionError):
        nodes = {*declaration.resolve(declaration.declared(request.cluster))["controllers"]}
        while nodes and time.monotonic() < deadline and not stop.is_set():
            transport = Transport(declaration.opts)
            with suppress(FormulaError):  # the master is not up yet
                nodes -= transport.call(sorted(nodes), "test.ping", timeout_s=RETRY_S, give_up=stop.is_set).keys()
            transport.close()
            stop.wait(RETRY_S if nodes else 0)

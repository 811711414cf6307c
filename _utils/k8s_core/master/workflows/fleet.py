"""
Several clusters: their status, and rollouts of some at once, with no further one after a failure.

Each cluster has a process of its own, which does what ``k8s_rollout.deploy`` does, and leaves the same record.
"""

import multiprocessing
import multiprocessing.connection
import os
import signal
import sys
from collections.abc import Callable, Iterable
from dataclasses import replace
from multiprocessing.connection import Connection
from multiprocessing.process import BaseProcess

from k8s_core.errors import FormulaError
from k8s_core.master import commands, engine
from k8s_core.master.declaration import Declaration
from k8s_core.master.report import status as overview
from k8s_core.master.report import summary, terminal
from k8s_core.model.config import clusters
from k8s_core.model.record import Record
from k8s_core.model.request import Request

Outcome = tuple[bool, str]  # whether it succeeded, and a sentence
POLL_S = 0.5


def deploy(names: str | list[str], at_once: int, request: Request, declaration: Declaration) -> Record:
    """Return ``retcode``, and ``clusters``: a sentence for each. Raises FormulaError, before any begins, for an unknown name."""

    def deploy_cluster(name: str) -> Outcome:
        record = commands.run(replace(request, cluster=name), declaration.reload())
        lines = [summary.verdict(record), *summary.outage(record)]
        if record["result"] != "ok":
            lines.append(f"Next: `salt-run k8s_rollout.{'plan' if request.test else 'last'} {name}`")
        return record["result"] == "ok", " ".join(lines)

    chosen = clusters.names(declaration.stored) if names in ("all", ["all"]) else list(names)
    if not chosen:
        raise FormulaError("This master has a single cluster, without a name: `salt-run k8s_rollout.deploy`.")
    for name in chosen:
        declaration.declared(name)
    show = terminal.printer(declaration.opts)
    ended = roll(dict.fromkeys(chosen), at_once, deploy_cluster, show)
    if left := [name for name in chosen if name not in ended]:
        show(f"Not started: {', '.join(left)}")
    verdicts = {name: ended[name][1] if name in ended else "was not begun" for name in chosen}
    return {"retcode": int(bool(left) or not all(passed for passed, _ in ended.values())), "clusters": verdicts}


def status(request: Request, declaration: Declaration) -> Record:
    """Ask all clusters at once, and print a line for each. Returns ``retcode``, and these lines as ``clusters``."""

    def ask(name: str) -> Outcome:
        record = commands.query(replace(request, cluster=name), declaration.reload())
        if "status" not in record:
            return False, f"unknown: {' '.join(summary.failures(record).split())}"
        return not record["retcode"], overview.line(record["status"], record["problems"])

    names = clusters.names(declaration.stored)
    outcomes = roll(names, len(names), ask, lambda _: None)
    lines = {name: outcomes.get(name, (False, "not asked"))[1] for name in names}
    unhealthy = [name for name in names if not outcomes.get(name, (False, ""))[0]]
    hints = [f"Next: salt-run k8s_rollout.status {name}" for name in unhealthy[:1]]
    terminal.printer(declaration.opts)("\n".join([terminal.table([("CLUSTER", "STATUS"), *lines.items()]), *hints]))
    return {"retcode": int(bool(unhealthy)), "clusters": lines}


def roll(names: Iterable[str], at_once: int, deploy: Callable[[str], Outcome], show: Callable[[str], None]) -> dict[str, Outcome]:
    """
    Call ``deploy`` for each name, in a process of its own whose output is not shown. Returns the outcomes of those that began.

    After a failure, or Ctrl-C, no other one begins. Ctrl-C also stops those that run after their present step.
    """
    waiting, running, ended = list(names), dict[Connection, tuple[str, BaseProcess]](), dict[str, Outcome]()
    with engine.stop_signals() as stop:
        while True:
            if stopped := stop.is_set():  # again and again: a process that has just started does not listen yet
                for _, process in running.values():
                    os.kill(process.pid or 0, signal.SIGTERM)
            while waiting and len(running) < at_once and not stopped and all(passed for passed, _ in ended.values()):
                name = waiting.pop(0)
                show(terminal.line(name, "starts"))
                connection, process = _start(name, deploy)
                running[connection] = name, process
            if not running:
                return ended
            multiprocessing.connection.wait(list(running), POLL_S)
            for connection in [pipe for pipe in running if pipe.poll()]:
                name, process = running.pop(connection)
                ended[name] = _outcome(connection, process)
                show(terminal.line(name, ended[name][1]))


def _start(name: str, deploy: Callable[[str], Outcome]) -> tuple[Connection, BaseProcess]:
    """Begin with a cluster; return where its outcome will be read, and its process."""
    fork = multiprocessing.get_context("fork")
    ours, theirs = fork.Pipe(duplex=False)
    sys.stdout.flush()
    process = fork.Process(target=_run, args=(theirs, name, deploy))
    process.start()
    theirs.close()
    return ours, process


def _run(connection: Connection, name: str, deploy: Callable[[str], Outcome]) -> None:
    """The process of a cluster. Its lines are in the log beside its record."""
    nowhere = os.open(os.devnull, os.O_RDWR)
    for descriptor in range(3):
        os.dup2(nowhere, descriptor)
    sys.stdout = sys.stderr = os.fdopen(nowhere, "w")
    connection.send(deploy(name))


def _outcome(connection: Connection, process: BaseProcess) -> Outcome:
    try:
        outcome: Outcome = connection.recv()
        return outcome
    except EOFError:
        process.join()
        return False, f"its process ended without an answer (status {process.exitcode})"
    finally:
        connection.close()
        process.join()

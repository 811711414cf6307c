"""
Rollouts of several clusters: some at once, and no further one after a failure.

Each cluster has a process of its own, which does what ``k8s_rollout.deploy`` does, and leaves the same record.
"""

import multiprocessing
import multiprocessing.connection
import os
import signal
import sys
import time
from collections.abc import Callable, Iterable
from multiprocessing.connection import Connection
from multiprocessing.process import BaseProcess

from k8s_core.errors import ConfigError
from k8s_core.master import orchestration
from k8s_core.master.report import output, summary
from k8s_core.master.report.record import Data, Once, Test, line
from k8s_core.model.config import clusters
from k8s_core.node.rollout import inventory
from k8s_core.system import pillar as pillar_of_master
from k8s_core.system.loader import __salt__

Outcome = tuple[bool, str]  # whether it succeeded, and a sentence
LOOK_S = 0.5


def deploy(names: str | list[str], at_once: int, pillar: Once, test: Test) -> Data:
    """
    Roll several clusters out. Returns ``retcode``, and ``clusters``: a sentence for each; or ``error``.

    names, at_once, pillar, test
        See ``k8s_rollout.fleet``.

    Nothing is begun if one of the names leads to no cluster.
    """

    def rolled(name: str) -> Outcome:
        data = orchestration.run("deploy", "rollout", {**(pillar or {}), clusters.CLUSTER: name}, test)
        good = data["result"] == "ok"
        see = f"k8s_rollout.{'plan' if data['test'] else 'last'} {name}"
        return good, " ".join([summary.verdict(data), *summary.outage(data)]) + ("" if good else f" Look at `salt-run {see}`.")

    try:
        of_master = pillar_of_master.of_master()
        known = clusters.names(of_master)
        chosen = known if names in ("all", ["all"]) else list(names)
        for name in chosen:
            clusters.declared(of_master, name)
    except ConfigError as exc:
        chosen, error = [], str(exc)
    else:
        error = "" if chosen else "This master has a single cluster, without a name: `salt-run k8s_rollout.deploy`."
    if error:
        output.show(output.printable(error))
        return {"retcode": 1, "error": error}
    if not test:  # once, and not by all of them at the same moment
        for kind in inventory.KINDS:
            __salt__[f"saltutil.sync_{kind}"]()
    ended = roll(dict.fromkeys(chosen), at_once, rolled)
    said = {name: ended[name][1] if name in ended else "was not begun" for name in chosen}
    if left := [name for name in chosen if name not in ended]:
        output.show(f"Not begun: {', '.join(left)}")
    return {"retcode": int(bool(left) or not all(good for good, _ in ended.values())), "clusters": said}


def roll(names: Iterable[str], at_once: int, deploy: Callable[[str], Outcome]) -> dict[str, Outcome]:
    """
    Roll clusters out, with a line for each that begins or ends; return {name: outcome} of those that were begun.

    names
        Clusters, in the order in which they are begun.
    at_once
        How many at most are rolled out at the same time.
    deploy
        Rolls one out, by its name. It runs in a process of its own, and what it prints is not shown.

    After a failure, or Ctrl-C, no other one is begun. Ctrl-C also stops those that run after their present step.
    """
    waiting, running, ended = list(names), dict[Connection, tuple[str, BaseProcess]](), dict[str, Outcome]()
    with orchestration.Signals() as signals:
        while True:
            if stopped := bool(signals.seen):  # again and again: a process that has just started does not listen yet
                for _, process in running.values():
                    os.kill(process.pid or 0, signal.SIGTERM)
            while waiting and len(running) < at_once and not stopped and all(good for good, _ in ended.values()):
                name = waiting.pop(0)
                _say(name, "starts")
                connection, process = _start(name, deploy)
                running[connection] = name, process
            if not running:
                return ended
            multiprocessing.connection.wait(list(running), LOOK_S)
            for connection in [one for one in running if one.poll()]:
                name, process = running.pop(connection)
                ended[name] = _outcome(connection, process)
                _say(name, ended[name][1])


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
        return connection.recv()
    except EOFError:
        process.join()
        return False, f"its process ended without an answer (status {process.exitcode})"
    finally:
        connection.close()
        process.join()


def _say(name: str, said: str) -> None:
    output.show(output.printable(line(time.time(), name, said)))

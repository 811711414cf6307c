"""
This module shows the status of several clusters, and rolls them out in parallel. After a failure, no further rollout begins.

Each cluster has a process of its own, which does what ``k8s_rollout.deploy`` does, and leaves the same record.
"""

import shlex
from collections.abc import Callable, Iterable
from dataclasses import replace

from k8s_core.errors import FormulaError
from k8s_core.master.commands import execution
from k8s_core.master.commands.parallel import Processes
from k8s_core.master.engine import loop
from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.report import status as overview
from k8s_core.master.report import summary, terminal
from k8s_core.model.config.parse import clusters
from k8s_core.model.runs.record import Record
from k8s_core.model.runs.request import Request
from k8s_core.model.util import globs, messages

Outcome = tuple[bool, str]  # whether it succeeded, and a sentence


def deploy(names: str | list[str], at_once: int, request: Request, declaration: Declaration) -> Record:
    """
    Deploy the named clusters. Return ``retcode``, and ``clusters`` with a sentence on each cluster.

    Raises FormulaError for an unknown name, before any rollout begins.
    """

    def deploy_cluster(name: str) -> Outcome:
        record = execution.run(replace(request, cluster=name), declaration.reload())
        lines = [messages.for_cluster(line, name) for line in (summary.verdict(record), *summary.outage(record))]
        if record["result"] != "ok":
            lines.append(f"Next: `salt-run k8s_rollout.{'plan' if request.test else 'last'} {shlex.quote(name)}`")
        return record["result"] == "ok", " ".join(lines)

    chosen = clusters.names(declaration.stored) if names in ("all", ["all"]) else list(names)
    if not chosen:
        raise FormulaError("This master has a single cluster, without a name: `salt-run k8s_rollout.deploy`.")
    if {*(matches := globs.expand(chosen, clusters.names(declaration.stored)))} != {*chosen}:
        raise FormulaError(f"names: takes no globs, as no confirmation is asked for. Write names={','.join(matches)}")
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
        record = execution.query(replace(request, cluster=name or None), declaration.reload())
        if "status" not in record:
            return False, f"unknown: {' '.join(summary.failures(record).split())}"
        return not record["retcode"], overview.line(record["status"], record["problems"])

    names = declaration.names()
    outcomes = roll(names, len(names), ask, lambda _: None)
    lines = {name: outcomes.get(name, (False, "not asked"))[1] for name in names}
    unhealthy = [name for name in names if not outcomes.get(name, (False, ""))[0]]
    hints = [f"Next: salt-run k8s_rollout.status {shlex.quote(name)}" for name in unhealthy[:1]]
    terminal.printer(declaration.opts)("\n".join([terminal.table([("CLUSTER", "STATUS"), *lines.items()]), *hints]))
    return {"retcode": int(bool(unhealthy)), "clusters": lines}


def roll(names: Iterable[str], at_once: int, deploy: Callable[[str], Outcome], show: Callable[[str], None]) -> dict[str, Outcome]:
    """
    Call ``deploy`` for each name in a separate process whose output is hidden. Return the outcomes of the calls that began.

    After a failure or Ctrl-C, no further call begins. Ctrl-C also stops the running calls after their current step.
    """
    waiting, running, ended = list(names), Processes[Outcome](lambda _, reason: (False, reason)), dict[str, Outcome]()
    with loop.stop_signals() as stop:
        while True:
            while waiting and len(running) < at_once and not stop.is_set() and all(passed for passed, _ in ended.values()):
                show(terminal.line(waiting[0], "starts"))
                running.start(waiting.pop(0), deploy)
            if not running:
                return ended
            for name, outcome in running.collect(stop.is_set()).items():
                ended[name] = outcome
                show(terminal.line(name, outcome[1]))

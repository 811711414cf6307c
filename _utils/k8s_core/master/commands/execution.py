"""This module runs a workflow, either for a command of ``salt-run`` or for the state of an orchestration."""

import collections
import logging
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import salt.utils.jid

from k8s_core.master.commands import origin
from k8s_core.master.engine import loop
from k8s_core.master.engine.reporter import Reporter
from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.report import summary, terminal
from k8s_core.master.state import task_log
from k8s_core.master.workflows.catalog import WORKFLOWS
from k8s_core.model.runs.record import Record
from k8s_core.model.runs.request import Request
from k8s_core.model.util import messages

log = logging.getLogger(__name__)


def run(
    request: Request, declaration: Declaration, what: str | None = None, answer: Callable[[Record], str] | None = None
) -> Record:
    """
    Run a workflow for ``salt-run``: print its progress, and then its summary.

    ``answer`` returns a text that replaces the summary, and that is then the only text on standard output. ``what`` replaces the
    noun by which messages call the run.
    """
    progress = terminal.printer(declaration.opts, aside=answer is not None)
    reporter = _execute(request, declaration, what, progress)
    text = messages.for_cluster((answer or summary.summary)(reporter.record), request.cluster)
    reporter.append_to_log(text)
    if reporter.location:
        progress(reporter.location)
    terminal.printer(declaration.opts)(text if answer or not reporter.location else f"\n{text}")
    return reporter.record


def query(request: Request, declaration: Declaration) -> Record:
    """Run a workflow that only reads, and print its answer. The exit status is 1 if it has ``problems``."""
    record = _execute(replace(request, test=True), declaration, None, log.info).record
    text = record["summary"] if record["result"] == "ok" else summary.failures(record)
    terminal.printer(declaration.opts)(messages.for_cluster(text, request.cluster))
    record["retcode"] = record["retcode"] or int(bool(record.get("problems")))
    return record


def run_as_state(name: str, request: Request, declaration: Declaration, jid: str | None = None) -> dict[str, Any]:
    """Run a workflow for ``state.orchestrate``. Salt lists each step as a state of its own, after the one that is returned."""
    reporter = _execute(request, declaration, None, log.info, log.warning, jid)
    record, text = reporter.record, messages.for_cluster(summary.summary(reporter.record), request.cluster)
    reporter.append_to_log(text)
    steps, changes, repeats = [], {}, collections.Counter[str]()
    for step, result, seconds in reporter.results:
        repeats[step.title] += 1
        title = step.title if repeats[step.title] == 1 else f"{step.title} ({repeats[step.title]})"
        state = result.as_state(title)
        low = {"state": "k8s_workflow", "fun": "step", "__id__": title, "name": title}
        separator = "\n" if "\n" in result.message else " "  # its last line may be a command
        # Salt adds up all durations, and the state that is returned has that of the whole run.
        steps.append({**state, "low": low, "comment": f"{result.message}{separator}({seconds:.1f} s)", "duration": 0})
        if result.changes or result.affected_minions and result.passed:
            changes[title] = result.affected_minions or result.message
    passed = None if request.test and any(step["result"] is None for step in steps) else True
    comment = terminal.layout("\n".join(filter(None, [text, reporter.location])))
    verdict = record["result"] == "ok" and passed
    return {"name": name, "result": verdict, "changes": changes, "comment": comment, "sub_state_run": steps}


def _execute(
    request: Request,
    declaration: Declaration,
    what: str | None,
    show: Callable[[str], None],
    alert: Callable[[str], None] | None = None,
    jid: str | None = None,
) -> Reporter:
    workflow, opts = WORKFLOWS[request.workflow], declaration.opts
    reporter = Reporter(jid or salt.utils.jid.gen_jid(opts), what or workflow.noun, request, show, alert or show)
    if started_by := origin.current():
        reporter.record["origin"] = started_by
    loop.run(workflow.phases, request, declaration, reporter)
    task_log.record(request, declaration, reporter.record)
    return reporter

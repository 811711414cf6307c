"""
This module has the phases of a deploy that apply the files of ``objects``.

They are applied after the nodes are installed, because an operator or a webhook needs a node, and before the nodes are judged,
because a file may be their pod network. No other command applies them, and a failure is kept for the end of the run.
"""

import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from k8s_core.errors import FormulaError
from k8s_core.master.actions import registration
from k8s_core.master.controllers import phases as controllers
from k8s_core.master.controllers import plan as planning
from k8s_core.master.engine.step import LateFailure, Report, Run, Step, phase, refusal, warning
from k8s_core.master.minions import remote
from k8s_core.master.nodes import jobs
from k8s_core.master.nodes.wording import override, some
from k8s_core.master.roll import polling
from k8s_core.model.config.grammar.object_values import TIMEOUT_S
from k8s_core.model.nodes import node_reports
from k8s_core.model.nodes.inventory import Node, NodeKind
from k8s_core.model.objects import outcome
from k8s_core.model.objects.outcome import FileReport, FileReports
from k8s_core.model.runs.request import command
from k8s_core.model.runs.result import SEE_WARNING, Outcome, Result
from k8s_core.system import waiting

CHECK, APPLY, NETWORK = "Check the files of manifests", "Apply the files of manifests", "Wait for the pod network"
JOB_S = 20  # how long one job waits for objects. A request to stop is noticed between two jobs
SAY_S = 60


def are_applied(run: Run) -> bool:
    """Tell whether this run applies files. A dry run cannot ask controllers that lack the formula's code."""
    return bool(run.config["manifests"]) and "manifests" not in run.config["rollout"]["ignore"] and not run.cluster.unsynced


@phase(CHECK, when=are_applied)
def check(run: Run) -> Iterator[Step]:
    """Refuse a broken file before anything is touched, unless the deploy is also a repair."""
    plan, reports = controllers.plan_of(run), run.keep(FileReports())
    if plan.installed and not (plan.serving and planning.is_healthy(run.cluster)):
        return
    try:
        reports.by_name = _ask(run, "compare" if plan.installed else "read")
        reports.is_compared = plan.installed
    except FormulaError as exc:
        if not plan.installed:  # otherwise the rollout may be what mends the API
            raise
        yield warning(CHECK, f"The files of `objects` could not be checked beforehand: {exc}")
    faults = [report["fault"] for report in reports.by_name.values() if report["fault"]]
    if faults:
        yield refusal(CHECK, "\n".join([*faults, f"Nothing was changed. {override(run, 'manifests')}"]))


@phase(APPLY, when=are_applied)
def apply(run: Run) -> Iterator[Step]:
    """Apply what is due, and admit the nodes that have got their pod network by that."""
    reports = run.kept(FileReports)
    run.fail_later(_failure)
    if run.test and not reports.is_compared:
        text = f"Not known yet: the objects of {some(run.config['manifests'])} can be compared only while the API is healthy."
        yield Report(APPLY, Result(text, Outcome.UNKNOWN))
    elif run.test:
        yield from (ShowFile(APPLY, name, report) for name, report in reports.by_name.items() if report["is_due"])
    elif not reports.is_compared or any(report["is_due"] for report in reports.by_name.values()):
        yield ApplyFiles()
    if not run.test:
        yield from _await_network(run, reports)


def _await_network(run: Run, reports: FileReports) -> Iterator[Step]:
    """Wait for a file's pod network. A few nodes that have lacked it before hold up no deploy that leaves the file alone."""
    members = _without_network(run)
    for name, report in reports.by_name.items():
        timeout_s = 0 if outcome.errors(report) else run.config["manifests"][name].get("timeout_s", TIMEOUT_S)
        is_new = outcome.headline(name, report, False) or not any(node.is_ready for node in run.nodes)
        if report["rolling"] and timeout_s and any(node.is_ready for node in run.nodes):
            yield AwaitDaemons(f"Wait for the new pods of {some(report['rolling'])}", report["rolling"], timeout_s)
        if report["is_network"] and is_new and _without_network(run):
            yield AwaitNetwork(NETWORK, members, timeout_s)
            if timeout_s and not any(node.is_ready for node in run.nodes):
                text = f"The pod network of objects:{name} has made no node Ready within {timeout_s:g} s."
                reports.failures.append(f"{text} `kubectl get pods -A` shows its pods.")
    yield from registration.admit([node for node in members if node.is_ready])
    if names := some(node.name for node in _without_network(run)):
        text = f"{names}: NotReady until a pod network runs there. See docs/add-ons.md.\n  Next: {command(run.request, 'status')}"
        yield warning(NETWORK, text, pending=f"leaves {names} without a pod network")


def _ask(run: Run, task: outcome.Task, wait_s: float = 0) -> dict[str, FileReport]:
    return jobs.ask(run, remote.api.manifests(task, run.config["rollout"]["ignore"], run.basis.manifests, wait_s))


def _failure(run: Run) -> Iterator[Step]:
    if errors := run.kept(FileReports).errors:
        advice = f"That holds up nothing else. Fix it, and run the next command.\n  Next: {command(run.request, 'deploy')}"
        yield LateFailure(APPLY, Result("\n".join([*errors, advice]), Outcome.FAILED), about=ApplyFiles.part)


def _without_network(run: Run) -> list[Node]:
    members = [node for node in run.nodes.of(NodeKind.DECLARED) if not node.is_skipped and node.name not in run.set_aside]
    return [node for node in members if node.api and node_reports.lacks_only_network(node.api)]


def _result(run: Run, reports: Mapping[str, FileReport]) -> Result:
    """Return what has changed. A preview shows each difference."""
    lines, changes = [], {}
    for name, report in reports.items():
        if headline := outcome.headline(name, report, run.test):
            changes[name] = outcome.listing(report)
            lines += [headline, *(f"  {line}" for line in changes[name] if run.test)]
    warnings = [text for report in reports.values() for text in report["warnings"]]
    names = [line for name, report in reports.items() for line in outcome.names(name, report)]
    message = "\n".join(lines) or "No object has changed."
    return Result(message, run.changed if changes else Outcome.OK, changes, warnings, names=names)


@dataclass(frozen=True)
class ShowFile(Step):
    """Shows what a deploy would do with a file."""

    name: str
    report: FileReport
    part = "objects"

    def execute(self, run: Run) -> Result:
        return _result(run, {self.name: self.report})


@dataclass(frozen=True)
class ApplyFiles(Step):
    """Applies the files through any controller, and waits for the objects that the cluster cannot accept yet. It never fails."""

    title: str = APPLY
    part, changes_machines = "objects", True

    def execute(self, run: Run) -> Result:
        reports, entries = run.kept(FileReports), run.config["manifests"]
        deadlines = {name: run.deadline(entry.get("timeout_s", TIMEOUT_S)) for name, entry in entries.items()}
        reports.by_name, wait_s, is_due = {name: outcome.blank() for name in entries}, 0.0, waiting.every(SAY_S)
        for attempt in waiting.repeatedly(1):
            try:
                for name, report in _ask(run, "apply", wait_s).items():
                    reports.by_name[name] = outcome.continued(reports.by_name.get(name, outcome.blank()), report)
            except FormulaError as exc:
                reports.failures.append(str(exc))
                break
            awaited = [name for name in entries if reports.by_name[name]["waiting"] and not deadlines[name].is_over()]
            if not awaited:
                break
            wait_s = min(JOB_S, *(deadlines[name].left_s for name in awaited))
            if not attempt or is_due():
                run.say(f"Waiting for {reports.by_name[awaited[0]]['waiting'][0]}")
        result = _result(run, reports.by_name)
        if not (run.stop_requested() and any(report["waiting"] for report in reports.by_name.values())):
            return result
        for report in reports.by_name.values():  # a wait that was cut short has not failed
            report["waiting"] = []
        return replace(result, outcome=Outcome.STOPPED)


@dataclass(frozen=True)
class AwaitNetwork(Step):
    """Waits until nodes have a pod network, and leaves the judgement to its phase."""

    members: list[Node]
    timeout_s: float
    part, changes_machines = "nodes", True

    def execute(self, run: Run) -> Result:
        for _ in run.deadline(self.timeout_s).attempts(polling.POLL_S):
            objects = jobs.listed(run, [node.name for node in self.members])
            for node in self.members:
                node.api = objects.get(node.name)
            if not _without_network(run):
                break
        run.stop_if_requested()
        return Result(f"{sum(node.is_ready for node in self.members)} of {len(self.members)} nodes have become Ready.")


@dataclass(frozen=True)
class AwaitDaemons(Step):
    """Waits while the pods of a pod network are replaced, so that no later step is blamed for what that does."""

    before: dict[str, int]  # the unavailable pods of each DaemonSet
    timeout_s: float  # without progress
    part, changes_machines = "objects", True

    def execute(self, run: Run) -> Result:
        deadline, fewest = run.deadline(self.timeout_s), math.inf
        for _ in deadline.attempts(polling.POLL_S):
            states = jobs.ask(run, remote.api.daemon_sets([*self.before]))
            worse = [name for name, state in states.items() if state["unavailable"] > self.before[name]]
            if not (outdated := sum(state["outdated"] for state in states.values())) and not worse:
                return Result("They are available.")
            if outdated < fewest:
                fewest = outdated
                deadline.restart()
        run.stop_if_requested()
        if worse:
            text = f"New pods of {some(worse)} are not available after {self.timeout_s:g} s, so their nodes may have no network."
            run.kept(FileReports).failures.append(f"{text} Deploy the former file to undo that.")
            return Result("They are not available.")
        text = f"{some(self.before)}: {outdated} pods are not updated, as others were not available before."
        return Result(SEE_WARNING, warnings=[f"{text}\n  Next: {command(run.request, 'status')}"])

"""
This module has the phases of a deploy that apply the files of ``objects``, and what the status says of these files.

They are applied after the nodes are installed, because an operator or a webhook needs a node, and before the nodes are judged,
because a file may be their pod network. Their other workloads are awaited last, because those may need the network and DNS. No
other command applies them, and a failure is kept for the end of the run.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from k8s_core.errors import FormulaError
from k8s_core.master.actions import registration
from k8s_core.master.controllers import phases as controllers
from k8s_core.master.controllers import plan as planning
from k8s_core.master.engine.step import LateFailure, Report, Run, Step, Stopped, phase, refusal, warning
from k8s_core.master.minions import remote
from k8s_core.master.nodes import jobs
from k8s_core.master.nodes.wording import override, some
from k8s_core.master.roll import polling
from k8s_core.model.config.grammar import object_values
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.controllers import causes
from k8s_core.model.controllers.causes import Cause, Finding
from k8s_core.model.controllers.status import Diagnosis
from k8s_core.model.nodes import node_reports
from k8s_core.model.nodes.inventory import Node, NodeKind
from k8s_core.model.objects import outcome
from k8s_core.model.objects.outcome import FileReport, FileReports, Order, Reply
from k8s_core.model.runs.request import command
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.system import manifest_jobs

CHECK, APPLY, NETWORK = "Check the files of manifests", "Apply the files of manifests", "Wait for the pod network"
AWAIT = "Wait for the workloads of the files of manifests"


def are_read(run: Run) -> bool:
    """Tell whether this run reads the files, or lists what is left of them. A dry run cannot ask controllers without our code."""
    has_files = run.config["manifests"] or _had_files(run)
    return bool(has_files) and "manifests" not in run.config["rollout"]["ignore"] and not run.cluster.unsynced


def _had_files(run: Run) -> bool:
    entries = value_at(run.basis.deployed.pillar, PILLAR, "objects") if run.basis.deployed else None
    return any(isinstance(own, str) or (own and object_values.is_file(own)) for own in (entries or {}).values())


def are_applied(run: Run) -> bool:
    return run.has(FileReports)


@phase(CHECK, when=are_read)
def check(run: Run) -> Iterator[Step]:
    """Refuse a broken file before anything is touched, unless the deploy is also a repair."""
    plan, reports = controllers.plan_of(run), run.keep(FileReports())
    if plan.installed and not (plan.serving and planning.is_healthy(run.cluster)):
        return
    yield CompareFiles(CHECK, ("compare" if run.test else "check") if plan.installed else "read")
    if reports.failures:  # the rollout may be what mends the API
        yield warning(CHECK, f"The files of `objects` could not be checked beforehand: {reports.failures.pop()}")
    if faults := [report["fault"] for report in reports.by_name.values() if report["fault"]]:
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
    if texts := [text for report in reports.by_name.values() for text in report["notes"]]:
        yield warning(APPLY, *texts)
    if not run.test:
        yield from _await_network(run, reports)


@phase(AWAIT, when=are_applied)
def await_files(run: Run) -> Iterator[Step]:
    """Wait until the files are done, and apply what had to wait for their pods."""
    reports = run.kept(FileReports)
    if not reports.failures and any(map(outcome.is_pending, reports.by_name.values())):
        yield ApplyFiles(AWAIT, is_first=False)


def _await_network(run: Run, reports: FileReports) -> Iterator[Step]:
    """Wait for a file's pod network. A few nodes that have lacked it before hold up no deploy that leaves the file alone."""
    members, timeouts = _without_network(run), manifest_jobs.timeouts(run.config["manifests"])
    for name, report in reports.by_name.items():
        is_new = outcome.headline(name, report, False) or not any(node.is_ready for node in run.nodes)
        if report["is_network"] and is_new and _without_network(run):
            timeout_s = 0 if report["refused"] or name in reports.overdue else timeouts[name]
            yield AwaitNetwork(NETWORK, members, timeout_s)
            if timeout_s and not any(node.is_ready for node in run.nodes):
                text = f"The pod network of objects:{name} has made no node Ready within {timeout_s:g} s."
                reports.failures.append(f"{text} `kubectl get pods -A` shows its pods.")
    yield from registration.admit([node for node in members if node.is_ready])
    if names := some(node.name for node in _without_network(run)):
        text = f"{names}: NotReady until a pod network runs there. See docs/add-ons.md.\n  Next: {command(run.request, 'status')}"
        yield warning(NETWORK, text, pending=f"leaves {names} without a pod network")


def _series(run: Run) -> manifest_jobs.Series:
    def ask(order: Order) -> Reply:
        return jobs.ask(run, remote.api.manifests(order, run.config["rollout"]["ignore"], run.basis.manifests))

    return manifest_jobs.Series(ask, run.stop_requested, run.say)


def _failure(run: Run) -> Iterator[Step]:
    reports = run.kept(FileReports)
    for name, report in reports.by_name.items():
        if run.stop_requested() and name not in reports.overdue:  # a wait that was cut short has not failed
            report["waiting"], report["unproven"], report["left"] = [], [], 0
    if reports.errors:
        advice = "That holds up nothing else. Fix it, or put the former file back. Then run the next command."
        lines = [*reports.errors, advice, f"  Next: {command(run.request, 'deploy')}"]
        yield LateFailure(APPLY, Result("\n".join(lines), Outcome.FAILED), about=ApplyFiles.part)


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
class CompareFiles(Step):
    """Reads the files, and compares them with the cluster if there is one."""

    task: outcome.Task
    part, listed = "objects", False

    def execute(self, run: Run) -> Result:
        reports, series = run.kept(FileReports), _series(run)
        try:
            series.run(self.task, {})
        except FormulaError as exc:
            if self.task == "read":
                raise
            reports.failures.append(str(exc))
            return Result()
        if series.is_stopped:
            raise Stopped
        reports.by_name, reports.is_compared = series.reports, self.task != "read"
        return Result()


@dataclass(frozen=True)
class ApplyFiles(Step):
    """Applies the files through any controller. At first it waits only for a pod network, later for all. It never fails."""

    title: str = APPLY
    is_first: bool = True
    part, changes_machines = "objects", True

    def execute(self, run: Run) -> Result:
        reports, series = run.kept(FileReports), _series(run)
        timeouts = manifest_jobs.timeouts(run.config["manifests"]) | dict.fromkeys(reports.overdue, 0.0)
        is_retry = not self.is_first and outcome.allow_retry(reports.by_name)
        try:
            series.run("apply", timeouts, lambda report: report["lacks_network"] or not self.is_first, is_retry)
        except FormulaError as exc:
            reports.failures.append(str(exc))
        reports.by_name = series.reports
        reports.overdue |= series.overdue
        result = _result(run, series.reports)
        return replace(result, outcome=Outcome.STOPPED) if series.is_stopped else result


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


def findings(run: Run, reports: Mapping[str, Diagnosis], is_explained: bool) -> Iterator[Finding]:
    """Yield a finding for each unproven file. ``is_explained`` says that the status has a problem which may hide the records."""
    files = next((report["files"] for report in reports.values() if "files" in report), None)
    if not files and run.config["manifests"] and not is_explained:
        yield causes.unknown("the files of manifests")
    for name, shortfalls in files["unproven"].items() if files else ():
        advice = (
            f"{shortfalls} Fix that or the file, or put the former file back." if shortfalls else "No deploy has finished it."
        )
        yield Finding(Cause.FILE_UNPROVEN, f"The file objects:{name} is unproven. {advice}")


def notes(reports: Mapping[str, Diagnosis]) -> list[str]:
    """Return the status' notes on the objects that files no longer have."""
    return next((report["files"]["notes"] for report in reports.values() if "files" in report), [])

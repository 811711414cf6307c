"""Defines the steps that diagnose the cluster."""

import concurrent.futures
import itertools
import math
import time
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, replace

from k8s_core.errors import FormulaError, origin, suppress
from k8s_core.master.addons import dns_watch, manifests
from k8s_core.master.adoption import leftovers
from k8s_core.master.adoption.steps import is_finished
from k8s_core.master.backup import catalog, identity, offsite
from k8s_core.master.diagnosis import schedule
from k8s_core.master.engine import basis, operations, reporter
from k8s_core.master.engine.step import Run, Step
from k8s_core.master.minions import minion_keys, remote
from k8s_core.master.nodes import endpoint, inventory, network_policy, pod_network, reminders
from k8s_core.master.nodes import findings as node_findings
from k8s_core.master.nodes.wording import some
from k8s_core.master.pki import rotation
from k8s_core.master.report import status, store, summary
from k8s_core.master.roll import traffic
from k8s_core.master.rotations import exposure
from k8s_core.master.state import task_log
from k8s_core.model.adoption.leftovers import COMPONENT
from k8s_core.model.backups import backup, restore
from k8s_core.model.backups.backup import Copy
from k8s_core.model.config import pillar_copy
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.schema import API, VERSION
from k8s_core.model.controllers import causes, tasks
from k8s_core.model.controllers.causes import Cause, Finding, Problem
from k8s_core.model.controllers.status import NOT_ADOPTED, Diagnosis
from k8s_core.model.controllers.tasks import Task
from k8s_core.model.nodes import node_health
from k8s_core.model.nodes.node_reports import NodeObject
from k8s_core.model.runs import operation
from k8s_core.model.runs.operation import Operation, OperationKind
from k8s_core.model.runs.record import Record
from k8s_core.model.runs.request import Workflow
from k8s_core.model.runs.result import Result
from k8s_core.model.util import messages
from k8s_core.system import files, pillar_cache
from k8s_core.system.run import last_line
from k8s_core.system.waiting import Deadline

RETURN_S = 2.5  # the least time allowed for a job to reach a minion, and for its response to return
RETURN_SHARE = 0.2  # of the timeout, so that a longer one also helps a busy controller whose check uses all of its time


def diagnose(run: Run, timeout_s: float | None) -> tuple[dict[str, Diagnosis], list[Problem]]:
    """Diagnose all controllers in one job, and return their reports and the problems."""
    minions, give_up = list(run.config["controllers"]), run.deadline(timeout_s or math.inf).is_over
    pillar_cache.forget(run.transport.opts, minions)
    checks_s = timeout_s and max(timeout_s - max(RETURN_S, RETURN_SHARE * timeout_s), 1)
    responses = run.transport.ask(minions, remote.controller.diagnose(checks_s), give_up=give_up).responses
    reports = {minion: _readable(report) for minion, report in responses.items() if isinstance(report, dict)}
    findings = [(minion, finding) for minion in minions for finding in _findings(run, minion, {**responses, **reports})]
    members = {minion: report["etcd"] for minion, report in reports.items() if "etcd" in report}
    has_leader = {minion: member["has_leader"] for minion, member in members.items() if member["role"] != "learner"}
    longer_s = str(max(causes.LONGER_S, math.ceil(4 * (timeout_s or 0))))
    findings = [
        (controller, finding._replace(subject=longer_s) if finding.cause is Cause.TIMEOUT else finding)
        for controller, finding in causes.with_quorum(findings, has_leader, len(minions))
    ]
    return reports, causes.problems(findings, run.request.cluster)


def _readable(report: Diagnosis) -> Diagnosis:
    """Return a controller's report, or only that it is not synced: other modules cannot judge this version's pillar."""
    return report if report.get("version") == VERSION else {"findings": [Finding(Cause.NOT_SYNCED)]}


def _diagnose_all(run: Run, timeout_s: float) -> tuple[dict[str, Diagnosis], list[Problem]]:
    """Diagnose the controllers, and survey the nodes at the same time, so that dead machines cost one timeout."""
    with suppress(OSError):  # the check of the master's certificates reports it
        run.nodes = inventory.read(run)
    minion_nodes, results = [node for node in run.nodes if node.minion], []
    if minion_nodes:
        minions = [node.minion for node in minion_nodes]
        responses = inventory.ask_machines(run, run.nodes, minions, timeout_s, lambda: results.append(diagnose(run, timeout_s)))
        inventory.add_machines(run, minion_nodes, responses)
    reports, problems = results[0] if minion_nodes else diagnose(run, timeout_s)
    if report := next((report for report in reports.values() if "nodes" in report), None):
        inventory.add_objects(run, run.nodes, _objects(report, reports.values()))
        live = report.get("releases", {}).get(API)
        for node in run.nodes if live and "release" in run.config["unsaid"] else ():
            node.target = node.target and replace(node.target, release=run.config["worker"]["release"] or str(live))
    return reports, problems


def _objects(listing: Diagnosis, reports: Collection[Diagnosis]) -> dict[str, NodeObject]:
    """Return the Nodes of one report with the probes of all, because a firewall may stop only one of the API servers."""
    objects: dict[str, NodeObject] = {name: entry | {"probes": {}} for name, entry in listing["nodes"].items()}
    for report, (name, node) in itertools.product(reports, objects.items()):
        probes = report.get("nodes", {}).get(name, {}).get("probes", {})
        node["probes"] = probes | node["probes"] | node_health.failures(probes)
    return objects


def _findings(run: Run, controller: str, responses: Mapping[str, Diagnosis | str]) -> list[Finding]:
    response = responses.get(controller)
    if isinstance(response, dict):
        return [Finding.load(fields) for fields in response["findings"]]
    if controller in responses:
        if remote.NO_FUNCTION in str(response):
            return [Finding(Cause.NOT_SYNCED)]
        return [causes.unknown("this controller", last_line(str(response)) or "no result")]
    if controller in run.transport.alive:
        return [causes.unknown("this controller")]
    keys = minion_keys.known(run.transport.opts)
    return [Finding(Cause.NO_RESPONSE, minion_keys.no_response(controller, keys), command=minion_keys.remedy(controller, keys))]


@dataclass(frozen=True)
class ShowStatus(Step):
    """Collects the status of controllers, nodes, backups, tasks and operations, and renders it as one screen."""

    title: str = "Get the status"
    part = "status"

    def execute(self, run: Run) -> Result:
        timeout_s, deadline = run.request.timeout_s, Deadline(run.request.timeout_s + 1)
        listing = offsite.start_listing(run, timeout_s) if run.config["backups"]["destination"] else None
        reports, problems = _diagnose_all(run, timeout_s)
        copies, errors = catalog.copies(run, [catalog.MASTER])
        for controller, report in reports.items():
            sizes, texts = report.get("backups", {}), report.get("notes", {})
            copies += backup.copies(controller, run.config["backups"]["directory"], sizes, texts)
        log, now = task_log.TaskLog(run.declaration, run.request), time.time()
        states, findings = _tasks(log, reports), [causes.unknown("the local backups", error) for error in errors]
        for name in filter(log.schedule, task_log.WORKFLOWS):  # the master judges its own tasks; controllers have only a copy
            problems = [problem for problem in problems if problem["cause"] not in tasks.CAUSES[name]]
            findings += tasks.findings(name, states[name], now)
        findings += identity.findings(run.config, run.declaration.opts)
        uploaded: Copy | None = None
        try:
            if listing:
                uploaded = catalog.newest(run, listing.result(deadline.left_s), complete=False)
                findings += offsite.findings(run, uploaded, log.state(tasks.UPLOAD), states.get(tasks.UPLOAD), now)
        except (FormulaError, concurrent.futures.TimeoutError) as exc:
            findings.append(Finding(Cause.DESTINATION, f"The destination cannot be listed: {str(exc) or 'timed out.'}"))
        leftover_problems: list[Problem] = []
        try:
            leftover_problems = _leftovers(run, reports)
            reports["master"] = {"certificates": reporter.master_certificates(run.config["pki"]["directory"])}
        except (OSError, ValueError) as exc:
            findings.append(causes.unknown("the certificates", files.explain(exc) if isinstance(exc, OSError) else origin(exc)))
        notes = {controller: report["restore"] for controller, report in reports.items() if "restore" in report}
        record, unfinished = store.last_rollout(run.declaration.record_dir(run.request.cluster)), list[Operation]()
        try:
            unfinished = [_with_progress(entry, reports) for entry in operations.unfinished(run, notes)]
        except OSError as exc:
            findings.append(causes.unknown("unfinished operations", files.explain(exc)))
        findings += exposure.findings(run)
        is_running = "error" not in record and summary.is_running(record)
        servers = sorted({release for report in reports.values() if (release := report.get("releases", {}).get(API))})
        restricted = next((report["restricted"] for report in reports.values() if "restricted" in report), None)
        excusing = network_policy.effective(run, restricted or [])
        unjudged = [] if restricted is None else traffic.add_to_status(run.nodes, excusing, dns_watch.is_serving(reports))
        findings += [] if is_running else network_policy.findings(run, restricted or [])
        kubelets = node_findings.overview(run.nodes, servers)
        of_nodes = [] if kubelets is None else node_findings.of_nodes(run, servers, is_running)
        if kubelets and not is_running:
            of_nodes += reminders.of_debts(run, next(controller for controller, report in reports.items() if "nodes" in report))
        of_dns = dns_watch.judge(run, reports, is_running)
        of_nodes += [("master", finding) for finding in of_dns.findings]
        if kubelets is None and not problems and run.nodes.nodes:
            findings.append(causes.unknown("the nodes", "no API server has listed them"))
        elif kubelets and not (problems or of_nodes):
            findings += _unchecked(run, reports)
        findings += [] if is_running else manifests.findings(run, reports, is_explained=bool(problems))
        problems += causes.problems([*of_nodes, *(("master", finding) for finding in findings)], run.request.cluster, problems)
        if not is_running:  # an operation that a run is still working on is not a problem
            problems = with_operations(problems, unfinished, [minion for minion in notes if restore.is_held(notes[minion])], now)
        problems += schedule.problems(run.transport.opts, log)
        problems += leftover_problems  # last, as an unfinished operation may refuse their command
        last = catalog.newest(run, copies, complete=False)
        pending = [*_unfinished(run, unfinished, record)]
        overview = status.overview(list(run.config["controllers"]), reports, [last] if last else [], pending)
        overview["kubelets"] = kubelets
        overview |= {"tasks": states, "destination": uploaded}
        overview["pending"] = _pending(run, reports)
        if not problems and (note := endpoint.controllers_without_kubelet(run.config, run.nodes)):
            overview["notes"].append(note)
        edits = {controller: paths for controller, report in reports.items() if (paths := report.get("edited"))}
        overview["notes"] += [f"{controller}: {messages.edited(paths)}" for controller, paths in edits.items()]
        if not any(map(operation.blocks_rollouts, unfinished)):  # their advice may be a deploy
            overview["notes"] += of_dns.notes
        overview["notes"] += [
            *node_findings.notes(run.nodes),
            *pod_network.notes(run),
            *network_policy.notes(run, restricted or []),
            *manifests.notes(reports),
        ]
        if unjudged:
            overview["notes"].append(
                f"{some(unjudged)}: the traffic of pods is not checked, as network policies may restrict it."
            )
        text = status.screen(overview, problems, now, has_destination=bool(listing))
        return Result("Asked.", summary=text, fields={"status": overview, "problems": problems})


def _pending(run: Run, reports: Mapping[str, Diagnosis]) -> list[str]:
    """Return the keys of the pillar that wait for a deploy. Without a deployed configuration, the components tell the rest."""
    paths = basis.pending(run, [report["edits"] for report in reports.values() if "edits" in report])
    names = [*map(pillar_copy.name, paths)]
    if run.basis.is_assumed:
        for key, component in ((pillar_copy.RELEASE, API), (pillar_copy.ETCD_RELEASE, "etcd")):
            declared = value_at(run.basis.copy.pillar, *key) if run.basis.copy else None
            if declared and any(report.get("releases", {}).get(component, declared) != declared for report in reports.values()):
                names.append(pillar_copy.name(key))
        unrecorded = [report for report in reports.values() if "edits" in report and not report["edits"]["has_own"]]
        names += [name for report in unrecorded for name in report.get("drift", ())]
    return [*dict.fromkeys(names)]


def _unchecked(run: Run, reports: Mapping[str, Diagnosis]) -> Iterator[Finding]:
    """Yield a finding for each check of the nodes that no controller has finished."""
    if names := node_findings.unprobed(run.nodes):
        yield causes.unknown(f"the sandboxes and kubelets of {some(names)}")
    parts = {"dns", "coredns"} if run.config["coredns"]["managed"] else {"dns"}
    if not parts <= {part for report in reports.values() for part in report}:
        yield causes.unknown("the cluster's DNS")
    trips = [trip for node in run.nodes if node.machine for trip in node.machine.get("traffic") or ()]
    if any(trip["error"] for trip in trips) and not any("restricted" in report for report in reports.values()):
        yield causes.unknown("the traffic of pods")


def _leftovers(run: Run, reports: Mapping[str, Diagnosis]) -> list[Problem]:
    """Add the former installer's certificates to those of the reports, and return their problems."""
    if not is_finished(run):
        return []
    pki = run.config["pki"]
    verdicts = leftovers.judge(pki, {controller: report.get("leftovers") for controller, report in reports.items()})
    for controller, report in reports.items():
        report.setdefault("certificates", {})[COMPONENT] = leftovers.endings(verdicts, controller)
    return causes.problems(leftovers.findings(pki, verdicts), run.request.cluster)


def _tasks(log: task_log.TaskLog, reports: Mapping[str, Diagnosis]) -> dict[str, Task]:
    """Return the latest state of each task, from the controllers' reports and the master's task log."""
    reported = [(name, tasks.task(**state)) for report in reports.values() for name, state in report.get("tasks", {}).items()]
    states = dict(sorted(reported, key=lambda entry: entry[1]["succeeded"]))
    own = {name: log.state(name) for name in task_log.WORKFLOWS}
    return states | {name: state for name, state in own.items() if state["schedule"] or state["succeeded"]}


def _with_progress(entry: Operation, reports: Mapping[str, Diagnosis]) -> Operation:
    """Return an interrupted adoption as ``partial`` if it has not reached all components, which the master does not record."""
    is_partial = any(NOT_ADOPTED in report.get("components", {}).values() for report in reports.values())
    is_interrupted_adoption = entry.kind is OperationKind.ADOPTION and not entry.paused
    return replace(entry, data=entry.data | {"partial": True}) if is_interrupted_adoption and is_partial else entry


def with_operations(problems: list[Problem], unfinished: list[Operation], held: list[str], now: float) -> list[Problem]:
    """
    Return the problems and the interrupted operations, in the order in which their next commands can run.

    ``held`` are the controllers that a restore has stopped. Their problems that a rollout would fix are left out, because the
    restore causes them.
    """
    interrupted = [entry for entry in unfinished if not entry.paused]
    blocking = [entry for entry in interrupted if operation.blocks_rollouts(entry)]
    first, last = list[Problem](), list[Problem]()
    for entry in interrupted:
        problem = Finding(Cause.UNFINISHED, operations.describe(entry)).problem("master") | {"next": entry.next(now)}
        (first if entry in blocking else last).append(problem)
    unreachable = [problem for problem in problems if problem["cause"] in (Cause.NO_RESPONSE, Cause.INVALID_PILLAR)]
    others = []
    for problem in (problem for problem in problems if problem not in unreachable):
        if not (problem["workflow"] and any(operation.blocks(entry, Workflow(problem["workflow"])) for entry in blocking)):
            others.append(problem)
        elif not {*problem["nodes"]} <= {*held}:
            others.append(problem | {"next": first[0]["next"], "workflow": ""})
    return [*unreachable, *first, *others, *last]


def _unfinished(run: Run, unfinished: list[Operation], record: Record) -> Iterator[str]:
    with suppress(OSError):  # this error is already reported as a problem
        yield from (f"{name}: {step}" for name, step in rotation.status(run.config["pki"]["directory"]).items())
    for entry in unfinished:
        if entry.paused:
            yield f"To continue the {entry.title}: {entry.command}"
        elif entry.kind not in (OperationKind.ROTATION, OperationKind.KEY_REPLACEMENT):
            yield operations.describe(entry)
    if record.get("result") in ("running", "stopped", "paused") and not record["test"]:
        yield f"{record['started']}: {summary.verdict(record)}"


@dataclass(frozen=True)
class Diagnose(Step):
    """Diagnoses the controllers, and stores their problems in the run for later steps."""

    title: str = "Diagnose the controllers"
    part = "status"

    def execute(self, run: Run) -> Result:
        run.cluster.problems = diagnose(run, None)[1]
        return Result(f"{summary.count(run.cluster.problems, 'problem')}.", fields={"problems": run.cluster.problems})

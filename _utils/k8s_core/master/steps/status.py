"""Steps that diagnose the cluster, and repair it."""

import math
import os
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, cast

from k8s_core.errors import FormulaError, suppress
from k8s_core.master import minion_keys
from k8s_core.master.backup import catalog, restoring
from k8s_core.master.pki import rotation
from k8s_core.master.report import reporter, status, store, summary
from k8s_core.master.step import Run, Step
from k8s_core.model import backup, causes
from k8s_core.model.causes import Cause, Finding, Problem
from k8s_core.model.result import Outcome, Result
from k8s_core.model.status import Diagnosis
from k8s_core.system import files, pillar
from k8s_core.system.run import last_line

RETURN_S = 2.5  # for a job to reach a minion, and its response the master


def diagnose(run: Run, timeout_s: float | None) -> tuple[dict[str, Diagnosis], list[Problem]]:
    """Ask all controllers in one job."""
    nodes, deadline = list(run.config["controllers"]), time.monotonic() + (timeout_s or math.inf)
    pillar.forget(run.transport.opts, nodes)
    responses = run.transport.call(
        nodes,
        "k8s_controller.diagnose",
        timeout_s and max(timeout_s - RETURN_S, 1),
        give_up=lambda: run.stop_requested() or time.monotonic() > deadline,
    )
    reports = {node: cast(Diagnosis, report) for node, report in responses.items() if isinstance(report, dict)}
    findings = [(node, finding) for node in nodes for finding in _findings(run, node, responses)]
    members = [report["etcd"] for report in reports.values() if "etcd" in report]
    if members and not any(member["has_leader"] for member in members):
        findings += [(node, Finding(Cause.NO_QUORUM)) for node, report in reports.items() if "etcd" in report]
    elif any(member["has_leader"] for member in members):  # a member that is cut off cannot know better
        isolated = Finding(Cause.NOT_READY, "etcd cannot reach the other members, which have a quorum.", "etcd")
        findings = [(node, isolated if finding.cause is Cause.NO_QUORUM else finding) for node, finding in findings]
    return reports, causes.problems(findings, run.request.cluster)


def _findings(run: Run, node: str, responses: Mapping[str, Any]) -> list[Finding]:
    response = responses.get(node)
    if isinstance(response, dict):
        return [Finding(Cause(cause), detail, subject) for cause, detail, subject in response["findings"]]
    if node in responses:
        missing = "is not available" in str(response)
        return [Finding(Cause.NOT_SYNCED) if missing else Finding(Cause.CHECK_FAILED, last_line(str(response)))]
    if node in run.transport.alive:
        return [Finding(Cause.TIMEOUT, "Its checks did not end in time.")]
    return [Finding(Cause.NO_RESPONSE, minion_keys.no_response(node, minion_keys.known(run.transport.opts)))]


@dataclass(frozen=True)
class ShowStatus(Step):
    title: str = "The status is known"
    part = "status"

    def execute(self, run: Run) -> Result:
        reports, problems = diagnose(run, run.request.timeout_s)
        copies = catalog.copies(run, [catalog.MASTER])[0]
        for node, report in reports.items():
            copies += backup.copies(node, run.config["backups"]["directory"], report.get("backups", {}), {})
        with suppress(OSError, ValueError):
            reports["master"] = {"certificates": reporter.master_certificates(run.config["pki"]["directory"])}
        overview = status.overview(list(run.config["controllers"]), reports, copies, [*_unfinished(run)])
        text = status.screen(overview, problems, time.time())
        return Result("Asked.", summary=text, fields={"status": overview, "problems": problems})


def _unfinished(run: Run) -> Iterator[str]:
    directory = run.declaration.record_dir(run.request.cluster)
    try:
        yield from (f"{name}: {step}" for name, step in rotation.status(run.config["pki"]["directory"]).items())
        restoring.refuse_unfinished(run.config)
    except (FormulaError, OSError) as exc:
        yield str(exc).partition("\n")[0]
    if command := files.load(os.path.join(directory, "reboot.json")).get("command"):
        yield f"A reboot has not ended. Resume it: {command}"
    record = store.last_rollout(directory)
    if record.get("result") in ("running", "stopped", "paused") and not record["test"]:
        yield summary.verdict(record)


@dataclass(frozen=True)
class Diagnose(Step):
    title: str = "The controllers are diagnosed"
    part = "status"

    def execute(self, run: Run) -> Result:
        run.cluster.problems = diagnose(run, None)[1]
        return Result(f"{summary.count(run.cluster.problems, 'problem')}.", fields={"problems": run.cluster.problems})


@dataclass(frozen=True)
class Repair(Step):
    """Calls a function of ``k8s_repair``, which checks again that it is needed and safe."""

    node: str
    function: str
    part = "repair"
    changes_nodes = True

    def execute(self, run: Run) -> Result:
        if run.test:
            return Result(f"Would be done on {self.node}.", Outcome.PLANNED)
        return self.describe(run, run.call(self.node, f"k8s_repair.{self.function}", list, activity="repair"))

    def describe(self, run: Run, response: list[str]) -> Result:
        return Result(f"{self.node}: {' '.join(response)}", changes={self.node: response})


@dataclass(frozen=True)
class MoveDataAside(Repair):
    function: str = "move_data_aside"

    def describe(self, run: Run, response: list[str]) -> Result:
        rollout = run.config["rollout"]
        rollout["replace"] = [*dict.fromkeys([*rollout["replace"], self.node])]  # for the rollout that follows
        notes = [f"{self.node}: the former data of etcd are in {place}. Delete them when all is well." for place in response]
        return Result(f"{self.node} has no data of etcd now.", changes={self.node: response}, warnings=notes)

"""This module finds what seems to have got worse on the nodes that have passed their gate."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.engine.step import Run
from k8s_core.master.minions import remote
from k8s_core.master.nodes import jobs, network_policy
from k8s_core.master.roll import gate, traffic
from k8s_core.model.nodes import failing_pods, node_gate, node_health
from k8s_core.model.nodes.failing_pods import FailingPod, FailingPods
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.node_health import CHECKS, PRESSURE, Impact
from k8s_core.model.nodes.node_reports import Vitals
from k8s_core.model.nodes.progress import NodeProgress
from k8s_core.model.util import grouping


@dataclass
class Symptoms:
    """Holds what seems to have got worse on a node."""

    checks: list[str] = field(default_factory=list)
    pods: list[FailingPod] = field(default_factory=list)
    exits: dict[str, int] = field(default_factory=dict)  # by unit, how often systemd has had to restart it since the gate


def find(
    run: Run,
    members: Mapping[str, NodeProgress],
    asked: Sequence[Node],
    total: int,
    failing: Mapping[str, FailingPods],
    can_revert: bool,
) -> dict[str, Symptoms]:
    """
    Return what has got worse, by node.

    Of ``total`` changed nodes, ``members`` has those that there is reason to look at. The machines of the nodes in ``asked``
    report themselves, because a machine notices a failure sooner than the API.
    """
    reports = _reports(run, asked)
    checks = {name: _lost_checks(member, reports.get(name)) for name, member in members.items()}
    if 2 * sum(PRESSURE in own for own in checks.values()) < total:  # some node of many is always short of memory
        checks = {name: [check for check in own if check != PRESSURE] for name, own in checks.items()}
    pods, exits = _failing_pods(members, total, failing, can_revert), _telling_exits(members, reports)
    found = {name: Symptoms(checks[name], pods.get(name, []), exits.get(name, {})) for name in members}
    return {name: symptoms for name, symptoms in found.items() if symptoms != Symptoms()}


def _reports(run: Run, asked: Sequence[Node]) -> dict[str, Vitals]:
    """Return the reports of the machines that respond. Their checks include what their running pods fail to do."""
    reports = gate.vitals(run, asked, sends=True) if asked else {}
    reports = {name: report for name, report in reports.items() if report["boot_id"]}
    trips, errors = {name: report.get("traffic") or [] for name, report in reports.items()}, {}
    if any(trip["error"] for own in trips.values() for trip in own):
        with suppress(FormulaError):  # this is only a suspicion, which the gate's test pod settles
            errors = traffic.of_running_pods(
                run.nodes, trips, network_policy.effective(run, jobs.ask(run, remote.api.restricted()))
            )
    return {name: report | {"checks": report["checks"] | errors.get(name, {})} for name, report in reports.items()}


def _lost_checks(member: NodeProgress, report: Vitals | None) -> list[str]:
    assert member.node.api
    errors = node_health.of_object(member.node.api) | (report["checks"] if report else {})
    return [check for check in node_gate.lost_checks(member.trial["baseline"], errors) if CHECKS[check].impact > Impact.RISK]


def _failing_pods(
    members: Mapping[str, NodeProgress], total: int, failing: Mapping[str, FailingPods], can_revert: bool
) -> dict[str, list[FailingPod]]:
    """Return by node the pods whose failure speaks against the change."""
    failing = {name: own for name, own in failing.items() if name in members}
    worked_before = {name: members[name].trial["baseline"]["pods"] for name in failing}
    failed_before = {name: members[name].trial["excused"] for name in failing}
    return grouping.by_key(failing_pods.suspicious(failing, worked_before, failed_before, total, can_revert))


def _telling_exits(members: Mapping[str, NodeProgress], reports: Mapping[str, Vitals]) -> dict[str, dict[str, int]]:
    """Return by node the exits of its units since its gate. A single exit counts only if half of the nodes have had one."""
    exits = {name: counts for name, report in reports.items() if (counts := _new_exits(members[name], report))}
    is_common = 2 * len(exits) >= len(reports)
    return {name: counts for name, counts in exits.items() if is_common or sum(counts.values()) > 1}


def _new_exits(member: NodeProgress, report: Vitals) -> dict[str, int]:
    counts = {unit: report["exits"].get(unit, 0) - member.trial["exits"].get(unit, 0) for unit in node_health.UNITS}
    return {unit: count for unit, count in counts.items() if count > 0}

"""This module finds what seems to have got worse on the nodes that have passed their gate."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.engine.step import Run
from k8s_core.master.minions import remote
from k8s_core.master.nodes import jobs
from k8s_core.master.roll import gate, traffic
from k8s_core.master.roll.gate import OnTrial
from k8s_core.model.nodes import hindsight, node_health
from k8s_core.model.nodes.hindsight import Ailment, NodeAilments
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.node_health import CHECKS, PRESSURE, Impact
from k8s_core.model.nodes.node_reports import Vitals


@dataclass
class Doubt:
    """Holds what seems to have got worse on a node."""

    checks: list[str] = field(default_factory=list)
    pods: list[Ailment] = field(default_factory=list)
    exits: dict[str, int] = field(default_factory=dict)  # by unit, how often systemd has had to restart it since the gate


def find(
    run: Run,
    turns: Mapping[str, OnTrial],
    members: Sequence[Node],
    total: int,
    ailments: Mapping[str, NodeAilments],
    can_revert: bool,
) -> dict[str, Doubt]:
    """
    Return what has got worse, by node.

    Of ``total`` changed nodes, ``turns`` has those that the API gives reason to look at, and the ``members`` whose machines are
    asked, because a machine notices a failure sooner.
    """
    reports = gate.vitals(run, members, sends=True) if members else {}
    reports = {name: report for name, report in reports.items() if report["boot_id"]}
    _add_traffic(run, reports)
    result = {name: Doubt(_lost_checks(turn, reports.get(name))) for name, turn in turns.items()}
    if 2 * sum(PRESSURE in doubt.checks for doubt in result.values()) < total:  # some node of many is always short of memory
        for doubt in result.values():
            doubt.checks = [check for check in doubt.checks if check != PRESSURE]
    exits = {name: counts for name, report in reports.items() if (counts := _new_exits(turns[name], report))}
    for name, counts in exits.items():
        result[name].exits = counts if sum(counts.values()) > 1 or 2 * len(exits) >= len(reports) else {}
    witnesses = {name: turn.trial["baseline"]["pods"] for name, turn in turns.items()}
    excused = {name: turn.trial["excused"] for name, turn in turns.items()}
    ailments = {name: own for name, own in ailments.items() if name in turns}
    for name, pod in hindsight.suspicious(ailments, witnesses, excused, total, can_revert):
        result[name].pods.append(pod)
    return {name: doubt for name, doubt in result.items() if doubt != Doubt()}


def _add_traffic(run: Run, reports: Mapping[str, Vitals]) -> None:
    """Add to the reports what the running pods fail to do. That is only a doubt, which the gate's test pod settles."""
    trips = {name: report.get("traffic") or [] for name, report in reports.items()}
    if any(trip["error"] for own in trips.values() for trip in own):
        with suppress(FormulaError):
            results = traffic.of_running_pods(run.nodes, trips, jobs.ask(run, remote.api.restricted()))
            for name, report in reports.items():
                report["checks"] |= results.get(name, {})


def _new_exits(turn: OnTrial, report: Vitals) -> dict[str, int]:
    """Return by unit how often it has exited since the node's gate."""
    counts = {unit: report["exits"].get(unit, 0) - turn.trial["exits"].get(unit, 0) for unit in node_health.UNITS}
    return {unit: count for unit, count in counts.items() if count > 0}


def _lost_checks(turn: OnTrial, report: Vitals | None) -> list[str]:
    assert turn.node.api
    errors = node_health.failures(node_health.of_object(turn.node.api) | (report["checks"] if report else {}))
    return [check for check in errors if check in turn.trial["baseline"]["checks"] and CHECKS[check].impact > Impact.RISK]

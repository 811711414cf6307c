"""The table of causes, the screen of the status, and what a repair plans."""

import re
from pathlib import Path

import pytest

from k8s_core.master.report import status
from k8s_core.master.step import Report
from k8s_core.master.workflows import repair
from k8s_core.model import causes
from k8s_core.model.causes import Cause, Finding
from k8s_core.model.request import Request, Workflow
from k8s_core.model.result import Outcome

RUNBOOK = (Path(__file__).parents[2] / "docs/runbook.md").read_text()
STATES = {"etcd": "follower", "kube-apiserver": "ready", "kube-controller-manager": "standby", "kube-scheduler": "leader"}


def problems(**nodes):
    return causes.problems((node, Finding(cause)) for node, listed in nodes.items() for cause in listed)


@pytest.mark.parametrize("cause", Cause)
def test_cause_has_command_and_section(cause):
    assert causes.TABLE[cause].section in re.findall(r"^## (.+)$", RUNBOOK, re.M)
    assert re.match(r"salt c1 |salt-run k8s_rollout\.|kubectl ", Finding(cause, subject="c1").problem("c1")["next"])


def test_no_problem_is_hidden_entirely():
    for first in Cause:
        for second in Cause:
            assert problems(c1=[first], c2=[second])


def test_consequences_are_hidden():
    (problem,) = problems(c1=[Cause.MEMBERS], c2=[Cause.MEMBERS, Cause.TIMEOUT], c3=[Cause.DEPENDENCY, Cause.MEMBER_DAMAGED])
    assert (problem["cause"], problem["nodes"]) == ("MemberDamaged", ["c3"])


def test_split_members_are_not_hidden_by_an_unrelated_problem():
    causes_shown = [problem["cause"] for problem in problems(c1=[Cause.HOST_SETTING, Cause.STOPPED], c2=[Cause.MEMBERS_DIFFER])]
    assert "MembersDiffer" in causes_shown


def test_equal_findings_are_merged():
    (problem,) = problems(c1=[Cause.WEBHOOK, Cause.WEBHOOK], c2=[Cause.WEBHOOK])
    assert problem["nodes"] == ["c1", "c2"]


def test_command_is_safe_to_paste():
    problem = Finding(Cause.UNREADABLE_OBJECT, subject="/registry/a;b $(c)").problem("c1", "east")
    assert problem["next"] == "salt c1 k8s_etcd.quarantine '/registry/a;b $(c)'"
    assert Finding(Cause.MEMBER_DAMAGED).problem("c1", "east")["next"] == "salt-run k8s_rollout.repair cluster=east"


def test_screen_of_seven_controllers():
    member = {"role": "follower", "has_leader": True, "size": 1 << 29, "quota": 1 << 31}
    reports = {f"c{number}": {"components": STATES, "releases": {"etcd": "3.7.3"}, "etcd": member} for number in range(7)}
    overview = status.overview(list(reports), reports, [], [])
    screen = status.screen(overview, [], 0)
    assert len(screen.splitlines()) <= 24
    assert "(25%)" in screen
    assert status.line(overview, []).startswith("healthy (7/7")


def test_reinstalled_controller_is_one_problem_that_a_rollout_fixes():
    (problem,) = problems(c1=[Cause.MEMBERS], c2=[Cause.MEMBERS], c3=[Cause.NOT_SYNCED])
    assert (problem["nodes"], problem["next"]) == (["c3"], "salt-run k8s_rollout.deploy")


def test_screen_without_any_response():
    overview, silent = status.overview(["c1"], {}, [], []), problems(c1=[Cause.NO_RESPONSE])
    assert "Next: salt c1 test.ping" in status.screen(overview, silent, 0)
    assert status.line(overview, silent).startswith("1 problem: NoResponse (0/1")


@pytest.mark.parametrize(
    ("nodes", "confirm", "outcome"),
    [
        ({}, True, Outcome.OK),
        ({"c3": [Cause.MEMBER_DAMAGED]}, False, Outcome.UNCONFIRMED),
        ({"c1": [Cause.RBAC_DEFAULTS]}, False, Outcome.UNCONFIRMED),
        ({"c1": [Cause.NO_QUORUM], "c3": [Cause.MEMBER_DAMAGED]}, True, Outcome.FAILED),
        ({"c1": [Cause.RBAC_DEFAULTS, Cause.UNREADABLE_OBJECT]}, True, Outcome.FAILED),
        ({"c1": [Cause.RBAC_DEFAULTS, Cause.HOST_SETTING]}, True, Outcome.FAILED),
        ({"c1": [Cause.WEBHOOK]}, True, Outcome.FAILED),
    ],
)
def test_repair_touches_nothing(nodes, confirm, outcome):
    (step,) = repair.repairs({}, Request(Workflow.REPAIR, confirm=confirm), problems(**nodes))
    assert isinstance(step, Report)
    assert step.result.outcome is outcome


def test_repair_restarts_one_server():
    findings = problems(c1=[Cause.RBAC_DEFAULTS, Cause.DAMAGED_FILES], c2=[Cause.RBAC_DEFAULTS], c3=[Cause.MEMBER_REMOVED])
    _, *steps = repair.repairs({}, Request(Workflow.REPAIR, test=True), findings)
    assert [(step.node, step.function) for step in steps] == [("c3", "move_data_aside"), ("c2", "restart_apiserver")]

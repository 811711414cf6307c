"""The table of causes, the screen of the status, and what a repair plans."""

import json
import re
from unittest.mock import Mock

import pytest

from k8s_core.master.diagnosis import repair
from k8s_core.master.diagnosis.repair import MoveDataAside, RestartApiServer
from k8s_core.master.diagnosis.status import diagnose, with_operations
from k8s_core.master.engine.step import Report
from k8s_core.master.minions import remote
from k8s_core.master.report import status
from k8s_core.model.config.schema import API, VERSION
from k8s_core.model.controllers import causes
from k8s_core.model.controllers.causes import ETCD, READS, SAME_DATA, WRITES, Cause, Finding
from k8s_core.model.runs.operation import Operation, OperationKind
from k8s_core.model.runs.request import Request, Workflow
from k8s_core.model.runs.result import Outcome
from tests.support import ROOT

CONFIG = {"etcd": {"data_dir": "/var/lib/etcd"}}
STATES = {"etcd": "follower", "kube-apiserver": "ready", "kube-controller-manager": "standby", "kube-scheduler": "leader"}


def problems(**nodes):
    return causes.problems(findings(**nodes))


def findings(**nodes):
    return [(node, Finding(entry) if isinstance(entry, Cause) else entry) for node, listed in nodes.items() for entry in listed]


def down(component, *needs, cause=Cause.NOT_READY):
    return Finding(cause, component, component=component, needs=needs)


def unhealthy(peer):
    return Finding(Cause.MEMBERS, peer, needs=(ETCD, causes.at(ETCD, peer)))


def shown(entries):
    return [f"{problem['cause']} {' '.join(problem['nodes'])}" for problem in causes.problems(entries)]


@pytest.mark.parametrize("cause", Cause)
def test_cause_has_command_and_section(cause):
    page, anchor = Finding(cause).problem("c1")["runbook"].split("#")
    headings = re.findall(r"^## (.+)$", (ROOT / page).read_text(), re.M)
    assert anchor in [re.sub("[,()]", "", heading.lower()).replace(" ", "-") for heading in headings]
    programs = r"salt c1 |salt-run k8s_rollout\.|kubectl |ssh root@c1 |tools/configure-master "
    assert re.match(programs, Finding(cause, subject="c1").problem("c1")["next"])


@pytest.mark.parametrize("cause", Cause)
def test_problem_names_the_workflow_that_its_command_starts(cause):
    problem = Finding(cause, subject="c1").problem("c1")
    command = re.match(r"salt-run k8s_rollout\.(?:scheduled )?([\w-]+)|", problem["next"])[1]
    started = {"renewal": "renew", "master-backup": "backup"}.get(command, command)
    assert problem["workflow"] == (started if started in list(Workflow) else "")


def test_advice_that_an_operation_refuses_gives_way_to_that_operation():
    delivered = json.loads(json.dumps(Finding(Cause.BACKUP, command=causes.DEPLOY)))  # as a controller sends it
    found = problems(c1=[Finding.load(delivered)], c2=[Cause.RENEWAL, Cause.MASTER_BACKUP])
    eviction = Operation(OperationKind.EVICTION, "eviction of c3", "salt-run k8s_rollout.evict c3")
    assert {problem["cause"]: problem["next"] for problem in with_operations(found, [eviction], [], 10**9)} == {
        **dict.fromkeys((Cause.UNFINISHED, Cause.BACKUP, Cause.RENEWAL), eviction.command),
        Cause.MASTER_BACKUP: "salt-run k8s_rollout.scheduled master-backup",
    }


def test_no_problem_is_hidden_entirely():
    for first in Cause:
        for second in Cause:
            assert problems(c1=[first], c2=[second])


NO_API, DIFFER = causes.unknown("objects", "down", (API, READS)), Finding(Cause.MEMBERS_DIFFER, needs=(SAME_DATA,))


@pytest.mark.parametrize(
    ("nodes", "expected"),
    [
        ({"c1": [unhealthy("c3"), DIFFER], "c3": [Cause.MEMBER_DAMAGED, unhealthy("c1")]}, ["MemberDamaged c3"]),
        ({"c1": [unhealthy("c3")], "c2": [unhealthy("c3")], "c3": [Cause.NOT_SYNCED]}, ["NotSynced c3"]),
        ({"c1": [down(API, cause=Cause.STOPPED), down("kube-scheduler", API, WRITES), NO_API]}, ["Stopped c1"]),
        ({"c1": [Cause.MEMBER_CUT_OFF], "c2": [down(API, READS), NO_API, unhealthy("c1")]}, ["MemberCutOff c1"]),
        ({"c1": [Cause.BACKUP], "c2": [Cause.UPLOAD]}, ["BackupOverdue c1"]),
        ({"c1": [down(API, cause=Cause.STOPPED)], "c2": [NO_API]}, ["Stopped c1", "CheckFailed c2"]),
        ({"c1": [unhealthy("c2")], "c3": [Cause.NO_RESPONSE]}, ["NoResponse c3", "MembersUnhealthy c1"]),
        ({"c1": [Cause.ETCD_FULL, down("kube-scheduler", WRITES)], "c2": [down(API, READS)]}, ["EtcdFull c1", "NotReady c2"]),
        ({"c1": [down(ETCD, cause=Cause.STOPPED)], "c2": [DIFFER]}, ["MembersDiffer c2", "Stopped c1"]),
        (
            {"c1": [Cause.RBAC_DEFAULTS], "c2": [down(API, READS)], "c3": [Cause.BACKUP]},
            ["RBACDefaultsMissing c1", "NotReady c2", "BackupOverdue c3"],
        ),
    ],
)
def test_a_problem_hides_only_its_own_consequences(nodes, expected):
    assert shown(findings(**nodes)) == expected


@pytest.mark.parametrize(
    ("has_leader", "expected"),
    [
        ({"c1": False, "c2": True, "c3": True}, ["MemberCutOff c1"]),
        ({"c1": False, "c2": True}, ["NotReady c1"]),
        ({"c1": False, "c2": False}, ["NoQuorum c1 c2"]),
    ],
)
@pytest.mark.parametrize("symptom", [down(ETCD, READS), down(ETCD, READS, cause=Cause.TIMEOUT), Finding(Cause.NO_QUORUM)])
def test_a_member_is_stopped_only_if_a_quorum_was_seen_without_it(has_leader, expected, symptom):
    assert shown(causes.with_quorum(findings(c1=[symptom]), has_leader, 3)) == expected


REFUSING = Finding(Cause.MEMBERS_DIFFER, subject=causes.REFUSES, component=ETCD)


@pytest.mark.parametrize("has_leader", [{}, {"c3": False}])
@pytest.mark.parametrize("symptom", [down(ETCD), down(ETCD, cause=Cause.TIMEOUT), Finding(Cause.NO_QUORUM)])
def test_member_that_keeps_a_majority_from_starting_is_to_be_stopped_and_none_is_rebuilt(symptom, has_leader):
    entries = findings(c1=[REFUSING, down(API, READS)], c2=[REFUSING], c3=[symptom])
    (problem,) = causes.problems(causes.with_quorum(entries, has_leader, 3))
    assert (problem["cause"], problem["next"]) == ("MemberBlocksMajority", "salt c3 service.stop etcd")
    (step,) = repair.repairs(CONFIG, Mock(confirm=True, test=False), [problem])
    assert step.result.outcome is Outcome.FAILED


@pytest.mark.parametrize(("second", "third"), [(down(ETCD), down(ETCD)), (REFUSING, down(ETCD, cause=Cause.STOPPED))])
def test_no_member_is_blamed_unless_it_runs_and_a_majority_refuses(second, third):
    entries = findings(c1=[REFUSING], c2=[second], c3=[third])
    assert causes.with_quorum(entries, {}, 3) == entries


def test_a_member_that_leads_itself_is_no_part_of_that_quorum():
    entries = findings(c1=[Cause.NO_QUORUM], c3=[Cause.MEMBER_DIVERGED])
    assert "MemberCutOff c1" not in shown(causes.with_quorum(entries, {"c1": False, "c2": True, "c3": True}, 3))


def test_finding_is_loaded_from_the_list_that_salt_delivers():
    assert Finding.load(["Stopped", "a", "b", API, [ETCD]]) == Finding(Cause.STOPPED, "a", "b", API, (ETCD,))


@pytest.mark.parametrize(
    ("error", "fields", "cause", "command"),
    [
        ("this minion has version 1.0.0 of the formula's modules; sync them.", {}, "NotSynced", "deploy"),  # as that release does
        ("this minion has version 1.3.0 of the formula's modules; sync them.", {"version": "1.3.0"}, "NotSynced", "deploy"),
        ("whatever its wording", {"version": "99.0.0"}, "NotSynced", "deploy"),
        ("kubernetes_controller:relaese: unknown key.", {"version": VERSION}, "InvalidPillar", "plan"),
    ],
)
def test_modules_of_another_version_are_no_invalid_pillar(error, fields, cause, command):
    run = Mock(config={"controllers": {"c1": "10.0.0.1"}}, request=Mock(cluster=None), transport=Mock(opts={}))
    run.transport.ask.return_value.responses = {"c1": {"findings": [["InvalidPillar", error, ""]], **fields}}
    (problem,) = diagnose(run, None)[1]
    assert (problem["cause"], problem["next"]) == (cause, f"salt-run k8s_rollout.{command}")


def test_report_of_another_version_is_not_read():
    run = Mock(config={"controllers": {"c1": "10.0.0.1"}}, request=Mock(cluster=None), transport=Mock(opts={}))
    run.transport.ask.return_value.responses = {"c1": {"findings": [["NoSuchCause"]], "etcd": {}, "nodes": {"w1": {}}}}
    reports, problems = diagnose(run, None)
    assert ([*reports["c1"]], [problem["cause"] for problem in problems]) == (["findings"], ["NotSynced"])


@pytest.mark.parametrize(("timeout_s", "checks_s"), [(2, 1), (12, 9.5), (60, 48), (None, None)])
def test_longer_timeout_leaves_a_controller_more_time_to_return_its_report(timeout_s, checks_s):
    run = Mock(config={"controllers": {"c1": "10.0.0.1"}}, request=Mock(cluster=None), transport=Mock(opts={}))
    run.transport.ask.return_value.responses = {"c1": {"findings": []}}
    diagnose(run, timeout_s)
    assert run.transport.ask.call_args.args == (["c1"], remote.controller.diagnose(checks_s))


def test_equal_findings_are_merged():
    (problem,) = problems(c1=[Cause.WEBHOOK, Cause.WEBHOOK], c2=[Finding(Cause.WEBHOOK, "other evidence")])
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


def test_screen_without_any_response():
    overview, silent = status.overview(["c1"], {}, [], []), problems(c1=[Cause.NO_RESPONSE])
    assert "Next: salt c1 test.ping" in status.screen(overview, silent, 0)
    assert re.search(r"Drift: +unknown on c1", status.screen(overview, silent, 0))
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
        ({"c1": [Cause.CHECK_FAILED]}, True, Outcome.FAILED),
        ({"c1": [Cause.MEMBER_CUT_OFF]}, True, Outcome.FAILED),
        ({"c1": [Cause.RBAC_DEFAULTS, Cause.MISSING_KEY]}, True, Outcome.FAILED),
        ({"c1": [Cause.RBAC_DEFAULTS], "c2": [Cause.CHECK_FAILED]}, True, Outcome.FAILED),
        ({"c1": [Cause.RBAC_DEFAULTS], "c2": [Cause.NO_RESPONSE]}, True, Outcome.FAILED),
        ({"c1": [Cause.TIMEOUT], "c3": [Cause.MEMBER_DAMAGED]}, True, Outcome.FAILED),
    ],
)
def test_repair_touches_nothing(nodes, confirm, outcome):
    steps = repair.repairs(CONFIG, Request(Workflow.REPAIR, confirm=confirm), problems(**nodes))
    (step,) = steps
    assert isinstance(step, Report)
    assert step.result.outcome is outcome


@pytest.mark.parametrize("cause", causes.BROKEN_MEMBER)
def test_repair_warns_of_writes_that_only_the_member_has(cause):
    (preview,) = repair.repairs(CONFIG, Request(Workflow.REPAIR), problems(c3=[cause]))
    steps = repair.repairs(CONFIG, Request(Workflow.REPAIR, test=True), problems(c3=[cause]))
    (move,) = [step for step in steps if isinstance(step, MoveDataAside)]
    (warning,) = move.execute(
        Mock(test=False, config={"rollout": {"replace": []}}, call=lambda *_: ["/var/lib/etcd.before-repair-1"])
    ).warnings
    for text in (preview.result.message, warning):
        assert "/var/lib/etcd.before-repair-" in text
        assert ("only this member accepted" in text) is (cause is not Cause.MEMBER_DAMAGED)


def test_repair_restarts_one_server():
    listed = problems(c1=[Cause.RBAC_DEFAULTS, Cause.DAMAGED_FILES], c2=[Cause.RBAC_DEFAULTS], c3=[Cause.MEMBER_REMOVED])
    _, _, *steps = repair.repairs({}, Request(Workflow.REPAIR, test=True), listed)
    assert [(step.controller, type(step)) for step in steps] == [("c3", MoveDataAside), ("c2", RestartApiServer)]

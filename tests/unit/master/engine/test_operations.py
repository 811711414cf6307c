"""Unfinished operations on the simulated cluster: random sequences of all workflows, and the cases that each fix is about."""

import json
import os
import re
import runpy
import sys
from unittest import mock

import pytest

from k8s_core.master.backup import restore_preview
from k8s_core.master.engine import operations
from k8s_core.model.runs import operation
from k8s_core.model.runs.operation import Operation, OperationKind, Relation
from k8s_core.model.runs.request import Request, Workflow
from k8s_core.model.runs.result import Outcome
from tests.support import ROOT
from tests.support.simulated import operator_machine, operator_nodes
from tests.support.simulated.operator_machine import MONTH_S, NODES, next_commands, tree
from tests.support.simulated.simulation import Interruption, Machine

OWN = {"from": "c1"}


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    return operator_machine.healthy(tmp_path_factory.mktemp("operations"))


@pytest.fixture
def cluster(original, tmp_path):
    return original.copy(tmp_path / "pki")


def preview(cluster, source=OWN):
    return re.search(r"confirm=(\w+)", cluster.run("restore", source=source).text)[1]


def problems(cluster):
    return cluster.run("status", test=True).results[-1].fields["problems"]


@pytest.mark.slow
def test_any_sequence_keeps_the_promises(original):
    """tests/soak/operations searches for longer, and shows that this finds the bugs whose fixes it takes out."""
    operator_machine.search(original, number=1, examples=6, steps=8)


@pytest.mark.slow
def test_any_sequence_keeps_the_nodes_working(tmp_path):
    operator_nodes.search(operator_nodes.healthy(tmp_path), number=1, examples=5, steps=5)


@pytest.mark.parametrize("kind", OperationKind)
def test_each_operation_can_be_resumed_and_looked_at(kind):
    assert Relation.RESUMES in [operation.relation(kind, workflow) for workflow in Workflow]
    assert Relation.REFUSED not in [operation.relation(kind, workflow) for workflow in operation.HARMLESS]


@pytest.mark.parametrize("name", ["rotate_encryption", "rotate_issuer"])
def test_refused_rotation_is_not_advised(cluster, name):
    run = cluster.run("rotate_ca", authority=["etcd"], until="trust").runs[0]
    kind, resume = OperationKind(name.removeprefix("rotate_")), f"salt-run k8s_rollout.{name}"
    operations.begin(kind, name, resume).execute(run)
    assert next_commands(cluster.run("rotate_ca", authority=["etcd"]).text) == [resume]


@pytest.mark.parametrize("is_partial", [True, False])
def test_rotation_is_abandoned_only_when_its_rollout_can_run(is_partial):
    adoption = Operation(OperationKind.ADOPTION, "adoption", "salt-run k8s_rollout.adopt", data={"partial": is_partial})
    rotation = Operation(OperationKind.ROTATION, "rotation of ca", "salt-run k8s_rollout.rotate_ca ca")
    error = operations.blocked(rotation, [adoption, rotation], Request(Workflow.ABANDON))
    assert next_commands(error) == ([adoption.command] if is_partial else [])


def test_adoption_that_release_1_3_was_abandoning_is_advised_once(cluster):
    abandon = "salt-run k8s_rollout.abandon adoption"
    stored = {"kind": "adoption", "title": "adoption", "command": abandon, "subject": "", "began": 1, "updated": 1}
    (cluster.state / operations.FILE).write_text(json.dumps({"operations": [stored | {"done": [], "data": {}, "paused": False}]}))
    assert cluster.run("rotate_encryption").errors[0][0].count(abandon) == 1


def test_silent_node_in_the_stop_leaves_the_others_serving(cluster):
    token = preview(cluster)
    trace = cluster.run("restore", Interruption("crash", "StopControlPlane", "c3"), source=OWN, token=token)
    assert "previous data: c1, c2. The control plane may be down on c3 until" in trace.text
    assert ([cluster.serving(node) for node in NODES], cluster.etcd.restore) == ([True, True, False], "")
    cluster.machines["c3"].responds = True
    for workflow in ("deploy", "renew", "reboot", "repair", "defragment"):
        assert next_commands(cluster.run(workflow).text) == [f"salt-run k8s_rollout.restore from=c1 confirm={token}"]
    assert [problem["cause"] for problem in problems(cluster)] == ["OperationUnfinished"]
    cluster.wait(MONTH_S)
    assert [problem["next"] for problem in problems(cluster)] == ["salt-run k8s_rollout.abandon restore"]
    trace = cluster.run("restore", source=OWN, token=token)
    assert (trace.outcome, "continues it" in trace.text) == (Outcome.FAILED, False)
    assert (cluster.run("abandon", confirm=True).errors, problems(cluster), cluster.etcd.restore) == ([], [], "")


def test_only_the_valid_preview_has_a_snapshot_on_the_nodes(cluster, monkeypatch):
    preview(cluster)
    cluster.wait(2)
    token = preview(cluster)
    cluster.wait(2)
    monkeypatch.setattr(restore_preview.restoring, "write", mock.Mock(side_effect=OSError("The disk is full")))
    assert cluster.run("restore", source=OWN).outcome is Outcome.FAILED
    assert [list(machine.snapshots) for machine in cluster.machines.values()] == [[token], [], []]


def test_old_token_completes_a_restore_whose_data_serve(cluster):
    token = preview(cluster)
    cluster.run("restore", Interruption("crash", "ExchangeData", "c3"), source=OWN, token=token)
    assert (cluster.serves, cluster.etcd.restore) == (True, token)
    cluster.wait(MONTH_S)
    cluster.etcd.writes.append(2)
    cluster.machines["c3"].responds = True
    assert (cluster.run("restore", source=OWN, token=token).errors, cluster.etcd.writes, problems(cluster)) == ([], [1, 2], [])


def test_copy_on_other_machines_is_a_cluster_of_its_own(cluster):
    token, mark = preview(cluster), cluster.directory / "cluster.json"
    mark.write_text(json.dumps({**json.loads(mark.read_text()), "etcd_cluster": "of the original"}))
    cluster.run("restore", Interruption("kill", "StartControlPlane"), source=OWN, token=token)
    assert (json.loads(mark.read_text())["members"], "etcd_cluster" in mark.read_text()) == ({}, False)


def test_restore_of_release_1_0_0_resumes(cluster):
    token, path = preview(cluster), cluster.state / "sets/restore.json"
    cluster.run("restore", Interruption("kill", "ExchangeData"), source=OWN, token=token)
    plan = {key: value for key, value in json.loads(path.read_text()).items() if key not in ("controllers", "adopts", "preview")}
    path.write_text(json.dumps({**plan, "whole": NODES, "joining": []}))
    os.unlink(cluster.state / "operation.json")
    for machine in cluster.machines.values():
        machine.note = {"name": token, "step": "ready"}
    assert cluster.run("deploy").outcome is Outcome.FAILED
    assert (cluster.run("restore", source=OWN, token=token).errors, cluster.etcd.restore) == ([], token)


@pytest.mark.parametrize("step", ["StopAll", "StartAll"])
def test_request_to_stop_waits_in_an_eviction(cluster, step):
    cluster.declare(NODES[:2])
    trace = cluster.run("evict", Interruption("stop", step), evict="c3", confirm=True)
    assert (trace.outcome, cluster.serving("c1"), cluster.serving("c2")) == (Outcome.STOPPED, True, True)
    assert cluster.run("abandon", operation="eviction", confirm=True).outcome is Outcome.FAILED
    os.unlink(cluster.state / "operation.json")  # as release 1.0.0 leaves it
    assert problems(cluster)[0]["next"] == "salt-run k8s_rollout.evict c3"


def test_new_master_adopts_keys_on_confirmation(cluster):
    (backup,) = (cluster.state / "sets").glob("*.tar.age")
    source, keys = {"file": str(backup)}, tree(cluster.directory)
    cluster.directory.rename(cluster.directory.with_name("lost"))
    own = cluster.directory / "cluster.json"
    (cluster.directory / "brought").mkdir(parents=True)
    (cluster.directory / "brought/own.key").write_text("brought")
    own.write_text("replaced")
    cluster.machines = {node: Machine() for node in NODES}
    before, token = tree(cluster.directory), preview(cluster, source)
    assert tree(cluster.directory) == before
    assert cluster.run("restore", source=source, token=token).errors == []
    after, authority = tree(cluster.directory), cluster.directory / "authorities/kubernetes-ca.key"
    assert (after[authority], {*before.values()} - {*after.values()}) == (keys[authority], set())
    assert [*(cluster.state / "sets").glob("restore-*")] == []


def test_new_master_refuses_keys_from_before_an_eviction(cluster):
    (backup,) = (cluster.state / "sets").glob("*.tar.age")
    cluster.declare(NODES[:2])
    assert cluster.run("evict", evict="c3", confirm=True).errors == []
    cluster.directory.rename(cluster.directory.with_name("lost"))
    ((message, _),) = cluster.run("restore", source={"file": str(backup)}).errors
    assert "does not have the keys that the controllers use" in message


@pytest.mark.parametrize(
    ("workflow", "arguments"),
    [
        *((name, {}) for name in ("rotate_service_account", "rotate_issuer", "rotate_encryption")),
        ("rotate_ca", {"authority": "all", "overlap": False, "confirm": True}),
    ],
    ids=str,
)
def test_rotation_refuses_an_unfinished_change_of_members(cluster, workflow, arguments):
    cluster.declare([*NODES, "c4"])
    cluster.run("deploy", Interruption("kill", "CheckHealth"))
    os.unlink(cluster.state / "operation.json")  # the cluster mark alone tells
    before, trace = tree(cluster.directory), cluster.run(workflow, **arguments)
    assert "has an unfinished change (c4)" in trace.text and "Next: `salt-run k8s_rollout.deploy`" in trace.text
    assert (trace.outcome, tree(cluster.directory)) == (Outcome.FAILED, before)


@pytest.mark.parametrize(("until", "outcome"), [("trust", Outcome.OK), ("sign", Outcome.FAILED)])
def test_rotation_is_abandoned_only_before_it_signs(cluster, until, outcome):
    before = cluster.share("c1")["etcd-ca.crt"]
    assert (cluster.run("rotate_ca", authority=["etcd"], until=until).errors, problems(cluster)) == ([], [])
    assert cluster.run("abandon", confirm=True).outcome is outcome
    assert (cluster.machines["c1"].live["etcd"].files["etcd-ca.crt"] == before) is (outcome is Outcome.OK)


@pytest.mark.parametrize("interruption", [None, Interruption("kill", "Apply")])
def test_restore_with_new_controllers_ends_the_way_back_and_says_so_first(cluster, interruption):
    cluster.machines["c1"].is_adopted = True
    for node in ("c2", "c3"):
        cluster.machines[node] = Machine(responds=False)
    cluster.declare(["c1", "c4", "c5"])
    assert "the adoption cannot be abandoned afterwards" in cluster.run("restore", source=OWN).text
    cluster.wait(2)
    assert cluster.run("restore", interruption, source=OWN, token=preview(cluster)).errors == []
    assert (cluster.run("deploy").errors, cluster.serves) == ([], True)
    assert "A restore has changed the controllers" in cluster.run("abandon", confirm=True).errors[0][0]


@pytest.mark.parametrize("mistake", [name for name, edit in operator_machine.MISTAKES.items() if edit])
def test_mistake_in_the_pillar_holds_up_no_repair_or_restore(cluster, mistake):
    cluster.machines["c3"].damaged = True
    cluster.machines["c3"].running.discard("etcd")
    with operator_machine.mistaken(cluster, mistake):
        assert cluster.run("repair", confirm=True).errors == []
        assert cluster.run("restore", source=OWN, token=preview(cluster)).errors == []
        assert cluster.run("deploy").outcome is Outcome.FAILED


def test_check_of_the_closing_rollout_that_cannot_run_is_named(cluster):
    cluster.machines["c3"] = Machine()
    cluster.responses["k8s_controller.refusals"] = "ERROR: No space left on device"
    assert "may still be refused:\nc3: No space left on device" in cluster.run("restore", source=OWN).text


def test_open_directory_is_refused_before_a_repair(cluster):
    cluster.machines["c1"].untrusted = ("/opt lets another account replace what root runs.",)
    cluster.machines["c3"].damaged = True
    cluster.machines["c3"].running.discard("etcd")
    before, trace = cluster.snapshot(), cluster.run("repair", confirm=True)
    assert ("c1: /opt lets another account" in trace.text, cluster.snapshot()) == (True, before)


def test_mutants_change_code_that_exists(monkeypatch):
    monkeypatch.setattr(sys, "argv", ["operations"])
    with pytest.raises(SystemExit, match="usage: "):
        runpy.run_path(str(ROOT / "tests/soak/operations"))

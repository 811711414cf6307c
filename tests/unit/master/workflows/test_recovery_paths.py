"""Restores and rotations that meet trouble, on the simulated cluster."""

import re

import pytest

from k8s_core.master.controllers.steps import CheckHealth
from k8s_core.model.runs.result import Outcome
from tests.support.simulated import operator_machine
from tests.support.simulated.operator_machine import NODES, OUTAGE_STEPS, next_commands, parse, tree
from tests.support.simulated.simulation import Interruption

OWN = {"from": "c1"}


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    return operator_machine.healthy(tmp_path_factory.mktemp("recovery"))


@pytest.fixture
def cluster(original, tmp_path):
    return original.copy(tmp_path / "pki")


def interrupted_restore(cluster, interruption):
    """Return the token and the trace of a confirmed restore."""
    token = cluster.run("restore", source=OWN).text.rpartition("confirm=")[2].split()[0]
    return token, cluster.run("restore", interruption, source=OWN, token=token)


def problems(cluster):
    return cluster.run("status", test=True).results[-1].fields["problems"]


@pytest.mark.slow
@pytest.mark.parametrize("step", OUTAGE_STEPS)
def test_request_to_stop_a_restore_waits_for_the_api(cluster, step):
    token, trace = interrupted_restore(cluster, Interruption("stop", step))
    assert (trace.outcome, [cluster.serving(node) for node in NODES]) == (Outcome.STOPPED, [True] * 3)
    workflow, arguments = parse(problems(cluster)[0]["next"])
    assert (cluster.run(workflow, **arguments).errors, cluster.etcd.restore, problems(cluster)) == ([], token, [])


def test_master_without_the_plan_finishes_a_restore_whose_data_count(cluster):
    token, _ = interrupted_restore(cluster, Interruption("kill", "StartControlPlane"))
    for name in ("sets/restore.json", "operation.json"):
        (cluster.state / name).unlink()
    assert next_commands(cluster.run("deploy").text) == ["salt-run k8s_rollout.abandon restore"]
    workflow, arguments = parse(problems(cluster)[0]["next"])
    assert (cluster.run(workflow, confirm=True, **arguments).errors, cluster.etcd.restore, problems(cluster)) == ([], token, [])
    assert cluster.run("deploy").errors == []


@pytest.mark.slow
@pytest.mark.parametrize("name", ["signer", "etcd", "service-account"])
@pytest.mark.parametrize("step", ["IssueCertificates", "StopAll"])
def test_restore_leaves_its_rollout_until_the_controllers_have_the_replaced_keys(cluster, name, step):
    cluster.run("rotate_ca", Interruption("kill", step), authority=[name], overlap=False, confirm=True)
    preview = cluster.run("restore", source=OWN).text
    assert f"The controllers lack the new keys of {name}," in preview
    token = re.search(r"To restore: .* confirm=(\w+)", preview)[1]
    trace = cluster.run("restore", source=OWN, token=token)
    assert (trace.errors, cluster.etcd.restore, [cluster.serving(node) for node in NODES]) == ([], token, [True] * 3)
    restored, again = cluster.etcd, re.search(r"does not restore again: `(.*)`", trace.text)[1]
    for workflow, arguments in map(parse, [*next_commands(trace.text), again]):
        assert cluster.run(workflow, **arguments).errors == []
    assert (cluster.etcd is restored, problems(cluster)) == (True, [])


def test_restore_ends_with_its_rollout_once_the_controllers_have_the_replaced_keys(cluster):
    cluster.run("rotate_ca", Interruption("kill", "StartAll"), authority=["signer"], overlap=False, confirm=True)
    token = re.search(r"To restore: .* confirm=(\w+)", cluster.run("restore", source=OWN).text)[1]
    trace = cluster.run("restore", source=OWN, token=token)
    assert (trace.errors, any(isinstance(step, CheckHealth) for step in trace.steps)) == ([], True)


def test_rotation_of_one_ca_leaves_the_others(cluster):
    before = tree(cluster.directory / "authorities")
    assert cluster.run("rotate_ca", authority=["front-proxy"]).errors == []
    changed = {path.name for path, _ in before.items() ^ tree(cluster.directory / "authorities").items()}
    assert changed == {"front-proxy-ca.crt", "front-proxy-ca.key"}


def test_rotation_does_not_begin_while_a_controller_does_not_serve(cluster):
    before = tree(cluster.directory)
    trace = cluster.run("rotate_service_account", Interruption("fail", "CheckHealth"))
    assert (trace.outcome, trace.steps[-1].title, len(trace.steps)) == (Outcome.FAILED, "Check the health of the cluster", 2)
    assert tree(cluster.directory) == before


def test_ca_whose_key_is_lost_is_replaced_without_overlap(cluster):
    key, former = cluster.directory / "authorities/kubernetes-ca.key", cluster.share("c1")["kubernetes-ca.crt"]
    key.unlink()
    assert cluster.run("rotate_ca", authority=["kubernetes"], overlap=False, confirm=True).errors == []
    assert key.exists()
    for machine in cluster.machines.values():
        assert former not in machine.live["kube-apiserver"].files["kubernetes-ca.crt"]
    assert problems(cluster) == []

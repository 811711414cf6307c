"""A controller leaves only by name, and a run says which keys are on a machine that it cannot reach."""

import json
import re

import pytest

from k8s_core.master.report import plan
from k8s_core.model.runs.request import Request, Workflow
from k8s_core.model.runs.result import Outcome
from tests.support.simulated.operator_machine import Operator, healthy, next_commands, parse, tree
from tests.support.simulated.simulation import BUNDLES, Cluster, Interruption, Machine, address, public_keys

NODES = ["c1", "c2", "c3"]
REMOVAL = "salt-run k8s_rollout.deploy remove=c3"


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("original") / "pki", NODES)
    cluster.machines["w1"] = Machine()
    cluster.declare(workers={"w1": address("w1")}, worker={"on_controllers": True})
    assert cluster.run("deploy").errors == []
    return cluster


@pytest.fixture
def cluster(original, tmp_path):
    return original.copy(tmp_path / "pki")


def follow(cluster, command):
    workflow, arguments = parse(command)
    return cluster.run(workflow, **arguments)


def switch_off(cluster, name):
    machine = cluster.machines[name]
    machine.responds = machine.is_on = False
    machine.running.clear()


@pytest.mark.parametrize("is_dead", [False, True], ids=["alive", "dead and replaced"])
@pytest.mark.parametrize(
    ("workflow", "arguments"),
    [
        ("deploy", {}),
        ("deploy", {"test": True}),
        ("deploy", {"confirm": True}),
        ("pki", {}),
        ("pki", {"remove": ["c3"]}),
    ],
    ids=str,
)
def test_omission_is_refused_before_any_change(cluster, workflow, arguments, is_dead):
    if is_dead:
        switch_off(cluster, "c3")
    cluster.declare(["c1", "c2", "c4"] if is_dead else ["c1", "c2"])
    files, machines = tree(cluster.directory), cluster.snapshot()
    ((message, _),) = cluster.run(workflow, **arguments).errors
    assert "controllers lacks c3" in message and message.endswith(REMOVAL)
    assert (cluster.snapshot(), [*cluster.members]) == (machines, NODES)
    assert tree(cluster.directory) == files


def test_each_controller_has_to_be_named(cluster):
    cluster.declare(["c1"])
    ((message, _),) = cluster.run("deploy", remove=["c3"]).errors
    assert "lacks c2," in message and message.endswith("deploy remove=c3,c2")
    assert follow(cluster, message.rpartition(": ")[2]).errors == []
    assert [*cluster.members] == ["c1"]


@pytest.mark.parametrize(
    ("names", "words"),
    [(["c2"], "c2 is still declared"), (["c33"], "(nearest: c3)"), (["c*"], f"To remove the matches: {REMOVAL}")],
)
def test_wrong_name_is_refused(cluster, names, words):
    cluster.declare(["c1", "c2"])
    assert words in cluster.run("deploy", remove=names).errors[0][0]
    assert [*cluster.members] == NODES


def test_named_controller_is_uninstalled_and_the_command_can_be_repeated(cluster):
    cluster.declare(["c1", "c2"])
    for _ in range(2):
        trace = follow(cluster, REMOVAL)
        assert (trace.errors, "still has" in trace.text) == ([], False)
        machine = cluster.machines["c3"]
        assert ([*cluster.members], machine.live, machine.kubelet.files, cluster.share("c3")) == (["c1", "c2"], {}, {}, {})


def test_controller_becomes_a_worker(cluster):
    cluster.declare(["c1", "c2"], workers={"c3": address("c3")})
    assert follow(cluster, REMOVAL).errors == []
    assert (cluster.machines["c3"].live, bool(cluster.machines["c3"].kubelet.files)) == ({}, True)


@pytest.mark.parametrize("step", ["CheckHealth", "RecordCluster", "WriteKubeconfig"])
def test_interrupted_removal_resumes_with_its_next_command(cluster, step):
    cluster.declare(["c1", "c2"])
    assert cluster.run("deploy", Interruption("kill", step), remove=["c3"]).outcome is None
    commands = [problem["next"] for problem in cluster.run("status", test=True).results[-1].fields["problems"]]
    assert (REMOVAL in commands, follow(cluster, REMOVAL).errors) == (True, [])
    assert [*json.loads((cluster.directory / "cluster.json").read_text())["nodes"]] == ["c1", "c2"]


def test_stopped_removal_names_the_controller_in_its_advice(cluster):
    cluster.declare(["c1", "c2"])
    assert next_commands(cluster.run("deploy", Interruption("stop", "Begin"), remove=["c3"]).text) == [REMOVAL]
    assert cluster.run("deploy").outcome is Outcome.FAILED


def test_kubelets_of_controllers_stay_without_their_setting(cluster):
    cluster.declare(worker={"on_controllers": False})
    assert "To drain and remove: salt-run k8s_rollout.deploy remove=c1,c2,c3" in cluster.run("deploy").text
    assert all(cluster.machines[name].kubelet.files for name in NODES)
    assert follow(cluster, REMOVAL).errors == []
    assert ([*cluster.members], cluster.machines["c3"].kubelet.files) == (NODES, {})


@pytest.mark.parametrize(
    ("name", "pillar", "held", "uninstall"),
    [
        (
            "c3",
            {"nodes": ["c1", "c2"]},
            "the key of the CA signer; the service-account key; encryption-key1; its copies of etcd's data",
            "salt c3 state.apply kubernetes_controller.clean",
        ),
        ("w1", {"workers": {"w1": None}}, "the certificates and keys of its kubelet", "salt w1 k8s_node.uninstall"),
    ],
    ids=["controller", "worker"],
)
def test_keys_of_an_unreached_machine_are_named_and_replaced_as_printed(cluster, name, pillar, held, uninstall):
    switch_off(cluster, name)
    cluster.declare(**pillar)
    trace = cluster.run("deploy", remove=[name])
    assert (trace.errors, held in trace.text, uninstall in trace.text) == ([], True, True)
    (eviction,) = {*re.findall(r"salt-run k8s_rollout\.evict .*", trace.text)}
    assert follow(cluster, eviction).errors == []
    trusted = {key for bundle in BUNDLES for key in public_keys(cluster.machines["c1"].live["etcd"].files[bundle])}
    assert cluster.exposed[name] and not trusted & cluster.exposed[name]
    assert ("encryption-key1" in cluster.machines["c1"].live["kube-apiserver"].files) is (name != "c3")


def test_plan_repeats_the_names():
    request = Request(Workflow.DEPLOY, remove=["c3", "w1"], test=True)
    assert plan.command(request) == "salt-run k8s_rollout.deploy remove=c3,w1"


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["silence", "crash", "kill", "fail"])
def test_rule_of_the_stateful_test_removes_a_controller(tmp_path, kind):
    operator = type("Run", (Operator,), {"original": healthy(tmp_path)})()
    operator.remove_controller(Interruption(kind, "Begin", "c3"))
    operator.finish()
    assert operator.cluster.nodes == [*operator.cluster.members] == ["c1", "c2"]

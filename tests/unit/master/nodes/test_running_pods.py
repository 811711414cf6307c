"""No run surprises the pods that run: by a rollback, an override, a second kubelet, a lost volume or a lost runtime."""

import re
import shutil

import pytest

from k8s_core.model.config import node_schema
from k8s_core.model.runs.request import RebootArguments, WorkerArguments
from k8s_core.model.runs.result import Outcome
from tests.support.simulated.kubelets import NEW, WORKERS, batches, configure, founded, of_kubelets, problems, running_state
from tests.support.simulated.simulated_nodes import WORKLOAD, Nodes
from tests.support.simulated.simulation import Interruption, Machine, address

CONTAINERD_2 = {"runtime": {"release": "2.3.9"}}
GPU = '[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.gpu]\nruntime_type = "io.containerd.runc.v2"\n'
KILLED = "all containers on the node are killed"


def reboot(cluster, *names):
    return cluster.run("reboot", confirm=True, reboot=RebootArguments(nodes=names, timeout_s=0))


def interrupt_w1(cluster):
    cluster.declare(worker=CONTAINERD_2)
    cluster.run("deploy", Interruption("crash", "ApplyChange", "w1"))
    cluster.machines["w1"].responds = True
    return cluster.machines["w1"].kubelet


# -- rollbacks. The fixture fails a test in which containerd changes under pods.


def test_reboot_that_returns_a_node_to_service_lets_it_keep_its_change(cluster):
    kubelet = interrupt_w1(cluster)
    assert (reboot(cluster, "w3").errors, kubelet.cordon, kubelet.live) == ([], "", kubelet.good)
    assert (cluster.run("deploy").errors, kubelet.restarts) == ([], 2)


def test_rollback_without_a_baseline_is_drained(cluster):
    interrupt_w1(cluster)
    shutil.rmtree(cluster.state)
    cluster.kubelets.uncordon(None, ["w1"])
    assert (cluster.run("renew", scheduled=True).errors, cluster.machines["w1"].kubelet.restarts) == ([], 2)
    assert (cluster.run("deploy").errors, problems(cluster)) == ([], [])


def test_second_attempt_is_drained_for_its_rollback(cluster):
    configure(cluster, harm="no-logs")
    interrupt_w1(cluster)
    cluster.kubelets.uncordon(None, ["w1"])
    assert "It was rolled back." in cluster.run("deploy").text


def test_only_worker_is_drained_again_for_its_rollback(tmp_path):
    cluster = founded(tmp_path / "pki", ["w1"])
    cluster.declare(worker=CONTAINERD_2)
    configure(cluster, harm="no-logs")
    assert ("It was rolled back." in cluster.run("deploy").text, cluster.violations) == (True, [])
    assert cluster.machines["w1"].kubelet.cordon == ""


# -- overrides


@pytest.mark.parametrize(("pillar", "harm"), [({"worker": CONTAINERD_2}, KILLED), ({"release": NEW}, "the pods stay")])
def test_override_of_the_drain_says_what_it_does_to_pods(cluster, pillar, harm):
    cluster.machines["w1"].kubelet.blockers = [
        {"pod": "shop/db-0", "uid": "1", "cause": "budget", "reason": "The budget db needs 1 healthy pod"}
    ]
    cluster.declare(**pillar)
    cluster.declare(worker={"drain_timeout_s": 5})
    assert re.search(f"Without a drain, {harm}.* ignore=drain:w1\\.", cluster.run("deploy").errors[0][0])
    cluster.declare(rollout={"ignore": ["drain:w1"]})
    assert f"w1: not drained, as requested, so {harm}" in cluster.run("deploy", test=True).text


@pytest.mark.parametrize(
    ("cause", "is_vital", "advised"),
    [("budget", False, ["drain:w1"]), ("paced", False, ["workloads:w1"]), ("budget", True, []), ("paced", True, [])],
)
def test_stuck_drain_advises_no_override_that_finishes_off_a_workload(cluster, cause, is_vital, advised):
    hold = {"cause": cause, "reason": "No", "culprit": "shop/db-1 on w2 is not ready", "is_vital": is_vital}
    cluster.machines["w1"].kubelet.blockers = [{"pod": "shop/db-0", "uid": "1", **hold}]
    cluster.declare(worker={"drain_timeout_s": 5})
    error = reboot(cluster, "w1").errors[0][0]
    assert (hold["culprit"] in error, re.findall(r"ignore=(\S+:w1)", error)) == (True, advised)


@pytest.mark.parametrize(("entry", "expected"), [("workloads", []), ("workloads:w1", ["w1"]), ("workloads:*", ["w1", "w2"])])
def test_only_the_override_for_nodes_lifts_the_floor(cluster, monkeypatch, entry, expected):
    lifted, evict = [], Nodes.evict

    def recording(nodes, minion, names, forced, uids, unpaced, *more):
        lifted.extend(unpaced)
        return evict(nodes, minion, names, forced, uids, unpaced, *more)

    monkeypatch.setattr(Nodes, "evict", recording)
    cluster.declare(rollout={"ignore": [entry]})
    cluster.run("deploy")
    reboot(cluster, "w1", "w2")
    assert sorted({*lifted}) == expected


# -- a second machine


@pytest.mark.parametrize("entry", [{}, {"node_name": "w5"}], ids=["minion ID", "node_name"])
def test_new_machine_cannot_take_the_name_of_a_working_node(cluster, entry, monkeypatch):
    minion, listed = "w6" if entry else "w5", Nodes.listed
    cluster.machines[minion] = Machine()
    other = {"w5": cluster.kubelets.listed(None)["w1"] | {"addresses": ["10.8.9.9"]}}
    monkeypatch.setattr(Nodes, "listed", lambda *arguments: listed(*arguments) | other)
    cluster.declare(workers={minion: {"address": address(minion), **entry}})
    assert "is the Node of another machine, 10.8.9.9" in cluster.run("deploy").errors[0][0]
    assert not cluster.machines[minion].kubelet.server


def test_copy_of_a_machine_cannot_take_its_node(cluster):
    cluster.machines["w2"].kubelet.facts = {"addresses": ["10.8.9.9"], "boot_id": "another"}
    cluster.declare(workers={"w2": "10.8.9.9"})
    assert "is the Node of another machine" in cluster.run("deploy").errors[0][0]


def test_manual_worker_cannot_take_the_name_of_a_working_node(cluster):
    cluster.machines["w6"] = Machine(is_minion=False)
    cluster.kubelets.join_foreign("w6")
    assert "Two kubelets would run its pods" in cluster.run("worker", worker=WorkerArguments("w6", "10.8.9.9")).errors[0][0]
    assert not (cluster.directory / "hosts/w6").exists()
    assert cluster.run("worker", worker=WorkerArguments("w6", address("w6"))).errors == []


# -- volumes


def test_removal_that_strands_a_volume_is_refused_before_the_drain(cluster):
    cluster.machines["w4"].kubelet.claims = ["shop/data-db-0"]
    cluster.declare(workers={"w4": None})
    assert "w4: its removal will be refused: no other node can reach" in cluster.run("deploy", test=True).text
    before, trace = running_state(cluster), cluster.run("deploy", remove=["w4"])
    assert ("claim shop/data-db-0" in trace.errors[0][0], running_state(cluster)) == (True, before)
    cluster.declare(rollout={"ignore": ["local-volumes"]})
    assert (cluster.run("deploy", remove=["w4"]).errors, cluster.machines["w4"].kubelet.marks) == ([], None)


def lose_all_pods(cluster, monkeypatch, replicas):
    """Let the workload have so many pods, of which none is ready after the first eviction."""

    def readiness(nodes, *_):
        return {WORKLOAD: {"ready": 0 if nodes.cluster.replaced_at else replicas, "desired": replicas, "generation": 1}}

    monkeypatch.setattr(Nodes, "readiness", readiness)
    cluster.declare(worker={"drain_timeout_s": 5})


def remove(cluster, name):
    cluster.declare(workers={name: None})
    return cluster.run("deploy", remove=[name])


@pytest.mark.parametrize("command", [reboot, remove])
def test_drain_that_takes_the_only_pod_for_good_stops_the_run(cluster, monkeypatch, command):
    lose_all_pods(cluster, monkeypatch, replicas=1)
    assert "w4: ReplicaSet shop/web has 0 of 1 pods ready" in command(cluster, "w4").errors[0][0]
    assert cluster.machines["w4"].kubelet.marks


@pytest.mark.parametrize("command", [reboot, remove])
def test_drain_after_which_all_pods_fail_stops_the_run_and_advises_no_override(cluster, monkeypatch, command):
    lose_all_pods(cluster, monkeypatch, replicas=2)
    error = command(cluster, "w4").errors[0][0]
    assert ("has 0 of 2 pods ready" in error, "ignore=" in error) == (True, False)


def test_drained_rollback_that_takes_the_only_pod_for_good_stops_the_run(cluster, monkeypatch):
    own = interrupt_w1(cluster)
    own.has_pods, own.cordon, cluster.replaced_at = True, "", 0
    shutil.rmtree(cluster.state / "nodes.d")
    lose_all_pods(cluster, monkeypatch, replicas=1)
    cluster.declare(worker={"runtime": None})
    assert "w1: ReplicaSet shop/web has 0 of 1 pods ready" in cluster.run("deploy").errors[0][0]


def test_missing_replacement_comes_with_the_schedulers_reason(cluster):
    cluster.replacement_s = 3000
    cluster.declare(worker={"drain_timeout_s": 5})
    assert "shop/web-9 is Pending: 0/4 nodes are available" in reboot(cluster, "w1").errors[0][0]


# -- the test pod


@pytest.mark.parametrize("workflow", ["deploy", "reboot", "rotate_ca"])
def test_refused_test_pod_stops_a_run_before_its_first_change(cluster, workflow):
    arguments = {"reboot": {"confirm": True}, "rotate_ca": {"authority": "signer"}}.get(workflow, {})
    cluster.test_pod_error = "exceeded quota"
    configure(cluster, maxPods=200)
    cluster.declare(scheduler={"settings": {"v": 4}})
    before, trace = cluster.snapshot(), cluster.run(workflow, **arguments)
    assert ("ignore=test-pod" in trace.errors[0][0], cluster.snapshot()) == (True, before)
    trace = cluster.run(workflow, ignore=["test-pod"], **arguments)
    assert (trace.errors, "not checked: new pod (the API refuses the test pod" in trace.text) == ([], True)


def test_refusal_of_the_test_pod_that_begins_during_a_roll_stops_it(cluster, monkeypatch):
    update = Nodes.update

    def then_refuse(self, *arguments, **keywords):
        self.cluster.test_pod_error = "exceeded quota"
        return update(self, *arguments, **keywords)

    monkeypatch.setattr(Nodes, "update", then_refuse)
    configure(cluster, maxPods=200)
    trace = cluster.run("deploy")
    assert (batches(trace), "w2 was not changed, as the API refuses the test pod" in trace.text) == ([["w1"]], True)


def test_refused_test_pod_keeps_no_kubelet_from_being_repaired(cluster):
    cluster.test_pod_error, cluster.machines["w2"].kubelet.is_crashing = "exceeded quota", True
    assert (cluster.run("deploy").errors, problems(cluster)) == ([], [])


# -- files that were edited on the machine


@pytest.fixture
def edited(cluster):
    kubelet = cluster.machines["w2"].kubelet
    kubelet.edits = {node_schema.RUNTIME_CONFIG: kubelet.live[node_schema.RUNTIME_CONFIG] + GPU}
    return kubelet


@pytest.mark.parametrize("scheduled", [True, False])
def test_renewal_brings_credentials_and_leaves_an_edited_file_alone(cluster, edited, scheduled):
    configure(cluster, maxPods=200)
    credentials, trace = edited.credentials, cluster.run("renew", scheduled=scheduled, force=True)
    assert (trace.errors, batches(trace), edited.credentials != credentials) == ([], [], True)
    assert "/etc/containerd/config.toml was edited" in problems(cluster)[0]["message"]


def test_deploy_says_that_it_replaces_an_edited_file(cluster, edited):
    assert "keeps a copy as /etc/containerd/config.toml.edited" in cluster.run("deploy").text
    assert (edited.edits, problems(cluster)) == ({}, [])


def test_deploy_drops_no_runtime_that_a_pod_uses(cluster, edited):
    edited.handlers = {"gpu": ["ml/train"]}
    assert "w2: containerd would lose the runtime gpu, which ml/train uses" in cluster.run("deploy").errors[0][0]
    cri = {"containerd": {"runtimes": {"gpu": {"runtime_type": "io.containerd.runc.v2"}}}}
    cluster.declare(worker={"containerd": {"plugins": {"io.containerd.grpc.v1.cri": cri}}})
    assert (cluster.run("deploy").errors, problems(cluster)) == ([], [])
    cri["containerd"]["runtimes"]["gpu"] = None
    cluster.declare(worker={"containerd": {"plugins": {"io.containerd.grpc.v1.cri": cri}}})
    assert (cluster.run("deploy").outcome, of_kubelets(cluster, "restarts")[WORKERS[0]]) == (Outcome.FAILED, 2)


def test_override_drains_the_node_before_it_loses_a_runtime(cluster, edited):
    edited.handlers = {"gpu": ["ml/train"]}
    assert "ignore=displaced-pods:w2" in cluster.run("deploy").text
    trace = cluster.run("deploy", ignore=["displaced-pods:w2"])
    assert (trace.errors, "Drain w2" in [step.title for step in trace.steps], edited.edits) == ([], True, {})


def test_edit_that_the_pillar_has_got_is_no_problem_after_one_deploy(cluster):
    configure(cluster, maxPods=200)
    text = cluster.run("deploy", test=True).runs[0].nodes["w2"].target.texts["kubelet.yaml"]
    cluster.machines["w2"].kubelet.edits = {"kubelet.yaml": text}
    assert (cluster.run("deploy").errors, problems(cluster)) == ([], [])


def test_deploy_drains_before_it_replaces_an_edit_of_how_containers_run(cluster):
    kubelet = cluster.machines["w2"].kubelet
    kubelet.edits = {node_schema.RUNTIME_CONFIG: f'root = "/data/containerd"\n{kubelet.live[node_schema.RUNTIME_CONFIG]}'}
    assert (cluster.run("deploy").errors, kubelet.edits, cluster.violations) == ([], {}, [])


def test_renewal_issues_no_certificate_for_a_mistyped_address(cluster, edited):
    cluster.declare(workers={"w2": "10.8.9.9"})
    credentials = edited.credentials
    assert (cluster.run("renew", scheduled=True).errors, edited.credentials) == ([], credentials)

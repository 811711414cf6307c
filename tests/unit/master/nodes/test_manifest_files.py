"""Only a deploy applies the files of ``objects``, and a file that fails holds up nothing else."""

import pytest

from k8s_core.master.addons import manifests
from k8s_core.model.config import masking
from k8s_core.model.nodes import node_reports
from k8s_core.model.runs.result import Outcome
from tests.support.simulated.kubelets import founded
from tests.support.simulated.simulated_manifests import ENTRY, TROUBLES
from tests.support.simulated.simulated_nodes import Nodes
from tests.support.simulated.simulation import Cluster, Interruption, address

FILES, JOB = {"add-on": ENTRY}, "k8s_api.manifests"
FLAG = {"settings": {"v": 3}}


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    cluster = founded(tmp_path_factory.mktemp("files") / "pki", ["w1", "w2"], workers={own: address(own) for own in ("w1", "w2")})
    cluster.declare(objects=FILES)
    return cluster


def is_rolled_out(cluster):
    return not any(map(cluster.due, cluster.nodes))


def test_plan_shows_the_difference_and_a_second_deploy_needs_one_job(cluster):
    backups, result, edits = [result for result in cluster.run("deploy", test=True).results if result.outcome is Outcome.PLANNED]
    assert {*backups.changes.values()} == {"the master's part of backups"}  # which has the file
    assert edits.message == "Would deploy the edits of objects:add-on."
    assert result.message == "Objects of add-on: 1 would be changed.\n  ~ Widget one\n      + size: 1"
    assert "size" not in masking.without_diffs(result.message)
    assert cluster.add_on.applied == 0 and cluster.run("deploy").errors == [] and cluster.add_on.applied == 1
    cluster.jobs.clear()
    assert not any(result.changes for result in cluster.run("deploy").results) and cluster.jobs.count(JOB) == 1


def test_first_deploy_without_nodes_applies_the_file(tmp_path):
    cluster = Cluster(tmp_path / "pki", ["c1"], {"objects": FILES})
    cluster.add_on.trouble = "fault"
    assert cluster.run("deploy").errors and not cluster.serves
    cluster.add_on.trouble = ""
    assert cluster.run("deploy").errors == [] and cluster.add_on.applied == 1


@pytest.mark.parametrize(("workflow", "arguments"), [("renew", {"scheduled": True}), ("rotate_ca", {"authority": ["signer"]})])
def test_other_commands_do_not_read_the_files(cluster, workflow, arguments):
    assert cluster.run(workflow, **arguments).errors == [] and JOB not in cluster.jobs


def test_unreadable_file_refuses_a_deploy_unless_it_is_ignored(cluster):
    cluster.add_on.trouble = "fault"
    cluster.declare(scheduler=FLAG)
    trace = cluster.run("deploy")
    assert "has no kind" in trace.text and "ignore=manifests" in trace.text and not trace.runs[0].has_reached_machines
    assert cluster.run("deploy", ignore=["manifests"]).errors == [] and is_rolled_out(cluster)


def test_job_that_fails_is_no_pass_and_holds_up_nothing(cluster):
    cluster.responses[JOB] = "ERROR: the API server returned 500"
    cluster.declare(scheduler=FLAG)
    trace = cluster.run("deploy")
    assert "could not be checked beforehand" in trace.text and "returned 500" in trace.errors[0][0] and is_rolled_out(cluster)


def test_unreadable_file_does_not_block_a_repair(cluster):
    cluster.add_on.trouble = "fault"
    cluster.machines["c1"].running.discard("kube-apiserver")
    assert "has no kind" in cluster.run("deploy").errors[0][0] and is_rolled_out(cluster)


@pytest.mark.parametrize("trouble", [trouble for trouble in TROUBLES if trouble != "fault"])  # which is refused beforehand
def test_failing_file_fails_the_run_only_at_its_end(cluster, trouble):
    cluster.add_on.trouble = trouble
    cluster.declare(scheduler=FLAG)
    trace = cluster.run("deploy")
    ((message, _),) = trace.errors
    assert "document 2" in message and message.endswith("Next: salt-run k8s_rollout.deploy")
    assert is_rolled_out(cluster)


def test_failure_of_a_file_is_reported_beside_that_of_a_node(cluster):
    cluster.add_on.trouble, cluster.machines["w2"].responds = "refused", False
    cluster.declare(worker={"files": {"kubelet.yaml": {"maxPods": 200}}})
    nodes, files = (message for message, _ in cluster.run("deploy").errors)
    assert "set aside" in nodes and "Widget one" in files


def test_deploy_waits_for_an_operator_and_a_stop_ends_the_wait(cluster):
    cluster.add_on.trouble, cluster.add_on.mended_at = "waiting", cluster.now() + 60
    trace = cluster.run("deploy", Interruption("stop", "ApplyFiles"))
    assert trace.outcome is Outcome.STOPPED and trace.errors == [] and not cluster.add_on.applied
    trace = cluster.run("deploy")
    assert trace.errors == [] and cluster.add_on.applied and "Waiting for add-on.yaml" in " ".join(trace.said)


def lose_network(cluster, monkeypatch, seconds, names=("w1", "w2")):
    ready_at, listed = cluster.now() + seconds, Nodes.listed
    down = {"ready": False, "message": f"container runtime network not ready: {node_reports.NO_NETWORK}"}

    def without_network(*arguments):
        is_down = cluster.now() < ready_at
        return {name: node | (down if is_down and name in names else {}) for name, node in listed(*arguments).items()}

    monkeypatch.setattr(Nodes, "listed", without_network)


@pytest.mark.parametrize("is_resumed", [False, True])
@pytest.mark.parametrize(("is_network", "after_s", "is_ready"), [(True, 30, True), (True, 1000, False), (False, 30, False)])
def test_deploy_waits_for_the_pod_network_of_a_file_and_fails_without(
    cluster, monkeypatch, is_network, after_s, is_ready, is_resumed
):
    cluster.add_on.is_network, cluster.add_on.applied = is_network, int(is_resumed)
    lose_network(cluster, monkeypatch, after_s)
    trace = cluster.run("deploy")
    titles = [step.title for step in trace.steps if step.changes_machines]
    assert (manifests.NETWORK in titles) is is_network and ("Let pods onto w1, w2" in titles) is is_ready
    assert ("NotReady until a pod network" in trace.text) is not is_ready
    assert ["has made no node Ready" in message for message, _ in trace.errors] == ([True] if is_network and not is_ready else [])


def test_one_node_without_a_network_delays_and_fails_no_later_deploy(cluster, monkeypatch):
    cluster.add_on.is_network = True
    assert cluster.run("deploy").errors == []
    lose_network(cluster, monkeypatch, 1000, ["w2"])
    trace = cluster.run("deploy")
    assert trace.errors == [] and not trace.runs[0].has_reached_machines and "w2: NotReady" in trace.text


@pytest.mark.parametrize("is_network", [False, True])
@pytest.mark.parametrize("interruption", [None, Interruption("kill", "ApplyFiles")])
def test_unavailable_workload_fails_each_deploy_and_the_status_until_it_is_mended(cluster, is_network, interruption):
    vars(cluster.add_on).update(is_network=is_network, trouble="unproven")
    cluster.run("deploy", interruption)
    began = cluster.now()
    ((message, _),) = cluster.run("deploy").errors
    assert "0 of 2 pods available" in message and ENTRY["timeout_s"] <= cluster.now() - began < 2 * ENTRY["timeout_s"]
    planned = [result.message for result in cluster.run("deploy", test=True).results if result.outcome is Outcome.PLANNED]
    assert "would be awaited" in planned[0]
    (problem,) = cluster.run("status").results[-1].fields["problems"]
    assert (problem["cause"], problem["next"]) == ("ManifestsUnproven", "salt-run k8s_rollout.deploy")
    cluster.add_on.trouble = ""
    assert cluster.run("deploy").errors == [] and cluster.run("status").results[-1].fields["problems"] == []


@pytest.mark.parametrize("is_network", [False, True])
def test_only_a_pod_network_is_awaited_before_dns(cluster, is_network):
    vars(cluster.add_on).update(is_network=is_network, trouble="unproven", mended_at=cluster.now() + 60)
    trace = cluster.run("deploy")
    assert trace.errors == [] and (manifests.AWAIT in [step.title for step in trace.steps]) is not is_network


@pytest.mark.parametrize(("step", "is_plan"), [("CompareFiles", True), ("ApplyFiles", False)])
def test_large_file_shows_progress_and_stops_after_the_present_job(cluster, step, is_plan):
    cluster.add_on.jobs = 5
    trace = cluster.run("deploy", Interruption("stop", step), test=is_plan)
    assert trace.outcome is Outcome.STOPPED and not cluster.add_on.applied and trace.said[-1].endswith(" 1 of 5 objects.")
    assert cluster.run("deploy").errors == [] and cluster.add_on.applied


@pytest.mark.parametrize("entry", [ENTRY, None])
def test_dropped_objects_are_listed_by_plan_deploy_and_status_also_without_their_entry(cluster, entry):
    assert cluster.run("deploy").errors == []
    cluster.add_on.dropped = "kubectl delete clusterrolebinding/shop"
    cluster.declare(objects={"add-on": entry})
    assert all(cluster.add_on.dropped in cluster.run("deploy", test=is_plan).text for is_plan in (True, False))
    assert cluster.add_on.dropped in cluster.run("status").results[-1].summary

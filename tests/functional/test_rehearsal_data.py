"""The rehearsal compares only answers from the same data, whatever the cluster and the sandbox's controllers do meanwhile."""

import os
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from k8s_core.machine.etcd import hold
from k8s_core.machine.generation import enforcement, store
from k8s_core.machine.rehearsal import baseline
from k8s_core.system import processes
from tests.support.simulated.simulated_sandbox import Simulation, agents, stored

CHANGE = {"apiserver": {"settings": {"v": 4}}}
GIB = 1 << 30


@pytest.fixture
def simulation(node, monkeypatch, tmp_path):
    return Simulation(node, monkeypatch, tmp_path / "sandbox")


@pytest.fixture
def rehearse(node, components, simulation, tmp_path):
    """Return a function that rehearses a change beside live components, and returns the state's result."""
    snapshots = {"rollout": {"snapshots": {"directory": str(tmp_path / "snapshots")}}}
    for component in components(snapshots).values():
        store.promote(component["home"], node.run(store.prepare, component))
    return lambda change=CHANGE: node.state("k8s_rehearsal.passed", "passed", components=components(snapshots, change))


def set_free_space(monkeypatch, gib):
    monkeypatch.setattr(shutil, "disk_usage", lambda path: SimpleNamespace(total=100 * GIB, free=gib * GIB))


@pytest.fixture
def large_data(node, monkeypatch):
    """No snapshot fits into memory, and the disk has room."""
    node.fake(processes.available_mib, return_value=0)
    set_free_space(monkeypatch, 50)


def delete(plane, *pods):
    for pod in pods:
        plane.data["pods"].pop(pod, None)


def deletes_pods_of_lost_nodes(plane, seconds):
    delete(plane, *(name for name, pod in plane.data["pods"].items() if pod["spec"]["nodeName"] not in plane.data["nodes"]))


def rejects_if_declared(plane, pod):
    return "violates PodSecurity" if plane.is_declared else ""


def is_refused_for(result, reason):
    return result.result is False and "This change would harm 1 workload" in result.comment and reason in result.comment


def test_large_data_do_not_make_the_change_answer_for_a_lost_node(simulation, rehearse, large_data):
    del simulation.cluster.data["nodes"]["w2"]
    simulation.manage, simulation.meanwhile = deletes_pods_of_lost_nodes, lambda data: data["pods"].pop("agent-w2")
    result = rehearse()
    assert result.result, result.comment
    assert (simulation.snapshots, len(simulation.sandboxes)) == (1, 2)


@pytest.mark.parametrize("plural", ["serviceaccounts", "daemonsets"])
def test_deletions_after_the_snapshot_hide_no_harm_in_large_data(simulation, rehearse, large_data, plural):
    simulation.admit, simulation.meanwhile = rejects_if_declared, lambda data: data[plural].clear()
    assert is_refused_for(rehearse(), "violates PodSecurity")


def test_large_data_leave_no_file_on_the_disk(simulation, rehearse, large_data, tmp_path):
    def admit(plane, pod):
        targets = [os.path.realpath(path) for path in Path("/proc/self/fd").iterdir()]
        copies.extend(target for target in targets if target.startswith(str(tmp_path)) and plane.is_declared)
        return ""

    copies, simulation.admit = [], admit
    assert rehearse().result
    assert copies and all(path.endswith("(deleted)") for path in copies)


def test_copy_that_the_memory_refuses_is_kept_on_the_disk(simulation, rehearse, monkeypatch):
    set_free_space(monkeypatch, 50)
    monkeypatch.setattr(baseline, "MEMORY", "/nonexistent")
    simulation.admit = rejects_if_declared
    assert is_refused_for(rehearse(), "violates PodSecurity") and simulation.snapshots == 1


def test_without_room_for_a_copy_nothing_is_compared_and_the_way_out_is_named(simulation, rehearse, large_data, monkeypatch):
    set_free_space(monkeypatch, 14)  # a kubelet would evict pods
    simulation.admit = rejects_if_declared
    result = rehearse()
    assert result.result is False and simulation.snapshots == 1
    assert "has room for a second copy" in result.comment and "rollout:rehearsal:directory" in result.comment


def test_without_room_for_a_copy_a_workload_that_is_broken_blocks_no_change(simulation, rehearse, large_data, monkeypatch):
    set_free_space(monkeypatch, 0)
    simulation.cluster.data["serviceaccounts"].clear()
    result = rehearse()
    assert result.result and "Not checked (admission): DaemonSet shop/agent" in result.warnings[0]


def test_later_rejection_by_the_cluster_excuses_no_harm(simulation, rehearse):
    simulation.meanwhile = lambda data: data.update(policies={"baseline": stored("baseline")})
    simulation.admit = lambda plane, pod: "violates PodSecurity" if plane.is_declared or "policies" in plane.data else ""
    assert is_refused_for(rehearse(), "violates PodSecurity")


def test_broken_workload_is_compared_on_etcd_and_api_server_alone(simulation, rehearse):
    simulation.cluster.data["serviceaccounts"].clear()
    result = rehearse()
    assert result.result and not result.warnings
    assert [*simulation.sandboxes[1].started] == ["etcd", "kube-apiserver"]


def test_both_sandboxes_are_asked_about_the_same_pod_of_a_webhook(simulation, rehearse):
    def admit(plane, pod):
        if plane is simulation.cluster:  # the webhook's next version injects no sidecar
            pod["metadata"]["labels"] = {"sidecar": "new"} if len(simulation.sandboxes) == 1 else {}
            return ""
        return "its sidecar needs a newer object" if pod["metadata"].get("labels") else ""

    simulation.cluster.data |= {"pods": {}, "mutatingwebhookconfigurations": {"mesh": stored("mesh")}}
    simulation.admit = admit
    result = rehearse()
    assert result.result, result.comment


def test_change_does_not_answer_for_what_the_sandboxes_collect_as_garbage(simulation, rehearse):
    simulation.manage = lambda plane, seconds: seconds > 3 and plane.data["serviceaccounts"].clear()
    simulation.start_s = lambda plane, name: 4 if plane.is_declared else 0
    result = rehearse()
    assert result.result and not result.warnings, result.comment


def test_change_does_not_answer_for_a_taint_that_each_sandbox_adds(simulation, rehearse):
    def taint(plane, seconds):
        plane.data["nodes"]["w1"]["spec"]["taints"] = ["not-ready"] if seconds > 1.5 else []

    simulation.manage, simulation.start_s = taint, lambda plane, name: 2 if plane.is_declared else 0
    result = rehearse()
    assert result.result, result.comment
    assert len(simulation.sandboxes) == 2


def test_controller_manager_that_starts_slowly_gets_as_long_as_the_declared_one(simulation, rehearse):
    slow = {(True, "kube-scheduler"): 30, (False, "kube-controller-manager"): 40}
    simulation.start_s = lambda plane, name: slow.get((plane.is_declared, name), 1)
    simulation.manage = lambda plane, seconds: seconds > 20 and delete(plane, "agent-w2")
    result = rehearse()
    assert len(simulation.sandboxes) == 2
    assert result.result, result.comment


def test_change_does_not_answer_for_a_deletion_that_the_second_sandbox_completes(simulation, rehearse):
    simulation.cluster.data = agents("w1", "w2", kind="ConfigMap")  # which a sandbox lacks
    simulation.manage = lambda plane, seconds: delete(plane, "agent-w1", *([] if plane.is_declared else ["agent-w2"]))
    result = rehearse()
    assert result.result, result.comment


def test_change_does_not_answer_for_which_pod_goes_first(simulation, rehearse):
    simulation.manage = lambda plane, seconds: delete(plane, "agent-w1" if plane.is_declared else "agent-w2")
    assert rehearse().result


@pytest.mark.parametrize(
    ("harm", "reason"),
    [
        (lambda plane: delete(plane, "agent-w1"), "deletes its pods agent-w1, agent-w2"),
        (lambda plane: plane.data.update(controllerrevisions={"2": revision()}), "treats its template as a new revision"),
    ],
    ids=["another pod", "a restart"],
)
def test_pod_of_a_lost_node_hides_no_harm_to_its_workload(simulation, rehearse, harm, reason):
    del simulation.cluster.data["nodes"]["w2"]
    simulation.manage = lambda plane, seconds: (deletes_pods_of_lost_nodes(plane, seconds), plane.is_declared and harm(plane))
    assert is_refused_for(rehearse(), reason)


def revision():
    document = stored("agent-2")
    document["metadata"]["ownerReferences"] = [{"uid": "agent", "controller": True}]
    return document


def test_component_that_fails_on_the_data_is_compared_on_those_data(simulation, rehearse):
    simulation.cluster.data["poison"], simulation.meanwhile = {}, lambda data: data.pop("poison")
    simulation.crash = lambda plane, name: "it panics" if name == "kube-scheduler" and "poison" in plane.data else ""
    assert "the cluster is the cause, not the pillar" in rehearse({"scheduler": {"settings": {"v": 4}}}).comment


def test_later_fault_of_the_data_does_not_take_the_blame_for_a_change(simulation, rehearse):
    def crash(plane, name):
        return "it panics" if name == "kube-scheduler" and (plane.is_declared or "poison" in plane.data) else ""

    simulation.meanwhile, simulation.crash = lambda data: data.update(poison={}), crash
    assert "Correct the pillar" in rehearse({"scheduler": {"settings": {"v": 4}}}).comment


def test_data_of_another_etcd_that_the_pillar_names_are_not_blamed_on_the_cluster(simulation, rehearse):
    simulation.crash = lambda plane, name: "it cannot decrypt" if name == "kube-apiserver" else ""
    comment = rehearse({"apiserver": {"settings": {"etcd-servers": "https://10.8.0.99:2379"}}}).comment
    assert "Correct the pillar" in comment


def test_pass_on_the_data_from_before_a_restore_does_not_count(components, simulation, rehearse):
    assert rehearse().result and rehearse().comment == "No rehearsal is needed."
    hold.note(components()["etcd"], "20270103T120000Z", step="in")
    simulation.admit = rejects_if_declared
    assert is_refused_for(rehearse(), "violates PodSecurity")
    simulation.admit = lambda plane, pod: ""
    assert rehearse().result and rehearse().comment == "No rehearsal is needed."


@pytest.mark.parametrize(("mode", "is_listed"), [("auto", True), ("warn", False), ("enforce", False)])
def test_deploy_lists_what_enforcement_would_refuse_until_the_operator_has_chosen(
    components, simulation, rehearse, mode, is_listed
):
    Path(enforcement.record_path(components()["kube-apiserver"])).write_text('{"enforces": false}')
    for pod in simulation.cluster.data["pods"].values():
        pod["spec"]["hostNetwork"] = True
    result = rehearse({"apiserver": {**CHANGE["apiserver"], "pod_security": mode}})
    assert result.result, result.comment
    assert ("DaemonSet agent (hostNetwork)" in str(result.warnings)) is is_listed

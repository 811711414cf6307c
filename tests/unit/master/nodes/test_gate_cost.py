"""The gate of one node needs few jobs, and no more work in a large cluster than in a small one."""

from types import SimpleNamespace

import pytest

from k8s_core.master.roll import gate, traffic
from k8s_core.model.nodes import node_reports
from k8s_core.model.nodes.inventory import Inventory, Node, NodeKind
from k8s_core.model.runs.request import RebootArguments
from tests.support import objects
from tests.support.simulated.simulated_nodes import Nodes

ONE_OBSERVATION = ["k8s_node.health", "k8s_api.observe", "k8s_node.send", "k8s_api.delete_test_pods"]


def jobs_of(cluster, monkeypatch, name):
    """Return a list that gets the jobs of each call of one of the gate's functions."""
    function, calls = getattr(gate, name), []

    def recording(*arguments, **keywords):
        start = len(cluster.jobs)
        result = function(*arguments, **keywords)
        calls.extend(filter(None, [cluster.jobs[start:]]))
        return result

    monkeypatch.setattr(gate, name, recording)
    return calls


def test_node_that_passes_is_observed_once_before_its_reboot_and_once_after(cluster, monkeypatch):
    before, after = (jobs_of(cluster, monkeypatch, name) for name in ("before_change", "wait"))
    assert cluster.run("reboot", confirm=True, reboot=RebootArguments(("w1", "w2"))).errors == []
    assert (before[-1], after) == (ONE_OBSERVATION, [ONE_OBSERVATION] * 2)
    assert not any(machine.kubelet.keeps_test_pod for machine in cluster.machines.values())


def test_api_is_not_asked_about_a_machine_that_is_still_booting(cluster, monkeypatch):
    health, errors = Nodes.health, ["kubelet is activating"] * 3

    def booting(nodes, name, *arguments):
        report = health(nodes, name, *arguments)
        if cluster.machines[name].boots and errors:
            report["checks"]["kubelet"] = errors.pop()
        return report

    monkeypatch.setattr(Nodes, "health", booting)
    after = jobs_of(cluster, monkeypatch, "wait")
    assert cluster.run("reboot", confirm=True, reboot=RebootArguments(("w1",))).errors == []
    assert after == [["k8s_node.health"] * 3 + ONE_OBSERVATION]


def run_with(count):
    names = [f"w{index}" for index in range(count)]
    nodes = [
        Node(name, NodeKind.DECLARED, {"trial": None}, name, api=node_reports.summarize(objects.node(name))) for name in names
    ]
    return SimpleNamespace(nodes=Inventory({node.name: node for node in nodes}), transport=SimpleNamespace(silent=set()))


def witnesses(run, name):
    return [node.name for node in traffic.choose_witnesses(run, [name])]


def test_witness_is_kept_until_it_misses_falls_silent_or_is_changed():
    run = run_with(6)
    assert witnesses(run, "w0") == witnesses(run, "w1") == ["w5", "w4"]
    run.nodes.witnesses.misses["w5"] += 1
    assert witnesses(run, "w0") == ["w4", "w3"]
    run.transport.silent.add("w4")
    run.nodes["w3"].notes["trial"] = {"stage": "passed"}
    assert witnesses(run, "w0") == ["w2", "w1"]
    assert witnesses(run, "w1") == ["w2", "w0"]


@pytest.mark.parametrize("do_all_miss", [False, True], ids=["sound", "a policy keeps all packets out"])
def test_choice_of_witnesses_takes_linear_time_in_a_roll(monkeypatch, do_all_miss):
    run, failures, looks = run_with(300), Node.failures.fget, []
    monkeypatch.setattr(Node, "failures", property(lambda node: looks.append(node) or failures(node)))
    for node in run.nodes:
        chosen = witnesses(run, node.name)
        assert len(chosen) == 2 and node.name not in chosen
        run.nodes.witnesses.misses.update(chosen if do_all_miss else ())
        node.notes["trial"] = {"stage": "passed"}
    assert len(looks) < 20 * 300

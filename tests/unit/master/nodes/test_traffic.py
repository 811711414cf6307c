"""The gate and the status judge a node by the traffic of its pods, and blame it only for its own losses."""

import pytest

from k8s_core.model.runs.request import RebootArguments
from k8s_core.model.runs.result import Outcome
from tests.support.simulated.kubelets import WORKERS, batches, configure, problems
from tests.support.simulated.simulated_nodes import DNS, Nodes
from tests.support.simulated.simulation import Cluster, Machine, address

CAUSES = {"drops-traffic": "PodTrafficFailing", "wrong-mtu": "LargePacketsLost", "wrong-dns": "PodLookupsFailing"}


def causes(cluster):
    return [(*problem["nodes"], problem["cause"]) for problem in problems(cluster)]


def changed(cluster):
    return [name for name in WORKERS if cluster.machines[name].kubelet.restarts > 1]


def during_the_first_update(monkeypatch, event):
    update = Nodes.update
    monkeypatch.setattr(Nodes, "update", lambda nodes, *arguments, **keywords: event() or update(nodes, *arguments, **keywords))


def test_patch_that_drops_forwarded_packets_reaches_one_node_and_keeps_it_cordoned(cluster):
    arguments = RebootArguments(tuple(WORKERS), sls=("site.boot.drops-traffic",), timeout_s=0)
    trace = cluster.run("reboot", confirm=True, reboot=arguments)
    assert trace.outcome is Outcome.FAILED and "w1: its pods reach no pod on another node" in trace.text
    assert "Next: salt w1 cmd.run 'ip route; nft list ruleset" in trace.text
    assert {name: machine.kubelet.cordon for name, machine in cluster.machines.items() if machine.boots} == {"w1": "formula"}
    assert not any(machine.kubelet.keeps_test_pod for machine in cluster.machines.values())


@pytest.mark.parametrize(("harm", "cause"), CAUSES.items())
def test_status_names_only_the_node_at_fault_and_starts_no_pod(cluster, harm, cause):
    cluster.machines["w2"].kubelet.damage = harm
    before = [machine.kubelet.test_pods for machine in cluster.machines.values()]
    assert causes(cluster) == [("w2", cause)]
    assert [machine.kubelet.test_pods for machine in cluster.machines.values()] == before


def test_policy_raises_no_alarm_in_the_status_or_in_the_gate(cluster):
    cluster.policies = ["shop", "kube-system"]
    status = cluster.run("status", test=True).results[-1]
    assert status.fields["problems"] == [] and "as network policies may restrict it" in status.summary
    configure(cluster, maxPods=200)
    trace = cluster.run("deploy")
    assert (trace.errors, changed(cluster)) == ([], WORKERS) and "not checked: pod traffic" in trace.text


def test_policy_that_comes_during_a_change_is_not_its_fault(cluster, monkeypatch):
    during_the_first_update(monkeypatch, lambda: setattr(cluster, "policies", ["kube-system"]))
    configure(cluster, maxPods=200)
    trace = cluster.run("deploy")
    assert (trace.errors, changed(cluster)) == ([], WORKERS) and "a NetworkPolicy has changed in the meantime" in trace.text


def test_dns_server_that_fails_during_a_change_is_not_its_fault(cluster, monkeypatch):
    during_the_first_update(monkeypatch, lambda: setattr(cluster, "dns", DNS | {"ready": 0}))
    configure(cluster, maxPods=200)
    trace = cluster.run("deploy")
    assert (trace.errors, changed(cluster)) == ([], WORKERS) and "w1: not checked: names (the cluster's DNS" in trace.text
    assert causes(cluster) == [("master", "ClusterDNSDown")]


def test_witnesses_that_fail_during_a_change_are_replaced(cluster, monkeypatch):
    def cut_off():
        cluster.machines["w3"].kubelet.damage = cluster.machines["w4"].kubelet.damage = "drops-traffic"

    during_the_first_update(monkeypatch, cut_off)
    configure(cluster, maxPods=200)
    trace = cluster.run("deploy")
    assert (trace.errors, changed(cluster)) == ([], WORKERS) and "w1: not checked" not in trace.text


def test_witnesses_that_were_broken_before_do_not_turn_the_check_off(cluster):
    cluster.machines["w3"].kubelet.damage = cluster.machines["w4"].kubelet.damage = "drops-traffic"
    configure(cluster, harm="wrong-mtu")
    assert "so an MTU is wrong" in cluster.run("deploy").errors[0][0] and changed(cluster) == ["w1"]


def test_canary_whose_traffic_was_broken_before_blocks_nothing_and_proves_nothing(cluster):
    cluster.machines["w1"].kubelet.damage = "drops-traffic"
    configure(cluster, maxPods=200)
    trace = cluster.run("deploy")
    assert (trace.errors, [*map(len, batches(trace))]) == ([], [1, 1, 2])


@pytest.mark.parametrize("policies", [[], ["kube-system"]])
def test_new_node_takes_no_pods_if_only_its_traffic_fails(cluster, policies):
    cluster.machines["w5"], cluster.policies = Machine(), policies
    cluster.machines["w5"].kubelet.damage = "drops-traffic"
    cluster.declare(workers={"w5": address("w5")})
    trace = cluster.run("deploy")
    assert bool(cluster.machines["w5"].kubelet.marks["taints"]) == (trace.outcome is Outcome.FAILED) == (not policies)


def test_new_node_with_a_wrong_mtu_is_reported(cluster):
    cluster.machines["w5"] = Machine()
    cluster.machines["w5"].kubelet.damage = "wrong-mtu"
    cluster.declare(workers={"w5": address("w5")})
    assert "w5: its pods cannot send full-sized packets" in cluster.run("deploy").text


@pytest.mark.parametrize("harm", ["drops-traffic", "wrong-mtu"])
@pytest.mark.parametrize("command", ["deploy", "abandon"])
def test_damaged_node_stays_cordoned_although_a_policy_has_changed(cluster, monkeypatch, harm, command):
    cluster.run("reboot", confirm=True, reboot=RebootArguments(tuple(WORKERS), sls=(f"site.boot.{harm}",), timeout_s=0))
    observe = Nodes.observe
    monkeypatch.setattr(
        Nodes, "observe", lambda *arguments: {name: own | {"policies": "other"} for name, own in observe(*arguments).items()}
    )
    cluster.run(command, **({"operation": "reboot", "confirm": True} if command == "abandon" else {}))
    assert cluster.machines["w1"].kubelet.cordon == "formula"


def test_wrong_dns_is_caught_although_the_witnesses_resolve_no_names(cluster):
    for name in WORKERS[1:]:
        cluster.machines[name].kubelet.damage = "wrong-dns"
    configure(cluster, harm="wrong-dns")
    assert (cluster.run("deploy").outcome, changed(cluster)) == (Outcome.FAILED, ["w1"])


def test_node_without_a_witness_is_named_as_unchecked(cluster):
    for name in WORKERS[1:]:
        cluster.machines[name].kubelet.is_full = True
    configure(cluster, maxPods=200)
    assert "w1: not checked: pod traffic (no other node" in cluster.run("deploy").text


def test_first_deploy_fails_for_the_node_whose_pods_reach_nothing(tmp_path):
    cluster = Cluster(tmp_path / "pki", ["c1"], {"workers": {name: address(name) for name in WORKERS}})
    cluster.machines |= {name: Machine() for name in WORKERS}
    cluster.machines["w3"].kubelet.damage = "drops-traffic"
    trace = cluster.run("deploy")
    assert trace.outcome is Outcome.FAILED and "w3: its pods reach no pod on another node" in trace.text
    assert [name for name in WORKERS if cluster.machines[name].kubelet.marks["taints"]] == ["w3"]


def test_reboot_does_not_spend_its_whole_timeout_on_lost_traffic(cluster):
    began = cluster.now()
    trace = cluster.run("reboot", confirm=True, reboot=RebootArguments(("w1",), sls=("site.boot.drops-traffic",), timeout_s=3000))
    assert trace.outcome is Outcome.FAILED and cluster.now() - began < 1000

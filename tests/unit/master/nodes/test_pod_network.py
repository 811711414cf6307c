"""Changes of Flannel that cannot be rolled out node by node are refused, in the simulated cluster."""

import re

import pytest

from tests.support.simulated.kubelets import WORKERS, batches, founded, of_kubelets
from tests.support.simulated.operator_machine import parse
from tests.support.simulated.simulation import Machine, address

ON = {"managed": True}


def refusal(cluster, **arguments):
    before, trace = of_kubelets(cluster, "restarts"), cluster.run("deploy", **arguments)
    assert trace.errors and of_kubelets(cluster, "restarts") == before
    return trace.text


def turn_on(cluster):
    cluster.declare(flannel=ON)
    assert cluster.run("deploy").errors == []


def test_change_of_flanneld_goes_to_one_node_first(cluster):
    turn_on(cluster)
    cluster.declare(flannel={"mtu": 1400})
    trace = cluster.run("deploy")
    assert (trace.errors, batches(trace)[0]) == ([], ["w1"])


@pytest.mark.parametrize(
    ("pillar", "transport"),
    [
        ({"flannel": {"backend": "host-gw"}}, "host-gw, IPv4"),
        ({"worker": {"files": {"flanneld.json": {"Backend": {"VNI": 7}}}}}, "vxlan, VNI 7, port 8472, IPv4"),
        ({"flannel": {"managed": False}}, ""),
    ],
)
def test_change_that_splits_the_network_needs_the_printed_command(cluster, pillar, transport):
    turn_on(cluster)
    cluster.declare(**pillar)
    refusal(cluster, test=True)
    workflow, arguments = parse(re.search(r"1\. (salt-run .*)", refusal(cluster))[1])
    cluster.declare(rollout={"ignore": arguments["ignore"]})
    assert cluster.run(workflow).errors == []
    assert {of_kubelets(cluster, "transport")[name] for name in WORKERS} == {transport}


def test_backend_that_has_never_worked_changes_without_an_override(cluster):
    for name in WORKERS:
        cluster.machines[name].kubelet.fails = True
    cluster.declare(flannel=ON)
    assert cluster.run("deploy").errors
    for name in WORKERS:
        cluster.machines[name].kubelet.fails = False
    cluster.declare(flannel={"backend": "host-gw"})
    assert cluster.run("deploy").errors == []


def add_ipv6(cluster):
    ranges = {"pod_cidr": "10.200.0.0/16,fd10:200::/48", "service_cidr": "10.32.0.0/16,fd10:32::/112"}
    addresses = {name: {"address": [address(name), f"fd10:8::{name[1:]}"]} for name in WORKERS}
    cluster.declare(cluster=ranges, workers=addresses, rollout={"ignore": ["pod-network"]})


def test_ipv6_is_refused_for_nodes_without_such_a_range_even_with_the_override(cluster):
    turn_on(cluster)
    add_ipv6(cluster)
    assert "1. kubectl delete node w1 w2 w3 w4" in refusal(cluster)


@pytest.mark.parametrize("keeps_range", [True, False])
def test_no_single_stack_pod_stays_on_a_node_that_has_registered_again_for_ipv6(cluster, keeps_range):
    turn_on(cluster)
    add_ipv6(cluster)
    for name in WORKERS:
        cluster.machines[name].kubelet.keeps_range = keeps_range
        cluster.machines[name].kubelet.facts["addresses"] = [address(name), f"fd10:8::{name[1:]}"]
        cluster.kubelets.delete(None, name)
    trace = cluster.run("deploy")
    assert trace.errors == [] and not any(of_kubelets(cluster, "has_single_stack_pod").values())
    assert all(f"{name}: deleted shop/web-{name}" in trace.text for name in WORKERS)


def test_list_of_another_network_refuses_flannel_even_with_the_override(cluster):
    cluster.machines["w2"].kubelet.facts["other_network"] = ["/etc/cni/net.d/10-calico.conflist"]
    cluster.declare(flannel=ON, rollout={"ignore": ["pod-network"]})
    assert "1. salt -L w2 cmd.run 'rm -f /etc/cni/net.d/10-calico.conflist'\n  2. salt -L w2 system.reboot" in refusal(cluster)


def test_daemon_set_of_another_network_refuses_flannel_only_until_it_runs(cluster):
    cluster.network_installers = ["kube-flannel/kube-flannel-ds"]
    cluster.declare(flannel=ON)
    assert "Uninstall what has installed kube-flannel/kube-flannel-ds" in refusal(cluster)
    cluster.network_installers = []
    turn_on(cluster)
    cluster.network_installers, cluster.machines["w5"] = ["istio-system/istio-cni-node"], Machine()
    cluster.declare(workers={"w5": address("w5")})
    assert cluster.run("deploy").errors == []


def test_ready_node_of_another_installer_refuses_flannel(cluster):
    cluster.machines["w6"] = Machine(is_minion=False)
    cluster.kubelets.join_foreign("w6")
    cluster.declare(flannel=ON)
    assert "w6 is Ready" in refusal(cluster)


def test_node_that_has_missed_a_change_of_the_backend_gets_it_from_a_plain_deploy(cluster):
    turn_on(cluster)
    cluster.declare(flannel={"backend": "host-gw"}, rollout={"ignore": ["pod-network"]})
    cluster.run("deploy", skip=["w3"])
    cluster.declare(rollout={"ignore": []})
    assert of_kubelets(cluster, "transport")["w3"].startswith("vxlan")
    assert (cluster.run("deploy").errors, of_kubelets(cluster, "transport")["w3"]) == ([], "host-gw, IPv4")


def test_new_machine_with_another_network_holds_up_no_other_node(cluster):
    turn_on(cluster)
    cluster.machines["w5"] = Machine()
    cluster.machines["w5"].kubelet.facts["other_network"] = ["/etc/cni/net.d/10-calico.conflist", "/etc/passwd"]
    cluster.declare(workers={"w5": address("w5")}, flannel={"mtu": 1400})
    assert "Run `salt -L w5 cmd.run 'rm -f /etc/cni/net.d/10-calico.conflist'`, `salt w5 system" in cluster.run("deploy").text
    assert [name for name, machine in cluster.machines.items() if machine.kubelet.has("POD_MTU=1400")] == WORKERS


def test_own_unit_has_to_go_before_flannel_does(cluster):
    cluster.declare(worker={"files": {"flanneld.service": "[Service]\nExecStart=flanneld --kube-subnet-mgr\n"}})
    turn_on(cluster)
    cluster.declare(flannel={"managed": False}, rollout={"ignore": ["pod-network", "node-gate"]})
    assert "worker:files:flanneld.service: cannot start without" in refusal(cluster)


@pytest.mark.parametrize("is_new", [True, False])
def test_flannel_that_carries_no_packet_fails_each_deploy(cluster, tmp_path, is_new):
    if is_new:
        cluster = founded(tmp_path / "new", [])
        cluster.machines |= {name: Machine() for name in WORKERS}
    for name in WORKERS:
        cluster.machines[name].kubelet.damage = "drops-traffic"
    cluster.declare(flannel=ON, workers={name: address(name) for name in WORKERS})
    for _ in range(2):
        trace = cluster.run("deploy")
        assert trace.errors and "its pods reach no pod on another node" in trace.text
    for name in WORKERS:
        cluster.machines[name].kubelet.damage = ""
    assert cluster.run("deploy").errors == [] and all(map(cluster.kubelets.works, WORKERS))

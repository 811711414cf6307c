"""Promise 35 with the real Flannel and CoreDNS: what harms the traffic of pods reaches one node, and upkeep fails no request."""

import contextlib
import re

import pytest
from kclab import addons, worker

from tests.support import TIMEOUT_S
from tests.support.nodes import busy, database, firewall, policies, webhook
from tests.support.nodes.kubelets import objects, pids
from tests.support.nodes.two_workers import (
    IMPATIENT,
    WORKERS,
    deployed,
    expect,
    fetches_by_name,
    follow,
    kubelet,
    metrics,
    problems,
    run,
    shell,
    status,
    write_patch,
)
from tests.support.nodes.variants import merge

NODES = [*WORKERS, "controller-1"]
# It prints one line for each lookup and request, and never retries.
CLIENT = """
import socket, time, urllib.request
while True:
    try:
        print(urllib.request.urlopen(f"http://{socket.gethostbyname('web')}/", timeout=10).read().decode())
    except OSError as error:
        print(time.strftime("%T"), repr(error))
    time.sleep(0.2)
"""


@pytest.fixture(scope="module")
def cluster(bare_shared):
    """The controller runs pods, too, so that a client outlasts a reboot of all workers."""
    with deployed(bare_shared, kubelets=True) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def usual_pillar(cluster):
    cluster.pillar()


@contextlib.contextmanager
def no_failed_request(cluster):
    """Let a pod on the controller look the Service up and fetch its page all the time."""
    webhook.start_client(cluster, CLIENT, activeDeadlineSeconds=3 * TIMEOUT_S, terminationGracePeriodSeconds=0)
    try:
        yield
        lines = cluster.kubectl("logs", "client").stdout.splitlines()
        print(f"{len(lines)} lookups and requests")
        assert ([line for line in lines if line != "ok"], len(lines) > 50) == ([], True)
        assert objects(cluster, "pods")["client"]["status"]["phase"] == "Running"
    finally:
        cluster.kubectl("delete", "pod", "client")


def spread_coredns(cluster):
    """Let the replicas run on different nodes, which the scheduler only prefers."""

    def is_spread():
        cluster.kubectl("-n", "kube-system", "rollout", "status", "deployment/coredns", f"--timeout={TIMEOUT_S}s")
        pods = objects(cluster, "pods", "--namespace=kube-system", "--selector=k8s-app=kube-dns")
        nodes = {name: pod["spec"]["nodeName"] for name, pod in pods.items() if "deletionTimestamp" not in pod["metadata"]}
        if len({*nodes.values()}) == 1:
            cluster.kubectl("-n", "kube-system", "delete", "pod", min(nodes))
        return len({*nodes.values()}) > 1

    cluster.wait_for("CoreDNS on two nodes", is_spread)


def assert_rolled_back_on_one_node(cluster, change, reason):
    webhook.spread(cluster)
    before = {unit: pids(cluster, NODES, unit) for unit in ("kubelet", "flanneld")}
    cluster.pillar(merge(IMPATIENT, change))
    output = run(cluster, "deploy", status=1)
    (name,) = {name for unit in before for name, pid in pids(cluster, NODES, unit).items() if pid != before[unit][name]}
    assert re.search(rf"{name}: .*{reason}.* It was rolled back\.", output.partition("FAILED")[2])
    assert problems(cluster) == set()
    cluster.pillar()
    assert "Nothing to do" in run(cluster, "deploy")
    webhook.spread(cluster)
    cluster.wait_for("the page", lambda: fetches_by_name(cluster, name))


def test_disabled_forwarding_is_reported_and_fixed(cluster):
    spread_coredns(cluster)
    shell(cluster, "worker-2", "sysctl -w net.ipv4.ip_forward=0; echo 'net.ipv4.ip_forward = 0' >/etc/sysctl.d/99-hardening.conf")
    now, at_boot = expect(cluster, ("worker-2", "NodeForwardingOff"), ("worker-2", "NodeHostSetting"))
    assert "net.ipv4.ip_forward is 0" in now["message"] and "99-hardening.conf undoes" in at_boot["message"]
    text = metrics(cluster, "k8s_node.metrics", "worker-2")
    assert re.search(r'node_healthy\{.*check="forwarding"\} 0', text) and re.search(r'at_risk\{.*"boot settings"\} 1', text)
    preview = run(cluster, "reboot", "worker-1", status=1)
    assert "take no drained pods: worker-2 (net.ipv4.ip_forward is 0" in preview and "worker-1: it is the last worker" in preview
    follow(cluster, at_boot)
    assert "it changed runtime on worker-2" in follow(cluster, now)
    assert problems(cluster) == set()


def test_stopped_coredns_is_reported_and_fixed(cluster):
    cluster.kubectl("-n", "kube-system", "scale", "deployment/coredns", "--replicas=0")
    (problem,) = expect(cluster, ("master", "ClusterDNSDown"))
    assert "dns_ready_endpoints 0" in metrics(cluster, "k8s_health.metrics", "controller-1")
    follow(cluster, problem)
    assert problems(cluster) == set()


def test_flanneld_that_exits_is_rolled_back(cluster):
    assert_rolled_back_on_one_node(cluster, {"flannel": {"flags": {"iface": "absent0"}}}, "flanneld keeps exiting")


def test_wrong_cluster_dns_is_rolled_back(cluster):
    assert_rolled_back_on_one_node(cluster, kubelet(clusterDNS=["10.32.0.53"]), "resolve no names")


def test_wrong_mtu_is_rolled_back(cluster):
    assert_rolled_back_on_one_node(cluster, {"flannel": {"mtu": 1500}}, "an MTU is wrong")


def test_patch_whose_firewall_drops_forwarded_packets_reaches_one_node(cluster):
    webhook.spread(cluster)
    arguments = [",".join(WORKERS), "sls=patch", "confirm=True"]
    write_patch(cluster, firewall.AT_BOOT)
    output = run(cluster, "reboot", *arguments, status=1)
    assert re.search(rf"worker-1: .*reach no pod on another node.*{firewall.TABLE}", output.partition("FAILED")[2])
    assert firewall.dropping(cluster) == ["worker-1"]
    assert objects(cluster)["worker-1"]["spec"]["unschedulable"]
    assert "worker-1" in {name for name, _ in problems(cluster)}
    shell(cluster, "worker-1", firewall.REMOVE)
    write_patch(cluster, "true")
    assert "Rebooted" in run(cluster, "reboot", *arguments)
    assert problems(cluster) == set()


def test_status_names_the_node_whose_firewall_drops_forwarded_packets(cluster):
    webhook.spread(cluster)
    spread_coredns(cluster)
    shell(cluster, "worker-1", firewall.DROP)
    try:
        (problem,) = status(cluster)
        assert (problem["nodes"], problem["cause"]) == (["worker-1"], "PodTrafficFailing")
        assert firewall.TABLE in follow(cluster, problem)
    finally:
        shell(cluster, "worker-1", firewall.REMOVE)
    assert problems(cluster) == set()


def test_policy_lets_only_the_named_client_pass(cluster):
    try:
        policies.install(cluster)
        policies.assert_enforced(cluster)
    finally:
        cluster.kubectl("delete", "namespace", policies.NAMESPACE)


def test_default_deny_policies_raise_no_alarm(cluster):
    webhook.spread(cluster)
    policies.apply(cluster, policies.deny_all("default"))
    try:
        cluster.wait_for("the policy", lambda: not fetches_by_name(cluster, "worker-1"))
        assert "No problems" in run(cluster, "status", "timeout_s=120")
        cluster.pillar(kubelet(maxPods=60))
        assert "not checked" not in run(cluster, "deploy")
    finally:
        cluster.kubectl("delete", "networkpolicy", "deny-all")
    cluster.pillar()
    run(cluster, "deploy")


def test_update_of_flanneld_fails_no_request(cluster):
    webhook.spread(cluster)
    pods = busy.pods(cluster.kubectl)
    older = {
        "flannel": {"release": addons.PREVIOUS_FLANNEL},
        "binaries": {"checksums": worker.flannel_pin(addons.PREVIOUS_FLANNEL)},
    }
    version = "/proc/$(systemctl show --value -p MainPID flanneld)/exe --version 2>&1"
    with no_failed_request(cluster):
        for declared, release in ((older, addons.PREVIOUS_FLANNEL), ({}, addons.FLANNEL)):
            cluster.pillar(declared)
            run(cluster, "deploy")
            assert {shell(cluster, name, version) for name in NODES} == {f"v{release}"}
    assert busy.pods(cluster.kubectl) == pods


def test_reboot_of_all_workers_fails_no_request(cluster):
    webhook.spread(cluster)
    pods = busy.pods(cluster.kubectl)
    with no_failed_request(cluster):
        assert "Rebooted worker-1, worker-2" in run(cluster, "reboot", ",".join(WORKERS), "confirm=True")
    assert pods.isdisjoint(busy.pods(cluster.kubectl))
    assert problems(cluster) == set()


def test_replica_of_coredns_on_a_broken_node_is_no_fault_of_the_other_nodes(cluster):
    webhook.spread(cluster)
    spread_coredns(cluster)
    pods = objects(cluster, "pods", "--namespace=kube-system", "--selector=k8s-app=kube-dns").values()
    name = max(pod["spec"]["nodeName"] for pod in pods if "deletionTimestamp" not in pod["metadata"])
    shell(cluster, name, "sysctl -w net.ipv4.ip_forward=0")
    try:
        expect(cluster, (name, "NodeForwardingOff"))
        assert [problems(cluster) for _ in range(12)] == [{(name, "NodeForwardingOff")}] * 12
    finally:
        shell(cluster, name, "sysctl -w net.ipv4.ip_forward=1")


def test_change_that_harms_a_workload_is_refused(cluster):
    """This is the short form of the tests in test_bare_impact.py, for CI."""
    before = cluster.processes()
    rehearsed = {"rollout": {"rehearsal": {"enabled": True, "window_s": 1}}}
    cluster.pillar(rehearsed | busy.profiles({"schedulerName": "bin-packing"}))
    output = run(cluster, "deploy", status=1)
    assert "Deployment default/web" in output and 'no scheduler takes pods with schedulerName "default-scheduler"' in output
    assert not cluster.renewed(before)


def test_patch_that_takes_a_database_down_reaches_one_node(cluster):
    """This is the first half of a test in test_bare_workloads.py, for CI. It leaves the reboot unfinished, so it comes last."""
    cluster.pillar(database.SHORT_WAIT)
    run(cluster, "deploy")
    with database.running(cluster, needs_first=True):
        database.assert_bad_patch_stops_at_the_first_node(cluster)

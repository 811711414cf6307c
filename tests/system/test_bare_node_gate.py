"""Promises 30 and 31 on nodes that stay Ready: a bad change reaches one of them, and the status says what does not work."""

import json
import re
import shlex

import pytest
from kclab import worker

from tests.support.nodes import webhook
from tests.support.nodes.signals import signalled
from tests.support.nodes.two_workers import (
    IMPATIENT,
    WORKERS,
    assert_runs_a_pod,
    deployed,
    expect,
    kubelet,
    problems,
    run,
    shell,
    spec,
    started,
    write_patch,
)
from tests.support.nodes.variants import NO_POD_SECURITY, merge

BAD_IMAGE = {"worker": {"containerd": {"plugins": {"io.containerd.grpc.v1.cri": {"sandbox_image": "lab.local/busybox:typo"}}}}}
UNINITIALIZED = "kubernetes-controller/uninitialized"


@pytest.fixture(scope="module")
def cluster(bare_shared):
    """The formula's admission configuration would exempt kube-system from the label that the first test gives it."""
    with deployed(bare_shared, NO_POD_SECURITY) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def usual_pillar(cluster):
    cluster.pillar()


def test_test_pod_is_restricted_and_a_policy_against_it_needs_an_override(cluster):
    cluster.kubectl("label", "namespace", "kube-system", "pod-security.kubernetes.io/enforce=restricted")
    try:
        cluster.pillar(kubelet(maxPods=50))
        assert "+ maxPods: 50" in run(cluster, "plan", status=2)
        assert "not checked" not in run(cluster, "deploy")
        assert cluster.kubectl("get", "pods", "-A", "-l", "kubernetes-controller/test-pod", "-o", "name").stdout == ""
        cluster.kubectl("create", "quota", "-n", "kube-system", "none", "--hard=pods=0")
        cluster.pillar()
        before, output = started(cluster, "worker-1"), run(cluster, "deploy", status=1)
        assert ("the API refuses the test pod: exceeded quota" in output, started(cluster, "worker-1")) == (True, before)
        override = shlex.split(re.search(r"ignore=\S+", output)[0])
        assert "worker-1, worker-2: not checked: new pod (the API refuses the test pod" in run(cluster, "deploy", *override)
    finally:
        cluster.kubectl("delete", "quota", "-n", "kube-system", "--all")
        cluster.kubectl("label", "namespace", "kube-system", "pod-security.kubernetes.io/enforce-")
    assert problems(cluster) == set()


def test_idle_kube_proxy_is_rolled_back(cluster):
    before, kubeconfig = started(cluster), shell(cluster, "worker-1", "cat /etc/kubernetes/bootstrap.kubeconfig")
    settings = {"clientConnection": {"kubeconfig": "/etc/kubernetes/proxy.kubeconfig"}}
    cluster.pillar({"worker": {"files": {"proxy.kubeconfig": kubeconfig.replace("6443", "6444"), "kube-proxy.yaml": settings}}})
    assert re.search(r"worker-1: kube-proxy has .* It was rolled back\.", run(cluster, "deploy", status=1))
    assert (started(cluster), problems(cluster)) == (before, set())


def test_killed_run_does_not_take_its_damage_for_the_baseline(cluster):
    before = started(cluster)
    cluster.pillar(merge(IMPATIENT, BAD_IMAGE))
    signalled(cluster, ["k8s_rollout.deploy"], after="worker-1 works as before: after", signal="KILL")
    overrides = json.dumps({"spec": {"nodeName": "worker-1", "terminationGracePeriodSeconds": 0}})
    cluster.kubectl("run", "stuck", f"--image={worker.POD_IMAGE}", f"--overrides={overrides}")
    try:
        expect(cluster, ("worker-1", "NodeChangeUnverified"), ("worker-1", "PodSandboxFailing"))
        assert (
            'node_sandbox_failing{node="worker-1"} 1' in cluster.salt("k8s_health.metrics", target="controller-1")["controller-1"]
        )
        assert "It was rolled back. No other node" in run(cluster, "deploy", status=1)
    finally:
        cluster.kubectl("delete", "pod", "stuck")
    assert started(cluster) == before


def test_settings_and_taints_that_push_pods_out_are_refused(cluster):
    before, taint = started(cluster, "worker-1"), {"address": "10.8.0.202", "taints": ["a=b:NoExecute"]}
    cluster.pillar(merge(kubelet(maxPods=1), {"workers": {"worker-2": taint}}))
    output = run(cluster, "deploy", status=1)
    assert "would have room for 1 pods, but its pods need" in output and "a=b:NoExecute would delete default/web-" in output
    assert started(cluster, "worker-1") == before


def test_status_metrics_and_support_see_behind_a_ready_node(cluster):
    shell(cluster, "worker-1", "echo damaged >/var/lib/kubelet/cpu_manager_state; systemctl restart kubelet")
    shell(cluster, "worker-2", "nft delete table ip kube-proxy; nft delete table ip flannel-ipv4")
    try:
        expect(cluster, ("worker-1", "KubeletFailing"), ("worker-2", "KubeProxyFailing"), ("worker-2", "FlannelDown"))
        assert 'check="kube-proxy"} 0' in cluster.salt("k8s_node.metrics", target="worker-2")["worker-2"]
        archive = re.search(r"Wrote (\S+)\. ", run(cluster, "support"))[1]
        assert "checkpoint" in shell(cluster, "salt-master", f"tar -xOf {archive} --wildcards '*/worker-1/kubelet.log'")
        assert "worker-2: it is the last worker that can run Deployment default/web" in run(cluster, "reboot", status=1)
    finally:
        shell(cluster, "worker-1", "rm /var/lib/kubelet/cpu_manager_state; systemctl reset-failed; systemctl restart kubelet")
        shell(cluster, "worker-2", "systemctl restart kube-proxy flanneld")
    cluster.wait_for("the status", lambda: not problems(cluster))


def test_bad_patch_reaches_one_node(cluster):
    webhook.spread(cluster)
    write_patch(cluster, "systemctl stop containerd")
    arguments = [",".join(WORKERS), "sls=patch", "if_required=True", "confirm=True"]
    for _ in range(2):
        assert "worker-1: " in run(cluster, "reboot", *arguments, status=1).partition("FAILED")[2]
        assert (shell(cluster, "worker-2", "systemctl is-active containerd"), spec(cluster, "worker-1")["unschedulable"]) == (
            "active",
            True,
        )
    write_patch(cluster, "systemctl start containerd")
    assert "No reboot is required on worker-1, worker-2" in run(cluster, "reboot", *arguments)
    assert problems(cluster) == set()


def test_bad_cni_plugin_is_rolled_back_and_a_good_one_reaches_all(cluster):
    before = started(cluster)
    for name in WORKERS:
        shell(cluster, name, "cp /usr/lib/cni/bridge /root; cp /bin/false /usr/lib/cni/bridge")
    try:
        assert "would get the CNI plugins" in run(cluster, "plan", status=2)
        assert re.search(r"worker-1: .*containernetworking-plugins.* It was rolled back\.", run(cluster, "deploy", status=1))
        assert_runs_a_pod(cluster, "worker-1")
        shell(cluster, "worker-2", "cmp /root/bridge /opt/cni/bin/bridge")
    finally:
        for name in WORKERS:
            shell(cluster, name, "echo >>/root/bridge; mv /root/bridge /usr/lib/cni")
    run(cluster, "deploy")
    for name in WORKERS:
        shell(cluster, name, "cmp /usr/lib/cni/bridge /opt/cni/bin/bridge")
    assert "Nothing to do" in run(cluster, "deploy") and started(cluster) == before


def test_reboot_stops_at_a_node_that_runs_no_pod(cluster):
    before, arguments = started(cluster), [",".join(WORKERS), "confirm=True"]
    for name in WORKERS:  # a node whose file is intact would go first
        shell(cluster, name, "sed -i s/busybox:1/busybox:typo/ /etc/containerd/config.toml")  # read at the next boot
    assert "worker-1: a new pod does not start" in run(cluster, "reboot", *arguments, "timeout_s=60", status=1)
    assert (started(cluster), webhook.service_error(cluster.lab.workers[1], cluster.service)) == (before, "")
    run(cluster, "deploy")
    assert "Rebooted worker-2" in run(cluster, "reboot", *arguments)
    assert cluster.kubectl("get", "deployment", "web", "-o", "jsonpath={.status.readyReplicas}").stdout == "2"
    assert problems(cluster) == set()


def test_deleted_node_runs_pods_in_its_new_range(cluster):
    former = spec(cluster, "worker-2")["podCIDR"]
    cluster.kubectl("delete", "node", "worker-2")
    assert "has another pod range now" in run(cluster, "deploy")
    assert spec(cluster, "worker-2")["podCIDR"] != former
    assert_runs_a_pod(cluster, "worker-2")


def test_node_that_is_declared_again_stays_tainted_until_it_runs_pods(cluster):
    cluster.pillar({"workers": {"worker-2": None}})
    run(cluster, "deploy", "remove=worker-2")
    cluster.pillar(merge(IMPATIENT, BAD_IMAGE))
    assert f"It keeps the taint {UNINITIALIZED}" in run(cluster, "deploy", status=1)
    assert UNINITIALIZED in str(spec(cluster, "worker-2")["taints"]) and ("worker-2", "NodeUninitialized") in problems(cluster)
    cluster.pillar()
    run(cluster, "deploy")
    assert_runs_a_pod(cluster, "worker-2")


def test_renamed_worker_runs_pods(cluster):
    for former, name in (("worker-2", "two.example.com"), ("two.example.com", "worker-2")):
        shell(
            cluster, "worker-2", f"grep -rl '^id: ' /etc/salt | xargs sed -i 's/^id: .*/id: {name}/'; systemctl stop salt-minion"
        )
        shell(cluster, "salt-master", f"cd /etc/salt/pki/master/minions; mv {former} {name}")
        shell(cluster, "worker-2", "systemctl start salt-minion")
        cluster.wait_for("the minion", lambda name=name: not cluster.lab.salt(name, "test.ping", check=False).returncode)
        cluster.pillar({"workers": {former: None, name: "10.8.0.202"}})
        assert f"Next: salt-run k8s_rollout.deploy remove={former}" in run(cluster, "deploy", status=1)
        assert f"Its machine is {name} now" in run(cluster, "deploy", f"remove={former}")
        assert_runs_a_pod(cluster, name)


def test_rotation_stops_at_the_first_kubelet_that_does_not_return(cluster):
    before = started(cluster)
    for name in WORKERS:
        shell(cluster, name, "echo damaged >/var/lib/kubelet/cpu_manager_state")
    try:
        assert "worker-1: kubelet keeps exiting" in run(cluster, "rotate_ca", "signer", "until=trust", status=1)
        assert started(cluster) == before
    finally:
        for name in WORKERS:
            shell(cluster, name, "rm /var/lib/kubelet/cpu_manager_state")
    run(cluster, "rotate_ca", "signer", "until=trust")
    assert problems(cluster) == set()


def test_restore_on_another_machine_brings_the_workers_along(cluster):
    backup = re.search(r"Wrote (/\S+\.tar\.age) ", run(cluster, "backup"))[1]
    cluster.lab.nodes[0].kill()
    cluster.pillar({"controllers": {"controller-1": None, "controller-2": "10.8.0.102"}})
    command = re.search(r"To restore: \S+ \S+ (\S+ confirm=\w+)", run(cluster, "restore", backup))[1]
    assert "worker-2 got a new connection to https://10.8.0.102:6443" in run(cluster, "restore", *shlex.split(command))
    assert_runs_a_pod(cluster, "worker-1")
    assert "Update the kubelet" not in run(cluster, "deploy")

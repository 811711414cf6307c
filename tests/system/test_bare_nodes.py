"""
Declared nodes, from bare machines through an upgrade to their removal. The tests go on from each other.

Two controllers with kubelets share an address. The third worker joins by hand, later.
"""

import json
import re

import pytest
from kclab import binaries, packages, worker
from kclab.master import RELEASE, wait_for_minions

from tests.support import TIMEOUT_S
from tests.support.nodes import busy, by_hand, probes, webhook
from tests.support.nodes.kubelets import NODES, WORKERS, objects, once, pids, run
from tests.support.nodes.signals import signalled
from tests.support.nodes.variants import SHORT_REHEARSAL, UNENFORCED, merge, variant
from tests.support.prepare import PREVIOUS_RELEASE

SHARED = {"endpoint": {"managed": True, "address": "10.8.0.100"}}
# Both controllers rehearse at once, at a low priority, on the cores that all nodes and another lab share.
TIMEOUTS = {"rollout": {"rehearsal": {"timeout_s": 400}}, "worker": {"drain_timeout_s": 120}}
CONTROL_PLANE = "node-role.kubernetes.io/control-plane"


@pytest.fixture(scope="module")
def cluster(bare_shared):
    lab = bare_shared.lab
    binaries.ensure(kubernetes=[PREVIOUS_RELEASE], workers=[PREVIOUS_RELEASE])
    lab.boot_with_mirror(workers=2, kubelets=True)
    packages.offer(lab, ["haproxy", "keepalived"])
    worker.declare(lab)
    lab.nodes[2].kill()
    yield variant(bare_shared, SHARED, SHORT_REHEARSAL, TIMEOUTS, UNENFORCED, controllers=2)
    lab.pillar(None)
    lab.remove_kubelets()


@pytest.fixture(scope="module")
def service(cluster):
    return webhook.deploy(cluster)


def kubelet(**settings):
    return {"worker": {"files": {"kubelet.yaml": settings}}}


def releases(cluster):
    return {name: node["status"]["nodeInfo"]["kubeletVersion"][1:] for name, node in objects(cluster).items()}


def cordoned(cluster):
    return [name for name, node in objects(cluster).items() if node["spec"].get("unschedulable")]


def pods(cluster):
    """Return where each pod of the Deployment runs, and how often it was restarted."""
    items = objects(cluster, "pods", "--selector=app=web")
    return {name: (pod["spec"]["nodeName"], pod["status"]["containerStatuses"][0]["restartCount"]) for name, pod in items.items()}


def restarted(cluster, before):
    return [name for name, pid in pids(cluster, before).items() if pid != before[name]]


def max_pods(cluster):
    return {name: node["status"]["capacity"]["pods"] for name, node in objects(cluster).items()}


def test_bare_machines_become_nodes(cluster):
    cluster.pillar({"release": PREVIOUS_RELEASE})
    assert "NotReady" not in run(cluster, "deploy")
    cluster.kubectl("wait", "--for=condition=Ready", "nodes", "--all", "--timeout=0")
    assert releases(cluster) == dict.fromkeys(NODES, PREVIOUS_RELEASE)
    for name, node in objects(cluster).items():
        is_tainted = CONTROL_PLANE in [taint["key"] for taint in node["spec"].get("taints", ())]
        assert "kubernetes-controller/uninitialized" not in str(node["spec"])
        assert is_tainted is (CONTROL_PLANE in node["metadata"]["labels"]) is (name not in WORKERS)


def test_open_files_are_closed_without_a_restart(cluster):
    node, modules = cluster.lab.node("worker-1"), "/etc/modules-load.d/kubernetes.conf"
    before = pids(cluster), pids(cluster, unit="containerd")
    script = f"""
        chmod 644 /etc/containerd/config.toml; chown games /opt/kubernetes-node; echo bridge >>{modules}
        rm /opt/cni/bin/loopback; echo theirs >/opt/cni/bin/vlan
    """
    node.exec(["sh", "-ec", script])
    run(cluster, "deploy")
    script = (
        f"stat -c %U:%a /etc/containerd/config.toml /opt/kubernetes-node /opt/cni/bin/loopback; cat {modules} /opt/cni/bin/vlan"
    )
    expected = ["root:600", "root:755", "root:755", "overlay", "br_netfilter", "nf_conntrack", "bridge", "theirs"]
    assert node.exec(["sh", "-ec", script]).stdout.split() == expected
    assert (pids(cluster), pids(cluster, unit="containerd")) == before


def test_upgrade_fails_no_request(cluster, service):
    cluster.pillar({"release": RELEASE})
    before = pods(cluster)
    with probes.service(cluster.nodes[0], service) as requests, probes.admission(cluster.lab) as admissions:
        output = run(cluster, "deploy")
    print(f"{requests.count} requests to the Service, {admissions.count} admissions")
    assert (requests.errors, admissions.errors) == ([], [])
    assert requests.count > 100 and admissions.count > 30
    assert (releases(cluster), cordoned(cluster)) == (dict.fromkeys(NODES, RELEASE), [])
    assert "not checked: new pod" not in output
    assert before.keys().isdisjoint(pods(cluster))
    steps = re.findall(r"(Drain|Update the kubelet on) (\S+): starts", output)
    assert steps == [(step, name) for name in (*WORKERS, *NODES[:2]) for step in ("Drain", "Update the kubelet on")]
    for node in cluster.nodes:
        assert f"v{RELEASE}" in cluster.kubectl(f"--server=https://{node.address}:6443", "get", "--raw", "/version").stdout
        assert node.exec(["ls", "/var/backups/kubernetes_controller"]).stdout.strip().endswith(f"apiserver-{RELEASE}.db")


def test_second_rollout_has_nothing_to_do(cluster, service):
    before = pids(cluster)
    assert "Nothing to do" in run(cluster, "deploy")
    assert f"Nodes: 4 of 4 ready ({RELEASE})" in run(cluster, "status", "timeout_s=60")
    assert not restarted(cluster, before)


def test_change_after_which_no_pod_starts_is_rolled_back(cluster, service):
    before, running = pids(cluster), objects(cluster, "pods", "--all-namespaces").keys()
    runtime = {"plugins": {"io.containerd.grpc.v1.cri": {"sandbox_image": "lab.local/busybox:typo"}}}
    output = run(cluster, "deploy", once(worker={"containerd": runtime, "ready_timeout_s": 25}), status=1)
    assert re.search(r"worker-1: a new pod does not start: .*busybox:typo.* It was rolled back\. No other node", output)
    assert (restarted(cluster, before), cordoned(cluster)) == (["worker-1"], [])
    assert objects(cluster, "pods", "--all-namespaces").keys() == running


def test_change_that_harms_a_workload_is_refused(cluster, service):
    before = cluster.processes()
    cluster.kubectl("label", "namespace", "default", f"{busy.LEVEL}-")
    cluster.pillar(busy.ENFORCED)
    output = run(cluster, "deploy", status=1)
    cluster.pillar()
    assert output.count('Deployment default/web: new pods would not be admitted as before: violates PodSecurity "baseline') == 1
    assert not cluster.renewed(before)


def test_states_are_idempotent(cluster, service):
    assert "Nothing to do" in run(cluster, "plan")
    for sls in ("runtime", "worker"):
        for arguments in ([], ["test=True"]):
            (states,) = cluster.apply(*arguments, sls=f"kubernetes_controller.{sls}", target="worker-1").values()
            assert states.ok and not states.changes, states.answer


@pytest.mark.parametrize("policy", ["static", "none"])
def test_cpu_manager_policy_changes_by_the_steps_of_the_manual(cluster, service, policy):
    node, state = cluster.lab.node("worker-1"), "/var/lib/kubelet/cpu_manager_state"
    pool = {
        "pools": {"pinned": {"files": {"kubelet.yaml": {"cpuManagerPolicy": "static", "reservedSystemCPUs": "0"}}}},
        "workers": {node.name: {"address": node.address, "pool": "pinned"}},
    }
    cluster.pillar(pool if policy == "static" else {})
    running = pods(cluster)
    assert "It was rolled back" in run(cluster, "deploy", status=1)
    assert pods(cluster) == running

    cluster.kubectl("drain", node.name, "--ignore-daemonsets", "--delete-emptydir-data", f"--timeout={TIMEOUT_S}s")
    node.exec(["sh", "-ec", f"systemctl stop kubelet; rm {state}"])
    run(cluster, "deploy")
    cluster.kubectl("uncordon", node.name)
    assert json.loads(node.exec(["cat", state]).stdout)["policyName"] == policy
    cluster.kubectl("rollout", "restart", "deployment/web")
    cluster.kubectl("rollout", "status", "deployment/web", f"--timeout={TIMEOUT_S}s")
    cluster.wait_for("the former pods to end", lambda: len(objects(cluster, "pods", "--selector=app=web")) == len(running))
    assert node.name in [name for name, _ in pods(cluster).values()]


def test_labels_and_taints_restart_nothing(cluster, service):
    before, marks = (
        pids(cluster),
        {"labels": {"node-role.kubernetes.io/edge": "", "rack": 7}, "taints": "edge=true:PreferNoSchedule"},
    )
    cluster.kubectl("label", "node", "worker-1", "own=kept")
    cluster.kubectl("taint", "node", "worker-1", "own=kept:PreferNoSchedule")
    cluster.pillar({"workers": {"worker-1": {"address": "10.8.0.201", **marks}}})
    assert "worker-1 would get the declared labels" in run(cluster, "plan", status=2)
    assert "rack" not in objects(cluster)["worker-1"]["metadata"]["labels"]
    run(cluster, "deploy")
    node = objects(cluster)["worker-1"]
    assert (node["metadata"]["labels"]["rack"], [taint["key"] for taint in node["spec"]["taints"]]) == ("7", ["own", "edge"])
    cluster.pillar()
    run(cluster, "deploy")
    node = objects(cluster)["worker-1"]
    assert ({"rack", "own"} & {*node["metadata"]["labels"]}, [taint["key"] for taint in node["spec"]["taints"]]) == (
        {"own"},
        ["own"],
    )
    cluster.kubectl("taint", "node", "worker-1", "own-")
    assert not restarted(cluster, before)


def test_deleted_node_is_registered_again(cluster, service):
    cluster.kubectl("delete", "node", "controller-2")
    assert "no rollout has finished its registration" in run(cluster, "status", "timeout_s=60", status=1)
    run(cluster, "deploy")
    node = objects(cluster)["controller-2"]
    assert {"kubernetes.io/hostname", CONTROL_PLANE} <= {*node["metadata"]["labels"]}
    assert [taint["key"] for taint in node["spec"]["taints"]] == [CONTROL_PLANE]


def test_preflight_names_each_fault(cluster, service):
    before = pids(cluster)
    faults = merge(kubelet(failCgroupV1=True, maxPods=50), {"worker": {"server": "https://10.8.0.100:6444"}})
    cluster.pillar(merge(faults, {"workers": {"worker-2": "10.8.0.222"}}))
    has_v1 = cluster.lab.workers[0].exec(["test", "-e", "/sys/fs/cgroup/cgroup.controllers"], check=False).returncode
    for command in ("plan", "deploy"):
        output = run(cluster, command, status=1)
        assert "worker-1, worker-2: cannot reach the API at https://10.8.0.100:6444" in output
        assert "10.8.0.222 is not an address of this machine" in output
        assert ("uses cgroup v1" in output) is bool(has_v1)
    assert not restarted(cluster, before)


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (kubelet(evictionHard={"memory.available": "many"}), "kubelet keeps exiting"),
        (
            {"worker": {"files": {"kube-proxy.yaml": {"clientConnection": {"kubeconfig": "/nonexistent"}}}}},
            "kube-proxy keeps exiting",
        ),
        ({"worker": {"containerd": {"required_plugins": ["io.containerd.grpc.v1.absent"]}}}, "containerd does not start"),
    ],
    ids=["kubelet", "kube-proxy", "containerd"],
)
def test_bad_change_is_rolled_back_on_the_first_node(cluster, service, change, reason):
    before, running = pids(cluster), pods(cluster)
    cluster.pillar(change)
    output = run(cluster, "deploy", status=1)
    assert f"worker-1: {reason}" in output and "Its log: " in output and "It was rolled back" in output
    assert (restarted(cluster, before), pods(cluster)) == (["worker-1"], running)
    after = pids(cluster)
    assert ("Nothing to do" in run(cluster, "scheduled", "renewal"), restarted(cluster, after)) == (True, [])
    cluster.pillar()
    assert "Nothing to do" in run(cluster, "deploy")


def test_killed_change_resumes_and_keeps_pods(cluster, service):
    before, running = pids(cluster), pods(cluster)
    cluster.pillar(kubelet(maxPods=50))
    assert "restart (kubelet.yaml) [worker-1, worker-2, controller-1, controller-2]" in run(cluster, "plan", status=2)
    signalled(cluster, ["k8s_rollout.deploy"], after="kubelet on worker-2: starts", signal="KILL")
    first = pids(cluster, ["worker-1"])
    run(cluster, "scheduled", "renewal")
    assert {*restarted(cluster, before)} <= {*WORKERS}
    assert "Drain" not in run(cluster, "deploy")
    assert (restarted(cluster, before), restarted(cluster, first), pods(cluster)) == (NODES, [], running)
    assert {*max_pods(cluster).values()} == {"50"}


def test_blocked_drain_names_pod_and_budget(cluster, service):
    before, older = pids(cluster), merge(kubelet(maxPods=50), {"worker": {"release": PREVIOUS_RELEASE}})
    webhook.spread(cluster)
    # A budget that only lacks a pod may recover, so the roll tries the drain. One that never allows an eviction is not tried.
    cluster.kubectl("create", "quota", "two", "--hard=pods=2")
    cluster.kubectl("wait", "quota/two", "--for=jsonpath={.status.used.pods}=2", f"--timeout={TIMEOUT_S}s")
    # In this order, because Kubernetes counts for a budget again when it or a pod changes, and not when a Deployment is scaled.
    cluster.kubectl("scale", "deployment/web", "--replicas=3")
    cluster.kubectl("patch", "pdb", "web", "--patch", '{"spec": {"minAvailable": null, "maxUnavailable": 1}}')
    cluster.kubectl("wait", "pdb/web", "--for=jsonpath={.status.expectedPods}=3", f"--timeout={TIMEOUT_S}s")
    cluster.pillar(older)
    output = run(cluster, "deploy", "skip=controller-*", once(worker={"drain_timeout_s": 8}), status=1)
    for name in WORKERS:
        reason = r"its drain did not end within 8 s \S+ pod default/web-\S+ The disruption budget web needs 2 healthy pods"
        assert re.search(f"{name}: {reason}", output.partition("These nodes were set aside:")[2])
    assert (cordoned(cluster), restarted(cluster, before)) == ([], [])

    signalled(cluster, ["k8s_rollout.deploy", "skip=controller-*"], after="Waiting for worker-", signal="KILL")
    assert len(cordoned(cluster)) == 1
    assert "has left the node cordoned" in run(cluster, "status", "timeout_s=60", status=1)
    cluster.kubectl("scale", "deployment/web", "--replicas=2")
    cluster.kubectl("delete", "quota", "two")
    cluster.kubectl("patch", "pdb", "web", "--patch", '{"spec": {"minAvailable": 1, "maxUnavailable": null}}')


def test_drain_spares_an_unmanaged_pod_and_the_operators_cordon(cluster, service):
    overrides = json.dumps({"spec": {"nodeName": "worker-2", "terminationGracePeriodSeconds": 0}})
    cluster.kubectl("run", "alone", f"--image={worker.POD_IMAGE}", f"--overrides={overrides}")
    cluster.kubectl("cordon", "controller-2")
    output = run(cluster, "deploy", status=1)
    assert "set aside: worker-2: it cannot be drained: the pod default/alone has no owner" in output
    assert "alone" in objects(cluster, "pods")
    assert releases(cluster) == dict.fromkeys(NODES, PREVIOUS_RELEASE) | {"worker-2": RELEASE}
    run(cluster, "deploy", re.search(r"ignore=\S*unmanaged-pods:worker-2", output)[0])
    assert (releases(cluster), cordoned(cluster)) == (dict.fromkeys(NODES, PREVIOUS_RELEASE), ["controller-2"])
    assert "alone" not in objects(cluster, "pods")
    cluster.kubectl("uncordon", "controller-2")
    cluster.pillar({"worker": {"on_controllers": False}})


def test_undeclared_nodes_are_removed_only_on_confirmation(cluster, service):
    advice = "To drain and remove: salt-run k8s_rollout.deploy remove=controller-1,controller-2"
    assert advice in run(cluster, "plan", status=2)
    before, control_plane = pids(cluster, NODES[:2]), cluster.processes()
    assert advice in run(cluster, "deploy")
    assert not restarted(cluster, before)
    run(cluster, "deploy", "confirm=True")
    assert releases(cluster) == dict.fromkeys(WORKERS, RELEASE)
    assert not cluster.renewed(control_plane)
    for node in cluster.nodes:
        assert node.exec(["pgrep", "-x", "kubelet|kube-proxy|flanneld"], check=False).stdout == ""
        assert node.exec(["grep", "-rl", "PRIVATE KEY", "/etc/kubernetes", "/var/lib/kubelet/pki"], check=False).stdout == ""
    assert "Nothing to do" in run(cluster, "deploy")
    cluster.pillar()
    run(cluster, "deploy")
    cluster.wait_for("the webhook", lambda: not webhook.admission_error(cluster))
    assert releases(cluster) == dict.fromkeys(NODES, RELEASE)


def test_reboot_drains_and_resumes(cluster, service):
    boots = {name: node["status"]["nodeInfo"]["bootID"] for name, node in objects(cluster).items()}
    command = ["k8s_rollout.reboot", "controller-2,worker-1,worker-2", "confirm=True"]
    assert "These workers are drained and rebooted, one at a time: worker-1, worker-2" in run(cluster, "reboot", status=1)
    with probes.service(cluster.nodes[0], service) as requests:
        status, output = signalled(cluster, command, after="Reboot worker-1: starts")
        assert (status, "Drain controller-2" in output) == (1, True)
        assert "Rebooted worker-2" in run(cluster, "reboot", *command[1:]).replace("worker-1, ", "")
    assert (requests.errors, cordoned(cluster)) == ([], [])
    assert [name for name, node in objects(cluster).items() if node["status"]["nodeInfo"]["bootID"] != boots[name]] == NODES[1:]


def test_worker_that_was_set_up_by_hand_keeps_runtime_and_pods(cluster, service):
    lab = cluster.lab
    lab.boot(workers=3)
    lab.nodes[2].kill()
    node = lab.workers[2]
    by_hand.join(lab, [node])
    # Only declared nodes get Flannel.
    overrides = json.dumps({"spec": {"nodeName": node.name, "hostNetwork": True, "terminationGracePeriodSeconds": 0}})
    cluster.kubectl("run", "kept", f"--image={worker.POD_IMAGE}", f"--overrides={overrides}")
    cluster.kubectl("wait", "--for=condition=Ready", "pod/kept", f"--timeout={TIMEOUT_S}s")
    runtime = pids(cluster, [node.name], "containerd"), node.exec(["cat", "/etc/containerd/config.toml"]).stdout
    worker.declare(lab)
    assert "restart (set up by hand)" in run(cluster, "deploy", "--out=json")
    assert runtime == (pids(cluster, [node.name], "containerd"), node.exec(["cat", "/etc/containerd/config.toml"]).stdout)
    assert "/opt/kubernetes-node/" in node.exec(["pgrep", "-ax", "kubelet"]).stdout
    assert objects(cluster, "pods")["kept"]["status"]["containerStatuses"][0]["restartCount"] == 0
    assert "Rollouts manage the node" in run(cluster, "worker", node.name, node.address, status=1)


def test_dead_worker_blocks_nothing(cluster, service):
    cluster.lab.node("worker-3").kill()
    control_plane = cluster.processes()
    cluster.pillar({"scheduler": {"settings": {"v": 1}}})
    assert "has reached all nodes but worker-3" in run(cluster, "deploy")
    assert len(cluster.renewed(control_plane)) == 2
    cluster.kubectl("wait", "--for=condition=Ready=Unknown", "node/worker-3", f"--timeout={TIMEOUT_S}s")
    assert f"Nodes: 4 of 5 ready ({RELEASE}); not ready: worker-3" in run(cluster, "status", "timeout_s=60", status=1)
    assert "signer CA: rotated" in run(cluster, "rotate_ca", "signer")
    assert "is declared" in run(cluster, "evict", "worker-3", status=1)


def test_worker_that_missed_a_rotation_catches_up(cluster, service):
    cluster.pillar({"scheduler": {"settings": {"v": 1}}})
    cluster.lab.power_on(["worker-3"])
    wait_for_minions(cluster.lab.master, cluster.lab.workers, 120)
    assert "worker-3 got new credentials" in run(cluster, "deploy")
    cluster.kubectl("wait", "--for=condition=Ready", "nodes", "--all", f"--timeout={TIMEOUT_S}s")


def test_dead_worker_is_removed_once_its_kubelet_is_silent(cluster, service):
    cluster.lab.node("worker-3").kill()
    cluster.pillar({"scheduler": {"settings": {"v": 1}}, "workers": {"worker-3": None}})
    assert "Its kubelet runs, and would register again" in run(cluster, "deploy", "confirm=True", status=1)
    cluster.kubectl("wait", "--for=condition=Ready=Unknown", "node/worker-3", f"--timeout={TIMEOUT_S}s")
    run(cluster, "deploy", "confirm=True")
    assert [*objects(cluster)] == NODES

"""What the status calls healthy works, its next commands lead out, and no run surprises the pods of real nodes."""

import json
import re
import shlex

import pytest
from kclab import worker

from tests.support import TIMEOUT_S
from tests.support.nodes import webhook
from tests.support.nodes.signals import signalled
from tests.support.nodes.two_workers import (
    WORKERS,
    assert_runs_a_pod,
    deployed,
    expect,
    follow,
    kubelet,
    metrics,
    problems,
    run,
    shell,
    started,
    status,
)

CONFIG = "/etc/containerd/config.toml"
# Without the trap, a reboot waits 90 s for the pod of a DaemonSet.
SERVER = ["sh", "-c", "trap exit TERM; mkdir -p /tmp/www; echo ok >/tmp/www/index.html; httpd -f -p 8080 -h /tmp/www & wait"]


@pytest.fixture(scope="module")
def cluster(bare_shared):
    with deployed(bare_shared) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def usual_pillar(cluster):
    cluster.pillar()


def apply(cluster, *objects):
    cluster.kubectl("apply", "-f", "-", input=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))


def item(kind, name, version="v1", **fields):
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **fields}


def workload(kind, name, container=None, **spec):
    containers = [{"name": name, "image": worker.POD_IMAGE, "command": SERVER, **(container or {})}]
    template = {
        "metadata": {"labels": {"app": name}},
        "spec": {"terminationGracePeriodSeconds": 0, "containers": containers, **spec},
    }
    return item(kind, name, "apps/v1", spec={"selector": {"matchLabels": {"app": name}}, "template": template})


def test_dns_without_an_endpoint_is_a_problem(cluster):
    cluster.pillar({"coredns": {"managed": False}})
    run(cluster, "deploy")
    cluster.kubectl("delete", "--namespace=kube-system", "service/kube-dns", "--ignore-not-found")
    assert "No Service has the address 10.32.0.10" in run(cluster, "status", "timeout_s=120")
    service = item("Service", "dns", spec={"clusterIP": "10.32.0.10", "selector": {"app": "dns"}, "ports": [{"port": 53}]})
    apply(cluster, service, workload("Deployment", "dns", {"readinessProbe": {"tcpSocket": {"port": 53}}}))
    try:
        (problem,) = expect(cluster, ("master", "ClusterDNSDown"))
        assert "Readiness:" in follow(cluster, problem)
        assert "dns_ready_endpoints 0" in metrics(cluster, "k8s_health.metrics", "controller-1")
        apply(cluster, workload("Deployment", "dns"))
        cluster.wait_for("the status", lambda: ("master", "ClusterDNSDown") not in problems(cluster))
    finally:
        cluster.kubectl("delete", "service/dns", "deployment/dns")
        cluster.pillar()
        run(cluster, "deploy")


def test_closed_port_of_a_kubelet_is_a_problem(cluster):
    shell(cluster, "worker-2", "nft 'table inet site { chain in { type filter hook input priority 0; tcp dport 10250 drop; }; }'")
    try:
        (problem,) = expect(cluster, ("worker-2", "KubeletUnreachable"))
        assert "tcp dport 10250 drop" in follow(cluster, problem)
        assert 'node="worker-2",check="logs"} 0' in metrics(cluster, "k8s_health.metrics", "controller-1")
        assert "a rollout would leave a problem on worker-2" in run(cluster, "plan")
    finally:
        shell(cluster, "worker-2", "nft delete table inet site")
    expect(cluster)


def test_flushed_firewall_is_fixed_by_the_suggested_commands(cluster):
    apply(cluster, workload("DaemonSet", "ingress", {"ports": [{"containerPort": 8080, "hostPort": 8088}]}))
    request = "curl --silent --max-time 3 http://10.8.0.201:8088/ || true"
    try:
        cluster.wait_for("the hostPort", lambda: shell(cluster, "worker-2", request) == "ok")
        assert problems(cluster) == set()
        shell(cluster, "worker-1", "nft -f /etc/nftables.conf")
        (rules,) = expect(cluster, ("worker-1", "PodRulesMissing"))  # the programs restore theirs
        assert "their hostPorts: default/ingress-" in rules["message"]
        follow(cluster, rules, "confirm=True")
        assert (problems(cluster), shell(cluster, "worker-2", request)) == (set(), "ok")
    finally:
        cluster.kubectl("delete", "daemonset/ingress")


def test_lost_address_is_named_by_every_command(cluster):
    move = "ip address del 10.8.0.{}/24 dev tap0; ip address add 10.8.0.{}/24 dev tap0; systemctl restart salt-minion kubelet"
    shell(cluster, "worker-2", move.format(202, 222))
    try:
        (problem,) = expect(cluster, ("worker-2", "NodeAddressMissing"))
        assert "10.8.0.222" in follow(cluster, problem)
        for command in ("plan", "deploy"):
            assert "10.8.0.202 is not an address of this machine, which has 10.8.0.222" in run(cluster, command, status=1)
        cluster.pillar({"workers": {"worker-2": "10.8.0.222"}})
        follow(cluster, status(cluster)[0])
        expect(cluster)
        assert_runs_a_pod(cluster, "worker-2")
    finally:
        shell(cluster, "worker-2", move.format(222, 202))
        cluster.pillar()
    cluster.wait_for("the minion", lambda: not cluster.lab.salt("worker-2", "test.ping", check=False).returncode)
    run(cluster, "deploy")
    expect(cluster)


def test_test_pod_passes_a_quota_and_a_limit_range(cluster):
    webhook.spread(cluster)
    cluster.kubectl(
        "-n", "kube-system", "create", "quota", "compute", "--hard=requests.cpu=20,requests.memory=40Gi,limits.memory=80Gi"
    )
    limits = {"type": "Container", "min": {"cpu": "50m", "memory": "32Mi"}, "default": {"cpu": "200m", "memory": "128Mi"}}
    before = started(cluster)
    try:
        cluster.pillar({"worker": {"sandbox_image": "lab.local/busybox:typo"}})
        assert "It was rolled back. No other node" in run(cluster, "deploy", status=1) and started(cluster) == before
        apply(
            cluster,
            item("LimitRange", "least", spec={"limits": [limits]}) | {"metadata": {"name": "least", "namespace": "kube-system"}},
        )
        cluster.pillar(kubelet(maxPods=60))
        assert "not checked" not in run(cluster, "deploy")
    finally:
        cluster.kubectl("-n", "kube-system", "delete", "quota,limitrange", "--all")
    cluster.pillar()
    run(cluster, "deploy")


def test_runtime_that_was_added_on_the_machine_outlasts_renewal_and_deploy(cluster):
    table = 'plugins."io.containerd.grpc.v1.cri".containerd.runtimes.gpu'
    lines = f'[{table}]\nruntime_type = "io.containerd.runc.v2"\n[{table}.options]\nSystemdCgroup = true\n'
    shell(cluster, "worker-1", f"printf %s {shlex.quote(lines)} >>{CONFIG}; systemctl restart containerd")
    pod = workload("Deployment", "train", runtimeClassName="gpu", nodeName="worker-1")
    apply(cluster, item("RuntimeClass", "gpu", "node.k8s.io/v1", handler="gpu"), pod)
    try:
        cluster.kubectl("rollout", "status", "deployment/train", f"--timeout={TIMEOUT_S}s")
        assert f"{CONFIG} was edited" in expect(cluster, ("worker-1", "NodeFilesEdited"))[0]["message"]
        serial = shell(cluster, "worker-1", "cksum /etc/kubernetes/kubelet.crt")
        assert f"a renewal does not replace {CONFIG}" in run(cluster, "renew", "force=True")
        assert shell(cluster, "worker-1", "cksum /etc/kubernetes/kubelet.crt") != serial
        assert "would lose the runtime gpu, which default/train-" in run(cluster, "deploy", status=1)
        shell(cluster, "worker-1", f"grep -q runtimes.gpu {CONFIG}")
        gpu = {"runtime_type": "io.containerd.runc.v2", "options": {"SystemdCgroup": True}}
        plugins = {"io.containerd.grpc.v1.cri": {"containerd": {"runtimes": {"gpu": gpu}}}}
        pool = {"containerd": {"plugins": plugins}, "sandbox_image": "lab.local/busybox:typo"}
        cluster.pillar({"workers": {"worker-1": {"address": "10.8.0.201", "pool": "gpu"}}, "pools": {"gpu": pool}})
        assert "It was rolled back" in run(cluster, "deploy", status=1)
        shell(cluster, "worker-1", f"grep -q runtimes.gpu {CONFIG} && diff -B {CONFIG} {CONFIG}.edited")
    finally:
        cluster.pillar()
        cluster.kubectl("delete", "deployment/train", "runtimeclass/gpu", "--cascade=foreground")
    shell(cluster, "worker-1", f"echo '# again' >>{CONFIG}")
    assert f"keeps a copy as {CONFIG}.edited" in run(cluster, "deploy")
    shell(cluster, "worker-1", f"grep -q again {CONFIG}.edited && ! grep runtimes.gpu {CONFIG}")
    assert problems(cluster) == set()


def test_removal_that_strands_a_local_volume_is_refused(cluster):
    storage = {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}
    term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["worker-1"]}]}
    volume = {
        "capacity": {"storage": "1Mi"},
        "local": {"path": "/srv"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
    }
    claim = item("PersistentVolumeClaim", "data", spec={**storage, "resources": {"requests": {"storage": "1Mi"}}})
    database = workload("StatefulSet", "db", volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}])
    apply(cluster, item("PersistentVolume", "data", spec=storage | volume), claim, database)
    try:
        cluster.kubectl("rollout", "status", "statefulset/db", f"--timeout={TIMEOUT_S}s")
        uid = cluster.kubectl("get", "pod/db-0", "-o", "jsonpath={.metadata.uid}").stdout
        cluster.pillar({"workers": {"worker-1": None}})
        assert "its removal will be refused" in run(cluster, "plan", status=2)
        assert "the volume of the claim default/data" in run(cluster, "deploy", "remove=worker-1", status=1)
        assert cluster.kubectl("get", "pod/db-0", "-o", "jsonpath={.metadata.uid}").stdout == uid
        cluster.pillar(
            {"workers": {"worker-1": None}, "worker": {"drain_timeout_s": 20}, "rollout": {"ignore": ["local-volumes"]}}
        )
        assert "StatefulSet default/db would have no place" in run(cluster, "deploy", "remove=worker-1", status=1)
    finally:
        cluster.kubectl("delete", "statefulset/db", "pvc/data", "pv/data")
        cluster.pillar()
    run(cluster, "deploy")
    expect(cluster)


def test_interrupted_change_is_kept_once_a_reboot_has_checked_it(cluster):
    webhook.spread(cluster)
    cluster.pillar(kubelet(containerRuntimeEndpoint="unix:///var/run/containerd/containerd.sock"))  # which needs a drain
    signalled(cluster, ["k8s_rollout.deploy"], after="Update the kubelet on worker-1: starts", signal="KILL", delay_s=3)
    links = "cd /etc/kubernetes/node; readlink live good | uniq | wc -l"
    cluster.wait_for("the change", lambda: shell(cluster, "worker-1", links) == "2")
    run(cluster, "reboot", "worker-2", "confirm=True")
    before = started(cluster, "worker-1")
    assert shell(cluster, "worker-1", links) == "1"
    run(cluster, "deploy")
    assert started(cluster, "worker-1") == before
    cluster.pillar()
    run(cluster, "deploy")


def test_full_disk_is_a_problem_and_no_place_for_drained_pods(cluster):
    webhook.spread(cluster)
    cluster.pillar(kubelet(evictionHard={"nodefs.available": "10Mi"}, evictionPressureTransitionPeriod="10s"))
    run(cluster, "deploy")
    shell(
        cluster,
        "worker-2",
        """
        systemctl stop kubelet; cp -a /var/lib/kubelet/pki /var/lib/kubelet/kubeconfig /root
        mount -t tmpfs -o size=64m full /var/lib/kubelet; cp -a /root/pki /root/kubeconfig /var/lib/kubelet
        systemctl start kubelet; fallocate -l 59M /var/lib/kubelet/ballast
        """,
    )
    try:
        cluster.wait_for(
            "the status", lambda: problems(cluster) >= {("worker-2", "NodeDiskFull"), ("worker-2", "NodeUnderPressure")}
        )
        assert "1 of 2 ready" in run(cluster, "status", "timeout_s=120", status=1)
        assert 'node_ready{node="worker-2"} 0' in metrics(cluster, "k8s_health.metrics", "controller-1")
        output = run(cluster, "reboot", "worker-1", "confirm=True", status=1)
        assert re.search("set aside: worker-1: it cannot be drained: .*it is the last worker.*worker-2 does not work", output)
    finally:
        shell(cluster, "worker-2", "rm /var/lib/kubelet/ballast")
    expect(cluster)


def test_reinstalled_worker_gets_the_commands_for_its_new_key(cluster):
    cluster.lab.reset([WORKERS[1]])
    shell(cluster, "worker-2", "systemctl stop salt-minion; rm /etc/salt/pki/minion/minion.p*; systemctl start salt-minion")
    for command in ("salt-key -d worker-2", "salt-key -a worker-2"):
        cluster.wait_for("the status", lambda command=command: command in [problem["next"] for problem in status(cluster)])
        shell(cluster, "salt-master", f"echo y | {command}")
        shell(cluster, "worker-2", "systemctl restart salt-minion")
    cluster.wait_for("the minion", lambda: not cluster.lab.salt("worker-2", "test.ping", check=False).returncode)
    assert "runbook-controllers" not in str(status(cluster))
    run(cluster, "deploy")
    assert_runs_a_pod(cluster, "worker-2")

"""Promises 18 and 19: a rotation that is stopped goes on by the same command, and never cuts a running pod off."""

import base64
import json

import pytest
import yaml
from kclab import worker

from tests.support import TIMEOUT_S
from tests.support.nodes import busy
from tests.support.nodes.signals import signalled
from tests.support.nodes.variants import NO_SHUTDOWN_DELAY, UNREHEARSED, variant
from tests.support.nodes.watching import Watching

ROTATE = ["k8s_rollout.rotate_ca", '["kubernetes", "service-account"]']
PKI = "srv/kubernetes_controller/pki"
MARKS = ["authorities/kubernetes-ca.rotation", "shared/service-account.rotation"]
# Like most clients, it reads the CA once. It keeps its first token, too, as a kubelet replaces that only after 48 minutes.
POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "client"},
    "spec": {
        "terminationGracePeriodSeconds": 0,
        "containers": [
            {
                "name": "client",
                "image": worker.POD_IMAGE,
                "command": ["sh", "-c", "cp -rL /var/run/secrets/kubernetes.io/serviceaccount /first; exec sleep 86400"],
                "readinessProbe": {"exec": {"command": ["test", "-e", "/first/token"]}, "periodSeconds": 1},
                "volumeMounts": [{"name": "programs", "mountPath": "/programs", "readOnly": True}],
            }
        ],
        "volumes": [{"name": "programs", "hostPath": {"path": worker.PROGRAMS}}],
    },
}
WHOAMI = (
    '/programs/kubectl --server=https://{}:6443 --certificate-authority=/first/ca.crt --token="$(cat /first/token)" auth whoami'
)


@pytest.fixture(params=[1, 2], ids=["one controller", "two controllers"])
def cluster_with_worker(bare, request):
    bare.lab.boot_with_mirror(workers=1)
    worker.declare(bare.lab)
    cluster = variant(bare, UNREHEARSED, NO_SHUTDOWN_DELAY, controllers=request.param)
    assert cluster.orchestrate(sls=["k8s_rollout.deploy"]).returncode == 0
    yield cluster
    bare.lab.remove_kubelets()


def start_pod(cluster):
    busy.allow_host_access(cluster.kubectl)
    cluster.kubectl("delete", "pod", "client", "--ignore-not-found")
    cluster.kubectl("create", "-f", "-", input=json.dumps(POD))
    cluster.kubectl("wait", "pod/client", "--for=condition=Ready", f"--timeout={TIMEOUT_S}s")


def assert_pod_is_served(cluster):
    for node in cluster.nodes:
        command = ["exec", "client", "--", "sh", "-c", WHOAMI.format(node.address)]
        # A kubelet that knows one API server remembers for 30 s what that one refused while it started.
        cluster.wait_for("kubectl exec", lambda: not cluster.kubectl("exec", "client", "--", "true", check=False).returncode)
        assert "system:serviceaccount:default:default" in cluster.kubectl(*command).stdout


class TokenWatch(Watching):
    """Shows a token to all API servers, and keeps the statuses of each round in which none accepted it."""

    every_s = 2

    def __init__(self, cluster, header_file):
        super().__init__()
        self.cluster, self.header_file, self.rounds, self.refused = cluster, header_file, 0, []

    def statuses(self):
        return [self.cluster.get(node, "/version", "-H", f"@{self.header_file}")[0] for node in self.cluster.nodes]

    def look(self):
        statuses = self.statuses()
        self.rounds += 1
        is_restarting = len(statuses) == 1 and statuses != [401]  # nothing stands in for a single API server
        self.refused += [] if 200 in statuses or is_restarting else [statuses]


def cluster_info_cas(cluster):
    kubeconfig = cluster.kubectl("get", "configmap", "-n", "kube-public", "cluster-info", "-o", "jsonpath={.data.kubeconfig}")
    return base64.b64decode(yaml.safe_load(kubeconfig.stdout)["clusters"][0]["cluster"]["certificate-authority-data"]).decode()


def test_interrupted_rotation_resumes_and_waits_for_a_pod(cluster_with_worker, tmp_path):
    cluster = cluster_with_worker
    pki = cluster.lab.master.root / PKI
    former_ca = (pki / "authorities/kubernetes-ca.crt").read_text()
    entry = {"server": "https://10.8.0.101:6443", "certificate-authority-data": base64.b64encode(former_ca.encode()).decode()}
    kubeconfig = yaml.safe_dump({"apiVersion": "v1", "kind": "Config", "clusters": [{"name": "", "cluster": entry}]})
    cluster.kubectl("create", "configmap", "-n", "kube-public", "cluster-info", f"--from-literal=kubeconfig={kubeconfig}")
    cluster.token()  # waits for the service account
    start_pod(cluster)
    assert_pod_is_served(cluster)
    header = tmp_path / "header"
    header.write_text(f"Authorization: Bearer {cluster.kubectl('exec', 'client', '--', 'cat', '/first/token').stdout}")

    def steps():
        return [yaml.safe_load((pki / mark).read_text())["step"] for mark in MARKS if (pki / mark).exists()]

    with TokenWatch(cluster, header) as watch:
        before = cluster.processes()
        status, output = signalled(cluster, ROTATE, after="preflight and rehearsal: starts")
        assert (status, steps()) == (1, ["trust", "trust"])
        assert "STOPPED" in output
        assert ": starts" not in output.partition("stopping:")[2]
        assert not cluster.renewed(before)

        if len(cluster.nodes) > 1:  # each refuses what the other does not trust yet
            for mark in MARKS:  # where release 0.2.0 went from here
                (pki / mark).write_text((pki / mark).read_text().replace("trust", "sign"))
            assert cluster.orchestrate(sls=["k8s_rollout.deploy"]).returncode == 1
            assert (pki / "authorities/kubernetes-ca.crt").read_text() != former_ca

        paused = cluster.orchestrate(sls=ROTATE)
        assert (paused.returncode, steps()) == (3, ["sign", "sign"])
        assert "default/client" in paused.stdout and "kube-system/coredns" in paused.stdout
        assert cluster_info_cas(cluster).count("BEGIN CERTIFICATE") == 2
        assert_pod_is_served(cluster)
        assert (cluster.orchestrate(sls=ROTATE).returncode, steps()) == (3, ["sign", "sign"])
    assert watch.rounds > 10
    assert watch.refused == []

    cluster.kubectl("delete", "pods", "--namespace=kube-system", "--selector=k8s-app=kube-dns", "--now")
    start_pod(cluster)
    assert (cluster.orchestrate(sls=ROTATE).returncode, steps()) == (0, [])
    assert_pod_is_served(cluster)
    cluster.kubectl("create", "service", "clusterip", "later", "--tcp=80")  # CoreDNS has to learn of it with the new keys
    lookup = ["exec", "client", "--", "nslookup", "-type=a", "later.default.svc.cluster.local"]
    cluster.wait_for("the new name", lambda: not cluster.kubectl(*lookup, check=False).returncode)
    assert cluster_info_cas(cluster) == (pki / "authorities/kubernetes-ca.crt").read_text() != former_ca
    assert cluster.health()[0] == 0

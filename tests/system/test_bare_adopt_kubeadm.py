"""A cluster of kubeadm is adopted, given back, adopted again, upgraded and restored. The tests go on from each other."""

import json

import pytest
from kclab.master import PKI, RELEASE

from tests.support import TIMEOUT_S
from tests.support.nodes import foreign, kubeadm
from tests.support.nodes.foreign import COMPONENTS
from tests.support.prepare import PREVIOUS_RELEASE

ALL, NONE = [COMPONENTS] * 3, [[]] * 3
ONCE = f"pillar={json.dumps({'kubernetes_controller': {'rollout': {'adopt': True}}})}"


@pytest.fixture(scope="module")
def cluster(bare_shared, tmp_path_factory):
    with foreign.machines(bare_shared.lab, workers=2, kubelets=True):
        cluster = kubeadm.build(bare_shared, tmp_path_factory.mktemp("kubeadm"))
        cluster.populate()
        yield cluster


def manifests(cluster):
    return [
        {path.name: path.read_text() for path in (node.root / "etc/kubernetes/manifests").glob("*.yaml")}
        for node in cluster.nodes
    ]


@pytest.fixture(scope="module")
def originals(cluster):
    return manifests(cluster)


@pytest.fixture(scope="module")
def keys(cluster):
    return {name: kubeadm.read(cluster.nodes[0], f"{kubeadm.PKI}/{name}") for name in kubeadm.SHARED if name.endswith(".key")}


def assert_issued(cluster, name):
    """A kubelet's request is signed, and all API servers accept the certificate."""
    node = cluster.lab.workers[1]
    cluster.kubectl("delete", "node", node.name, "--ignore-not-found")
    node.exec(["kubeadm", "reset", "--force"])
    kubeadm.join(node)
    for condition in ("create", "condition=Ready"):
        cluster.kubectl("wait", f"--for={condition}", f"--timeout={TIMEOUT_S}s", f"node/{node.name}")
    for server in cluster.nodes:
        whoami = [
            "kubectl",
            "--kubeconfig=/etc/kubernetes/kubelet.conf",
            f"--server=https://{server.address}:6443",
            "auth",
            "whoami",
        ]
        assert f"system:node:{node.name}" in node.exec(whoami).stdout
    assert (
        name
        in node.exec(["openssl", "x509", "-noout", "-issuer", "-in", "/var/lib/kubelet/pki/kubelet-client-current.pem"]).stdout
    )


def test_pillar_is_generated_and_nothing_changes(cluster, originals):
    output, pillar = cluster.generate()
    assert (pillar["release"], pillar["etcd"]["managed"], pillar["endpoint"]) == (
        PREVIOUS_RELEASE,
        True,
        {"host": foreign.ENDPOINT},
    )
    assert {"audit-policy.yaml", "admission-control-config.yaml", "pod-security.yaml"} <= {*pillar["apiserver"]["files"]}
    assert "etcd-servers" in output and "+profiling=false" in output
    assert "not from this formula" in cluster.run("deploy", status=1)
    assert "confirm=True" in cluster.run("adopt", status=1)
    assert not [path for path in (cluster.lab.master.root / PKI.lstrip("/")).rglob("*") if path.is_file()]
    assert (cluster.adopted(), manifests(cluster)) == (NONE, originals)


def test_adoption_fails_no_request(cluster, keys):
    output = cluster.run("adopt", "confirm=True", "until=rehearsal")  # three at once leave the cluster no processor here
    assert cluster.adopted() == NONE
    with cluster.load():
        cluster.run("adopt", "confirm=True")
    assert output.count("passed on a copy of the data") == 3 and "The backup from before" in output
    assert (cluster.adopted(), cluster.etcd_identity()) == (ALL, cluster.identity)
    cluster.assert_works()
    privileged = cluster.kubectl("run", "root", "--image=any", "--privileged", "--dry-run=server", check=False)
    assert not privileged, "the admission configuration still counts"
    assert '"secrets"' in kubeadm.read(cluster.nodes[0], "/var/log/kube-audit/audit.log").splitlines()[-1]
    assert "finish=True" in cluster.run("status", "timeout_s=120")
    assert "Nothing to do" in cluster.run("deploy")
    for key in (*keys.values(), foreign.SECRET):
        for node in cluster.lab.machines:
            assert cluster.copies(node, key, "/var/log", "/var/cache/salt/master/jobs", "/var/cache/salt/minion/proc") == []


def test_way_back_is_protected(cluster):
    cluster.declare({"release": RELEASE})
    assert "could no longer be abandoned" in cluster.run("deploy", status=1)
    cluster.declare()
    assert "finish=True" in cluster.run("rotate_service_account", status=1)


def test_cluster_goes_back_to_kubeadm(cluster, originals):
    cluster.run("abandon", "adoption", status=1)
    with cluster.load():
        cluster.run("abandon", "adoption", "confirm=True")
    assert (cluster.adopted(), manifests(cluster), cluster.etcd_identity()) == (NONE, originals, cluster.identity)
    cluster.assert_works()
    assert cluster.copies(cluster.nodes[0], foreign.SECRET, "/var/lib/kubernetes", "/var/lib/kubernetes-adoption") == []
    cluster.run("deploy", status=1)
    assert cluster.adopted() == NONE


def test_failed_gate_leaves_all_serving(cluster):
    second = cluster.nodes[1]
    second.write("/etc/fail-kube-apiserver", "")
    with cluster.load():
        assert "Rolled back to its static pod, which serves" in cluster.run("adopt", "confirm=True", status=1)
    assert cluster.adopted() == [COMPONENTS, [], []]
    cluster.assert_works()
    second.exec(["rm", "/etc/fail-kube-apiserver"])
    cluster.lab.salt(second.name, "k8s_component.retry", "kube-apiserver")


def test_half_adopted_cluster_works(cluster):
    assert "adopt confirm=True" in cluster.run("deploy", status=1)
    status = cluster.run("status", "timeout_s=120", status=1)
    assert "controller-3 not adopted" in status and "adopt confirm=True" in status and "k8s_rollout.deploy" not in status
    assert all(not states.ok for name, states in cluster.cluster.apply().items() if name != "controller-1")
    for node in cluster.nodes[1:]:  # so that the formula's controller manager signs
        node.exec(["pkill", "-STOP", "kube-controller"])
    try:
        assert_issued(cluster, "kubernetes\n")
    finally:
        for node in cluster.nodes[1:]:
            node.exec(["pkill", "-KILL", "kube-controller"], check=False)
    cluster.run_pod("half")


def test_adoption_resumes_and_finishes(cluster, keys, originals):
    assert "Not adopted yet: controller-2, controller-3" in cluster.run("adopt", "finish=True", "confirm=True", status=1)
    assert (
        "on controller-1"
        not in cluster.run("adopt", "confirm=True")
        .partition("Run preflight and rehearsal")[2]
        .partition("Adopt etcd on controller-3")[0]
    )
    assert "sign with a CA of their own" in cluster.run("adopt", "finish=True", status=1)
    cluster.run("adopt", "finish=True", "confirm=True")
    assert (cluster.adopted(), manifests(cluster)) == (ALL, [{}] * 3)
    for node, own in zip(cluster.nodes, originals, strict=True):
        for name in ("ca.key", "front-proxy-ca.key", "etcd/ca.key"):
            assert cluster.copies(node, keys[name], "/etc", "/run", "/var/lib/kube-controller-manager", "/var/cache/salt") == []
        kept = (cluster.lab.master.root / PKI.lstrip("/") / "adopted" / node.name).iterdir()
        assert sorted(path.read_text() for path in kept) == sorted(own.values())
    assert "No adoption is unfinished" in cluster.run("abandon", "adoption", "confirm=True")
    assert_issued(cluster, "csr-signer")
    cluster.assert_works()


def test_kubelet_becomes_a_worker(cluster):
    node = cluster.lab.workers[0]
    cluster.declare({"workers": {node.name: node.address}})
    assert "did not install" in cluster.run("deploy", status=1)
    cluster.run("deploy", ONCE)
    assert "/opt/kubernetes-node/" in node.exec(["sh", "-c", "readlink /proc/$(pgrep -x kubelet)/exe"]).stdout
    cluster.assert_works()
    assert "Nothing to do" in cluster.run("deploy")


def test_upgrade_defragment_repair_and_restore(cluster):
    node = cluster.lab.workers[0]
    cluster.declare({"release": RELEASE, "workers": {node.name: node.address}, "worker": {"release": PREVIOUS_RELEASE}})
    cluster.run("deploy")
    assert f"v{RELEASE}" in cluster.kubectl("get", "--raw", "/version")
    cluster.run("defragment")
    cluster.nodes[2].exec(["sh", "-c", "systemctl stop etcd; rm -r /var/lib/etcd/member"])
    cluster.run(
        "repair", "confirm=True", f"pillar={json.dumps({'kubernetes_controller': {'rollout': {'replace': ['controller-3']}}})}"
    )
    cluster.restore()
    cluster.run("status", "timeout_s=120")

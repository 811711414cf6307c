"""Programs are pinned at their first use, on one controller and two workers. The tests go on from each other."""

import hashlib
import json

import pytest
from kclab import addons, binaries, master, worker

from tests.support.nodes.two_workers import run
from tests.support.nodes.variants import NO_SHUTDOWN_DELAY, UNREHEARSED, variant

PKI, SWAPPED, PORT = "/srv/kubernetes_controller/pki", "/srv/swapped", 8084
MIRROR = f"http://{master.ADDRESS}:{PORT}"
KUBERNETES = f"v{master.RELEASE}/bin/linux/{binaries.ARCH}"
FLANNELD_PIN = f"flanneld-{addons.FLANNEL}.{binaries.ARCH}"
OTHER = "#!/bin/sh\necho another build\n"
OTHER_SHA256 = hashlib.sha256(OTHER.encode()).hexdigest()


@pytest.fixture(scope="module")
def cluster(bare_shared):
    """A cluster with worker-1 and no pin in its pillar, and a second mirror that has another kubectl and flanneld."""
    lab = bare_shared.lab
    lab.boot_with_mirror(workers=2)
    worker.declare(lab, flannel=True, coredns=False)
    cluster = variant(bare_shared, UNREHEARSED, NO_SHUTDOWN_DELAY, controllers=1)
    cluster.pillar(unpinned(workers={"worker-2": None}))
    for node in lab.nodes[1:]:
        node.kill()
    cluster.first_output = run(cluster, "deploy")
    lab.master.write(f"{SWAPPED}/{KUBERNETES}/kubectl", OTHER)
    lab.master.write(f"{SWAPPED}/{KUBERNETES}/kubectl.sha256", OTHER_SHA256)
    lab.master.write(f"{SWAPPED}/v{addons.FLANNEL}/{addons.FLANNELD}", OTHER)
    lab.master.exec(["systemd-run", "--unit=swapped-mirror", "python3", "-m", "http.server", f"--directory={SWAPPED}", str(PORT)])
    cluster.wait_for("the mirror", lambda: not lab.master.exec(["curl", "-sf", MIRROR], check=False).returncode)
    yield cluster
    lab.master.exec(["systemctl", "stop", "swapped-mirror"])
    lab.pillar(None)
    lab.boot(workers=0)


def unpinned(**keys):
    return {"binaries": {"checksums": {FLANNELD_PIN: None, addons.ROUTER_ARCHIVE: None}}, **keys}


def recorded(cluster):
    pins = json.loads(cluster.lab.master.exec(["cat", f"{PKI}/pins.json"]).stdout)
    return {program.split()[0]: pin["sha256"] for program, pin in pins.items()}


def programs(cluster):
    """Return the processes of the programs and the identity of their files, which a restart or a download would change."""
    script = "pgrep -a '^(kube|etcd|flanneld)'; find /opt -path '*/bin/*' -type f ! -name '.*' -printf '%i %C@ %p\n'"
    return [node.exec(["sh", "-c", script]).stdout for node in (cluster.nodes[0], cluster.lab.workers[0])]


def test_first_deploy_pins_every_program_without_a_warning(cluster):
    mirror = cluster.lab.fill_mirror(workers=2)
    names = ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl", "kubelet", "kube-proxy")
    paths = {name: mirror / KUBERNETES / name for name in names}
    paths |= {"etcd": next(mirror.glob(f"etcd/v{master.ETCD_RELEASE}/*.tar.gz")), "flanneld": addons.flanneld(addons.FLANNEL)}
    paths["kube-router"] = addons.kube_router()
    assert recorded(cluster) == {name: hashlib.sha256(path.read_bytes()).hexdigest() for name, path in paths.items()}
    assert "Not verified" not in cluster.first_output


def test_cluster_without_pins_gets_them_with_no_restart_or_download(cluster):
    pinned, before = recorded(cluster), programs(cluster)
    cluster.lab.master.exec(["sh", "-c", f"rm -r {PKI}/pins.json {PKI}/hosts/*/kubernetes_controller_recorded"])
    cluster.orchestrate(sls=["k8s_rollout.plan"])
    assert not cluster.lab.master.exec(["find", PKI, "-name", "pins.json"]).stdout
    run(cluster, "deploy")
    assert (recorded(cluster), programs(cluster)) == (pinned, before)
    run(cluster, "plan")  # which ends with 2 if anything is pending


def test_later_worker_refuses_another_flanneld(cluster):
    cluster.pillar(unpinned(flannel={"mirror": MIRROR}))
    output = run(cluster, "deploy", status=1)
    assert f"has sha256 {OTHER_SHA256}, but was pinned to {recorded(cluster)['flanneld']} at its first use" in output
    assert not cluster.lab.workers[1].exec(["find", "/opt", "-name", "flanneld", "-type", "f"]).stdout


def test_state_apply_refuses_another_kubectl_until_the_pillar_pins_it(cluster):
    node, path = cluster.nodes[0], f"/opt/kubernetes/{master.RELEASE}/bin/kubectl"
    node.exec(["rm", path])
    cluster.pillar({"binaries": {"mirror": MIRROR}})
    states = cluster.apply(sls="kubernetes_controller.binaries", target=node.name)[node.name]
    assert f"has sha256 {OTHER_SHA256}, but was pinned to {recorded(cluster)['kubectl']}" in str(states.failures)
    assert node.exec(["test", "-e", path], check=False).returncode
    cluster.pillar({"binaries": {"mirror": MIRROR, "checksums": {"kubectl": OTHER_SHA256}}})
    assert cluster.apply(sls="kubernetes_controller.binaries", target=node.name)[node.name].ok
    assert node.exec([path]).stdout == "another build\n"

"""After an adoption, a rotation of CAs waits for kubeadm's kubelets, and its printed commands bring them along."""

import json
import re

import pytest
from kclab import master, worker

from tests.support import TIMEOUT_S
from tests.support.nodes import kubeadm
from tests.support.nodes.foreign_kubelets import SCRIPT, ssh
from tests.support.nodes.variants import NO_SHUTDOWN_DELAY, UNREHEARSED


@pytest.fixture(scope="module")
def cluster(replaceable, tmp_path_factory):
    with kubeadm.single(replaceable, tmp_path_factory.mktemp("kubeadm")) as cluster:
        cluster.generate()
        cluster.declare(UNREHEARSED, NO_SHUTDOWN_DELAY, {"admin": {"kubeconfig": master.KUBECONFIG}})
        cluster.run("adopt", "confirm=True")
        cluster.run("adopt", "finish=True", "confirm=True")
        yield cluster


def assert_kubelets_work(cluster):
    kubectl = cluster.lab.kubectl
    for name in ("controller-1", "worker-1"):
        overrides = json.dumps(
            {"spec": {"nodeName": name, "terminationGracePeriodSeconds": 0, "tolerations": [{"operator": "Exists"}]}}
        )
        kubectl("run", name, f"--image={worker.POD_IMAGE}", f"--overrides={overrides}")
        kubectl("wait", "--for=condition=Ready", f"--timeout={TIMEOUT_S}s", f"pod/{name}")
        assert kubectl("exec", name, "--", "hostname").stdout.strip() == name
        kubectl("delete", "pod", name)
    assert "2 of 2 ready" in cluster.run("status", "timeout_s=60")


def test_rotation_pauses_until_each_kubelet_has_confirmed(cluster):
    first, second = SCRIPT.findall(cluster.run("rotate_ca", "kubernetes,signer", status=3))
    assert "another machine" in ssh(cluster, first[0], second[1], check=False).stderr
    ssh(cluster, *first)
    assert SCRIPT.findall(cluster.run("rotate_ca", "kubernetes,signer", status=3)) == [second]
    ssh(cluster, *second)
    assert "kubernetes CA: rotated" in cluster.run("rotate_ca", "kubernetes,signer")
    assert cluster.lab.master.exec(["test", "-e", first[1]], check=False).returncode
    assert_kubelets_work(cluster)


def test_replacement_without_overlap_names_the_kubelets(cluster):
    arguments = ["rotate_ca", "kubernetes", "overlap=False"]
    assert "The kubelets of controller-1, worker-1 are cut off" in cluster.run(*arguments, status=1)
    scripts = SCRIPT.findall(cluster.run(*arguments, "confirm=True"))
    cluster.lab.kubectl("wait", "--for=condition=Ready=Unknown", f"--timeout={TIMEOUT_S}s", "nodes", "--all")
    assert SCRIPT.findall(cluster.run("status", "timeout_s=60", status=1)) == scripts
    for script in scripts:
        ssh(cluster, *script)
    assert_kubelets_work(cluster)


def test_reboot_judges_kubeadms_kubelet(cluster):
    output = cluster.run("reboot", "confirm=True")
    assert "Check that controller-1 works as before: It works" in output
    # worker-1 is not declared, so it cannot be the other end of the traffic.
    unchecked = re.findall(r"not checked: (.*?\))\.", output)
    assert unchecked == ["pod traffic (no other node that Salt reaches has started a test pod)"]
    assert_kubelets_work(cluster)

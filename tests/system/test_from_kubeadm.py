"""A cluster that kubeadm made is taken over, given back, and taken over again, word for word as docs/from-kubeadm.md says."""

import os
import re
import shutil

import kubeadm
import pytest
import yaml
from kclab import host, worker
from new_master import run

NAME = f"{os.environ.get('KC_LAB', 'systest')}-kubeadm"
MIRROR = "http://10.8.0.10:8080"
GONE = "while ss -ltn | grep -q :6443; do sleep 1; done"


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    """One controller and one worker, which kubeadm made a cluster of."""
    host.check()
    lab, images = kubeadm.KubeadmLab(NAME), tmp_path_factory.mktemp("images") / "images.tar"
    lab.down()
    kubeadm.pack(images)
    lab.boot_with_mirror(1, workers=1)
    for node in lab.minions:
        kubeadm.furnish(node, images)
    kubeadm.init(lab.nodes[0])
    kubeadm.join(lab.workers[0])
    yield lab
    lab.down()


def declare(lab, text, **other):
    """Write the document's pillar, with the lab's controller and mirror."""
    declared = yaml.safe_load(text)["kubernetes_controller"]
    (node,) = lab.nodes
    declared |= {"controllers": {node.name: node.address}, "interface": "tap0", "rollout": {"ignore": ["plain-mirror"]}}
    declared |= {"binaries": {"mirror": MIRROR}, **other}
    declared["etcd"] = {"servers": [f"https://{node.address}:2379"], "mirror": f"{MIRROR}/etcd"}
    lab.master.write("/srv/pillar/kubernetes_controller.sls", f"#!yaml\n{yaml.safe_dump({'kubernetes_controller': declared})}")


def errors(lab, text):
    """Run the commands of step 4, and return what the preflight has against the pillar."""
    said = lab.master.exec(["bash", "-c", text], check=False).stdout.partition("This node passes the preflight")[2]
    return re.findall(r"^ +(?:Comment: )?(kubernetes_controller:.*)", said, re.MULTILINE)


def assert_works(lab, token, pod):
    """What was stored is there, a token from before is accepted, and the worker gets and runs a new pod."""
    assert kubeadm.kubectl(lab, "get", "secret", "kept", "-o", "jsonpath={.data.key}") == "dmFsdWU="
    bearer = [
        f"--server=https://{kubeadm.ENDPOINT}:6443",
        "--certificate-authority=/etc/kubernetes/pki/ca.crt",
        f"--token={token}",
    ]
    assert "system:serviceaccount:default:default" in kubeadm.kubectl(lab, "--kubeconfig=/dev/null", *bearer, "auth", "whoami")
    kubeadm.kubectl(lab, "run", pod, f"--image={worker.POD_IMAGE}")
    kubeadm.kubectl(lab, "wait", "--for=condition=Ready", "--timeout=180s", f"pod/{pod}")
    assert kubeadm.kubectl(lab, "exec", pod, "--", "hostname").strip() == pod


def test_a_cluster_of_kubeadm_is_taken_over_and_given_back_as_the_document_says(lab, code_blocks):
    bring, pillar, check, stop, take, back = (text for _, text in code_blocks("docs/from-kubeadm.md"))
    (node,), master = lab.nodes, lab.master
    kubeadm.kubectl(lab, "create", "secret", "generic", "kept", "--from-literal=key=value")
    token = kubeadm.kubectl(lab, "create", "token", "default", "--duration=3h").strip()
    assert_works(lab, token, "before")

    shutil.copytree(node.root / "etc/kubernetes/pki", master.root / "root/pki")
    run(master, f"cd /root/pki\n{bring}")
    declare(lab, pillar, cluster={"pod_cidr": "10.244.0.0/16"})
    assert any("10.96.0.0/12 is live" in one for one in errors(lab, check)), "it compares with the static pod"
    declare(lab, pillar)
    (port,) = errors(lab, check)
    assert "port 6443 of all addresses is held by process" in port

    for pod in ("taken", "again"):
        run(node, f"{stop}\n{GONE}")
        run(master, take)
        assert_works(lab, token, pod)
        if pod == "taken":
            run(node, back)
            node.exec(["bash", "-c", "until kubectl --kubeconfig=/etc/kubernetes/admin.conf get --raw=/readyz; do sleep 1; done"])
            assert_works(lab, token, "back")
    assert ": 0 components changed." in run(master, "salt-run k8s_rollout.deploy")  # it only writes the operator's kubeconfig
    assert "Nothing to do" in run(master, "salt-run k8s_rollout.deploy")
    run(master, "salt 'controller-*' k8s_health.status")
    kubeadm.join(lab.workers[0])
    assert_works(lab, token, "joined")

"""
A backup is worth something when it is needed: with a controller down, after the master went back in time, and with nothing
left but the file. The tests continue from each other, on one lab.
"""

import json
import time
from types import SimpleNamespace

import new_master
import pytest
from stored import SETS, confirmed, differing, last_set, objects, runner
from test_bare_restore import KUBECONFIG, PKI, SET, another_master, take_kubeconfig, trust_it

KEY = "shared/encryption-key1"
SERVICES = ["salt-minion", "kube-scheduler", "kube-controller-manager", "kube-apiserver", "etcd"]


@pytest.fixture(scope="module")
def cluster(bare_shared):
    bare_shared.pillar({"admin": {"kubeconfig": KUBECONFIG}})
    runner(bare_shared, "k8s_rollout.deploy")
    take_kubeconfig(bare_shared)
    bare_shared.kubectl("create", "secret", "generic", "kept", "--from-literal=key=value")
    bare_shared.token()
    return bare_shared


def attempt(cluster, *words):
    began = time.monotonic()
    done = cluster.lab.salt_run(*words, check=False, timeout=900)
    print(f"$ salt-run {' '.join(words)}  # {time.monotonic() - began:.0f} s\n{done.stdout[-2500:]}{done.stderr[-1000:]}")
    assert "Traceback" not in done.stdout + done.stderr
    return done


def test_older_master_is_refused_until_it_has_the_key(cluster, code_blocks, request):
    master, node = cluster.lab.master, cluster.nodes[0]
    key = master.root / PKI[1:] / KEY
    original = key.read_text()
    request.addfinalizer(lambda: master.write(f"{PKI}/{KEY}", original, 0o600))  # the other tests need it in any case
    for path in (master.root / PKI[1:]).rglob(key.name):  # as in a backup from before this key
        path.unlink()
    for command in ("k8s_rollout.deploy", "k8s_rollout.backup"):
        done = attempt(cluster, command)
        assert (done.returncode, KEY in done.stdout, key.exists(), last_set(cluster)) == (1, True, False, "")

    master.write("/root/wrong", "A" * 43 + "=")
    done = attempt(cluster, "salt.cmd", "k8s_archive.restore", PKI, KEY, "/root/wrong")
    assert (done.returncode, key.exists()) == (1, False)

    blocks = {words.partition(" ")[2]: text for words, text in code_blocks("docs/runbook.md")}
    new_master.run(node, blocks["older: a controller"].replace("encryption-key2", key.name))
    master.write(f"/root/{key.name}", (node.root / "root" / key.name).read_text())
    new_master.run(master, "cd /root\n" + blocks["older: the master"].replace("encryption-key2", key.name))
    assert key.read_text().strip() == original


def test_backup_with_a_member_down(cluster):
    cluster.nodes[0].exec(["systemctl", "stop", "etcd"])
    done = attempt(cluster, "k8s_rollout.backup")
    assert (done.returncode, "controller-1: etcd" in done.stdout, bool(last_set(cluster))) == (0, True, True)


@pytest.fixture(scope="module")
def backup(cluster):
    """A set that was made while a controller was down."""
    cluster.nodes[0].exec(["systemctl", "stop", *SERVICES])
    done = attempt(cluster, "k8s_rollout.backup")
    assert done.returncode == 0
    path = last_set(cluster)
    facts = json.loads(cluster.lab.master.exec(["tar", "-xOf", path, "facts.json"]).stdout)
    content, stored = (cluster.lab.master.root / path[1:]).read_bytes(), objects(cluster.nodes[1], facts["revision"])
    return SimpleNamespace(output=done.stdout, facts=facts, content=content, stored=stored)


def test_backup_with_a_controller_down(backup):
    assert "controller-1: the minion did not answer" in backup.output
    assert set(backup.facts["keys"]) == {"controller-2", "controller-3"}
    assert "/registry/secrets/default/kept" in backup.stored


def test_restore_from_the_file_alone(cluster, backup, code_blocks):
    cluster.lab.reset()
    with another_master(cluster, backup, code_blocks) as docs:
        docs.run("new: master")
        trust_it(cluster, docs.blocks)
        assert attempt(cluster, *confirmed(cluster, f"{SETS}/{SET}")).returncode == 0
        take_kubeconfig(cluster)
        for node in cluster.nodes:
            assert differing(backup.stored, objects(node)) == [], node.name
        assert cluster.kubectl("get", "secret", "kept", "-o", "jsonpath={.data.key}").stdout == "dmFsdWU="
        status, table = cluster.health()
        assert status == 0, table
    new_master.wait_for_minions(cluster.lab)

"""Backups and restores on nodes: what a namespace had is there again, and nobody's data are other than the snapshot's."""

import base64
import json
import re

import pytest

from tests.support.nodes.stored import SETS, Poll, differing, last_set, objects, runner, unpacked
from tests.support.nodes.variants import UNREHEARSED


@pytest.fixture(scope="module")
def cluster(disposable_shared):
    return disposable_shared


@pytest.fixture
def scheduled(cluster):
    """The cluster with scheduled backups; afterwards they are turned off, and on again."""
    cluster.pillar({"backups": {"schedule": "02:00", "command": 'cp "$1" /root/offsite'}})
    answers = cluster.apply(sls="kubernetes_controller.backups")
    assert all(answer.ok for answer in answers.values()), {minion: answer.failures for minion, answer in answers.items()}
    yield cluster
    cluster.pillar({"backups": {"schedule": False}})
    answers = cluster.apply(sls="kubernetes_controller.backups")
    assert all(answer.ok and answer.changes for answer in answers.values())
    assert not (cluster.nodes[0].root / "etc/systemd/system/kubernetes-backup.timer").exists()
    cluster.pillar(None)
    runner(cluster, "k8s_rollout.deploy")


def test_a_scheduled_backup_is_taken_without_master_and_minion_and_health_knows_it(scheduled):
    node = scheduled.nodes[0]
    assert "none was taken yet" in scheduled.salt("k8s_health.status", target=node.name)[node.name]["last backup"]
    node.exec(["systemctl", "stop", "salt-minion"])
    node.exec(["systemctl", "start", "kubernetes-backup"])
    node.exec(["systemctl", "start", "salt-minion"])
    scheduled.lab.boot()  # waits until all minions answer
    assert (node.root / "root/offsite").read_bytes().startswith(b"age-encryption.org/")
    assert node.exec(["systemctl", "is-active", "kubernetes-backup.timer"]).stdout.strip() == "active"
    other = scheduled.nodes[1].name
    said = scheduled.salt("k8s_health.status", target=other)[other]["last backup"]
    assert re.match(
        r"ok +0\.\d h old: /var/backups/kubernetes_controller/scheduled/kubernetes-.*\.tar\.age on controller-1$", said
    )


@pytest.fixture(scope="module")
def made(cluster):
    """Path of a set on the master that has the namespace ``precious``, and all objects of that moment."""
    cluster.kubectl("create", "namespace", "precious")
    cluster.kubectl("-n", "precious", "create", "secret", "generic", "kept", "--from-literal=key=value")
    cluster.token("precious")
    before = objects(cluster.nodes[0])
    runner(cluster, "k8s_rollout.backup")
    return last_set(cluster), before


def test_one_file_has_all_that_a_cluster_is_made_of(cluster, made):
    master, (path, _) = cluster.lab.master, made
    assert master.exec(["stat", "-c", "%a", SETS, path]).stdout.split() == ["700", "600"]
    files = unpacked(cluster, (master.root / path[1:]).read_bytes())
    assert {"etcd.db.gz", "pillar.sls", "pki/authorities/kubernetes-ca.key", "pki/cluster.json"} <= set(files)
    facts = json.loads(files["facts.json"])
    assert facts["totalKey"] > 100 and set(facts["binaries"]) == set(cluster.homes)
    for node in cluster.nodes:
        assert not list(node.root.glob("var/backups/kubernetes_controller/restore-*")), "a snapshot was left on a node"


def encryption(*keys):
    return {"encryption": [{"resources": ["secrets"], "providers": [{"secretbox": {"keys": [*keys]}}, {"identity": {}}]}]}


def pki_files(cluster):
    directory = cluster.lab.master.root / "srv/kubernetes_controller/pki"
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


@pytest.fixture(scope="module")
def rotated(cluster, made):
    """The key that encrypts the Secrets of the backup is replaced."""
    cluster.pillar({**encryption("later-key"), **UNREHEARSED})
    runner(cluster, "k8s_rollout.rotate_encryption")
    cluster.pillar(encryption("later-key"))


def test_backup_outlives_the_rotation_of_its_key(cluster, made, rotated):
    runner(cluster, "k8s_rollout.extract", made[0], "namespace=precious", "name=kept", "output=/root/extracted.yaml")
    assert base64.b64encode(b"value").decode() in (cluster.lab.master.root / "root/extracted.yaml").read_text()


def test_a_deleted_namespace_comes_back_once_the_former_key_is_declared(cluster, made, rotated):
    node, (path, before) = cluster.nodes[0], made
    cluster.kubectl("delete", "namespace", "precious")
    cluster.kubectl("create", "namespace", "later")
    refusal = cluster.orchestrate(path, sls=["k8s_rollout.restore"])
    assert (refusal.returncode, "encryption-key1" in refusal.stdout) == (1, True)

    cluster.pillar(encryption("later-key", "encryption-key1"))
    running, keys = cluster.processes(), pki_files(cluster)
    said = runner(cluster, "k8s_rollout.restore", path)
    assert re.search(r"passed its rehearsal on controller-\d", said), said[-3000:]
    assert re.search(r"would be lost \(.*namespaces 1", said), said[-3000:]
    assert re.search(r"would come back \(.*secrets 1", said), said[-3000:]
    assert not cluster.renewed(running), "the question stopped something"
    assert pki_files(cluster) == keys

    confirm = re.search(r"confirm=(\w+)", said)[0]
    with Poll(cluster) as poll:
        told = runner(cluster, "k8s_rollout.restore", path, confirm)
    print(f"no API server was ready for {poll.longest:.1f} s")
    assert f"k8s_rollout.restore former={confirm.partition('=')[2]}" in told
    assert "from the pillar, and no others: encryption" in told
    assert differing(before, objects(node)) == []
    secret = cluster.kubectl("-n", "precious", "get", "secret", "kept", "-o", "jsonpath={.data.key}").stdout
    assert base64.b64decode(secret) == b"value"
    assert cluster.health()[0] == 0
    for one in cluster.nodes:
        assert one.exec(["stat", "-c", "%U:%G", "/var/lib/etcd/member/snap/db"]).stdout.strip() == "etcd:etcd"
        assert list(one.root.glob("var/lib/etcd.before-*/member/snap/db")), "the former data are gone"

"""
Restores into another world: other addresses, other encryption keys.

The tests go on from each other, on one lab, and use the commands of docs/controllers.md.
"""

import time
from types import SimpleNamespace

import new_master
import pytest
from stored import Poll, confirmed, differing, last_set, objects, runner

KEPT = "/root/kept.tar"  # where the lab's master keeps it when it forgets the cluster


def keys(*names):
    """The pillar for Secrets under these keys, the present one first."""
    return {"encryption": [{"resources": ["secrets"], "providers": [{"secretbox": {"keys": [*names]}}, {"identity": {}}]}]}


@pytest.fixture(scope="module")
def cluster(bare_shared):
    """A cluster whose machines keep the address that a test gives them."""

    class Moving(type(bare_shared)):
        nodes = bare_shared.nodes

    return Moving(bare_shared.lab)


@pytest.fixture(scope="module")
def made(cluster):
    """A cluster with a Secret, and a set of it."""
    runner(cluster, "k8s_rollout.deploy")
    cluster.kubectl("create", "namespace", "precious")
    cluster.kubectl("-n", "precious", "create", "secret", "generic", "kept", "--from-literal=key=value")
    runner(cluster, "k8s_rollout.backup")
    return SimpleNamespace(path=last_set(cluster), pillar={})


def restored(cluster, *words):
    """Restore by the two commands of the docs, and print how long the API was away."""
    began, words = time.monotonic(), confirmed(cluster, *words)
    with Poll(cluster) as poll:
        said = runner(cluster, *words)
    print(f"{said[-1500:]}\n{time.monotonic() - began:.0f} s in all, away {poll.longest:.1f} s")


def is_whole(cluster):
    """Each API server reads the Secret, everybody is healthy, and a rollout finds nothing to do."""
    for node in cluster.nodes:
        asked = ["-n", "precious", "get", "secret", "kept", "-o", "jsonpath={.data.key}"]
        assert cluster.kubectl("--server", f"https://{node.address}:6443", *asked).stdout == "dmFsdWU=", node.name
    status, table = cluster.health()
    assert status == 0, table
    said = runner(cluster, "k8s_rollout.deploy")
    assert "Nothing to do" in said, said[-3000:]


def move(cluster, first):
    """Give all machines other addresses at once, beginning with this last number."""
    for number, node in enumerate(cluster.nodes, first):
        node.address = f"10.8.0.{number}"
        words = f"ip address flush dev tap0; ip address add {node.address}/24 dev tap0; systemctl restart --no-block salt-minion"
        node.exec(["bash", "-ec", words])


def test_a_set_from_before_a_rotation_is_restored_with_the_former_key(cluster, made):
    cluster.pillar(keys("encryption-key2"))
    runner(cluster, "k8s_rollout.rotate_encryption")
    done = cluster.lab.salt_run("k8s_rollout.restore", made.path, check=False, timeout=900)
    print(done.stdout[-2000:])
    assert done.returncode == 1 and "encryption-key1" in done.stdout
    cluster.pillar(keys("encryption-key2", "encryption-key1"))
    restored(cluster, made.path)
    is_whole(cluster)
    cluster.pillar(keys("encryption-key2"))
    runner(cluster, "k8s_rollout.rotate_encryption")
    is_whole(cluster)
    made.pillar = keys("encryption-key2")


def test_all_controllers_get_other_addresses_at_once(cluster, made):
    stored = objects(cluster.nodes[0])
    move(cluster, 111)
    cluster.pillar(made.pillar | {"controllers": {node.name: node.address for node in cluster.nodes}})
    new_master.wait_for_minions(cluster.lab)
    done = cluster.lab.salt_run("k8s_rollout.deploy", check=False, timeout=600)
    print(f"a rollout says: {done.stdout[-3000:]}")
    assert done.returncode == 1
    restored(cluster, "from=controller-1")
    assert differing(stored, objects(cluster.nodes[0])) == []
    is_whole(cluster)
    runner(cluster, "k8s_rollout.backup")
    made.path = last_set(cluster)


def test_new_machines_at_other_addresses_become_the_cluster_from_a_set(cluster, made):
    master = cluster.lab.master
    master.exec(["cp", made.path, KEPT])
    for number, node in enumerate(cluster.nodes, 101):  # where the lab boots them
        node.exec(["ip", "address", "flush", "dev", "tap0"])
        node.address = f"10.8.0.{number}"
    cluster.lab.reset()
    cluster.pillar(made.pillar)
    restored(cluster, KEPT)
    is_whole(cluster)

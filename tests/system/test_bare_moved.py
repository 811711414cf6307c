"""All controllers get other addresses at once, and are restored as docs/controllers.md says."""

import time

import new_master
import pytest
from stored import Poll, confirmed, differing, objects, runner
from variants import SHORT_REHEARSAL, variant


@pytest.fixture
def cluster(disposable):
    """A cluster with a Secret, whose machines keep the address that a test gives them."""
    cluster = variant(disposable, SHORT_REHEARSAL)
    cluster.kubectl("create", "namespace", "precious")
    cluster.kubectl("-n", "precious", "create", "secret", "generic", "kept", "--from-literal=key=value")
    cluster.token("precious")  # then the controller manager has added its objects
    yield cluster
    for node in cluster.nodes:  # an address outlives a boot, at which the lab adds its own
        node.exec(["ip", "address", "flush", "dev", "tap0"])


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


def test_all_controllers_get_other_addresses_at_once(cluster):
    stored = objects(cluster.nodes[0])
    move(cluster, 111)
    cluster.pillar({"controllers": {node.name: node.address for node in cluster.nodes}})
    new_master.wait_for_minions(cluster.lab)
    done = cluster.lab.salt_run("k8s_rollout.deploy", check=False, timeout=600)
    print(f"a rollout says: {done.stdout[-3000:]}")
    assert done.returncode == 1
    restored(cluster, "from=controller-1")
    assert differing(stored, objects(cluster.nodes[0])) == []
    is_whole(cluster)

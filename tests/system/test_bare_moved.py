"""Controllers get other addresses and minion IDs, as docs/controllers.md says."""

import json
import time
from types import SimpleNamespace

import pytest
from kclab import master

from tests.support import COMMAND_TIMEOUT_S
from tests.support.nodes import new_master
from tests.support.nodes.stored import ACCESS, Poll, confirmed, differing, objects, runner
from tests.support.nodes.variants import SHORT_REHEARSAL, UNREHEARSED, variant


@pytest.fixture
def cluster(disposable):
    """A cluster with a Secret."""
    cluster = variant(disposable, SHORT_REHEARSAL)
    runner(cluster, "k8s_rollout.deploy")  # or that setting would be a pending edit
    cluster.kubectl("create", "namespace", "precious")
    cluster.kubectl("-n", "precious", "create", "secret", "generic", "kept", "--from-literal=key=value")
    cluster.token("precious")  # then the controller manager has added its objects
    return cluster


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


def move(nodes, first):
    """Give these machines other addresses at once, beginning with this last number."""
    for number, node in enumerate(nodes, first):
        node.address = f"10.8.0.{number}"
        words = f"ip address flush dev tap0; ip address add {node.address}/24 dev tap0; systemctl restart --no-block salt-minion"
        node.exec(["bash", "-ec", words])


def test_all_controllers_get_other_addresses_at_once(cluster):
    stored = objects(cluster.nodes[0])
    move(cluster.nodes, 111)
    cluster.pillar({"controllers": {node.name: node.address for node in cluster.nodes}})
    new_master.wait_for_minions(cluster.lab)
    done = cluster.lab.salt_run("k8s_rollout.deploy", check=False, timeout=COMMAND_TIMEOUT_S)
    print(f"a rollout says: {done.stdout[-3000:]}")
    assert done.returncode == 1
    restored(cluster, "from=controller-1")
    assert differing(stored, objects(cluster.nodes[0])) == []
    is_whole(cluster)


def members(node):
    """Return {name: (ID, peer URL)} of etcd's members."""
    response = json.loads(node.exec(["bash", "-euc", f"{ACCESS}$etcdctl member list --write-out=json"]).stdout)
    return {member["name"]: (member["ID"], *member["peerURLs"]) for member in response["members"]}


def test_members_keep_their_ids_under_another_address_and_another_name(cluster):
    first, moved, renamed = cluster.nodes
    before, processes = members(first), cluster.processes()
    move([moved], 112)
    new_master.wait_for_minions(cluster.lab)
    cluster.pillar({"controllers": {moved.name: moved.address}, **UNREHEARSED})
    assert f"of {moved.name} has to move (to {moved.address})" in " ".join(runner(cluster, "k8s_rollout.deploy").split())

    name, keys = "controller-9", cluster.lab.master.root / new_master.KEYS / "minions"
    (keys / renamed.name).rename(keys / name)
    renamed.exec(["bash", "-ec", f"sed -i 's/^id: .*/id: {name}/' /etc/salt/minion; systemctl restart salt-minion"])
    master.wait_for_minions(cluster.lab.master, [SimpleNamespace(name=name)], 120)
    cluster.pillar({"controllers": {moved.name: moved.address, renamed.name: None, name: renamed.address}, **UNREHEARSED})
    override = {"kubernetes_controller": {"rollout": {"ignore": ["names", "plain-mirror"]}}}
    runner(cluster, "k8s_rollout.deploy", f"pillar={json.dumps(override)}")

    assert members(first) == {
        first.name: before[first.name],
        moved.name: (before[moved.name][0], f"https://{moved.address}:2380"),
        name: before[renamed.name],
    }
    assert (first.name, "etcd") not in cluster.renewed(processes)
    status, table = cluster.health("controller-*")
    assert (status, sorted(table)) == (0, [first.name, moved.name, name]), table

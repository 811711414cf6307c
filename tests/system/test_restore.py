"""A restore in place that is interrupted. Each test goes on only by the commands that the product prints."""

import json
import re
import shlex
from types import SimpleNamespace

import pytest

from tests.support.nodes import new_master
from tests.support.nodes.interrupted_restore import UNIT, attempt, interrupt, next_command, output
from tests.support.nodes.stored import SETS, confirmed, differing, last_set, objects, runner, unpacked

PKI = "srv/kubernetes_controller/pki"


@pytest.fixture(scope="module")
def backup(cluster):
    runner(cluster, "k8s_rollout.backup")
    path = last_set(cluster)
    revision = json.loads(unpacked(cluster, (cluster.lab.master.root / path[1:]).read_bytes())["facts.json"])["revision"]
    yield SimpleNamespace(path=path, stored=objects(cluster.nodes[0], revision))
    cluster.wait_for("leaders and endpoints", cluster.settled)


def revive(cluster, node):
    node.exec(["systemctl", "start", "salt-minion"])
    new_master.wait_for_minions(cluster.lab)


def silence(node):
    node.exec(["bash", "-c", "systemctl stop --no-block salt-minion; systemctl kill --signal=KILL salt-minion"], check=False)


def assert_ended(cluster, stored):
    for node in cluster.nodes:
        assert differing(stored, objects(node)) == [], node.name
    assert cluster.health()[0] == 0
    assert json.loads(cluster.lab.salt_run("k8s_rollout.status", "--out=json", check=False).stdout)["status"]["unfinished"] == []


def files(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def test_interrupted_restore_is_finished(cluster, backup):
    master, (*healthy, silent) = cluster.lab.master, cluster.nodes
    cluster.kubectl("create", "configmap", "after-the-backup")
    before, running = files(master.root / PKI), cluster.processes()
    words = confirmed(cluster, backup.path)
    assert (files(master.root / PKI) == before, cluster.renewed(running)) == (True, set())

    interrupt(cluster, words, silent, held=True)
    silence(silent)
    try:
        assert f"Next: salt-run {shlex.join(words)}" in output(cluster)
        assert [cluster.get(node, "/readyz")[0] for node in healthy] == [200, 200]
        assert "/registry/configmaps/default/after-the-backup" in objects(healthy[0])
        renewal = attempt(cluster, "k8s_rollout.renew")
        assert (renewal.returncode, words[-1] in renewal.stdout) == (1, True)
    finally:
        revive(cluster, silent)
    assert "is unfinished on this controller" in str(cluster.salt("state.apply", "kubernetes_controller", target=silent.name))

    interrupt(cluster, next_command(cluster), silent, step="in")
    master.exec(["systemctl", "kill", "--signal=KILL", UNIT])
    output(cluster)
    done = attempt(cluster, *next_command(cluster))
    assert (done.returncode, "This command continues it" in done.stdout) == (0, True)
    assert_ended(cluster, backup.stored)


def test_expired_restore_is_rolled_back(cluster, backup):
    """The master dies when one member has the restored data, and somebody returns a month later."""
    master, node = cluster.lab.master, cluster.nodes[0]
    cluster.kubectl("create", "configmap", "to-be-kept")
    preview = runner(cluster, "k8s_rollout.restore", backup.path)
    words = ["k8s_rollout.restore", backup.path, re.search(r"confirm=\w+", preview)[0]]
    stored, order = objects(node), json.dumps({"args": [words[-1].partition("=")[2]]})
    interrupt(cluster, words, node, held=True)
    master.exec(["systemctl", "kill", "--signal=KILL", UNIT])
    assert cluster.salt("k8s_backup.run", "replace", order, target=node.name)[node.name]["value"]["step"] == "in"
    path = master.root / SETS[1:] / "restore.json"
    plan = json.loads(path.read_text())
    path.write_text(json.dumps({**plan, "at": plan["at"] - 30 * 86400}))

    refused = attempt(cluster, *words)
    assert (refused.returncode, "has expired" in refused.stdout) == (1, True)
    abandon = next_command(cluster)
    assert (abandon, attempt(cluster, *abandon).returncode) == (["k8s_rollout.abandon", "restore"], 1)
    assert attempt(cluster, *abandon, "confirm=True").returncode == 0
    cluster.wait_for("leaders and endpoints", cluster.settled)  # the previous data has the leases of the stopped processes
    assert_ended(cluster, stored)
    assert attempt(cluster, "k8s_rollout.deploy").returncode == 0

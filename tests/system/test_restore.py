"""A restore in place that is interrupted. Each test goes on only by the commands that the product prints."""

import json
import re
import shlex
from types import SimpleNamespace

import new_master
import pytest
from stored import SETS, confirmed, differing, last_set, objects, runner
from variants import SHORT_REHEARSAL

UNIT, LOG = "interrupted-restore", "/root/interrupted-restore.log"
PKI = "srv/kubernetes_controller/pki"


@pytest.fixture(scope="module")
def backup(cluster):
    cluster.pillar(SHORT_REHEARSAL)
    runner(cluster, "k8s_rollout.backup")
    path = last_set(cluster)
    revision = json.loads(cluster.lab.master.exec(["tar", "-xOf", path, "facts.json"]).stdout)["revision"]
    yield SimpleNamespace(path=path, stored=objects(cluster.nodes[0], revision))
    cluster.pillar(None)
    cluster.wait_for("leaders and endpoints", cluster.settled)


def note(node):
    path = node.root / "var/lib/kubernetes-etcd/restore.json"
    return json.loads(path.read_text()) if path.exists() else {}


def interrupt(cluster, words, node, **fields):
    """Start a confirmed restore, and return when the note of a node has these fields."""
    expected = {"name": words[-1].partition("=")[2], **fields}
    command = ["systemd-run", "--quiet", f"--unit={UNIT}", "--collect", f"--property=StandardOutput=truncate:{LOG}", "salt-run"]
    cluster.lab.master.exec([*command, *words])
    cluster.wait_for(f"the note {expected}", lambda: note(node).items() >= expected.items(), 300)


def output(cluster):
    """Wait for the end of the interrupted restore."""
    master = cluster.lab.master
    cluster.wait_for("its end", lambda: master.exec(["systemctl", "is-active", UNIT], check=False).stdout.strip() == "inactive")
    print(text := (master.root / LOG[1:]).read_text())
    return text


def attempt(cluster, *words):
    done = cluster.lab.salt_run(*words, check=False, timeout=900)
    print(f"$ salt-run {shlex.join(words)}\n{done.stdout}")
    return done


def next_command(cluster):
    done = cluster.lab.salt_run("k8s_rollout.status", "timeout_s=60", "--out=json", check=False)
    print(done.stderr)
    problem = json.loads(done.stdout)["problems"][0]
    assert (done.returncode, problem["cause"]) == (1, "OperationUnfinished")
    return shlex.split(problem["next"])[1:]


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


def test_preview_names_pending_changes_and_an_expired_restore_is_rolled_back(cluster, backup):
    """The master dies when one member has the restored data, and somebody returns a month later."""
    master, node = cluster.lab.master, cluster.nodes[0]
    cluster.kubectl("create", "configmap", "to-be-kept")
    cluster.pillar({"scheduler": {"settings": {"v": 3}}, "backups": {"schedule": "2099-01-01"}, **SHORT_REHEARSAL})
    preview = runner(cluster, "k8s_rollout.restore", backup.path)
    cluster.pillar(SHORT_REHEARSAL)
    assert ("kube-scheduler (flag v)" in preview, "scheduled backups" in preview) == (True, True), preview
    words = ["k8s_rollout.restore", backup.path, re.search(r"confirm=\w+", preview)[0]]
    stored, order = objects(node), json.dumps({"name": words[-1].partition("=")[2]})
    interrupt(cluster, words, node, held=True)
    master.exec(["systemctl", "kill", "--signal=KILL", UNIT])
    assert cluster.salt("k8s_backup.step", "replace", order, target=node.name)[node.name]["step"] == "in"
    path = master.root / SETS[1:] / "restore.json"
    plan = json.loads(path.read_text())
    path.write_text(json.dumps({**plan, "at": plan["at"] - 30 * 86400}))

    refused = attempt(cluster, *words)
    assert (refused.returncode, "has expired" in refused.stdout) == (1, True)
    abandon = next_command(cluster)
    assert (abandon, attempt(cluster, *abandon).returncode) == (["k8s_rollout.abandon", "restore"], 1)
    assert attempt(cluster, *abandon, "confirm=True").returncode == 0
    assert_ended(cluster, stored)
    assert attempt(cluster, "k8s_rollout.deploy").returncode == 0

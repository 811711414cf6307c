"""A run that would skip a node, or meets another run, on real nodes."""

import json

import pytest

DEPLOY = ["k8s_rollout.deploy"]
RECORDS = "/var/log/kubernetes_controller"


@pytest.fixture
def test_mode_minion(cluster):
    """A controller whose minion has ``test: True``."""
    node, setting = cluster.nodes[1], "/etc/salt/minion.d/test-mode.conf"

    def restart():
        node.exec(["systemctl", "restart", "salt-minion"])
        cluster.wait_for("the minion", lambda: "True" in cluster.lab.salt(node.name, "test.ping", check=False).stdout)

    node.write(setting, "test: True\n", 0o644)
    restart()
    yield node
    node.exec(["rm", setting])
    restart()


def test_minion_in_test_mode_is_named_or_changed_but_not_skipped(cluster, pillar, test_mode_minion):
    before = cluster.processes()
    pillar({"scheduler": {"settings": {"v": 3}}})
    refused = cluster.orchestrate("--out=json", sls=DEPLOY)
    (failure,) = json.loads(refused.stdout)["failures"]
    assert refused.returncode == 1
    assert failure["said"].startswith(f"{test_mode_minion.name}: ")
    assert "test: True" in failure["said"]
    assert not cluster.renewed(before)

    assert cluster.orchestrate("test=False", sls=DEPLOY).returncode == 0
    assert cluster.renewed(before) == {(node.name, "kube-scheduler") for node in cluster.nodes}
    assert cluster.orchestrate(sls=["k8s_rollout.plan"]).returncode == 0


def test_runner_waits_for_state_orchestrate(cluster):
    script = f"""
        : >{RECORDS}/running
        salt-run state.orchestrate kubernetes_controller.orchestrate.deploy >/run/first 2>&1 & first=$!
        while kill -0 $first && [ ! -s {RECORDS}/running ]; do sleep 0.05; done
        kill -STOP $first
        salt-run k8s_rollout.deploy >/run/second 2>&1 & second=$!
        while kill -0 $second && ! grep -q "waits for" /run/second; do sleep 0.1; done
        kill -CONT $first
        wait $first; echo $?; wait $second; echo $?; cat /run/second
    """
    first, second, output = cluster.lab.master.exec(["bash", "-c", script], timeout=600).stdout.split("\n", 2)
    assert (first, second) == ("0", "0"), output
    assert "waits for the rollout of " in output

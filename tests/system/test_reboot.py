"""A rolling reboot of real nodes."""

import json

import pytest

REBOOT = ["k8s_rollout.reboot"]
SLS = """\
{% if grains.id == "controller-2" %}
/run/reboot-required:
  file.touch
{% else %}
No package is outdated:
  test.nop
{% endif %}
"""


@pytest.fixture
def patches(cluster):
    cluster.lab.master.write("/srv/salt/patches.sls", SLS)
    yield "patches"
    (cluster.lab.master.root / "srv/salt/patches.sls").unlink()


def boot_ids(cluster):
    return {node.name: node.exec(["cat", "/proc/sys/kernel/random/boot_id"]).stdout for node in cluster.nodes}


def test_reboots_only_where_required(cluster, patches):
    before, arguments = boot_ids(cluster), ["nodes=controller-1,controller-2", f"sls={patches}", "if_required=True"]

    question = cluster.orchestrate(*arguments, sls=REBOOT)
    assert (question.returncode, "confirm=True" in question.stdout) == (1, True)
    assert cluster.lab.node("controller-2").exec(["test", "-e", "/run/reboot-required"], check=False).returncode == 1

    assert cluster.orchestrate(*arguments, "timeout_s=120", "confirm=True", sls=REBOOT).returncode == 0
    assert [node for node, boot_id in boot_ids(cluster).items() if boot_id != before[node]] == ["controller-2"]
    assert cluster.health(tries=1)[0] == 0
    assert "reboot" not in (cluster.lab.master.root / "var/log/kubernetes_controller/operation.json").read_text()
    cluster.wait_for("leaders and endpoints", cluster.settled)


def test_stops_at_a_node_that_does_not_return_and_resumes(cluster):
    states = json.loads(cluster.lab.salt_run("k8s_rollout.status", "timeout_s=120", "--out=json", check=False).stdout)
    first, second = [node for node, state in states["status"]["nodes"].items() if state["etcd"] == "follower"]
    arguments, before = [f"nodes={first},{second}", "confirm=True"], boot_ids(cluster)
    cluster.lab.node(first).exec(["systemctl", "disable", "salt-minion"])
    try:
        failure = cluster.orchestrate(*arguments, "timeout_s=45", sls=REBOOT)
    finally:
        cluster.lab.node(first).exec(["systemctl", "enable", "--now", "salt-minion"])
    interrupted = boot_ids(cluster)
    assert (failure.returncode, f"{first} did not return" in failure.stdout) == (1, True)
    assert [node for node in before if interrupted[node] != before[node]] == [first]

    assert cluster.orchestrate(*arguments, sls=REBOOT).returncode == 0
    assert [node for node, boot_id in boot_ids(cluster).items() if boot_id != interrupted[node]] == [second]
    assert cluster.health()[0] == 0
    cluster.wait_for("leaders and endpoints", cluster.settled)

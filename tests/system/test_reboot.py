"""A rolling reboot of real nodes."""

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

"""A release leaves a restore unfinished, and the formula is updated before anybody continues it."""

import pytest
from kclab import master as lab_master
from kclab import tasks

from tests.support.nodes.interrupted_restore import UNIT, attempt, interrupt, next_command, output
from tests.support.nodes.released import RELEASES, forget_formula, install
from tests.support.nodes.stored import confirmed, differing, last_set, objects, runner
from tests.support.nodes.variants import variant


@pytest.fixture
def machines(bare):
    yield bare
    lab_master.link_formula(bare.lab.master)
    lab_master.write_pillar(bare.lab.master, bare.lab.nodes)
    forget_formula(bare.lab)


def finish_restore(cluster, version):
    """Return the restore's name, and the objects from before it."""
    lab, node = cluster.lab, cluster.nodes[0]
    install(lab, RELEASES[version], cluster.nodes)
    runner(cluster, "k8s_rollout.deploy")
    cluster.kubectl("create", "secret", "generic", "precious", "--from-literal=key=value")
    runner(cluster, "k8s_rollout.backup")
    cluster.kubectl("delete", "secret", "precious")
    words = confirmed(cluster, last_set(cluster))
    before = objects(node)
    interrupt(cluster, words, node, step="in")
    lab.master.exec(["systemctl", "kill", "--signal=KILL", UNIT])
    output(cluster)

    lab_master.link_formula(lab.master)
    tasks.install(lab.master)
    refusal = attempt(cluster, "k8s_rollout.deploy")
    assert (refusal.returncode, "is unfinished" in refusal.stdout) == (1, True)
    assert attempt(cluster, *next_command(cluster)).returncode == 0
    assert cluster.kubectl("get", "secret", "precious", "-o", "jsonpath={.data.key}").stdout == "dmFsdWU="
    assert cluster.health()[0] == 0
    return words[-1].partition("=")[2], before


def test_restore_of_0_2_0_is_finished(machines):
    """It ends with a rollout, in which the generations of both versions serve side by side."""
    finish_restore(machines, "0.2.0")
    first, *others = machines.nodes
    machines.wait_for("the same data", lambda: not any(differing(objects(first), objects(other)) for other in others))


def test_restore_of_1_0_0_is_finished_and_undone_by_one_command(machines):
    cluster = variant(machines, controllers=1)
    cluster.lab.pillar(None)  # the release's own pillar lists the controllers
    name, before = finish_restore(cluster, "1.0.0")
    runner(cluster, *confirmed(cluster, f"former={name}"))
    assert differing(before, objects(cluster.nodes[0])) == []
    assert cluster.health()[0] == 0
    before = cluster.processes()
    runner(cluster, "k8s_rollout.deploy")  # the restores have left the new defaults to it
    assert {name for _, name in cluster.renewed(before)} >= {"etcd", "kube-apiserver"}
    assert "Nothing to do" in runner(cluster, "k8s_rollout.deploy")

"""
Restores of a cluster that has lost more than a namespace.

The tests go on from each other, on one lab.
"""

import time
from types import SimpleNamespace

import pytest

from tests.support import COMMAND_TIMEOUT_S
from tests.support.nodes import new_master
from tests.support.nodes.new_master import KUBECONFIG, OPERATORS, PKI, another_master, trust_it
from tests.support.nodes.stored import CORRUPT, Poll, confirmed, differing, last_set, objects, runner


@pytest.fixture(scope="module")
def made(disposable_shared):
    """The content of a set of the cluster."""
    disposable_shared.pillar({"admin": {"kubeconfig": KUBECONFIG}})
    runner(disposable_shared, "k8s_rollout.deploy")
    take_kubeconfig(disposable_shared)
    disposable_shared.kubectl("create", "namespace", "precious")
    disposable_shared.kubectl("-n", "precious", "create", "secret", "generic", "kept", "--from-literal=key=value")
    disposable_shared.token("precious")
    runner(disposable_shared, "k8s_rollout.backup")
    return SimpleNamespace(content=(disposable_shared.lab.master.root / last_set(disposable_shared)[1:]).read_bytes())


def take_kubeconfig(cluster):
    cluster.lab.master.exec(["install", "-D", "-m", "600", KUBECONFIG, OPERATORS])


def is_whole(cluster, stored):
    """Every controller serves what was stored, if that is told, and a rollout finds nothing to do."""
    for node in cluster.nodes if stored else ():
        assert differing(stored, objects(node)) == [], node.name
    status, table = cluster.health()
    assert status == 0, table
    said = runner(cluster, "k8s_rollout.deploy")
    assert "Nothing to do" in said, said[-3000:]


def restored(cluster, *words):
    """Restore by the two commands of the docs, and print how long they took."""
    began = time.monotonic()
    words = confirmed(cluster, *words)
    asked = time.monotonic()
    with Poll(cluster) as poll:
        told = runner(cluster, *words)
    print(f"{told[-1500:]}\nasked {asked - began:.0f} s, restored {time.monotonic() - asked:.0f} s, away {poll.longest:.1f} s")
    return told


def test_a_new_master_takes_over_a_cluster_that_runs_as_the_docs_say(disposable_shared, made, code_blocks):
    running, began = disposable_shared.processes(), time.monotonic()
    with Poll(disposable_shared) as poll, another_master(disposable_shared, made, code_blocks) as docs:
        docs.run("lost: the new master")
        trust_it(disposable_shared, docs.blocks)
        done = disposable_shared.lab.salt_run("k8s_rollout.plan", check=False, timeout=COMMAND_TIMEOUT_S)
        print(f"{done.stdout[-3000:]}\n{done.stderr[-3000:]}\nafter {time.monotonic() - began:.0f} s, away {poll.longest:.1f} s")
        assert done.returncode == 0
        assert "Nothing to do" in runner(disposable_shared, "k8s_rollout.deploy")
    assert not disposable_shared.renewed(running)
    new_master.wait_for_minions(disposable_shared.lab)


def test_a_quorum_that_is_lost_for_good_comes_back_from_the_member_that_survived(disposable_shared, made):
    survivor, *lost = disposable_shared.nodes
    stored = objects(survivor)
    survivor.exec(["bash", "-euc", CORRUPT])  # the alarm is part of the data
    disposable_shared.lab.reset([node.name for node in lost])
    survivor.exec(["systemctl", "restart", "--no-block", "etcd"])  # it answers nothing from now on
    restored(disposable_shared, f"from={survivor.name}")
    is_whole(disposable_shared, stored)


@pytest.mark.usefixtures("made")
def test_without_a_backup_the_keys_come_from_a_controller_as_the_docs_say(disposable_shared, code_blocks):
    blocks = {words.partition(" ")[2]: text for words, text in code_blocks("docs/runbook-keys.md")}
    master, node = disposable_shared.lab.master, disposable_shared.nodes[0]
    master.exec(["bash", "-c", f"rm -r {PKI}/*"])
    new_master.run(node, blocks["keys: a controller"])
    (master.root / "root/pki.tar").write_bytes((node.root / "root/pki.tar").read_bytes())
    *copied, exchange = blocks["keys: the master"].strip().splitlines()
    new_master.run(master, "\n".join(["cd /root", *copied]))
    began = time.monotonic()
    with Poll(disposable_shared) as poll:
        new_master.run(master, f"{exchange} confirm=True")
    print(f"exchanged after {time.monotonic() - began:.0f} s, away {poll.longest:.1f} s")
    take_kubeconfig(disposable_shared)
    is_whole(disposable_shared, {})

"""
Restores of a cluster that has lost more than a namespace.

The tests go on from each other, on one lab.
"""

import contextlib
import re
import time
from types import SimpleNamespace

import new_master
import pytest
from stored import CORRUPT, Poll, confirmed, differing, last_set, objects, runner

PKI = "/srv/kubernetes_controller/pki"
KUBECONFIG, OPERATORS = f"{PKI}/admin/kubeconfig", "/root/.kube/config"
SET = "kubernetes-STAMP.tar"  # as the docs name it
MINIONS = ["etc/salt/minion", "etc/salt/pki/minion/minion_master.pub"]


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


@contextlib.contextmanager
def another_master(cluster, made, code_blocks, name=SET):
    """A new salt-master of packages, set up by the README, with the set in /root; the docs' blocks by their names."""
    lab = cluster.lab
    former = {node.name: {path: (node.root / path).read_text() for path in MINIONS} for node in cluster.nodes}
    blocks = {
        words.partition(" ")[2]: text for page in ("docs/runbook.md", "docs/restore.md") for words, text in code_blocks(page)
    }
    try:
        with new_master.installed(lab, keys=False) as master:
            new_master.configure(master, code_blocks("README.md"))
            (master.root / "root" / name).write_bytes(made.content)

            def run(block):
                """The docs show an encrypted backup. A plain one has no suffix and needs no identity."""
                text = blocks[block] if name != SET else re.sub(r"\.age\b| backup\.key| identity=\S+", "", blocks[block])
                return new_master.run(master, f"cd /root\n{text}")

            yield SimpleNamespace(run=run, blocks=blocks)
    finally:
        for node in cluster.nodes:
            for path, text in former[node.name].items():
                (node.root / path).write_text(text)
            node.exec(["systemctl", "restart", "salt-minion"])


def trust_it(cluster, blocks):
    """Let the minions trust the new master, as the runbook says, and that accept them."""
    for node in cluster.nodes:
        node.exec(["sed", "-i", "/^master_finger:/d", "/etc/salt/minion"])
        new_master.run(node, blocks["lost: each controller"])
    new_master.accept(cluster.lab)


def test_a_new_master_takes_over_a_cluster_that_runs_as_the_docs_say(disposable_shared, made, code_blocks):
    running, began = disposable_shared.processes(), time.monotonic()
    with Poll(disposable_shared) as poll, another_master(disposable_shared, made, code_blocks) as docs:
        docs.run("lost: the new master")
        trust_it(disposable_shared, docs.blocks)
        done = disposable_shared.lab.salt_run("k8s_rollout.plan", check=False, timeout=600)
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
    blocks = {words.partition(" ")[2]: text for words, text in code_blocks("docs/runbook.md")}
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

"""
Restores of a cluster that has lost more than a namespace, and one that is killed on its way.

The tests go on from each other, on one lab and one set. After each, etcd has what the set, or the member that survived, had.
"""

import contextlib
import json
import re
import time
from types import SimpleNamespace

import new_master
import pytest
from stored import CORRUPT, SETS, Poll, confirmed, differing, last_set, objects, runner

UNIT = "restore-that-dies"
PKI = "/srv/kubernetes_controller/pki"
KUBECONFIG, OPERATORS = f"{PKI}/admin/kubeconfig", "/root/.kube/config"
SET = "kubernetes-STAMP.tar"  # as the docs name it
KEPT = "/root/kept.tar"  # where the lab's master keeps it when it forgets the cluster
MINIONS = ["etc/salt/minion", "etc/salt/pki/minion/minion_master.pub"]


@pytest.fixture(scope="module")
def made(bare_shared):
    """A cluster, the content of a set of it, and which objects that has."""
    bare_shared.pillar({"admin": {"kubeconfig": KUBECONFIG}})
    runner(bare_shared, "k8s_rollout.deploy")
    take_kubeconfig(bare_shared)
    bare_shared.kubectl("create", "namespace", "precious")
    bare_shared.kubectl("-n", "precious", "create", "secret", "generic", "kept", "--from-literal=key=value")
    bare_shared.token("precious")
    runner(bare_shared, "k8s_rollout.backup")
    master = bare_shared.lab.master
    master.exec(["cp", last_set(bare_shared), KEPT])
    facts = json.loads(master.exec(["tar", "-xOf", KEPT, "facts.json"]).stdout)
    stored = objects(bare_shared.nodes[0], facts["revision"])
    assert "/registry/secrets/precious/kept" in stored
    return SimpleNamespace(path=KEPT, content=(master.root / KEPT[1:]).read_bytes(), stored=stored, former={})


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


def test_a_new_master_takes_over_a_cluster_that_runs_as_the_docs_say(bare_shared, made, code_blocks):
    running, began = bare_shared.processes(), time.monotonic()
    with Poll(bare_shared) as poll, another_master(bare_shared, made, code_blocks) as docs:
        docs.run("lost: the new master")
        trust_it(bare_shared, docs.blocks)
        done = bare_shared.lab.salt_run("k8s_rollout.plan", check=False, timeout=600)
        print(f"{done.stdout[-3000:]}\n{done.stderr[-3000:]}\nafter {time.monotonic() - began:.0f} s, away {poll.longest:.1f} s")
        assert done.returncode == 0
        assert "Nothing to do" in runner(bare_shared, "k8s_rollout.deploy")
    assert not bare_shared.renewed(running)
    new_master.wait_for_minions(bare_shared.lab)


def test_three_new_machines_and_a_new_master_become_the_cluster_from_the_set_alone(bare_shared, made, code_blocks):
    bare_shared.lab.reset()
    began = time.monotonic()
    with another_master(bare_shared, made, code_blocks) as docs:
        docs.run("new: master")
        trust_it(bare_shared, docs.blocks)
        print(f"the new master was ready after {time.monotonic() - began:.0f} s")
        done = bare_shared.lab.salt_run("k8s_rollout.restore", f"{SETS}/no-such.tar", check=False)
        assert (done.returncode, "No such file" in done.stdout) == (1, True), done.stdout[-2000:]
        said = restored(bare_shared, f"{SETS}/{SET}")
        assert re.search("succeeded", said)
        take_kubeconfig(bare_shared)
        is_whole(bare_shared, made.stored)
        assert bare_shared.kubectl("-n", "precious", "get", "secret", "kept", "-o", "jsonpath={.data.key}").stdout == "dmFsdWU="
    # The lab's own master goes on with this cluster.
    new_master.run(bare_shared.lab.master, f"tar -xf {made.path} -C /srv/kubernetes_controller pki")
    bare_shared.pillar({"admin": {"kubeconfig": KUBECONFIG}})
    new_master.wait_for_minions(bare_shared.lab)


def test_a_quorum_that_is_lost_for_good_comes_back_from_the_member_that_survived(bare_shared, made):
    survivor, *lost = bare_shared.nodes
    stored = objects(survivor)
    survivor.exec(["bash", "-euc", CORRUPT])  # the alarm is part of the data
    bare_shared.lab.reset([node.name for node in lost])
    survivor.exec(["systemctl", "restart", "--no-block", "etcd"])  # it answers nothing from now on
    restored(bare_shared, f"from={survivor.name}")
    is_whole(bare_shared, stored)


def noted(place):
    return json.loads(place.read_text()) if place.exists() else {}


@pytest.mark.parametrize("step", ["ready", "in", "begun"])
def test_a_restore_goes_on_where_master_and_minion_were_killed(bare_shared, made, step):
    master, node = bare_shared.lab.master, bare_shared.nodes[1]
    bare_shared.kubectl("create", "namespace", f"later-{step}")
    words = confirmed(bare_shared, made.path)
    name = words[-1].partition("=")[2]
    places = [master.root / f"{SETS[1:]}/restore.json", node.root / "var/lib/kubernetes-etcd/restore.json"]
    made.former = {"name": name, "stored": objects(node)}

    def reached():
        found = [one for one in map(noted, places) if one.get("name") == name]
        return step in [one.get(key) for one in found for key in ("state", "step")]

    master.exec(["systemd-run", "--quiet", f"--unit={UNIT}", "--collect", "salt-run", *words])
    bare_shared.wait_for(f"the step {step}", reached, 300)
    node.exec(["systemctl", "kill", "--signal=KILL", "salt-minion"])
    master.exec(["systemctl", "kill", "--signal=KILL", UNIT, "salt-master"], check=False)
    bare_shared.lab.boot()
    began = time.monotonic()
    runner(bare_shared, *words)
    print(f"went on for {time.monotonic() - began:.0f} s")
    is_whole(bare_shared, made.stored)


def test_the_way_back_is_one_command(bare_shared, made):
    if not made.former:
        pytest.skip("there was no restore before")
    restored(bare_shared, f"former={made.former['name']}")
    is_whole(bare_shared, made.former["stored"])


@pytest.mark.usefixtures("made")
def test_without_a_backup_the_keys_come_from_a_controller_as_the_docs_say(bare_shared, code_blocks):
    blocks = {words.partition(" ")[2]: text for words, text in code_blocks("docs/runbook.md")}
    master, node = bare_shared.lab.master, bare_shared.nodes[0]
    master.exec(["bash", "-c", f"rm -r {PKI}/*"])
    new_master.run(node, blocks["keys: a controller"])
    (master.root / "root/pki.tar").write_bytes((node.root / "root/pki.tar").read_bytes())
    *copied, exchange = blocks["keys: the master"].strip().splitlines()
    new_master.run(master, "\n".join(["cd /root", *copied]))
    began = time.monotonic()
    with Poll(bare_shared) as poll:
        new_master.run(master, f"{exchange} confirm=True")
    print(f"exchanged after {time.monotonic() - began:.0f} s, away {poll.longest:.1f} s")
    take_kubeconfig(bare_shared)
    is_whole(bare_shared, {})


@pytest.mark.usefixtures("made")
def test_one_machine_that_is_left_serves_alone(bare_shared):
    survivor, *lost = bare_shared.nodes
    stored = objects(survivor)
    for node in lost:
        node.kill()
    bare_shared.pillar({"admin": {"kubeconfig": KUBECONFIG}, "controllers": {node.name: None for node in lost}})
    restored(bare_shared, f"from={survivor.name}")
    assert differing(stored, objects(survivor)) == []
    status, table = bare_shared.health(survivor.name)
    assert status == 0, table

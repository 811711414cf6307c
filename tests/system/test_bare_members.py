"""
The members of etcd: founded once, counted as etcd lists them, and changed by a rollout as ``controllers`` says.

Attacks promises 12 and 13: each case here ended green on other data, or on two clusters, before. The tests go on from each
other, on one lab; the commands are those of the docs, as they are written there.
"""

import json
import re

import pytest

from tests.support import COMMAND_TIMEOUT_S
from tests.support.nodes import busy, leaks
from tests.support.nodes.variants import NO_SHUTDOWN_DELAY, SHORT_REHEARSAL

QUOTA_BYTES = 40_000_000
MARKER, PASSWORD = "only-etcd-has-this-value", "only-rclone-has-this-password"
EVERYTHING = ["etcd", "members", "identity", "turn", "neighbours", "overlap", "plain-mirror"]


@pytest.fixture(scope="module")
def recipe(code_blocks):
    """Return a function: a block of the docs by its words, for another node than that of the docs."""
    documents = ("docs/controllers.md", "docs/runbook-etcd.md", "docs/runbook-by-hand.md")
    blocks = {words.partition(" ")[2]: text for document in documents for words, text in code_blocks(document)}

    def block(name, node=None):
        text = blocks[name]
        if node:
            text = re.sub(r"^NAME=\S+ ADDRESS=\S+$", f"NAME={node.name} ADDRESS={node.address}", text, flags=re.M)
            text = re.sub(r"^ADDRESS=\S+$", f"ADDRESS={node.address}", text, flags=re.M)
        return text

    return block


@pytest.fixture(scope="module")
def shell(recipe):
    """Return a function: run blocks in one shell on a node, after the block that tells etcdctl who it is."""

    def run(node, *texts, plain=False, timeout=120):
        head = [] if plain else [recipe("etcdctl")]
        return node.exec(["bash", "-euo", "pipefail", "-c", "\n".join([*head, *texts])], timeout=timeout).stdout

    return run


def controllers(cluster, *names):
    return {node.name: node.address if node.name in names else None for node in cluster.nodes}


def declare(cluster, *names, **etcd):
    settings = {"quota-backend-bytes": QUOTA_BYTES, **etcd}
    declared = {"controllers": controllers(cluster, *names), "etcd": {"settings": settings}}
    cluster.pillar(declared | SHORT_REHEARSAL | NO_SHUTDOWN_DELAY)


def on_master(cluster, text):
    done = cluster.lab.master.exec(["bash", "-euo", "pipefail", "-c", text], check=False, timeout=COMMAND_TIMEOUT_S)
    assert done.returncode == 0, done.stdout[-4000:] + done.stderr[-1000:]
    return done.stdout


def rolled_out(cluster, *words):
    done = cluster.lab.salt_run("k8s_rollout.deploy", *words, check=False, timeout=COMMAND_TIMEOUT_S)
    return done.returncode == 0, done.stdout


def member_ids(node, shell):
    said = json.loads(shell(node, "etcdctl member list --write-out=json").splitlines()[-1])
    return {one.get("name", ""): format(one["ID"], "x") for one in said["members"]}


def started(node, component="etcd"):
    return node.exec(["systemctl", "show", "--value", "-p", "ExecMainStartTimestampMonotonic", component]).stdout.strip()


def mark(cluster):
    return json.loads((cluster.lab.master.root / "srv/kubernetes_controller/pki/cluster.json").read_text())


def namespaces(cluster):
    return cluster.kubectl("get", "namespaces", "-o", "name").stdout


def test_the_first_rollout_founds_the_cluster_and_all_know_it_then(bare_shared):
    first = bare_shared.nodes[0]
    declare(bare_shared, first.name)
    ok, said = rolled_out(bare_shared)
    assert ok, said[-3000:]
    bare_shared.kubectl("create", "namespace", "precious")
    known = mark(bare_shared)
    assert known["state"] == "founded"
    assert list(known["members"]) == [first.name]
    uid = bare_shared.kubectl("get", "namespace", "kube-system", "-o", "jsonpath={.metadata.uid}").stdout
    assert known["kube_system"] == uid
    assert not (first.root / "run/kubernetes-controller-first-start.env").exists()


def test_one_controller_becomes_three_by_one_rollout(bare_shared, shell):
    """It was a split brain once: one API server answering from either cluster."""
    first, *others = bare_shared.nodes
    declare(bare_shared, *(node.name for node in bare_shared.nodes))
    before = started(first)
    ok, said = rolled_out(bare_shared, "test=True")
    assert ok, said[-3000:]
    assert all(f"{node.name} has to join (it is declared)" in said for node in others), said
    assert list(member_ids(first, shell)) == [first.name]
    ok, said = rolled_out(bare_shared)
    assert ok, said[-3000:]
    assert started(first) == before, "a change of controllers restarted a member"
    assert "precious" in namespaces(bare_shared)
    assert sorted(mark(bare_shared)["members"]) == [node.name for node in bare_shared.nodes]
    assert bare_shared.health()[0] == 0, "all have a vote"
    assert all(busy.refuses_privileged_pods(bare_shared, node) for node in others)


def test_a_member_that_the_cluster_never_had_is_refused_and_stays(bare_shared, shell):
    """It would count for the quorum, and nobody knows whose it is."""
    first = bare_shared.nodes[0]
    shell(first, "etcdctl member add somebody --learner --peer-urls=https://10.8.0.199:2380")
    status, table = bare_shared.health(first.name, tries=1)
    assert status != 0
    assert "is not in kubernetes_controller:controllers and never was" in str(table)
    (stranger,) = [member for name, member in member_ids(first, shell).items() if not name]
    shell(first, f"etcdctl member remove {stranger}")


def test_an_empty_machine_takes_the_place_of_the_member_that_it_had(bare_shared, shell):
    first, node, _ = bare_shared.nodes
    former = member_ids(first, shell)[node.name]
    bare_shared.lab.reset([node.name])
    others = {place: started for place, started in bare_shared.processes().items() if place[0] != node.name}
    ok, said = rolled_out(bare_shared)
    assert ok, said[-3000:]
    assert f"member {former} of {node.name} has to leave (its data are lost)" in said
    after = bare_shared.processes()
    assert {place: after[place] for place in others} == others, "a replacement restarted something on another controller"
    assert bare_shared.health()[0] == 0
    assert member_ids(first, shell)[node.name] != former


def test_a_data_directory_that_is_gone_is_no_reason_to_start_without_data(bare_shared, recipe):
    """As with a mount that is missing: the process is started again by the next run, by systemd or by hand."""
    node = bare_shared.nodes[1]
    node.exec(["bash", "-c", "systemctl stop etcd && mv /var/lib/etcd/member /var/lib/etcd-member.away"])
    answer = bare_shared.apply(sls="kubernetes_controller.etcd", target=node.name)[node.name]
    assert not answer.ok
    assert "If the directory is a mount that is missing, mount it." in answer.comments
    node.exec(["systemctl", "start", "--no-block", "etcd"])
    asked = ["systemctl", "show", "--value", "-p", "NRestarts", "etcd"]
    bare_shared.wait_for("etcd to give up", lambda: node.exec(asked).stdout.strip() != "0")
    assert not (node.root / "var/lib/etcd/member/wal").exists(), "a member without data founded a cluster"
    node.exec(
        ["bash", "-c", "systemctl stop etcd; rm -rf /var/lib/etcd/member; mv /var/lib/etcd-member.away /var/lib/etcd/member"]
    )
    answer = bare_shared.apply(sls="kubernetes_controller.etcd", target=node.name)[node.name]
    assert answer.ok, answer.failures
    node.exec(["bash", "-c", "systemctl stop etcd; rm -rf /var/lib/etcd/member"])
    on_master(bare_shared, recipe("replace: master"))
    assert bare_shared.health()[0] == 0


def test_bare_controllers_do_not_bootstrap_while_the_one_with_data_is_off(bare_shared, recipe, shell):
    """The worst of all: 34 states succeeded, and what they had founded was an empty cluster with the ids of the old one."""
    survivor, *lost = bare_shared.nodes
    names = ",".join(node.name for node in lost)
    bare_shared.kubectl("create", "namespace", "victim")
    ask = f"ETCDCTL_ENDPOINTS=https://{survivor.address}:2379 etcdctl get --keys-only --consistency=s /registry/namespaces/victim"
    bare_shared.wait_for("the survivor to have it, too", lambda: "victim" in shell(survivor, ask))
    survivor.kill()
    bare_shared.lab.reset([node.name for node in lost])
    answers = {name: answer for node in lost for name, answer in bare_shared.apply(target=node.name).items()}
    for node in lost:
        assert not answers[node.name].ok, names
        assert f"{node.name} has no data in /var/lib/etcd, but this cluster exists" in answers[node.name].comments
        assert not (node.root / "var/lib/etcd/member").exists()
    everything = {"kubernetes_controller": {"rollout": {"ignore": EVERYTHING}}}
    answer = bare_shared.apply(f"pillar={json.dumps(everything)}", target=lost[0].name)[lost[0].name]
    assert "An empty cluster never replaces one that exists." in answer.comments

    bare_shared.lab.boot()
    ok, said = rolled_out(bare_shared)
    assert not ok
    assert "controller-2 has no data in /var/lib/etcd, but this cluster exists" in said

    for node in lost:
        on_master(bare_shared, f"salt {node.name} state.apply kubernetes_controller.binaries")
    shell(survivor, recipe("restore: every controller, stop"), plain=True)
    shell(survivor, recipe("restore: the survivor"), plain=True)
    copy = (survivor.root / "root/etcd.db").read_bytes()
    for node in lost:
        (node.root / "root/etcd.db").write_bytes(copy)
    for node in bare_shared.nodes:
        shell(node, recipe("restore: every controller, stop"), recipe("restore: every controller, restore", node), plain=True)
    ok, said = rolled_out(bare_shared)
    assert ok, said[-3000:]
    assert "namespace/victim" in namespaces(bare_shared) and "namespace/precious" in namespaces(bare_shared)
    assert bare_shared.health()[0] == 0


def fill(cluster, shell, key):
    """Write until etcd takes no more; ``key`` may have $number in it."""
    node = cluster.nodes[0]
    one = f"head -c 1000000 /dev/urandom | base64 | etcdctl put {key} >/dev/null 2>&1"
    full = "etcdctl alarm list | grep -c NOSPACE"  # a write also fails while etcd elects a leader
    shell(node, f"for number in $(seq 100); do {one} || ! {full} >/dev/null || break; done; {full}")
    status, table = cluster.health(node.name, tries=1)
    assert status != 0
    assert "etcd is full and accepts no writes (NOSPACE). `salt-run k8s_rollout.defragment`" in table[node.name]["etcd"]
    assert cluster.kubectl("create", "configmap", "refused", check=False).returncode


def takes_writes(cluster, name):
    cluster.kubectl("create", "configmap", name)
    status, table = cluster.health()
    assert status == 0, table


def test_a_full_etcd_gets_room_by_one_command(bare_shared, recipe, shell):
    """Former versions of one key: API servers would give them up, but cannot while etcd is full."""
    fill(bare_shared, shell, "/filler")
    before = bare_shared.processes()
    on_master(bare_shared, recipe("full: master"))
    takes_writes(bare_shared, "after-defragmentation")
    assert not [place for place in bare_shared.renewed(before) if place[1] in ("etcd", "kube-apiserver")]
    again = on_master(bare_shared, recipe("full: master"))
    assert "no member needs it" in again


def test_a_greater_quota_reaches_a_full_etcd_by_a_rollout(bare_shared, recipe, shell):
    names = [node.name for node in bare_shared.nodes]
    fill(bare_shared, shell, "/filler/$number")
    ok, said = rolled_out(bare_shared)
    assert not ok and "etcd is full and accepts no writes (NOSPACE)" in said, said[-3000:]
    declare(bare_shared, *names, **{"quota-backend-bytes": 2 * QUOTA_BYTES})
    ok, said = rolled_out(bare_shared)
    assert ok, said[-3000:]
    assert "The alarm was disarmed, and etcd accepts writes." in said
    takes_writes(bare_shared, "after-the-greater-quota")
    shell(bare_shared.nodes[0], "etcdctl del --prefix /filler", recipe("full: a controller"))
    declare(bare_shared, *names)
    assert rolled_out(bare_shared)[0]  # so that etcd has no reason to restart in the next test


def stored_on(cluster, node, shell):
    """Give a controller copies of the data and a password, and return what must be gone from its disk after its removal."""
    cluster.kubectl("create", "configmap", f"seen-by-{node.name}", f"--from-literal=value={MARKER}")
    stamp, backups = "20261217T203000Z", "/var/backups/kubernetes_controller"
    shell(
        node,
        f"mkdir -p {backups}/scheduled /var/lib/etcd.before-{stamp}",
        f"etcdctl get --keys-only /registry/configmaps/default/seen-by-{node.name}",
        f"cp -a /var/lib/etcd/member /var/lib/etcd.before-{stamp}/",
        f"cp /var/lib/etcd/member/snap/db {backups}/etcd-{stamp}-before-3.7.3.db",
        f"cp /var/lib/etcd/member/snap/db {backups}/scheduled/kubernetes-{stamp}.tar",
        f"cp -a /var/lib/kube-controller-manager /var/lib/kube-controller-manager.removed-{stamp}",
        f"echo 'secret_access_key = {PASSWORD}' >/var/lib/kubernetes/backup-rclone.conf; sync",
    )
    secrets = leaks.needles(cluster, {"etcd's data": MARKER, "password": PASSWORD})
    names = {name for names in leaks.left_on(node, secrets).values() for name in names}
    key = cluster.salt("k8s_encryption.live", target=node.name)[node.name]["providers"]["secrets"][0][1]  # an eviction changes it
    assert names >= {"etcd's data", "password", "shared/service-account.key", f"shared/{key}"}
    return secrets


def test_controller_leaves_only_by_name_and_keeps_no_secret(bare_shared, shell):
    first, _, last = bare_shared.nodes
    names = [node.name for node in bare_shared.nodes[:-1]]
    secrets = stored_on(bare_shared, last, shell)
    declare(bare_shared, *names)
    before = started(first)
    ok, said = rolled_out(bare_shared, "confirm=True")
    assert not ok and f"salt-run k8s_rollout.deploy remove={last.name}" in said, said[-3000:]
    assert last.name in member_ids(first, shell)
    plan = bare_shared.lab.salt_run("k8s_rollout.plan", f"remove={last.name}", check=False, timeout=COMMAND_TIMEOUT_S)
    assert plan.returncode == 2 and f"k8s_rollout.deploy remove={last.name}" in plan.stdout, plan.stdout[-3000:]
    assert "data stay" not in plan.stdout
    ok, said = rolled_out(bare_shared, f"remove={last.name}")
    assert ok, said[-3000:]
    assert f"of {last.name} has to leave (not declared any more)" in said
    assert started(first) == before
    assert sorted(member_ids(first, shell)) == sorted(mark(bare_shared)["members"]) == names
    assert bare_shared.health("controller-[12]")[0] == 0
    assert not [one for one in ("etcd", "kube-apiserver") if (last.root / f"etc/systemd/system/{one}.service").exists()]
    assert not last.exec(["pgrep", "-x", "etcd|kube-.*"], check=False).stdout
    assert leaks.left_on(last, secrets) == {}, said[-3000:]
    again = bare_shared.apply(sls="kubernetes_controller.clean", target=last.name)[last.name]
    assert again.ok and not again.changes, again.failures
    refused = bare_shared.apply(sls="kubernetes_controller.clean", target=first.name)[first.name]
    assert f"{first.name} is still declared, so nothing was removed" in refused.comments


def test_a_dead_controller_leaves_and_is_cleaned_when_it_is_back(bare_shared, shell):
    """From two members, one of them dead, there is no way but a restore; so there are three first."""
    first, second, last = bare_shared.nodes
    declare(bare_shared, *(node.name for node in bare_shared.nodes))
    ok, said = rolled_out(bare_shared)
    assert ok, said[-3000:]
    secrets = stored_on(bare_shared, second, shell)
    second.kill()
    declare(bare_shared, first.name, last.name)
    ok, said = rolled_out(bare_shared, f"remove={second.name}")
    assert ok, said[-3000:]
    assert f"of {second.name} has to leave (not declared any more, and does not respond)" in said
    assert f"salt {second.name} state.apply kubernetes_controller.clean" in said
    assert "the service-account key; encryption-key1" in " ".join(said.split())
    assert sorted(member_ids(first, shell)) == [first.name, last.name]
    bare_shared.lab.boot()
    answer = bare_shared.apply(sls="kubernetes_controller.clean", target=second.name)[second.name]
    assert answer.ok, answer.failures
    assert leaks.left_on(second, secrets) == {}, answer.comments


def test_three_become_one_that_did_not_lead(bare_shared, shell):
    first = bare_shared.nodes[0]
    declare(bare_shared, *(node.name for node in bare_shared.nodes))
    ok, said = rolled_out(bare_shared)
    assert ok, said[-3000:]
    other = member_ids(first, shell)[bare_shared.nodes[1].name]
    shell(first, f"etcdctl member list >/dev/null; etcdctl move-leader {other} || true")
    declare(bare_shared, first.name)
    ok, said = rolled_out(bare_shared, "remove=controller-2,controller-3")
    assert ok, said[-3000:]
    assert list(member_ids(first, shell)) == [first.name]
    assert "precious" in namespaces(bare_shared)
    assert bare_shared.health(first.name)[0] == 0


def test_keys_of_a_machine_that_has_left_are_replaced(bare_shared):
    """It is the command that a removal prints for a machine that it cannot reach."""
    key = bare_shared.lab.master.root / "srv/kubernetes_controller/pki/shared/service-account.key"
    before = key.read_text()
    on_master(bare_shared, "salt-run k8s_rollout.evict controller-3 confirm=True")
    assert key.read_text() != before and "precious" in namespaces(bare_shared)


def test_last_member_keeps_its_data_until_the_printed_command(bare_shared, shell):
    first = bare_shared.nodes[0]
    secrets = stored_on(bare_shared, first, shell)
    ending = {"kubernetes_controller": {"rollout": {"ignore": ["declared", "quorum"]}}}
    answer = bare_shared.apply(f"pillar={json.dumps(ending)}", sls="kubernetes_controller.clean", target=first.name)[first.name]
    assert answer.ok, answer.failures
    left = leaks.left_on(first, secrets)
    assert {name for names in left.values() for name in names} == {"etcd's data"}, left
    assert list((first.root / "var/lib").glob("etcd.removed-*/etcd-member/wal/*.wal"))
    on_master(bare_shared, re.search(r"delete them: (salt .*?}')", answer.comments)[1])
    assert leaks.left_on(first, secrets) == {}

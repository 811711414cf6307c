"""One controller is a control plane too, and needs nobody else."""

import json

import pytest
from kclab import binaries, master

from tests.support.nodes import new_master
from tests.support.nodes.health import services
from tests.support.prepare import OLDEST_ETCD

COMPONENTS = ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"]


@pytest.fixture
def only(bare_shared):
    """Declare one controller and no other, on etcd 3.6; return the node."""

    def declare(name):
        chosen = bare_shared.lab.node(name)
        others = {node.name: None for node in bare_shared.nodes}
        bare_shared.pillar({"controllers": {**others, name: chosen.address}, "etcd": {"release": OLDEST_ETCD}})
        return chosen

    return declare


def assert_healthy_alone(cluster, node):
    status, table = cluster.health(node.name)
    assert status == 0, table
    assert services(table[node.name]) == COMPONENTS
    assert cluster.get(node, "/readyz") == (200, "ok")
    status = cluster.salt("k8s_etcd.members", target=node.name)[node.name]
    assert [one["peer_urls"] for one in status["members"]] == [[f"https://{node.address}:2380"]]
    assert status["faults"] == []


def main_pid(node, unit):
    return node.exec(["systemctl", "show", "--value", "-p", "MainPID", unit]).stdout.strip()


def assert_never_touched(node):
    for path in ("opt/kubernetes", "opt/etcd", "var/lib/kubernetes", "var/cache/salt/minion/extmods/modules/k8s_config.py"):
        assert not (node.root / path).exists(), f"{node.name}: {path}"


def test_one_state_apply_makes_an_unsynced_minion_a_controller_on_etcd_3_6(bare_shared, only):
    binaries.ensure(etcd=[OLDEST_ETCD])
    node = only("controller-2")
    bare_shared.make_pki()  # which brings the modules to it
    node.exec(["rm", "-r", "/var/cache/salt/minion/extmods"])
    assert_never_touched(node)
    answer = bare_shared.apply(target=node.name)[node.name]
    assert answer.ok, answer.failures
    assert_healthy_alone(bare_shared, node)
    binary = f"/opt/etcd/{OLDEST_ETCD}/bin/etcd"
    assert f"etcd Version: {OLDEST_ETCD}" in node.exec([binary, "--version"]).stdout
    assert node.exec(["pgrep", "-f", f"^{binary} "]).stdout.split() == [main_pid(node, "etcd")]
    again = bare_shared.apply(target=node.name)[node.name]
    assert again.ok and not again.changes, again.failures
    assert bare_shared.orchestrate().returncode == 0
    bare_shared.kubectl("create", "configmap", "alone")
    for other in bare_shared.nodes[::2]:
        assert_never_touched(other)


def test_without_salt_a_component_goes_back_to_its_good_generation_as_the_docs_say(bare_shared, only, code_blocks):
    blocks = {words.partition(" ")[2]: text for words, text in code_blocks("docs/runbook-by-hand.md")}
    node, home = only("controller-2"), "/var/lib/kubernetes"
    broken = "cp -a good/. generations/broken/ && sed -i 's/--etcd-servers=/--no-such-flag=/' generations/broken/start"
    live = "ln -sfn generations/broken live && systemctl restart --no-block kube-apiserver && systemctl stop salt-minion"
    node.exec(["bash", "-ec", f"cd {home} && mkdir generations/broken && {broken} && {live}"])
    bare_shared.wait_for("it to fail", lambda: bare_shared.get(node, "/readyz")[0] != 200)
    node.exec(["bash", "-euo", "pipefail", "-c", blocks["back: a controller"]])
    bare_shared.wait_for("it to serve", lambda: bare_shared.get(node, "/readyz") == (200, "ok"))
    node.exec(["systemctl", "start", "salt-minion"])
    master.wait_for_minions(bare_shared.lab.master, [node], 60)
    answer = bare_shared.apply(target=node.name)[node.name]
    assert answer.ok and not answer.changes, answer.failures
    assert_healthy_alone(bare_shared, node)


def test_a_node_that_is_not_declared_is_told_so(bare_shared, only):
    only("controller-2")
    answer = bare_shared.apply(target="controller-3")["controller-3"]
    assert not answer.ok
    assert "kubernetes_controller:controllers: minion controller-3 is not in it (it has controller-2)" in answer.comments
    assert not (bare_shared.lab.node("controller-3").root / "opt/kubernetes").exists()


def test_one_machine_without_a_master_becomes_a_control_plane_as_the_docs_say(bare_shared, code_blocks):
    node = bare_shared.nodes[-1]  # which has nothing yet
    new_master.clone(bare_shared.lab, node.root / new_master.CLONE.lstrip("/"))
    differs = {**new_master.OFFLINE, "controller-1": node.name, "10.8.0.101": node.address}
    steps = [(words, text) for words, text in code_blocks("docs/masterless.md") if "file=" in words or "masterless" in words]
    answers = []
    for words, written in steps:
        text = written
        for said, done in differs.items():
            text = text.replace(said, done)
        if "file=" in words:
            node.write(words.partition("file=")[2], text)
        else:
            answers.append(new_master.run(node, text))
    _, ready, _ = answers
    assert ready.endswith("ok")  # what kubectl said

    def apply():
        done = node.exec(["salt-call", "--local", "--out=json", "state.apply", "kubernetes_controller"], check=False)
        return done.returncode, [*json.loads(done.stdout)["local"].values()]

    status, states = apply()
    assert status == 0
    assert [state["changes"] for state in states if state["changes"]] == []
    pillar = node.root / "srv/pillar/kubernetes_controller.sls"
    pillar.write_text(f"{pillar.read_text()}  apiserver: {{settings: {{aduit-log-maxage: 40}}}}\n")
    status, states = apply()
    assert status == 1
    assert "has no such flag (nearest: audit-log-maxage)" in "".join(str(state["comment"]) for state in states)
    assert bare_shared.get(node, "/readyz") == (200, "ok")

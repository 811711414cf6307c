"""
The runbook on a real cluster: the first command of an entry, as it is written there, leads out of the fault.

tests/README.md names the tests of all other entries.
"""

import json
import re

import pytest

from tests.support import ROOT
from tests.support.nodes import new_master
from tests.support.nodes.advice import problem
from tests.support.nodes.faults import inject

PAGES = (
    "docs/runbook-controllers.md",
    "docs/runbook-etcd.md",
    "docs/runbook-api.md",
    "docs/runbook-salt.md",
    "docs/runbook-by-hand.md",
)
ADMINS = "kubernetes-controller:admins"
HEAD = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "large-", "labels": {"large": ""}}}
LARGE = json.dumps({**HEAD, "data": {"x": "x" * 900_000}})


@pytest.fixture(scope="module")
def entries():
    """The first block of commands of each section, by its title."""
    sections = [text.partition("\n") for page in PAGES for text in re.split(r"^## ", (ROOT / page).read_text(), flags=re.M)[1:]]
    blocks = {title: re.search(r"^```bash[^\n]*\n(.*?)^```$", text, re.M | re.S) for title, _, text in sections}
    return {title: block[1] for title, block in blocks.items() if block}


@pytest.fixture
def serves(cluster):
    """Afterwards all components serve, in the processes of before if nobody stopped them."""
    cluster.wait_for("endpoints and leaders", cluster.settled)
    before, stopped = cluster.processes(), []
    yield stopped
    status, table = cluster.health()
    assert status == 0, table
    assert cluster.renewed(before) <= set(stopped)


def first(entries, title):
    return entries[title].splitlines()[0]


def test_components_that_were_stopped_are_started_again(cluster, entries, serves):
    """First one API server, then all of them, then every component of every controller."""
    second, components = cluster.nodes[1], list(cluster.homes)
    second.exec(["systemctl", "stop", "kube-apiserver"])
    status, table = cluster.health(second.name, tries=1)
    assert (status, table[second.name]["kube-apiserver"].startswith("NOT OK  no process")) == (1, True), table
    assert problem(cluster, "Stopped")["next"] == first(entries, "A component is down")

    new_master.run(cluster.lab.master, entries["etcd members are inconsistent"])
    assert cluster.kubectl("get", "namespaces", check=False).returncode
    for node in cluster.nodes:
        node.exec(["systemctl", "kill", "--signal=KILL", *components], check=False)
        node.exec(["systemctl", "stop", *components])
        serves += [(node.name, component) for component in components]
    assert "succeeded" in new_master.run(cluster.lab.master, entries["A component is down"])


def test_a_full_disk_gets_room_and_etcd_comes_back_by_itself(cluster, code_blocks, serves):
    """The audit logs fill the disk that etcd's data are on, too."""
    blocks = {words.partition(" ")[2]: text for words, text in code_blocks("docs/runbook-controllers.md")}
    node, data, logs = cluster.lab.node("controller-2"), "/var/lib/etcd", "/var/log/kubernetes/kube-apiserver"
    serves.append((node.name, "etcd"))

    def restarts():
        return int(node.exec(["systemctl", "show", "--value", "-p", "NRestarts", "etcd"]).stdout)

    node.exec(["systemctl", "stop", "etcd"])
    with inject.small_disk(node, data, logs, mib=1000, files=4000, keep=data):
        node.exec(["systemctl", "start", "etcd"])
        free = f"$(($(df --output=avail --block-size=1M {logs} | tail -n 1) - 8))M"
        node.exec(["bash", "-c", f"cd {logs}; fallocate -l {free} audit-1.log; cat /dev/zero >audit-2.log; exit 0"])
        cluster.wait_for("the end of etcd", lambda: restarts() or not cluster.kubectl("create", "-f", "-", input=LARGE))
        status, table = cluster.health(node.name, tries=1)
        assert status == 1
        # Its log is quoted only while it is down, and systemd may just have started it again.
        assert "#a-disk-is-full" in table[node.name]["etcd"]
        assert f"{data}: 0 MiB free" in table[node.name]["disk"].replace(f", {logs}", "")
        assert "100%" in new_master.run(cluster.lab.master, blocks["room: look"])
        new_master.run(cluster.lab.master, blocks["room: make"])
        status, table = cluster.health(node.name)
        assert status == 0, table
        node.exec(["systemctl", "stop", "etcd"])
    node.exec(["systemctl", "start", "etcd"])
    cluster.kubectl("delete", "configmap", "-l", "large")


def test_an_operator_whom_rbac_does_not_know_gets_his_rights_back(cluster, entries, serves):
    cluster.kubectl("delete", "clusterrolebinding", ADMINS)
    cluster.wait_for("the loss of all rights", lambda: "forbidden" in cluster.kubectl("get", "nodes", check=False).stderr)
    path = cluster.lab.salt_run("--out=txt", "k8s_rollout.emergency_kubeconfig").stdout.strip()
    emergency = cluster.lab.master.root / path.lstrip("/")
    try:
        assert "kube-system" in cluster.kubectl("--kubeconfig", str(emergency), "get", "namespaces").stdout
    finally:
        emergency.unlink()
    new_master.run(cluster.lab.master, first(entries, "kubectl gets Unauthorized or Forbidden"))
    cluster.wait_for("the operator's rights", lambda: cluster.kubectl("get", "nodes", check=False).returncode == 0)


def test_controller_can_be_started_and_checked_without_salt(cluster, entries, serves):
    node = cluster.nodes[0]
    node.exec(["systemctl", "stop", "kube-scheduler"])
    serves.append((node.name, "kube-scheduler"))
    new_master.run(node, entries["Start the control plane by hand"])
    said = new_master.run(node, entries["Salt is down"])
    assert said.count("Active: active (running)") == 4
    assert "readyz check passed" in said
    assert "notAfter=" in said

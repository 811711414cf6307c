"""
Two controllers on an etcd that somebody else runs: three members with TLS and a CA that the formula never sees the key of.

The encryption key is rotated there. Then the data move to members that the formula manages, by the commands of the docs.
The tests continue from each other.
"""

import base64
import concurrent.futures
import json
import re

import pytest

from tests.support.nodes import leaks, new_master
from tests.support.nodes.health import services
from tests.support.nodes.stored import confirmed, runner
from tests.support.nodes.variants import NO_SHUTDOWN_DELAY, SHORT_REHEARSAL, UNREHEARSED, variant

UNIT, PORT = "somebody-elses-etcd", 12379
BROUGHT, LIVE = "/srv/kubernetes_controller/pki/brought", "/var/lib/kubernetes/live"
OWN = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"]
SECRETS = ("first", "second")
ROTATE = "k8s_rollout.rotate_encryption"
NEW_KEY = {
    "encryption": [{"resources": ["secrets"], "providers": [{"secretbox": {"keys": ["encryption-key2"]}}, {"identity": {}}]}]
}


@pytest.fixture(scope="module")
def authority(new_authority):
    return new_authority("somebody-else")


@pytest.fixture(scope="module")
def servers(bare_shared, external_etcd, authority):
    certificates = {}
    for node in bare_shared.nodes:
        pair = authority.issue("member", ["serverAuth", "clientAuth"], [node.address])
        pem = {"ca": authority.crt, "server": pair.crt, "server_key": pair.key, "peer": pair.crt, "peer_key": pair.key}
        certificates[node.name] = pem
    return external_etcd(bare_shared, PORT, certificates)


@pytest.fixture(scope="module")
def cluster(bare_shared, servers):
    external = {"etcd": {"managed": False, "servers": servers}}
    return variant(bare_shared, external, SHORT_REHEARSAL, NO_SHUTDOWN_DELAY, controllers=2)


def stored_keys(cluster, server):
    """Return the name of the key that each Secret is encrypted with, as etcd itself has it."""
    files = [f"--cacert={LIVE}/etcd-ca.crt", f"--cert={LIVE}/etcd-client.crt", f"--key={LIVE}/etcd-client.key"]
    command = ["/opt/somebody-elses/etcdctl", f"--endpoints={server}", *files, "get", "--prefix", "/registry/secrets/"]
    items = json.loads(cluster.nodes[0].exec([*command, "--write-out=json"]).stdout)["kvs"]
    return [re.match(rb"k8s:enc:secretbox:v1:([\w-]+):", base64.b64decode(item["value"]))[1].decode() for item in items]


def assert_readable(cluster):
    for node in cluster.nodes:
        words = [f"--server=https://{node.address}:6443", "get", "secrets", *SECRETS, "-o", "jsonpath={.items[*].data.word}"]
        assert cluster.kubectl(*words).stdout.split() == ["c2VzYW1l"] * len(SECRETS)


def test_control_plane_runs_on_external_etcd(cluster, servers, authority):
    refusal, name = cluster.steps(), "apiserver-etcd-client.crt"
    assert not refusal.ok
    assert (
        f"{name} is missing, and the pillar says that you supply it. Put it at {BROUGHT}/controller-1/{name} or {BROUGHT}/{name}."
        in refusal.comments
    )

    client = authority.issue("kube-apiserver")
    cluster.brought({"etcd-ca.crt": authority.crt, name: client.crt, "apiserver-etcd-client.key": client.key})
    runner(cluster, "k8s_rollout.deploy")
    status, table = cluster.health()
    assert status == 0, table
    for node in cluster.nodes:
        assert services(table[node.name]) == [*OWN, *(f"etcd {server}" for server in servers)]
        assert not (node.root / "etc/systemd/system/etcd.service").exists()
        assert not (node.root / "var/lib/kubernetes-etcd").exists()
        assert node.exec(["pgrep", "-x", "etcd"]).stdout == node.exec(["systemctl", "show", "-P", "MainPID", UNIT]).stdout
    assert not list((cluster.lab.master.root / "srv/kubernetes_controller/pki/authorities").glob("etcd-ca*"))
    for secret in SECRETS:
        cluster.kubectl("create", "secret", "generic", secret, "--from-literal=word=sesame")
    assert stored_keys(cluster, servers[0]) == ["encryption-key1"] * len(SECRETS)


def rotate_with_a_minion_killed(cluster):
    """Kill the second controller's minion as soon as the first API server has the new key."""
    first, second = cluster.nodes
    live = first.root / LIVE[1:]
    before = live.readlink()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        rotation = pool.submit(cluster.orchestrate, sls=[ROTATE])
        cluster.wait_for("the first API server", lambda: live.readlink() != before or rotation.done())
        second.exec(["systemctl", "kill", "--signal=KILL", "salt-minion"])
        second.exec(["systemctl", "stop", "salt-minion"])
    second.exec(["systemctl", "start", "salt-minion"])
    new_master.wait_for_minions(cluster.lab)
    return rotation.result()


def test_interrupted_rotation_of_the_encryption_key_is_finished(cluster, servers):
    with leaks.watched(cluster) as watch:
        cluster.pillar(NEW_KEY)
        refusal = watch.said(cluster.orchestrate(sls=["k8s_rollout.deploy"]))
        assert refusal.returncode == 1
        assert "encryption-key1 of the live configuration is not declared any more" in " ".join(refusal.stdout.split())

        interrupted = watch.said(rotate_with_a_minion_killed(cluster))
        assert (interrupted.returncode, "controller-2" in interrupted.stdout) == (1, True)
        # The rehearsal has an etcd of the formula's own binaries.
        assert interrupted.stdout.count("kube-apiserver passed on a copy of the data") == len(cluster.nodes)
        assert not [node for node in cluster.nodes if (node.root / "run/kubernetes-rehearsal").exists()]
        assert stored_keys(cluster, servers[0]) == ["encryption-key1"] * len(SECRETS)
        assert_readable(cluster)

        cluster.pillar(NEW_KEY | UNREHEARSED)
        output = watch.said(runner(cluster, ROTATE))
    assert re.search(r"^The rotation succeeded after ", output, re.M)
    leaks.nowhere(cluster, watch)
    assert stored_keys(cluster, servers[0]) == ["encryption-key2"] * len(SECRETS)
    assert_readable(cluster)
    providers = [response["providers"] for response in cluster.salt("k8s_encryption.live").values()]
    assert providers == [{"secrets": [["secretbox", "encryption-key2"], ["identity", ""]]}] * len(cluster.nodes)


def test_finished_rotation_leaves_nothing_to_do(cluster):
    before = cluster.processes()
    states = cluster.steps(sls=["state.orchestrate", "kubernetes_controller.orchestrate.rotate_encryption"])
    assert (states.ok, states.changes) == (True, {})
    for states in cluster.apply().values():
        assert (states.failures, states.changes) == ([], {})
    assert not cluster.renewed(before)


def test_health_names_a_member_that_is_down(cluster, servers):
    cluster.lab.nodes[2].exec(["systemctl", "stop", UNIT])
    status, table = cluster.health(tries=1)
    assert (status, len(table)) == (1, len(cluster.nodes))
    for lines in table.values():
        assert [name for name, line in lines.items() if not line.startswith("ok")] == [f"etcd {servers[2]}"], lines
    assert_readable(cluster)


def test_data_move_to_managed_members(cluster, code_blocks):
    blocks = {words: text for words, text in code_blocks("docs/external-etcd.md") if "external:" in words}
    first, master = cluster.nodes[0], cluster.lab.master
    for node in cluster.nodes:
        node.exec(["bash", "-ec", blocks["bash external: every controller, stop"]])
    first.exec(["bash", "-ec", blocks["bash external: one controller, snapshot"]])
    (master.root / "root/etcd.db").write_bytes((first.root / "root/etcd.db").read_bytes())
    master.exec(["bash", "-ec", "cd /root\n" + blocks["bash external: master, file"]])
    for node in cluster.lab.nodes:
        node.exec(["systemctl", "stop", UNIT], check=False)
    cluster.pillar(NEW_KEY | {"etcd": {"managed": True, "servers": []}})
    _, function, path = blocks["bash external: master"].split()
    assert function == "k8s_rollout.restore"
    runner(cluster, *confirmed(cluster, path))
    assert_readable(cluster)
    status, table = cluster.health()
    assert status == 0, table
    assert all("etcd" in lines for lines in table.values())

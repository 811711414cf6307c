"""Leaf certificates: all of them are renewed when asked, and told of. test_bare_schedule has the timer."""

import json

import pytest

from tests.support.nodes import advice, new_master
from tests.support.nodes.variants import UNREHEARSED, variant

KEYS = ["var/lib/kubernetes/live/tls.key", "var/lib/kubernetes/live/etcd-client.key", "var/lib/kubernetes-etcd/live/server.key"]
PORTS = {"etcd": 2379, "kube-apiserver": 6443, "kube-controller-manager": 10257, "kube-scheduler": 10259}


@pytest.fixture(scope="module")
def cluster(disposable_shared):
    """Its salt-master caches pillars, and has everybody's. Renewed certificates have to get past that cache."""
    cluster = variant(disposable_shared, UNREHEARSED)
    cluster.lab.master.write("/etc/salt/master.d/zz_pillar_cache.conf", "pillar_cache: True\n")
    cluster.lab.master.exec(["systemctl", "restart", "salt-master"])
    new_master.wait_for_minions(cluster.lab)
    assert cluster.orchestrate(sls=["k8s_rollout.deploy"]).returncode == 0
    return cluster


def test_all_certificates_are_renewed_when_asked_and_the_record_has_them(cluster):
    keys = [(node, component) for node in cluster.nodes for component in PORTS]
    old = {(node.name, component): cluster.serial(node, PORTS[component]) for node, component in keys}
    key_paths = [node.root / path for node in cluster.nodes for path in KEYS]
    old_keys = [path.read_text() for path in key_paths]
    done = cluster.orchestrate("force=True", sls=["k8s_rollout.renew"])
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-2000:]
    rows = json.loads((cluster.lab.master.root / "var/log/kubernetes_controller/last.json").read_text())["rows"]
    assert [row["result"] for row in rows].count("new serving") == 12
    for node, component in keys:
        assert cluster.serial(node, PORTS[component]) != old[node.name, component], f"{component} of {node.name}"
    for path, key in zip(key_paths, old_keys, strict=True):
        assert path.read_text() != key, path
    # A leader that was restarted last has a lease that ends 15 s after that, until another one takes it.
    cluster.wait_for("a healthy table", lambda: cluster.health()[0] == 0)

    said = cluster.lab.salt_run("--out=json", "k8s_rollout.deploy")
    record = json.loads(said.stdout[said.stdout.index("{") :])
    assert record["rows"] == []
    assert set(record["certificates"]) == {"master", *(node.name for node in cluster.nodes)}
    for node in cluster.nodes:
        found = cluster.salt("k8s_certificate.expiry", target=node.name)[node.name]
        assert record["certificates"][node.name] == found
        assert {name: "tls.crt" in files or "server.crt" in files for name, files in found.items()} == dict.fromkeys(PORTS, True)
    assert {"kubernetes-ca.crt", "etcd-ca.crt"} <= set(record["certificates"]["master"]["authorities"])
    assert "The certificate " not in said.stderr  # none expires soon


def test_renewal_keeps_the_files_that_were_edited_on_a_controller(cluster):
    node, start, unit = cluster.nodes[0], "/var/lib/kubernetes/live/start", "/etc/systemd/system/kube-scheduler.service"
    node.exec(["sed", "-i", r"s/^  --secure-port=/  --max-requests-inflight=444 \\\n&/", start])
    node.exec(["sed", "-i", r"s/^\[Service]/&\nNice=1/", unit])
    node.exec(["systemctl", "daemon-reload"])
    old = {component: cluster.serial(node, port) for component, port in PORTS.items()}

    def edits():
        return node.exec(["grep", "-l", "-e", "inflight=444", "-e", "Nice=1", start, unit], check=False).stdout.split()

    assert f"{node.name}: {start}, {unit} were edited on the machine" in "".join(advice.status(cluster)["status"]["notes"])
    for arguments in ([], ["force=True"]):
        process = cluster.orchestrate(*arguments, sls=["k8s_rollout.renew"])
        assert (process.returncode, edits()) == (0, [start, unit])
        assert f"{start} was edited on the machine" in " ".join((process.stdout + process.stderr).split())
    assert [component for component, port in PORTS.items() if cluster.serial(node, port) == old[component]] == []
    assert (cluster.orchestrate(sls=["k8s_rollout.deploy"]).returncode, edits()) == (0, [])
    assert "edited" not in "".join(advice.status(cluster)["status"]["notes"])


def test_no_run_goes_on_from_a_cached_pillar_of_the_master(cluster):
    cluster.orchestrate("test=True")
    cluster.pillar({"scheduler": {"settings": {"v": 3}}})
    # A plain orchestration may get the master's own pillar from the cache, and says so. The runner bypasses the cache.
    done = cluster.orchestrate("test=True")
    assert done.returncode == 1
    assert "this salt-master caches pillars (pillar_cache: True)" in done.stdout
    cluster.pillar({"scheduler": {"settings": {"v": 4}}})
    assert "3 components would change." in cluster.orchestrate("test=True", sls=["k8s_rollout.deploy"]).stdout

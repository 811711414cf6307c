"""Nothing goes on from a pillar that is wrong somewhere, from a minion that is silent, or from what did not arrive."""

import json

import pytest

NODES = ["controller-1", "controller-2", "controller-3"]
PKI = "/srv/kubernetes_controller/pki"
CACHE = "/etc/salt/master.d/zz_pillar_cache.conf"
COMPONENTS = ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"]
SWAPPED = {"controller-1": "10.8.0.102", "controller-2": "10.8.0.101"}


@pytest.fixture
def deploy(cluster):
    """A function that runs a rollout on the master; it returns the finished process."""
    yield lambda *words, what="deploy": cluster.orchestrate(*words, sls=[f"k8s_rollout.{what}"])
    cluster.pillar(None)


def files(cluster):
    """Return all files of the master's directory of certificates with their checksums, owners and modes, as text."""
    script = f"cd {PKI} && find . -printf '%p %u %m %l\\n' | sort && find . -type f -print0 | sort -z | xargs -0 sha256sum"
    return cluster.lab.master.exec(["bash", "-c", script]).stdout


def last(cluster):
    return json.loads(cluster.lab.master.exec(["cat", "/var/log/kubernetes_controller/last.json"]).stdout)


def refused(cluster, deploy, controllers, sentence):
    """A test run and a real one both end in this sentence, and the master's files are as before."""
    kept = files(cluster)
    cluster.pillar({"controllers": controllers})
    for words in (["test=True"], []):
        done = deploy(*words)
        assert done.returncode == 1, done.stdout
        assert sentence in done.stdout
        assert "Nothing was changed on the master or on a node." in done.stdout
        assert files(cluster) == kept
    cluster.pillar(None)


def test_a_mistyped_minion_id_changes_nothing_and_the_corrected_pillar_neither(cluster, deploy):
    before, kept = cluster.processes(), files(cluster)
    said = "controler-3: the minion did not answer: this master has no key of that id (nearest: controller-3)"
    refused(cluster, deploy, {"controller-3": None, "controler-3": "10.8.0.103"}, said)
    for words in (["test=True"], []):
        done = deploy(*words)
        assert (done.returncode, last(cluster)["rows"]) == (0, []), done.stdout
    assert files(cluster) == kept
    assert not cluster.renewed(before)


def test_swapped_addresses_are_refused_before_the_masters_files_change(cluster, deploy):
    refused(cluster, deploy, SWAPPED, "controllers:controller-1: 10.8.0.102 is not an address of interface tap0 (it has ")


def test_a_test_run_shows_each_error_of_the_pillar_in_full_and_fails(cluster, deploy):
    cluster.pillar({"etcd": {"mangaed": True}, "scheduler": {"setings": {}}})
    done = deploy("test=True")
    assert done.returncode == 1
    assert "\n    kubernetes_controller:etcd:mangaed: no such key (nearest: managed).\n" in done.stdout
    assert "\n    kubernetes_controller:scheduler:setings: no such key (nearest: settings).\n" in done.stdout
    assert "If we weren't testing" not in done.stdout


def test_a_test_run_of_a_renewal_tells_what_takes_the_new_certificates(cluster, deploy):
    before = files(cluster)
    done = deploy("force=True", "test=True", what="renew")
    assert done.returncode == 0, done.stdout
    for node in NODES:
        assert f"\n{node}  kube-apiserver " in done.stdout
    assert "12 components would change." in done.stdout
    assert files(cluster) == before


def test_a_master_that_caches_pillars_delivers_what_it_renewed(cluster, deploy):
    def restarted():
        cluster.lab.master.exec(["systemctl", "restart", "salt-master"])
        up = ["--out=json", "--static", "--timeout=10", "controller-*", "test.ping"]
        cluster.wait_for("three minions", lambda: cluster.lab.salt(*up, check=False).stdout.count("true") == 3, timeout_s=120)

    cluster.pillar(None)
    cluster.lab.master.write(CACHE, "pillar_cache: True\n")
    try:
        restarted()
        assert deploy().returncode == 0  # now everybody's pillar is in the cache
        old = [cluster.serial(node, 6443) for node in cluster.nodes]
        done = deploy("force=True", what="renew")
        assert done.returncode == 0, done.stdout
        assert [row["result"] for row in last(cluster)["rows"]].count("new serving") == 12
        assert all(cluster.serial(node, 6443) != serial for node, serial in zip(cluster.nodes, old, strict=True))
        cluster.orchestrate("test=True")  # the runner bypasses the cache of the master's own pillar
        cluster.pillar({"scheduler": {"settings": {"v": 3}}})
        # A plain orchestration may get the master's own pillar from the cache: it says so, and the next run has the present one.
        done = cluster.orchestrate("test=True")
        assert done.returncode == 1
        assert "this salt-master caches pillars (pillar_cache: True)" in done.stdout
        cluster.pillar({"scheduler": {"settings": {"v": 4}}})
        assert "3 components would change." in deploy("test=True").stdout
    finally:
        (cluster.lab.master.root / CACHE.lstrip("/")).unlink()
        cluster.pillar(None)
        restarted()


@pytest.mark.parametrize("component", COMPONENTS)
def test_a_component_that_is_stopped_is_an_exit_status_of_health(cluster, component):
    node = cluster.nodes[2]
    node.exec(["systemctl", "stop", component])
    try:
        status, table = cluster.health(tries=1)
    finally:
        node.exec(["systemctl", "start", component])
        cluster.wait_for("health", lambda: cluster.health()[0] == 0, timeout_s=120)
    assert table[node.name][component].startswith("NOT OK  no process")
    assert status != 0

"""Nothing goes on from a pillar that is wrong somewhere, and a test run changes no file of the master."""

import json

import pytest

NODES = ["controller-1", "controller-2", "controller-3"]
PKI = "/srv/kubernetes_controller/pki"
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
        assert "Nothing was changed on the master or on any other machine." in done.stdout
        assert files(cluster) == kept
    cluster.pillar(None)


def test_a_mistyped_minion_id_changes_nothing_and_the_corrected_pillar_neither(cluster, deploy):
    before, kept = cluster.processes(), files(cluster)
    said = "controler-3: the minion did not respond: this master has no key of that id (nearest: controller-3)"
    refused(cluster, deploy, {"controller-3": None, "controler-3": "10.8.0.103"}, said)
    done = deploy()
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

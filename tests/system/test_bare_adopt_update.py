"""Release 1.1.0 adopts one controller of kubeadm, and the formula is updated before the adoption is finished."""

import re

import pytest

from tests.support.nodes import foreign, kubeadm, released
from tests.support.nodes.advice import follow
from tests.support.nodes.foreign import COMPONENTS
from tests.support.nodes.lived_in import DATA, PAST, assert_has, shell
from tests.support.nodes.stored import last_set
from tests.support.nodes.variants import UNREHEARSED


@pytest.fixture
def cluster(bare, tmp_path):
    with foreign.machines(bare.lab, workers=1, kubelets=True):
        yield kubeadm.build(bare, tmp_path, count=1)


def adopt(cluster):
    with released.formula(cluster.lab, "1.1.0"):
        _, pillar = cluster.generate()
        cluster.declare(UNREHEARSED)
        cluster.run("adopt", "confirm=True")
    assert cluster.adopted() == [COMPONENTS]
    cluster.kubectl("create", "configmap", "after-the-adoption")
    return pillar


def test_open_adoption_can_be_abandoned(cluster):
    adopt(cluster)
    cluster.run("deploy")
    assert cluster.adopted() == [COMPONENTS]
    cluster.run("abandon", "adoption", "confirm=True")
    assert cluster.adopted() == [[]]
    assert_has(cluster, "after-the-adoption")


def test_changelog_brings_back_the_data_that_an_adoption_left_behind(cluster):
    shell(cluster, PAST)
    cluster.cluster.wait_for("the API server", lambda: cluster.cluster.get(cluster.nodes[0], "/readyz")[0] == 200)
    cluster.kubectl("create", "configmap", "after-the-move")
    assert cluster.adopted() == [[]]
    assert adopt(cluster)["etcd"].get("data_dir") != DATA
    assert not cluster.kubectl("get", "configmap", "after-the-move", check=False)
    assert DATA in shell(cluster, "cat /var/lib/kubernetes-adoption/etcd.json")
    first = last_set(cluster.cluster)
    latest = re.search(r"Wrote (\S+)", cluster.run("backup"))[1]
    token = re.search(r"confirm=(\w+)", cluster.run("restore", first))[1]
    cluster.run("restore", first, f"confirm={token}")
    assert_has(cluster, "after-the-move")
    cluster.run("extract", latest, "namespace=default", "output=/root/later.yaml")
    assert "after-the-adoption" in follow(cluster.cluster, "grep name: /root/later.yaml; rm /root/later.yaml")
    cluster.run("adopt", "finish=True", "confirm=True")

"""A deploy on a master that was set up for a restore creates no empty cluster."""

import pytest

from tests.support.simulated.operator_machine import disruptions
from tests.support.simulated.simulation import Cluster

NAME = "kubernetes-20261217T020000Z"


@pytest.fixture
def cluster(tmp_path):
    return Cluster(tmp_path / "pki", ["c1"])


def bring(cluster, *files):
    (sets := cluster.state / "sets").mkdir(parents=True, exist_ok=True)
    for file in files:
        (sets / file).write_text("{}")
    return sets / files[0]


def test_first_deploy_is_refused_until_the_backup_is_moved(cluster):
    path = bring(cluster, f"{NAME}.tar.age")
    before = disruptions(cluster.snapshot())
    trace = cluster.run("deploy")
    assert f"Next: salt-run k8s_rollout.restore {path}" in str(trace.errors)
    assert (disruptions(cluster.snapshot()), list(cluster.directory.glob("authorities/*"))) == (before, [])
    path.unlink()
    assert cluster.run("deploy").errors == []


def test_backups_of_the_masters_other_clusters_hold_up_no_new_one(cluster):
    bring(cluster, f"{NAME}.tar.age", f"{NAME}.json")
    assert cluster.run("deploy").errors == []


def test_running_cluster_is_not_held_up(cluster):
    assert cluster.run("deploy").errors == []
    bring(cluster, f"{NAME}.tar.age")
    assert cluster.run("deploy").errors == []

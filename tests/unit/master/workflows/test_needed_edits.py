"""What the manual tells an operator to edit before a command other than a deploy takes effect, or the command says why not."""

import pytest

from k8s_core.master.engine import basis
from k8s_core.model.runs.request import Request, Workflow
from k8s_core.model.runs.result import Outcome
from tests.support.simulated import simulated_pillar
from tests.support.simulated.simulation import Cluster

NODES = ["c1", "c2", "c3"]
EXTERNAL = {"etcd": {"managed": False, "servers": ["https://10.9.0.1:2379"]}}


@pytest.fixture
def cluster(tmp_path):
    cluster = Cluster(tmp_path / "pki", NODES)
    assert cluster.run("deploy").errors == []
    return cluster


def test_restore_takes_the_move_to_a_managed_etcd_and_no_other_edit(cluster):
    cluster.declare(scheduler={"settings": {"v": 3}})
    pillar = simulated_pillar.Pillar(cluster)
    external = [{"path": ["kubernetes_controller", "etcd"], "value": EXTERNAL["etcd"]}]
    deployed = pillar.deployed(None).edited(external)
    pillar.deployed = lambda _: deployed
    config = basis.choose(Request(Workflow.RESTORE), pillar, cluster).config
    assert config["etcd"]["managed"]
    assert "v" not in config["scheduler"]["settings"]


def test_restore_takes_no_edit_of_a_managed_etcd(cluster):
    cluster.declare(etcd={"settings": {"snapshot-count": 5}})
    assert basis.choose(Request(Workflow.RESTORE), simulated_pillar.Pillar(cluster), cluster).basis.taken == []


def test_failed_command_names_the_settings_that_wait_for_a_deploy(cluster):
    cluster.declare(rollout={"rehearsal": {"timeout_s": 900}}, scheduler={"settings": {"v": 3}})
    cluster.machines["c2"].responds = False
    trace = cluster.run("defragment")
    assert trace.outcome is Outcome.FAILED
    assert "has not used the pending edits of rollout:rehearsal:timeout_s. If it needs them, deploy first" in trace.text
    assert "pending edits" not in cluster.run("deploy").text

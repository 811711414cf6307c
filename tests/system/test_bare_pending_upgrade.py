"""A repair and a restore leave an upgrade pending that is in the pillar."""

import json

import pytest
import yaml
from kclab import binaries
from kclab.master import RELEASE

from tests.support.nodes.advice import await_health, problem, repair, run, status
from tests.support.nodes.stored import confirmed, last_set, runner, unpacked
from tests.support.nodes.variants import NO_SHUTDOWN_DELAY, SHORT_REHEARSAL, variant
from tests.support.prepare import PREVIOUS_RELEASE


@pytest.fixture(scope="module")
def cluster(bare_shared):
    """Three controllers of the previous minor release, whose pillar has the next one."""
    binaries.ensure(kubernetes=[PREVIOUS_RELEASE, RELEASE])
    cluster = variant(bare_shared, {"release": PREVIOUS_RELEASE}, SHORT_REHEARSAL, NO_SHUTDOWN_DELAY)
    assert run(cluster, "deploy").returncode == 0
    cluster.pillar({"release": RELEASE})
    return cluster


def assert_upgrade_is_pending(cluster):
    await_health(cluster)
    for node in cluster.nodes:
        version = cluster.kubectl("--server", f"https://{node.address}:6443", "get", "--raw", "/version").stdout
        assert json.loads(version)["gitVersion"] == f"v{PREVIOUS_RELEASE}"
        assert not (node.root / "opt/kubernetes" / RELEASE).exists()
        assert (node.root / "opt/kubernetes" / PREVIOUS_RELEASE).exists()
    assert status(cluster)["status"]["pending"] == ["release"]


def test_repair_rebuilds_a_member_at_the_deployed_release(cluster):
    node = cluster.nodes[-1]
    node.exec(["bash", "-euc", "systemctl stop etcd; rm -r /var/lib/etcd/member; systemctl start --no-block etcd"])
    repair(cluster, problem(cluster, "MemberDamaged"))
    assert_upgrade_is_pending(cluster)


def test_restore_keeps_the_deployed_release(cluster):
    runner(cluster, "k8s_rollout.backup")
    path = last_set(cluster)
    files = unpacked(cluster, (cluster.lab.master.root / path[1:]).read_bytes())
    assert yaml.safe_load(files["pillar.sls"])["kubernetes_controller"]["release"] == PREVIOUS_RELEASE
    cluster.kubectl("create", "configmap", "after-the-backup")
    runner(cluster, *confirmed(cluster, path))
    assert_upgrade_is_pending(cluster)
    assert not cluster.kubectl("get", "configmap", "after-the-backup", "--ignore-not-found").stdout

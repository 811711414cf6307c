"""
One controller of kubeadm with a past: etcd's data have moved, a copy of its manifest is left, and others have files there.

The tests go on from each other.
"""

import json

import pytest

from tests.support.nodes import busy, kubeadm
from tests.support.nodes.foreign import COMPONENTS
from tests.support.nodes.lived_in import DATA, LOGS, MANIFESTS, PAST, assert_has, shell
from tests.support.nodes.variants import UNREHEARSED

PLACES = f"{LOGS} $(find {LOGS}/*) {DATA} {DATA}/* {DATA}/member/snap/db {MANIFESTS}/* /var/log/kubernetes /opt/etcd"


def permissions(cluster, places=PLACES):
    return shell(cluster, f"stat -c '%n %U:%G %a' {places}").splitlines()


@pytest.fixture(scope="module")
def cluster(replaceable, tmp_path_factory):
    with kubeadm.single(replaceable, tmp_path_factory.mktemp("kubeadm")) as cluster:
        shell(cluster, PAST)
        replaceable.wait_for("the API server", lambda: replaceable.get(cluster.nodes[0], "/readyz")[0] == 200)
        cluster.kubectl("create", "configmap", "after-the-move")
        assert cluster.adopted() == [[]]
        yield cluster


def test_adoption_takes_the_current_data_and_abandon_puts_all_back(cluster):
    before, logs = permissions(cluster), permissions(cluster, f"$(find {LOGS})")
    output, pillar = cluster.generate()
    assert pillar["etcd"]["data_dir"] == DATA and "etcd.bak differs from" in output
    assert "The audit log needs a directory of its own" in output and "the variable" not in output
    cluster.run("adopt", "confirm=True")
    assert cluster.adopted() == [COMPONENTS]
    assert_has(cluster, "after-the-move")
    assert permissions(cluster, f"$(find {LOGS})") == logs
    assert shell(cluster, f"stat -c %U /opt/etcd {DATA}/snapshot.db").split() == ["root", "root"]
    cluster.run("abandon", "adoption", "confirm=True")
    assert (cluster.adopted(), permissions(cluster)) == ([[]], before)
    assert_has(cluster, "after-the-move")


def test_adoption_that_harms_workloads_is_refused_or_rolled_back(cluster):
    already_rejected = busy.manifest("Job", "monitoring", "batch", {"hostNetwork": True})  # this cluster enforces baseline
    busy.create(cluster.kubectl, busy.manifest("Deployment", "monitoring", "agent"), already_rejected)
    cluster.generate()
    cluster.declare(busy.pod_security("restricted"))
    output = cluster.run("adopt", "confirm=True", status=1)
    assert "Deployment monitoring/agent" in output and "violates PodSecurity" in output and "monitoring/batch" not in output
    cluster.declare(busy.flags("apiserver", kubelet_preferred_address_types="ExternalIP"))
    output = cluster.run("adopt", "confirm=True", status=1)
    assert "no longer reaches kubelet" in output and "Rolled back to its static pod, which serves" in output
    assert cluster.adopted() == [[]]
    cluster.run("abandon", "adoption", "confirm=True")
    cluster.kubectl("delete", "namespace", "monitoring", "--wait=false")


def test_audit_logs_in_a_directory_of_their_own_are_kept(cluster):
    shell(cluster, f"mv {LOGS}/web /var/log/web")
    _, pillar = cluster.generate()
    assert pillar["apiserver"]["settings"]["audit-log-path"] == f"{LOGS}/audit.log"
    cluster.declare(UNREHEARSED)
    cluster.run("adopt", "confirm=True")
    cluster.kubectl("create", "secret", "generic", "audited")
    assert "audited" in shell(cluster, f"cat {LOGS}/audit.log")
    assert len(permissions(cluster, f"{LOGS}/audit-*")) == 20
    cluster.run("adopt", "finish=True", "confirm=True")


def test_stale_data_directory_is_refused(cluster):
    cluster.declare(UNREHEARSED, {"etcd": {"data_dir": "/var/lib/etcd"}})
    assert "the newer writes would be lost" in cluster.run("deploy", status=1)


def test_change_that_starts_etcd_on_stale_data_is_rolled_back(cluster):
    shell(cluster, "chown -R etcd:etcd /var/lib/etcd")
    cluster.declare(UNREHEARSED, {"etcd": {"unit": {"Service": {"BindPaths": f"/var/lib/etcd/member:{DATA}/member"}}}})
    output = cluster.run("deploy", status=1)
    assert "data have gone back" in output and "which serves" in output
    assert_has(cluster, "after-the-move")


def test_stale_data_pass_only_with_the_override(cluster):
    cluster.declare(UNREHEARSED)
    shell(cluster, f"systemctl stop {' '.join(COMPONENTS)}; mv {DATA}/member /root/member; mv /var/lib/etcd/member {DATA}")
    for _ in range(2):  # etcd runs on them the second time
        assert "data have gone back" in cluster.run("deploy", status=1)
    assert "data have gone back" in cluster.run("status", "timeout_s=60", status=1)
    cluster.run("deploy", f"pillar={json.dumps({'kubernetes_controller': {'rollout': {'ignore': ['identity']}}})}")
    assert "Nothing to do" in cluster.run("deploy")

"""The check of the workloads, and the renewal after its refusal, with three controllers. The tests go on from each other."""

import pytest

from tests.support.nodes import busy
from tests.support.nodes.busy import flags, once, run
from tests.support.nodes.variants import SHORT_REHEARSAL, UNENFORCED, UNREHEARSED, merge, variant


@pytest.fixture(scope="module")
def cluster(disposable_shared):
    cluster = variant(disposable_shared, SHORT_REHEARSAL, UNENFORCED)
    run(cluster, "deploy")
    agent = busy.manifest("Deployment", "monitoring", "agent", {"hostNetwork": True})
    busy.create(cluster.kubectl, busy.phantom(), agent, *busy.mixed(range(3)))
    return cluster


def test_workloads_are_counted_once(cluster):
    assert run(cluster, "rehearse", once(flags("scheduler", v=3))).endswith(" 4 workloads checked, none affected")


def test_rehearsal_lists_once_what_enforcement_would_refuse(cluster):
    assert run(cluster, "rehearse").count("- in monitoring: Deployment agent (hostNetwork)") == 1


def test_refusal_names_a_workload_once_and_all_controllers_renew(cluster):
    short = {name: {"days_valid": 20} for name in ("etcd-server", "scheduler-server")}
    cluster.pillar(merge(UNREHEARSED, {"pki": {"certificates": short}}))
    for path in [path for name in short for path in cluster.lab.master.root.glob(f"srv/*/pki/hosts/*/*/{name}.crt")]:
        path.unlink()
    run(cluster, "deploy")
    before = cluster.processes()
    cluster.pillar(busy.ENFORCED)
    assert run(cluster, "deploy", status=1).count("Deployment monitoring/agent: new pods would not be admitted") == 1
    assert cluster.renewed(before) == {(node.name, name) for node in cluster.nodes for name in ("etcd", "kube-scheduler")}
    cluster.pillar()
    assert "Nothing to do" in run(cluster, "deploy")

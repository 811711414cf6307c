"""The pod network and DNS return after a power cut of all machines, without Salt."""

import uuid

import pytest

from tests.support.nodes.cluster import Cluster
from tests.support.nodes.two_workers import WORKERS, deployed, fetches_by_name, shell


@pytest.fixture
def cluster(replaceable):
    """The lab gets machines with disks, which lose what was not flushed."""
    lab = replaceable.lab
    lab.remove_machines()
    try:
        lab.boot(disk="ext4")
        with deployed(Cluster(lab)) as cluster:
            yield cluster
    finally:
        lab.remove_machines()
        lab.boot()


def test_pods_reach_each_other_by_name_after_a_power_cut(cluster):
    lab, control = cluster.lab, f"/var/lib/unflushed-{uuid.uuid4().hex[:8]}"
    shell(cluster, "worker-1", f"echo unflushed >{control}")
    lab.master.flush()  # the test's kubeconfig is there
    lab.cut_power()
    lab.power_on(["controller-1", *WORKERS])
    assert not shell(cluster, "worker-1", f"cat {control} || true"), "The cut lost nothing, so it proves nothing."
    cluster.wait_for("the API server", lambda: not cluster.kubectl("get", "pods", check=False).returncode)
    for name in WORKERS:
        cluster.wait_for(f"the page on {name}", lambda name=name: fetches_by_name(cluster, name))
    assert not lab.master.pid

"""The formula's flanneld in a cluster that has only IPv6, between a worker and a controller with a kubelet."""

import json

import pytest
from kclab import worker

from tests.support import TIMEOUT_S
from tests.support.nodes.two_workers import problems, run, shell
from tests.support.nodes.variants import NO_SHUTDOWN_DELAY, UNREHEARSED, variant

NODES = ["controller-1", "worker-1"]
RANGES = {"pod_cidr": "fd10:200::/48", "service_cidr": "fd10:32::/112"}


@pytest.fixture(scope="module")
def cluster(bare_shared):
    lab = bare_shared.lab
    lab.boot_with_mirror(workers=1, kubelets=True)
    worker.declare(lab, ipv6=True, flannel=True, coredns=False)
    layer = {"controllers": {"controller-1": lab.node("controller-1").ipv6}, "cluster": RANGES}
    cluster = variant(bare_shared, UNREHEARSED, NO_SHUTDOWN_DELAY, layer, controllers=1)
    for node in lab.nodes[2:]:
        node.kill()
    yield cluster
    lab.pillar(None)
    lab.boot(workers=0, kubelets=False)


def test_pods_reach_each_other_through_a_tunnel_of_ipv6(cluster):
    run(cluster, "deploy")
    for name in NODES:
        overrides = json.dumps({"spec": {"nodeName": name, "terminationGracePeriodSeconds": 0}})
        cluster.kubectl("run", name, f"--image={worker.POD_IMAGE}", f"--overrides={overrides}")
    cluster.kubectl("wait", "--for=condition=Ready", "pods", "--all", f"--timeout={TIMEOUT_S}s")
    address = cluster.kubectl("get", "pod", NODES[0], "-o", "jsonpath={.status.podIP}").stdout
    assert address.startswith("fd10:200:")
    ping = ["exec", NODES[1], "--", "ping", "-c1", "-W2", "-s4000", address]
    cluster.wait_for("an answer", lambda: not cluster.kubectl(*ping, check=False).returncode)
    assert (shell(cluster, NODES[1], "cat /sys/class/net/flannel*/mtu"), problems(cluster)) == ("1430", set())

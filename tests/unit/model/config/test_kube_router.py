"""The files of a node's kube-router follow from the pillar."""

import json
import subprocess

import pytest

from k8s_core.errors import ConfigError
from k8s_core.model.config import node_schema
from k8s_core.model.config.derive import downloads, workers

NODES = {"workers": {"w1": "10.8.0.201"}, "flannel": {"managed": True}}
DUAL = {
    "cluster": {"pod_cidr": "10.200.0.0/16,fd10:200::/48", "service_cidr": "10.32.0.0/16,fd10:32::/112"},
    "workers": {"w1": {"address": ["10.8.0.201", "fd10:8::201"]}},
}


@pytest.fixture
def texts(resolve):
    def build(*layers, is_default=True):
        cfg = resolve(NODES, *layers, node=None)
        return workers.generation(cfg, workers.declared(cfg)["w1"], "1.37.2", {}, is_default)

    return build


@pytest.mark.parametrize(
    ("mode", "is_default", "enforces"),
    [("auto", True, True), ("auto", False, False), ("enforce", False, True), ("ignore", True, False)],
)
def test_node_has_all_of_kube_router_or_nothing(texts, mode, is_default, enforces):
    own = texts({"flannel": {"network_policy": mode}}, is_default=is_default)
    ipam = json.loads(own[node_schema.CNI_TEMPLATE])["plugins"][0]["ipam"]["type"]
    assert ("router" in json.dumps(own), ipam) == ((True, "kube-router-ipam") if enforces else (False, "host-local"))


def test_unit_has_the_release_and_the_ranges_of_both_families(texts):
    own = texts(DUAL, {"apiserver": {"settings": {"service-node-port-range": "20000-22000"}}})
    words = own["kube-router.service"].split()
    assert "ExecStart=/opt/kubernetes-node/kube-router/2.12.1/bin/kube-router" in words
    assert {"--hostname-override=w1", "--enable-ipv6=true", "--service-node-port-range=20000-22000"} <= {*words}
    assert "--service-cluster-ip-range=10.32.0.0/16,fd10:32::/112" in words
    assert "PROGRAMS='iptables ip6tables'" in own[node_schema.ROUTER_VARIABLES]
    assert subprocess.run(["sh", "-n"], input=own["kube-router.sh"], text=True, check=False).returncode == 0


def test_archive_is_checked_against_its_published_sums_or_its_pin(resolve):
    name, digest = "kube-router_2.12.1_linux_arm64.tar.gz", "sha256:" + "a" * 64
    rows = downloads.of_nodes(resolve(NODES, {"binaries": {"checksums": {name: digest}}}, node=None), "arm64", "1.37.2")
    (row,) = [row for row in rows if row["name"] == "kube-router"]
    base = "https://github.com/cloudnativelabs/kube-router/releases/download/v2.12.1"
    assert (row["source"], row["sums"], row["checksum"]) == (f"{base}/{name}", f"{base}/checksums.txt", digest)


@pytest.mark.parametrize(
    ("pillar", "key"),
    [
        ({"flannel": {"managed": False, "network_policy": "enforce"}}, "flannel:network_policy: enforce has no effect"),
        ({"flannel": {"network_policy": True}}, "flannel:network_policy"),
        ({"flannel": {"kube_router": {"flags": {"run-router": True}}}}, "flannel:kube_router:flags:run-router"),
        ({"worker": {"files": {"kube-router.sh": None}}}, "worker:files:kube-router.sh"),
        ({"worker": {"files": {"kube-router.kubeconfig": "x"}}}, "worker:files:kube-router.kubeconfig"),
    ],
)
def test_mistake_is_refused_with_its_key(resolve, pillar, key):
    with pytest.raises(ConfigError, match=key):
        resolve(NODES, pillar, node=None)

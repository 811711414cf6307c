"""The files of flanneld follow from the pillar, and exist only with flannel:managed."""

import json

import pytest

from k8s_core.errors import ConfigError
from k8s_core.model.config import masking, node_schema
from k8s_core.model.config.derive import downloads, flannel, workers
from k8s_core.model.nodes import node_files
from k8s_core.system import mirror

NODES = {"workers": {"w1": "10.8.0.201"}}
ON = {"flannel": {"managed": True}}
DUAL = {"cluster": {"pod_cidr": "10.200.0.0/16,fd10:200::/48", "service_cidr": "10.32.0.0/16,fd10:32::/112"}}
BOTH_ADDRESSES = {"workers": {"w1": {"address": ["10.8.0.201", "fd10:8::201"]}}}


def net_conf(document):
    return {"worker": {"files": {node_schema.NET_CONF: document}}}


@pytest.fixture
def texts(resolve):
    def build(*layers):
        cfg = resolve(NODES, *layers, node=None)
        return workers.generation(cfg, workers.declared(cfg)["w1"], "1.37.2", {})

    return build


def test_nodes_get_nothing_of_flannel_unless_it_is_managed(texts, resolve):
    assert "flannel" not in json.dumps(texts({"flannel": {"backend": "host-gw", "mtu": 1400}})).lower()
    assert [row["name"] for row in downloads.of_nodes(resolve(NODES, node=None), "amd64", "1.37.2")] == ["kubelet", "kube-proxy"]


def test_own_unit_of_that_name_stays_as_written_without_the_key(texts):
    unit = "[Service]\nExecStart=flanneld\n"
    assert texts({"worker": {"files": {"flanneld.service": unit}}})["flanneld.service"] == unit


def test_worker_that_is_set_up_by_hand_gets_no_flanneld(resolve):
    assert "flannel" not in json.dumps(workers.texts(resolve(ON, node=None), "w9", "10.8.0.209", "https://10.8.0.101:6443"))


def test_one_key_gives_files_with_the_pillars_range_and_address_and_no_note(texts, resolve):
    files = texts(ON)
    assert json.loads(files[node_schema.NET_CONF]) == {
        **{"Network": "10.200.0.0/16", "EnableIPv4": True, "EnableIPv6": False},
        **{"EnableNFTables": True, "Backend": {"Type": "vxlan"}},
    }
    assert "ExecStart=/opt/kubernetes-node/flanneld/0.28.11/bin/flanneld " in files["flanneld.service"]
    assert ("--iface=10.8.0.201\n" in files["flanneld.service"], files["flanneld.env"]) == (True, "NODE_NAME=w1\nPOD_MTU=\n")
    assert resolve(NODES, ON)["notes"] == resolve(NODES)["notes"]


def test_dual_stack_uses_both_declared_addresses(texts):
    files = texts(ON, DUAL, BOTH_ADDRESSES)
    assert "--iface=10.8.0.201 \\\n  --public-ipv6=fd10:8::201\n" in files["flanneld.service"]
    assert json.loads(files[node_schema.NET_CONF])["IPv6Network"] == "fd10:200::/48"


def test_overrides_reach_the_files_and_an_own_interface_replaces_the_address(texts):
    flags = {"flannel": {"flags": {"iface-regex": ["^eth", "^ens"], "public-ip": "{address}"}}}
    files = texts(ON, flags, net_conf({"backend": {"DirectRouting": True}}))
    assert json.loads(files[node_schema.NET_CONF])["Backend"] == {"Type": "vxlan", "DirectRouting": True}
    assert "--iface-regex=^eth \\\n  --iface-regex=^ens " in files["flanneld.service"]
    assert "--iface=" not in files["flanneld.service"] and "--public-ip=10.8.0.201" in files["flanneld.service"]


@pytest.mark.parametrize(
    ("layer", "is_same"),
    [
        (net_conf({"Backend": {"VNI": 1, "Port": 8472, "DirectRouting": True}}), True),
        ({"flannel": {"mtu": 1400, "release": "0.28.10", "flags": {"v": 2}}}, True),
        ({"cluster": {"pod_cidr": "10.200.0.0/15"}}, True),
        (net_conf('{"backend": {"vni": 2}}'), False),
        (net_conf({"Backend": {"Port": 4789}}), False),
        (net_conf({"Backend": {"GBP": True}}), False),
        ({"flannel": {"backend": "host-gw"}}, False),
        ({"flannel": {"flags": {"kube-annotation-prefix": "example.com"}}}, False),
        (DUAL | BOTH_ADDRESSES, False),
    ],
)
def test_transport_differs_only_where_nodes_would_lose_each_other(resolve, layer, is_same):
    before, after = (resolve(NODES, ON, own, node=None) for own in ({}, layer))
    assert (flannel.transport(before, before["worker"]) == flannel.transport(after, after["worker"])) is is_same


def test_flag_that_is_listed_twice_reaches_its_program_with_both_values(texts):
    of_kubelet = {"worker": {"flags": ["--node-labels=a=1", "--node-labels=b=2"]}}
    files = texts(ON, {"flannel": {"flags": ["--iface=eth1", "--iface=eth2"]}}, of_kubelet)
    assert "--iface=eth1 \\\n  --iface=eth2\n" in files["flanneld.service"]
    assert "--node-labels=a=1,b=2" in files["kubelet.service"]


@pytest.mark.parametrize(
    ("layer", "key"),
    [
        ({"flannel": {"backend": "wireguard"}}, "flannel:backend"),
        ({"flannel": {"mtu": 100}}, "flannel:mtu"),
        ({"flannel": {"mtu": 1000}, **DUAL, **BOTH_ADDRESSES}, "flannel:mtu"),
        ({"flannel": {"flags": {"subnet-file": "/run/other"}}}, "flannel:flags:subnet-file"),
        (DUAL, "workers:w1"),
        (net_conf({"network": "10.1.0.0/16"}), "worker:files:flanneld.json:network"),
        (net_conf({"Backend": {"Type": "udp"}}), "worker:files:flanneld.json:Backend"),
        (net_conf({"Backend": {"VNI": "two"}}), "worker:files:flanneld.json:Backend:VNI"),
        (net_conf("{not json"), "worker:files:flanneld.json"),
        (net_conf(None), "worker:files:flanneld.json"),
        ({"worker": {"files": {"flanneld.service": "[Service]\nExecStart=/bin/other\n"}}}, "worker:files:flanneld.service"),
        ({"pools": {"far": net_conf({"Backend": {"VNI": 2}})["worker"]}}, "pools:far:files:flanneld.json"),
        ({"controller_manager": {"settings": {"allocate-node-cidrs": False}}}, "flannel:managed"),
    ],
)
def test_mistake_gets_one_error_with_its_key(resolve, layer, key):
    with pytest.raises(ConfigError) as caught:
        resolve(NODES, ON, layer, node=None)
    assert [line.partition(": ")[0] for line in caught.value.errors] == [f"kubernetes_controller:{key}"]


def test_flanneld_gets_rights_of_its_own_only_without_those_of_kube_proxy(resolve):
    assert "flannel-binding" not in resolve(ON)["objects"]
    assert "flannel-binding" in resolve(ON, {"objects": {"kube-proxy-binding": None}})["objects"]


def test_plain_mirror_needs_a_pin_in_the_pillar(resolve):
    def row(*layers):
        return downloads.of_nodes(resolve(NODES, ON, *layers, node=None), "arm64", "1.37.2")[-1]

    plain, pin = {"flannel": {"mirror": "http://mirror"}}, {"binaries": {"checksums": {"flanneld-0.28.11.arm64": "0" * 64}}}
    assert row()["source"] == "https://github.com/flannel-io/flannel/releases/download/v0.28.11/flanneld-arm64"
    assert "binaries:checksums:flanneld-0.28.11.arm64" in mirror.refusal(row(plain))
    assert mirror.refusal(row(plain, pin)) is None


def test_logs_of_a_node_lose_no_word_to_the_files_of_flanneld(texts):
    line = "flanneld: /etc/kubernetes/flanneld.json has 10.200.0.0/16, but /run/flannel/subnet.env and flannel.1 do not"
    assert masking.redact(line, node_files.secrets(texts(ON))) == line

"""A node notices the routes and links of Flannel that it has lost."""

import json

import pytest

from k8s_core.machine.kubelet import flannel, links, pod_rules, registration, vitals
from k8s_core.model.config import node_schema
from k8s_core.model.nodes.node_health import Stuck

RANGES = ["10.200.1.0/24", "fd10:200:0:1::/64"]
SANDBOX = {
    "containerId": "abc",
    "cniArgs": [["K8S_POD_NAMESPACE", "shop"], ["K8S_POD_NAME", "web"]],
    "result": {
        "interfaces": [{"name": "cni0"}, {"name": "veth1"}, {"name": "eth0", "sandbox": "/var/run/netns/cni-1"}],
        "ips": [{"address": "10.200.1.5/24"}, {"address": "fd10:200:0:1::5/64"}],
    },
}
ROUTE = {"dst": "10.200.2.0/24", "gateway": "10.200.2.0", "dev": "flannel.1"}


@pytest.mark.parametrize(
    ("routes", "flags", "is_port", "runs", "is_lost"),
    [
        pytest.param(RANGES, "0x1303", True, True, False, id="intact"),
        pytest.param([], "0x1303", True, True, True, id="routes flushed"),
        pytest.param(RANGES[:1], "0x1303", True, True, True, id="bridge was down, which deletes IPv6 addresses"),
        pytest.param(RANGES, "0x1302", True, True, True, id="link down"),
        pytest.param(RANGES, "0x1303", False, True, True, id="link detached"),
        pytest.param(RANGES, "", False, True, True, id="link deleted"),
        pytest.param(RANGES, "", False, False, False, id="pod has just ended"),
    ],
)
def test_pod_without_its_link_or_route_is_named(node, tmp_path, monkeypatch, routes, flags, is_port, runs, is_lost):
    for path, exists in {"veth1": flags, "cni0/brif/veth1": is_port, "abc": runs}.items():
        if exists:
            (tmp_path / path).mkdir(parents=True)
    if flags:
        (tmp_path / "veth1/flags").write_text(f"{flags}\n")
    monkeypatch.setattr(links, "LINKS", str(tmp_path))
    monkeypatch.setattr(pod_rules, "TASKS", str(tmp_path))
    node.fake(flannel.ip, side_effect=lambda family, *_: [{"dst": own} for own in routes if (":" in own) == (family == "-6")])
    assert ("shop/web" in links.bridge_error([SANDBOX])) == is_lost


@pytest.mark.parametrize(
    ("backend", "routes", "neighbours", "is_lost"),
    [
        pytest.param("vxlan", [ROUTE], [{"dst": "10.200.2.0"}], False, id="intact"),
        pytest.param("vxlan", [], [], True, id="tunnel was down"),
        pytest.param("vxlan", [ROUTE], [], True, id="neighbours flushed"),
        pytest.param("vxlan", [ROUTE | {"dev": "eth0", "gateway": "10.8.0.2"}], [], False, id="DirectRouting"),
        pytest.param("host-gw", [], [], False, id="restores its own"),
    ],
)
def test_lost_route_to_another_node_asks_for_a_restart(node, tmp_path, monkeypatch, backend, routes, neighbours, is_lost):
    notes = {"kube-subnet-manager": "true", "backend-type": "vxlan", "public-ip": "10.8.0.2", "public-ipv6": "fd08::2"}
    metadata = {"name": "w2", "annotations": {f"flannel.alpha.coreos.com/{key}": value for key, value in notes.items()}}
    other = {"metadata": metadata, "spec": {"podCIDRs": [ROUTE["dst"], "fd10:200:0:2::/64"]}}
    (tmp_path / "subnet.env").write_text("FLANNEL_NETWORK=10.200.0.0/16\n")
    monkeypatch.setattr(flannel.bridge, "FLANNEL", str(tmp_path / "subnet.env"))
    monkeypatch.setattr(links, "ROUTE_S", 0)
    monkeypatch.setattr(vitals, "_unit_error", lambda _: "")
    node.fake(flannel.error, return_value="")
    node.fake(flannel.ip, side_effect=lambda _, kind, *__: routes if kind == "route" else neighbours)
    node.fake(registration.get, return_value={"items": [other]})
    live = {
        node_schema.MANIFEST: json.dumps({"name": "w1", node_schema.FLANNEL: {"directory": "/opt"}}),
        node_schema.NET_CONF: json.dumps({"Backend": {"Type": backend}}),
    }
    error = vitals._of_network(live, [])[node_schema.FLANNEL]
    assert (isinstance(error, Stuck), "w2" in error) == (is_lost, is_lost)

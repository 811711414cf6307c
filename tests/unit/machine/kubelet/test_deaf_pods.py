"""A pod that drops packets itself says nothing about its node."""

from types import SimpleNamespace

import pytest

from k8s_core.machine.kubelet import layout, pod_namespaces, registration, traffic
from k8s_core.model.nodes import node_reports
from k8s_core.model.nodes.check import failed
from k8s_core.model.nodes.node_health import INBOUND, POD_TRAFFIC
from k8s_core.model.nodes.traffic import of_running_pods
from k8s_core.system import packets

PODS = {"w1": ("shop", "10.200.1.5"), "w2": ("shop", "10.200.2.5"), "w3": ("vms", "10.200.3.5")}


def get(path, *_, **__):
    slices = []
    for name, (namespace, address) in PODS.items():
        endpoint = {"nodeName": name, "conditions": {"ready": True}, "targetRef": {"kind": "Pod"}, "addresses": [address]}
        slices.append({"addressType": "IPv4", "metadata": {"namespace": namespace}, "endpoints": [endpoint]})
    return {"items": slices, "spec": {"clusterIP": "10.32.0.1"}}


def send(_job, senders, _service, others):
    """No other node reaches the pod of w3."""
    errors = [("no response" if peer["node"] == "w3" else "", peer) for peer in others]
    return [traffic._trip(POD_TRAFFIC, pod.namespace, error, peer) for pod in senders for error, peer in errors]


@pytest.mark.parametrize(("from_own_node", "expected"), [("no response", {}), ("", {"w3": [INBOUND]})])
def test_lost_trip_counts_only_if_the_pod_responds_to_its_own_node(node, monkeypatch, from_own_node, expected):
    def trips(name):
        pod = SimpleNamespace(namespace=PODS[name][0], is_plain=name != "w3")
        node.fake(pod_namespaces.running, return_value={"uid": pod})
        node.fake(layout.node_name, return_value=name)
        node.fake(packets.connection_error, return_value=from_own_node if name == "w3" else "")
        return traffic._of_running_pods(SimpleNamespace(minion=name))

    node.fake(registration.get, side_effect=get)
    node.fake(node_reports.summarize, return_value={"addresses": []})
    monkeypatch.setattr(traffic, "_send", send)
    monkeypatch.setattr(traffic, "_has_proxy", lambda *_: False)
    results = of_running_pods({name: trips(name) for name in PODS}, [], [])
    assert {name: [*failed(own)] for name, own in results.items() if failed(own)} == expected

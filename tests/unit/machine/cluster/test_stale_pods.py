"""A Node that has registered again loses the pods that its former pod network has left behind, and no others."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from k8s_core.machine.cluster import workloads

BEFORE, REGISTERED, AFTER = (f"2027-01-01T10:0{minute}:00Z" for minute in range(3))
IPV4, BOTH = ["10.200.0.0/24"], ["10.200.0.0/24", "fd10:200::/64"]


def is_stale(addresses, assigned, former=(), created=BEFORE, owner="ReplicaSet", **spec):
    metadata = {"creationTimestamp": created, "ownerReferences": [{"kind": owner, "name": "web", "controller": True}]}
    pod = {"metadata": metadata, "spec": spec, "status": {"podIPs": [{"ip": address} for address in addresses]}}
    return workloads.is_stale(pod, {"metadata": {"creationTimestamp": REGISTERED}, "spec": {"podCIDRs": assigned}}, former)


@pytest.mark.parametrize("created", [BEFORE, AFTER])
def test_pod_with_an_address_of_a_former_range_is_stale(created):
    assert is_stale(["10.200.7.5"], IPV4, ["10.200.7.1/24"], created)


def test_pod_that_lacks_the_new_family_is_stale_although_its_range_has_stayed():
    assert is_stale(["10.200.0.5"], BOTH)


def test_daemon_set_pod_is_stale_only_if_it_is_of_the_former_node():
    assert is_stale(["10.8.0.201"], IPV4, owner="DaemonSet", hostNetwork=True)
    assert not is_stale(["10.8.0.201"], IPV4, created=AFTER, owner="DaemonSet", hostNetwork=True)


def test_other_pods_stay():
    assert not is_stale(["10.200.0.5"], IPV4)
    assert not is_stale(["10.200.0.5", "fd10:200::5"], BOTH)
    assert not is_stale(["10.200.0.5"], BOTH, created=AFTER)
    assert not is_stale(["10.8.0.201"], BOTH, hostNetwork=True)
    assert not is_stale([], BOTH)


def test_one_call_deletes_on_several_nodes_and_passes_over_a_node_that_is_gone(monkeypatch):
    node = {"metadata": {"creationTimestamp": REGISTERED}, "spec": {"podCIDRs": BOTH}}
    nodes, deletions = {"/api/v1/nodes/w1": node, "/api/v1/nodes/w3": node}, []

    def pods(_, selector):
        for name, created in (("old", BEFORE), ("new", AFTER)):
            metadata = {"namespace": "shop", "name": f"{name}-{selector.partition('=')[2]}", "creationTimestamp": created}
            yield {"metadata": metadata, "spec": {}, "status": {"phase": "Running", "podIPs": [{"ip": "10.200.0.5"}]}}

    def find(path, method="GET"):
        return deletions.append(path) if method == "DELETE" else nodes.get(path)

    monkeypatch.setattr(workloads, "Client", lambda *_: nullcontext(SimpleNamespace(find=find, items=pods)))
    assert workloads.delete_stale(None, ["w1", "w2", "w3"], []) == {"w1": ["shop/old-w1"], "w3": ["shop/old-w3"]}
    assert deletions == ["/api/v1/namespaces/shop/pods/old-w1", "/api/v1/namespaces/shop/pods/old-w3"]

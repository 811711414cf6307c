"""What a controller makes of the API's responses about test pods, evictions, volumes and the pods of dead nodes."""

import json

import pytest

from k8s_core.machine.clients import apiserver
from k8s_core.machine.cluster import drain, nodes, test_pod, workloads

POD = {"metadata": {"namespace": "shop", "name": "web", "uid": "1", "creationTimestamp": "2026-01-01T00:00:00Z"}}


def node(name, ready="True"):
    return {
        "metadata": {"name": name, "uid": name, "labels": {"host": name}},
        "status": {"conditions": [{"type": "Ready", "status": ready}]},
    }


@pytest.fixture
def api(monkeypatch):
    """By path, an object, or a function of the request's body that returns status and object."""
    paths = {nodes.NODES: {"items": [node("w1"), node("w2", "Unknown")]}, f"{nodes.NODES}/w1": node("w1")}

    def request(_, path, method="GET", body=None, **__):
        entry = paths.get(path.partition("?")[0], lambda _: (404, {}))
        status, document = entry(json.loads(body or "{}")) if callable(entry) else (200, entry)
        return {"status": status, "body": json.dumps(document)}

    monkeypatch.setattr(apiserver, "request", request)
    return paths


@pytest.mark.parametrize(
    ("admits", "is_refused"),
    [
        (lambda resources: resources.get("limits") and resources["requests"] == {"cpu": "0", "memory": "0"}, False),
        (lambda resources: not resources, False),
        (lambda resources: resources and "0" not in resources["requests"].values(), False),
        (lambda resources: False, True),
    ],
    ids=["quota", "LimitRange", "policy for requests", "policy against all"],
)
def test_test_pod_adapts_to_what_the_api_demands(api, admits, is_refused):
    refusal = 403, {"message": 'pods "a" is forbidden: not so'}
    api[f"{test_pod.NAMESPACE}/pods"] = lambda pod: (201, pod) if admits(pod["spec"]["containers"][0]["resources"]) else refusal
    assert test_pod.refusal({}, "w1", "pause") == ("the API refuses the test pod: not so" if is_refused else "")


@pytest.mark.parametrize(("status", "is_denied"), [(422, True), (429, False)], ids=["policy", "budget"])
def test_denied_eviction_is_told_from_a_budget(api, status, is_denied):
    api["/api/v1/namespaces/shop/pods/web/eviction"] = lambda _: (
        status,
        {"message": "no", "details": {"causes": [{"message": "no"}]}},
    )
    assert drain._evict({}, POD).cause == ("denied" if is_denied else "budget")


@pytest.mark.parametrize(
    ("hosts", "phase", "owners", "is_stranded"),
    [
        (["w1"], "Bound", [], True),
        (["w1", "w2"], "Bound", [], False),
        (["w1"], "Available", [], False),
        (["w1"], "Bound", [{"kind": "Pod"}], False),
    ],
    ids=["local", "shared", "unclaimed", "ephemeral"],
)
def test_which_volumes_a_removal_strands(api, hosts, phase, owners, is_stranded):
    affinity = {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": "host", "operator": "In", "values": hosts}]}]}}
    spec = {"nodeAffinity": affinity, "claimRef": {"namespace": "shop", "name": "data"}}
    api["/api/v1/persistentvolumes"] = {"items": [{"spec": spec, "status": {"phase": phase}}]}
    api["/api/v1/namespaces/shop/persistentvolumeclaims/data"] = {"metadata": {"ownerReferences": owners}}
    assert nodes.stranded({}, ["w1"]) == ({"w1": ["shop/data"]} if is_stranded else {})


@pytest.mark.parametrize(("name", "count"), [("w1", 1), ("w2", 0)], ids=["running", "off"])
def test_rotation_does_not_wait_for_the_pods_of_a_machine_that_is_off(api, name, count):
    spec = {"nodeName": name, "containers": [], "volumes": [{"configMap": {"name": "kube-root-ca.crt"}}]}
    api |= {"/api/v1/secrets": {"items": []}, "/api/v1/pods": {"items": [POD | {"spec": spec}]}}
    assert workloads.key_users({}, {"kubernetes": None})[0]["restart"]["count"] == count

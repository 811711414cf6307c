"""How a drain reads owners and evicts pods, against a real API server on the loopback. These tests need no nodes."""

import pytest

from k8s_core.machine.cluster import drain
from k8s_core.machine.cluster.wishes import Owners
from k8s_core.model.nodes.debts import Wish
from k8s_core.system import waiting
from tests.support import TIMEOUT_S, loopback_api
from tests.support.loopback_api import API

PODS = "/api/v1/namespaces/default/pods"
TEMPLATE = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "main", "image": "pause"}]}}
READY = {"conditions": [{"type": "Ready", "status": "True"}]}
ORDERED = Wish(3, True, is_ordered=True)
SCALE = {"scale": {"specReplicasPath": ".spec.instances", "statusReplicasPath": ".status.instances"}}


@pytest.fixture(scope="module")
def client(real_binaries, authorities, material, tmp_path_factory):
    with loopback_api.running(real_binaries, authorities, material, tmp_path_factory.mktemp("api")) as running:
        define(running, "Database", "databases", "Namespaced", SCALE)
        define(running, "Machinery", "machineries", "Cluster", {})
        yield running


def define(client, kind, plural, scope, subresources):
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    versions = [{"name": "v1", "served": True, "storage": True, "schema": schema, "subresources": subresources}]
    spec = {"group": "example.com", "scope": scope, "names": {"kind": kind, "plural": plural}, "versions": versions}
    document = {"metadata": {"name": f"{plural}.example.com"}, "spec": spec}
    client.call("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", "POST", document)

    def is_served():
        return any(entry["kind"] == kind for entry in (client.find("/apis/example.com/v1") or {}).get("resources", ()))

    assert waiting.until(is_served, TIMEOUT_S, 0.2)


def create(client, version, kind, name, spec):
    paths = {"Machinery": "machineries"}
    path = f"/apis/{version}/{paths.get(kind, f'namespaces/default/{kind.lower()}s')}"
    client.call(path, "POST", {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec})
    return f"{path}/{name}"


def patch(client, path, document):
    client.call(path, "PATCH", document, content_type="application/merge-patch+json")


@pytest.mark.parametrize(
    ("version", "kind", "spec", "expected"),
    [
        ("apps/v1", "StatefulSet", {"replicas": 3, "selector": {"matchLabels": {"a": "b"}}, "template": TEMPLATE}, ORDERED),
        ("apps/v1", "Deployment", {"replicas": 0, "selector": {"matchLabels": {"a": "b"}}, "template": TEMPLATE}, Wish(0, True)),
        ("example.com/v1", "Database", {"instances": 5}, Wish(5, True)),
        ("example.com/v1", "Database", {}, Wish()),
        ("example.com/v1", "Machinery", {"replicas": 2}, Wish(2)),
        ("example.com/v1", "Machinery", "a text", Wish()),
    ],
    ids=["built in", "none wanted", "scale", "scale without a number", "cluster-scoped", "odd spec"],
)
def test_wish_is_read_from_an_owner_of_any_kind(client, version, kind, spec, expected):
    path, chain = create(client, version, kind, "one", spec), [{"apiVersion": version, "kind": kind, "name": "one"}]
    wish = Owners(client).wish("default", chain)
    client.call(path, "DELETE")
    assert wish == expected
    assert Owners(client).wish("default", chain) == Wish(0, True)


def test_reference_with_a_former_version_is_followed_and_an_owner_is_gone_with_its_kind(client):
    def wish(version, kind="Database", name="old"):
        return Owners(client).wish("default", [{"apiVersion": version, "kind": kind, "name": name}]).pods

    create(client, "example.com/v1", "Database", "old", {"instances": 2})
    assert wish("example.com/v1beta1") == 2
    assert [wish("other.example.com/v1"), wish("example.com/v1", "Other")] == [0, 0]
    assert not wish("example.com/v1", name="old?x y")


@pytest.mark.parametrize(("version", "kind"), [("other.example.com/v1", "Database"), ("v2", "Database"), ("a b/v1", "Database")])
def test_owner_of_a_kind_that_was_never_served_has_no_wish_that_could_settle_a_debt(client, version, kind):
    references = [{"apiVersion": version, "kind": kind, "name": "db", "controller": True}]
    owners = Owners(client)
    assert owners.wish("default", owners.chain({"metadata": {"namespace": "default", "ownerReferences": references}})) == Wish()


def test_drain_takes_one_member_of_a_custom_resource_and_owes_it(client, monkeypatch):
    monkeypatch.setattr(drain, "ROUND_S", 0)
    client.call("/api/v1/nodes", "POST", {"metadata": {"name": "w1"}, "status": READY})
    owner = create(client, "example.com/v1", "Database", "db", {"instances": 3})
    references = [{"apiVersion": "example.com/v1", "kind": "Database", "name": "db", "uid": "1", "controller": True}]
    for index, node in enumerate(["w1", "w1", "w2"]):
        metadata = {"name": f"db-{index}", "ownerReferences": references}
        client.call(PODS, "POST", {"metadata": metadata, "spec": TEMPLATE["spec"] | {"nodeName": node}})
        patch(client, f"{PODS}/db-{index}/status", {"status": READY | {"phase": "Running"}})
    owed = drain.begin(API, ["w1"])["w1"]["debts"]
    for _ in range(2):
        left = drain.evict(API, ["w1"], [], None, [], owed)["w1"]
        assert {pod["pod"]: pod["cause"] for pod in left} == {"default/db-0": "paced", "default/db-1": "terminating"}
    client.call(f"{PODS}/db-1?gracePeriodSeconds=0", "DELETE")
    assert drain.shortfalls(API, owed)["default/Database/db"]["needed"] == 3
    patch(client, owner, {"spec": {"instances": 2}})
    assert drain.shortfalls(API, owed) == {}

"""A controller starts test pods only where they are of use, and deletes only those that nobody needs."""

import json
import urllib.parse

import pytest

from k8s_core.machine.clients import apiserver
from k8s_core.machine.cluster import test_pod
from k8s_core.machine.cluster.nodes import NODES
from tests.support import objects

PODS = f"{test_pod.NAMESPACE}/pods"
IMAGES = dict.fromkeys(("w1", "w2", "w3"), "pause")


class Api:
    """Serves three Nodes and their test pods. A pod runs at once, unless its node is ``stuck``."""

    def __init__(self):
        self.pods, self.created, self.unready, self.stuck = {}, [], set(), set()

    def request(self, _, path, method="GET", body=None, **__):
        path, _, query = path.partition("?")
        document = self._respond(path, urllib.parse.unquote(query), method, json.loads(body or "{}"))
        return {"status": 404 if document is None else 200, "body": json.dumps(document or {})}

    def _respond(self, path, query, method, body):
        parent, _, name = path.rpartition("/")
        if parent == NODES:
            node = objects.node(name, is_ready=name not in self.unready)
            return node | {"metadata": node["metadata"] | {"uid": name}}
        if method == "POST":
            return self._create(body)
        if parent == PODS:
            return self.pods.pop(name, None) if method == "DELETE" else self.pods.get(name)
        if name == "pods":
            node = query.partition("spec.nodeName=")[2]
            return {"items": [pod for pod in [*self.pods.values()] if node in ("", pod["spec"]["nodeName"])]}
        return {"groups": []}

    def _create(self, pod):
        node = pod["spec"]["nodeName"]
        self.created.append(node)
        pod["metadata"] |= {"name": node, "uid": node, "namespace": "kube-system"}
        running = {"phase": "Running", "podIP": "10.0.0.1", "podIPs": [{"ip": "10.0.0.1"}]}
        self.pods[node] = pod | {"status": {"phase": "Pending"} if node in self.stuck else running}
        return self.pods[node]


@pytest.fixture
def api(monkeypatch):
    api = Api()
    monkeypatch.setattr(apiserver, "request", api.request)
    monkeypatch.setattr(test_pod, "WITNESS_S", 0)
    return api


def observe(witnesses):
    return test_pod.observe({}, ["w1"], IMAGES, {}, 0, witnesses)


def test_pod_that_sends_nothing_is_deleted_at_once(api):
    assert observe(None)["w1"]["checks"]["new pod"] == ""
    assert (api.created, api.pods) == (["w1"], {})


def test_only_running_pods_are_kept_for_their_traffic(api):
    api.stuck = {"w3"}
    reports = observe(["w2", "w3"])
    assert {name for name, report in reports.items() if report["test_pod"]} == api.pods.keys() == {"w1", "w2"}


def test_node_that_is_not_ready_costs_its_witnesses_no_pod(api):
    api.unready = {"w1"}
    assert ({name: report["skip_cause"] for name, report in observe(["w2", "w3"]).items()}, api.created) == ({"w1": "unfit"}, [])


def test_late_deletion_spares_the_pods_of_the_next_observation(api):
    observe(["w2", "w3"])
    api.pods["w2"]["status"]["phase"] = "Failed"  # a killed run has left it
    test_pod.delete({}, ["w1"])
    assert [*api.pods] == ["w3"]

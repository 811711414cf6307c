"""The metrics tell of the problems of add-ons that the status finds without asking a node."""

import contextlib
import json

import pytest

from k8s_core.machine.cluster import dns_server, manifest_records
from k8s_core.machine.kubelet import layout, surroundings, traffic, vitals
from k8s_core.machine.report import controller_metrics, metrics
from k8s_core.model.config import node_schema, resolve
from k8s_core.model.config.schema import API
from k8s_core.model.nodes import dns_change, dns_objects
from k8s_core.model.objects.record import FileRecord
from tests.support.simulated import simulated_dns
from tests.support.simulated.kubelets import founded
from tests.support.simulated.simulated_pillar import DEFAULTS

PODS, CHANGE = ("coredns_healthy", "pods"), ("coredns_healthy", "last change")


def values(collected):
    return {(metric.name, *metric.labels.values()): metric.value for metric in collected}


def of_add_ons(objects, files=(), **pillar):
    cfg = resolve.resolve(DEFAULTS, {"controllers": {"c1": "10.8.0.1"}, "etcd": {"managed": True}, **pillar})
    return values(controller_metrics.of_add_ons({**cfg, "components": {API: {}}, "manifests": dict.fromkeys(files)}, objects))


def test_cluster_without_add_ons_has_none_of_their_metrics():
    assert of_add_ons({}) == {}


def test_crashing_pod_and_unfinished_change_of_coredns_each_fail_their_check(tmp_path, monkeypatch):
    cluster = founded(tmp_path / "pki", ["w1", "w2"], coredns={"managed": True, "image": "lab.local/coredns:1"})
    objects = cluster.kubelets.listed(None, None)

    def collect():
        state = simulated_dns.state(cluster)
        with monkeypatch.context() as patch:
            patch.setattr(dns_server, "state", lambda _: state)
            return of_add_ons(objects, coredns={"managed": True})

    assert collect() == {PODS: 1, CHANGE: 1}
    cluster.coredns.crashing = {"w2"}
    assert collect() == {PODS: 0, CHANGE: 1}
    del objects["w2"]  # a node that is gone explains its pod
    cluster.coredns.objects[dns_change.DEPLOYMENT]["metadata"]["annotations"][dns_objects.NOTES] = json.dumps({"expected": {}})
    assert collect() == {PODS: 1, CHANGE: 0}


def test_only_declared_files_that_were_applied_count_as_unproven(monkeypatch):
    marks = {"shop": True, "done": False, "former": True}
    stored = {name: manifest_records.Stored(name, FileRecord(is_unproven=mark)) for name, mark in marks.items()}
    monkeypatch.setattr(controller_metrics, "Client", contextlib.nullcontext)
    monkeypatch.setattr(manifest_records, "load", lambda _: stored)
    expected = {("file_unproven", "shop"): 1, ("file_unproven", "done"): 0, ("file_unproven", "new"): 0}
    assert of_add_ons({}, ["shop", "done", "new"]) == expected


@pytest.mark.parametrize(("mode", "expected"), [("auto", 1), ("enforce", 1), ("ignore", 0)])
def test_policies_are_wanted_unless_the_pillar_ignores_them(mode, expected):
    assert of_add_ons({}, flannel={"managed": True, "network_policy": mode}) == {("network_policy_wanted",): expected}


@pytest.mark.parametrize(
    ("programs", "expected"), [((), None), ((node_schema.FLANNEL,), 0), ((node_schema.FLANNEL, node_schema.ROUTER_FIELD), 1)]
)
def test_node_with_flannel_says_whether_it_enforces_policies(node, monkeypatch, programs, expected):
    manifest = {program: {"directory": "/opt"} for program in programs}
    monkeypatch.setattr(layout, "has_kubelet_files", lambda: True)
    monkeypatch.setattr(layout, "node_name", lambda _: "w1")
    monkeypatch.setattr(layout, "read", lambda _: {node_schema.MANIFEST: json.dumps(manifest)})
    monkeypatch.setattr(traffic, "of_running_pods", lambda _: list)
    monkeypatch.setattr(surroundings, "facts", lambda _: {})
    monkeypatch.setattr(vitals, "checks", lambda _: {})
    assert node.run(lambda job: values(metrics.of_kubelet(job))).get(("node_enforces_policies", "w1")) == expected

"""A controller follows what the master has handed out about former encryption keys, also in a plain ``state.apply``."""

import json

import pytest

from k8s_core.machine.generation import store
from k8s_core.model.config.schema import API
from k8s_core.system import pillar
from k8s_core.system.pki import fingerprints

PKI, ONE, TWO = "kubernetes_controller_pki", "encryption-key1", "encryption-key2"


def encrypted(*keys):
    return {"encryption": [{"resources": ["secrets"], "providers": [{"secretbox": {"keys": [*keys]}}, {"identity": {}}]}]}


def mark(**handout):
    return json.dumps({"state": "founded", "encryption": handout})


@pytest.mark.parametrize(
    ("live", "wanted", "is_refused"),
    [([TWO, ONE], [ONE, TWO], True), ([TWO], [TWO, ONE], False), ([ONE], [ONE, TWO], False)],
    ids=["for writing", "for reading", "writing all along"],
)
def test_former_key_is_refused_only_if_it_would_write_again(node, components, material, monkeypatch, live, wanted, is_refused):
    monkeypatch.setitem(node.opts["pillar"][PKI], "cluster.json", mark(former=[fingerprints.of_secret(material[ONE])]))
    running = components(encrypted(*live))[API]
    store.promote(running["home"], node.run(store.prepare, running))
    errors = node.problems(components(encrypted(*wanted))[API])["errors"]
    assert any(f"{ONE} is a former key" in error for error in errors) == is_refused, errors


def test_replaced_key_in_the_pillar_means_its_successor(minion, declared):
    share = {"cluster.json": mark(successors={ONE: {"name": TWO, "drops": []}})}
    controller = minion({"kubernetes_controller": declared, PKI: share})
    controller.fake("network.interfaces", return_value={"tap0": {"up": True, "inet": [{"address": "10.8.0.101"}]}})
    files = controller.run(pillar.load)["components"][API]["files"]
    assert files["encryption.yaml"]["encryption"] == encrypted(TWO)["encryption"]

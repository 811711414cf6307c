"""The metrics of a node: what is checked, what is declared and does not run, and how long certificates last."""

import pytest

from k8s_core.machine.generation import store
from k8s_core.machine.report import controller_metrics, health
from k8s_core.model.controllers.causes import Check, failed
from k8s_core.system import pillar
from k8s_core.system.pki import expiry

NAME = "kube-scheduler"


@pytest.fixture
def told(node, monkeypatch):
    """Return a function: {metric with its labels: value} of a node with these components."""

    def ask(components, **cfg):
        config = {"components": components, "endpoint": {"managed": False}, "backups": {"schedule": ""}, **cfg}
        node.fake(pillar.load, return_value=config)
        node.fake(health.run, return_value={NAME: Check("ok"), "members of etcd (1)": failed("a")})
        ending = {"days": 9, "until": "2026-12-03", "subject": "CN=a"}
        node.fake(expiry.expiry, return_value={NAME: {"tls.crt": ending, "broken.crt": dict.fromkeys(ending)}})
        text = node.run(controller_metrics.text)
        lines = [line.rpartition(" ") for line in text.splitlines() if not line.startswith("#")]
        return {name.removeprefix("kubernetes_controller_"): float(value) for name, _, value in lines}

    return ask


def promoted(node, component, good=True):
    generation = node.run(store.prepare, component)
    store.promote(component["home"], generation)
    if good:
        store.promote(component["home"], generation, link="good")
    return generation


def of_component(found):
    return {name: found[f'{name}{{component="{NAME}"}}'] for name in ("pending", "failed", "cut_off")}


def test_a_component_that_runs_as_declared(node, components, told):
    component = components()[NAME]
    promoted(node, component)
    found = told({NAME: component})
    assert of_component(found) == {"pending": 0, "failed": 0, "cut_off": 0}
    assert found[f'healthy{{check="{NAME}"}}'] == 1
    assert found['healthy{check="members of etcd (1)"}'] == 0
    assert found[f'certificate_remaining_seconds{{component="{NAME}",file="tls.crt"}}'] == 9 * 86400
    assert not any("broken.crt" in name for name in found)
    assert any(name.startswith(f'release_info{{component="{NAME}",release="1') for name in found)


def test_a_declared_change_is_pending_and_failed_if_its_gate_said_so(node, components, told):
    promoted(node, components()[NAME])
    declared = components({"scheduler": {"settings": {"v": 9}}})[NAME]
    assert of_component(told({NAME: declared})) == {"pending": 1, "failed": 0, "cut_off": 0}
    store.record_failure(declared["home"], node.run(store.prepare, declared), "no answer")
    assert of_component(told({NAME: declared})) == {"pending": 1, "failed": 1, "cut_off": 0}


def test_metrics_show_an_interrupted_and_an_unbuildable_change(node, components, told):
    component = components()[NAME]
    promoted(node, component, good=False)
    assert of_component(told({NAME: component}))["cut_off"] == 1
    assert of_component(told({NAME: {**component, "binary": "/none"}}))["pending"] == 1


def test_the_free_space_of_what_etcd_writes_to(node, components, told):
    component = components()["etcd"]
    (directory,) = component["directories"]
    assert told({"etcd": component})[f'free_bytes{{component="etcd",directory="{directory}"}}'] >= 0


def test_a_pillar_with_errors_is_a_failed_check(told):
    found = told({}, errors=["a: no such key"])
    assert found.pop("asked_timestamp_seconds") > 1e9
    assert found == {'healthy{check="pillar"}': 0}

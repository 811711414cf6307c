"""A renewal keeps the files that somebody has edited on a controller, and still brings the certificates."""

from pathlib import Path

import pytest

from k8s_core.machine.generation import edits, service, store
from k8s_core.machine.rehearsal import steps
from k8s_core.model.runs.request import KEEP_EDITS
from tests.support.component import Component, issue_for_scheduler

FLAG = "  --v=9 \\\n"


@pytest.fixture
def scheduler(node, components, apply, authorities, tmp_path, monkeypatch):
    """A scheduler that runs as declared, with certificates for 100 days, and with its unit in a directory of the test."""
    api = components()["kube-apiserver"]
    store.promote(api["home"], node.run(store.prepare, api))
    component = Component(node, components, apply, "scheduler")
    node.fake(steps.beside_live)
    component.unit = tmp_path / "units/kube-scheduler.service"
    component.unit.parent.mkdir()
    monkeypatch.setattr(service, "UNITS", str(component.unit.parent))

    def install_unit(_):
        component.unit.write_text(component.systemd.live_unit)
        component.systemd.enabled = True

    node.fake(service.install_unit, install_unit)
    node.fake(service.unit_differs, lambda _: read(component.unit) != component.systemd.live_unit)
    issue_for_scheduler(component, authorities, 100)
    assert component.run().result is True
    component.systemd.log.clear()
    return component


def read(path):
    return path.read_text() if path.exists() else ""


def edit(scheduler, file):
    """Edit a file as an operator would, and return its path and its new text."""
    path = scheduler.unit if file == "unit" else scheduler.home / "live" / file
    text = path.read_text()
    path.write_text(text.replace("  --", f"{FLAG}  --", 1) if file == "start" else f"{text}# edited\n")
    assert path.read_text() != text
    return path, path.read_text()


def renewal(scheduler, is_renewal=True):
    scheduler.minion.opts["pillar"][KEEP_EDITS] = is_renewal


def edited(scheduler):
    return [*map(Path, scheduler.minion.run(edits.of_component, scheduler.component))]


def certificate(scheduler):
    return (scheduler.home / "live/tls.crt").read_text()


def declared_certificate(scheduler):
    return scheduler.minion.opts["pillar"]["kubernetes_controller_pki"]["scheduler-server.crt"]


@pytest.mark.parametrize("file", ["start", "unit", "kubeconfig"])
def test_renewal_keeps_an_edit_and_names_it(scheduler, testmode, file):
    path, text = edit(scheduler, file)
    renewal(scheduler)
    ret = scheduler.try_(testmode)
    assert (ret.result, ret.changes, scheduler.systemd.log) == (True, {}, [])
    assert f"{path} was edited on the machine" in ret.warnings[0]
    assert (path.read_text(), edited(scheduler)) == (text, [path])


@pytest.mark.parametrize("file", ["start", "unit"])
def test_edit_outlasts_two_renewals_of_the_certificates_until_a_deploy(scheduler, authorities, file):
    path, text = edit(scheduler, file)
    renewal(scheduler)
    for days in (200, 300):
        issue_for_scheduler(scheduler, authorities, days)
        assert scheduler.try_(True).result is None
        assert scheduler.try_(False).result is True
        assert (path.read_text(), certificate(scheduler)) == (text, declared_certificate(scheduler))
        assert len(edited(scheduler)) == 1
    renewal(scheduler, False)
    assert scheduler.try_(False).result is True
    assert path.read_text() != text
    assert edited(scheduler) == []


def test_edit_outlasts_the_renewal_after_a_refusal(scheduler, authorities):
    issue_for_scheduler(scheduler, authorities, 10)
    scheduler.run()
    path, text = edit(scheduler, "unit")
    issue_for_scheduler(scheduler, authorities, 365)
    assert scheduler.minion.state("k8s_component.renewed", "renewal", components={scheduler.name: scheduler.component}).changes
    renewal(scheduler)
    assert scheduler.run().changes == {}
    assert (path.read_text(), certificate(scheduler)) == (text, declared_certificate(scheduler))


@pytest.mark.parametrize("damage", [Path.unlink, lambda path: path.write_text("garbage")], ids=["deleted", "garbage"])
@pytest.mark.parametrize("file", ["tls.crt", "tls.key"])
def test_renewal_repairs_damage(scheduler, file, damage):
    path = scheduler.home / "live" / file
    text = path.read_text()
    damage(path)
    renewal(scheduler)
    assert scheduler.try_(False).result is True
    assert path.read_text() == text


def test_renewal_replaces_the_edit_of_a_component_that_is_down(scheduler):
    path, text = edit(scheduler, "start")
    scheduler.systemd.pid = 0
    renewal(scheduler)
    assert scheduler.try_(False).result is True
    assert path.read_text() != text


@pytest.mark.parametrize(("days", "is_replaced"), [(30, False), (3, True)])
def test_renewal_replaces_a_certificate_of_the_operator_only_in_its_last_week(scheduler, authorities, days, is_replaced):
    pair = authorities["kubernetes"].issue("mine", ["serverAuth"], ["kube-scheduler"], days=(-300, days))
    (scheduler.home / "live/tls.crt").write_text(pair.crt)
    (scheduler.home / "live/tls.key").write_text(pair.key)
    renewal(scheduler)
    assert scheduler.try_(False).result is True
    assert certificate(scheduler) == (declared_certificate(scheduler) if is_replaced else pair.crt)


def test_renewal_keeps_a_certificate_of_another_ca_for_the_same_names(scheduler, authorities):
    pair = authorities["etcd"].issue("kube-scheduler", ["serverAuth"], ["kube-scheduler"], days=(-1, 700))
    (scheduler.home / "live/tls.crt").write_text(pair.crt)
    (scheduler.home / "live/tls.key").write_text(pair.key)
    renewal(scheduler)
    assert scheduler.try_(False).result is True
    assert (certificate(scheduler), edited(scheduler)) == (pair.crt, [scheduler.home / "live/tls.crt"])


@pytest.mark.parametrize(("days", "is_replaced"), [(20, False), (1, True)])
def test_edited_component_loses_a_name_only_when_its_certificate_expires(scheduler, authorities, days, is_replaced):
    issue_for_scheduler(scheduler, authorities, days, ("kube-scheduler", "old.example"))
    scheduler.run()
    before = certificate(scheduler)
    path, text = edit(scheduler, "start")
    issue_for_scheduler(scheduler, authorities, 365)
    renewal(scheduler)
    assert scheduler.try_(False).result is True
    assert (path.read_text(), certificate(scheduler)) == (text, declared_certificate(scheduler) if is_replaced else before)

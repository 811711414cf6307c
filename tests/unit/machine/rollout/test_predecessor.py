"""The way back to a static pod or unit, on a clock of its own."""

from unittest.mock import Mock

import pytest

from k8s_core.machine.rollout import predecessor
from k8s_core.model.controllers.causes import Check
from tests.support.clock import Clock


@pytest.mark.parametrize(
    ("name", "unit", "start_s", "restarts"),
    [("etcd", "", 5, 0), ("etcd", "", 300, 1), ("etcd", "etcd", 300, 0), ("kube-apiserver", "", 300, 0)],
)
def test_kubelet_is_restarted_only_if_it_does_not_start_etcd(name, unit, start_s, restarts, tmp_path, monkeypatch):
    clock, systemctl, manifest = Clock().install(monkeypatch, predecessor), Mock(), tmp_path / "manifest.yaml"
    monkeypatch.setattr(predecessor.processes, "systemctl", systemctl)
    monkeypatch.setattr(predecessor.service, "UNITS", str(tmp_path))
    monkeypatch.setattr(predecessor.files, "flush", Mock())
    monkeypatch.setattr(predecessor, "_pid", lambda component, record: 7 * (clock.slept_s >= start_s))
    monkeypatch.setattr(predecessor, "_start_units", Mock())
    monkeypatch.setattr(predecessor, "_wait", Mock(return_value=Check("serves")))
    record = {"unit": unit, "enabled": True, "owners": {}, "sources": {str(manifest): {"text": "kind: Pod", "mode": "0600"}}}
    check = predecessor.restore({"name": name, "home": str(tmp_path), "user": name, "settings": {}}, record)
    assert manifest.read_text() == "kind: Pod"
    assert sum("kubelet.service" in call.args for call in systemctl.call_args_list) == restarts
    assert check.ok
    assert check.message.count("was restarted") == restarts
    assert clock.slept_s <= predecessor.POD_START_S + 1

"""While a restore holds a controller, nothing else there starts its components or moves its data."""

import json

import pytest

from k8s_core.errors import FormulaError
from k8s_core.machine.etcd import hold
from k8s_core.machine.operations import boot, departure, reboot, repair
from k8s_core.machine.rollout import together
from k8s_core.system import processes, salt_minion

HELD = [{"step": "ready", "held": True}, {"step": "in", "held": True}, {"step": "aside"}]  # the last as release 1.0.0 wrote it
STARTS = {
    "k8s_component.start": lambda config: together.start(config["components"]),
    "k8s_operation.resume": reboot.start,
}
ACTIONS = {
    **STARTS,
    "k8s_operation.reboot": lambda _: reboot.reboot(None, "boot", {}),
    "members.sls": lambda config: departure.settle(config["components"]["etcd"], release=False),
    "k8s_operation.move_data_aside": lambda config: repair.move_data_aside(config["components"]["etcd"]),
}


@pytest.fixture
def commands(monkeypatch):
    calls = []
    monkeypatch.setattr(processes, "systemctl", lambda *arguments, check=True: calls.append(arguments[0]))
    return calls


@pytest.fixture
def config(monkeypatch, tmp_path):
    document = {"components": {"etcd": {"name": "etcd", "home": str(tmp_path), "neighbours": {}}}, "endpoint": {"managed": False}}
    monkeypatch.setattr(boot, "DRAINING", str(tmp_path / "lock"))
    monkeypatch.setattr(boot, "status", lambda: {"boot_id": "boot", "pending": False})
    monkeypatch.setattr(boot, "schedule", lambda _: None)
    monkeypatch.setattr(salt_minion, "present_pillar", lambda job: {})
    monkeypatch.setattr(reboot.pillar, "valid", lambda job, pillar: document)
    return document


@pytest.mark.parametrize("note", HELD)
@pytest.mark.parametrize("action", ACTIONS)
def test_held_controller_is_not_touched(action, note, config, commands, tmp_path):
    (tmp_path / hold.NOTE).write_text(json.dumps({"name": "monday", **note}))
    with pytest.raises(FormulaError, match="restore monday is unfinished"):
        ACTIONS[action](config)
    assert commands == []


@pytest.mark.parametrize("note", [{}, {"step": "ready", "held": False}, {"step": "in", "held": False}, {"step": "in"}])
@pytest.mark.parametrize("action", STARTS)
def test_controller_starts_outside_a_hold(action, note, config, commands, tmp_path):
    (tmp_path / hold.NOTE).write_text(json.dumps(note))
    ACTIONS[action](config)
    assert commands == ["reset-failed", "start"]

"""When systemd is reloaded for a component's unit."""

import pytest

from k8s_core.machine.generation import service
from k8s_core.system import files, processes


@pytest.mark.parametrize(
    ("installed", "enabled", "outdated", "verbs"),
    [
        ("live", True, False, []),
        ("live", True, True, ["daemon-reload"]),
        ("former", True, False, ["daemon-reload"]),
        ("live", False, False, ["enable"]),
        ("former", False, False, ["enable"]),
    ],
)
def test_systemd_is_reloaded_only_if_it_lacks_the_live_unit(tmp_path, monkeypatch, installed, enabled, outdated, verbs):
    (tmp_path / "live").mkdir()
    (tmp_path / "live/unit").write_text("live")
    (unit := tmp_path / "etcd.service").write_text(installed)
    called = []
    monkeypatch.setattr(service, "UNITS", str(tmp_path))
    monkeypatch.setattr(files, "write", lambda path, text, **_: unit.write_text(text))
    monkeypatch.setattr(files, "flush", lambda paths: None)
    monkeypatch.setattr(processes, "of_unit", lambda name: processes.Process(enabled=enabled))
    monkeypatch.setattr(processes, "needs_reload", lambda name: outdated)
    monkeypatch.setattr(processes, "systemctl", lambda verb, *_: called.append(verb))
    service.install_unit({"name": "etcd", "home": str(tmp_path)})
    assert (called, unit.read_text(), unit.stat().st_mode & 0o777) == (verbs, "live", 0o600)

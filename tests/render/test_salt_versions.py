"""A Salt that is too old is refused in one sentence: by every SLS, and by the import of modules and runners."""

import contextlib
import runpy

import pytest
import salt.version
import yaml

from k8s_core.master.commands.runner import Runner

MINIONS = {(3005, 5): False, (3006, 9): False, (3006, 10): True, (3007, 1): False, (3007, 2): True, (3008, 0): True}
MASTERS = {(3006, 30): False, (3007, 17): False, (3008, 1): False, (3008, 2): True, (3009, 0): True}
CASES = [(False, *case) for case in MINIONS.items()] + [(True, *case) for case in MASTERS.items()]


@pytest.fixture(scope="module")
def machines(new_minion):
    return {master: new_minion(synced=False, master=master) for master in (False, True)}


@pytest.mark.parametrize(("master", "version", "supported"), CASES)
def test_sls(machines, monkeypatch, master, version, supported):
    monkeypatch.setitem(machines[master].opts["grains"], "saltversioninfo", list(version))
    text, states = machines[master].render("kubernetes_controller.orchestrate.deploy" if master else "kubernetes_controller")
    assert ("saltutil.sync_utils" in text) is supported
    if not supported:
        assert len(states) == 1
        assert "runs Salt {}.{}".format(*version) in text


@pytest.mark.parametrize(("version", "supported"), MINIONS.items())
def test_import(helpers, monkeypatch, version, supported):
    monkeypatch.setattr(salt.version, "__version_info__", version)
    with contextlib.nullcontext() if supported else pytest.raises(ImportError, match="3006.10, 3007.2"):
        runpy.run_path(str(helpers.root / "_utils/k8s_core/__init__.py"))


@pytest.mark.parametrize(("version", "supported"), MASTERS.items())
def test_runner(monkeypatch, version, supported):
    monkeypatch.setattr(salt.version, "__version_info__", version)
    result = Runner("k8s_rollout", {"extension_modules": "/none"}, {}).command()(lambda: {"retcode": 0})()
    assert result["retcode"] == (0 if supported else 1)
    assert supported or "3008.2" in result["error"]


def test_formula_names_the_oldest_master(helpers):
    oldest = min(version for version, supported in MASTERS.items() if supported)
    assert yaml.safe_load((helpers.root / "FORMULA").read_text())["minimum_version"] == "{}.{}".format(*oldest)

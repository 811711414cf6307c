"""If Salt's file server stops listing what it serves, stale modules must not pass as current."""

import pytest
import salt.config

from k8s_core.errors import FormulaError
from k8s_core.master.minions.formula import Formula
from k8s_core.system import synced
from tests.support import ROOT


@pytest.mark.parametrize("ask", [Formula.read, synced.is_stale])
def test_empty_listing_is_an_error(tmp_path, monkeypatch, ask):
    places = {key: str(tmp_path / key) for key in ("cachedir", "extension_modules")}
    opts = {**salt.config.master_config(None), **places, "file_roots": {"base": [str(ROOT)]}}
    (tmp_path / "extension_modules" / synced.CORE).mkdir(parents=True)
    monkeypatch.setattr("salt.fileserver.Fileserver.file_list", lambda *_: [])
    monkeypatch.setattr("salt.fileserver.Fileserver.update", lambda *_, **__: None)  # it would walk the whole checkout
    with pytest.raises(FormulaError, match="does not list its files"):
        ask(opts, "base")


@pytest.mark.parametrize(("missing", "is_stale"), [("modules/k8s_about.py", False), ("modules/k8s_node.py", True)])
def test_whitelist_of_an_earlier_release_may_leave_out_the_help(tmp_path, missing, is_stale):
    code = {"utils/k8s_core/__init__.py": b"", "modules/k8s_about.py": b"", "modules/k8s_node.py": b""}
    for path in code:
        (tmp_path / f"served/_{path}").parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / f"served/_{path}").touch()
    root = str(tmp_path / "synced")
    synced.install(root, synced.KINDS, {path: data for path, data in code.items() if path != missing})
    places = {"cachedir": str(tmp_path / "cache"), "extension_modules": root, "file_roots": {"base": [str(tmp_path / "served")]}}
    assert synced.is_stale({**salt.config.master_config(None), **places}, "base") is is_stale
    assert Formula("base", {}, code).matches(synced.installed(root)) is not is_stale

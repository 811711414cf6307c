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

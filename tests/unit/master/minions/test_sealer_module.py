"""Which module the master replaces with the one that seals."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from k8s_core.master.minions import sealing
from tests.support import ROOT

OURS = (ROOT / "_pillar/file_tree.py").read_text()
THEIRS = "def ext_pillar(minion_id, pillar):\n    return {}\n"


@pytest.mark.parametrize(
    ("before", "after"), [(None, OURS), (f"{OURS}# of another release\n", OURS), (THEIRS, THEIRS)], ids=["none", "ours", "theirs"]
)
def test_only_a_missing_module_or_our_own_is_replaced(tmp_path, monkeypatch, before, after):
    monkeypatch.setattr(sealing, "_purge", purge := Mock())
    module = tmp_path / "pillar/file_tree.py"
    if before:
        module.parent.mkdir()
        module.write_text(before)
    transport = SimpleNamespace(opts={"extension_modules": str(tmp_path), "cachedir": str(tmp_path)})
    sealing.ensure(SimpleNamespace(sealer=OURS), {"directory": str(tmp_path), "pillar": "share"}, transport)
    assert (module.read_text(), purge.called) == (after, after == OURS)

"""The commands that the status prints run as printed."""

import pytest

from k8s_core.master.diagnosis import status


@pytest.mark.parametrize("package", ["", "kubernetes_controller"], ids=["clone", "spm"])
def test_configuration_tool_has_its_whole_path(tmp_path, package):
    path = tmp_path / package / status.TOOL
    path.parent.mkdir(parents=True)
    path.touch()
    assert f"Next: `{path} --renewal" in status.renewal_advice({"file_roots": {"base": ["/nowhere", str(tmp_path)]}})


def test_no_command_is_printed_without_the_tool(tmp_path, monkeypatch):
    monkeypatch.setattr(status, "CLONE", str(tmp_path))
    advice = status.renewal_advice({})
    assert "from a clone" in advice
    assert "Next:" not in advice

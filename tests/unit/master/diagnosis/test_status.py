"""The commands that the status prints run as printed."""

import pytest

from k8s_core.master.diagnosis import status


@pytest.mark.parametrize("package", ["", "kubernetes_controller"], ids=["clone", "spm"])
def test_configuration_tool_has_its_whole_path(tmp_path, package):
    path = tmp_path / package / status.TOOL
    path.parent.mkdir(parents=True)
    path.touch()
    assert status.configuration_tool({"file_roots": {"base": ["/nowhere", str(tmp_path)]}}) == str(path)

"""An SLS of one component changes no other."""

import pytest

from k8s_core.model.config.schema import CONTROL_PLANE


@pytest.fixture(scope="module")
def controller(new_minion, declared):
    controller = new_minion(pillar={"kubernetes_controller": declared})
    controller.fake("network.interfaces", return_value={"tap0": {"inet": [{"address": declared["controllers"]["controller-1"]}]}})
    return controller


@pytest.mark.parametrize(("sls", "component"), CONTROL_PLANE.items())
def test_sls_has_only_its_own_component(controller, sls, component):
    chunks, errors = controller.low(f"kubernetes_controller.{sls}")
    assert errors == []
    assert [chunk["name"] for chunk in chunks if (chunk["state"], chunk["fun"]) == ("k8s_component", "running")] == [component]

"""What the survey reports if it cannot compare an object. tests/system/test_drift.py compares it with the states."""

import pytest

from k8s_core.errors import FormulaError
from k8s_core.machine.report import drift

CONFIG = {
    "holds_edits": False,
    "components": {"kube-apiserver": {"name": "kube-apiserver"}},
    "objects": {"widget": {"metadata": {"name": "widget"}}},
}


@pytest.mark.parametrize("is_known", [True, False])
def test_object_of_an_unknown_kind_is_pending(monkeypatch, is_known):
    def differences(api, document):
        if not is_known:
            raise FormulaError("the cluster has no kind Widget")
        return {}

    monkeypatch.setattr(drift.objects, "differences", differences)
    monkeypatch.setattr(drift.cluster_info, "updated_kubeconfig", lambda api: None)
    assert drift.differs(None, CONFIG, "objects") is not is_known

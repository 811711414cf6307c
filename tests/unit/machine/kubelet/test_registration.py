"""A node's own gate blames flanneld only for the exits that are its fault."""

import itertools

import pytest

from k8s_core.errors import FormulaError
from k8s_core.machine.kubelet import registration
from k8s_core.model.util import clock
from k8s_core.system import processes

READY = {"conditions": [{"type": "Ready", "status": "True"}]}


@pytest.fixture
def gate(monkeypatch):
    """
    Return a function that runs the gate over some moments.

    Each has the Node's ranges, flanneld's state and restarts, and then the resources whose object does not exist yet.
    """

    def run(*moments, expected="ready", kubelet="active"):
        timeline, now = itertools.chain(moments, itertools.repeat(moments[-1])), {}

        def of_unit(name):
            if name == "kubelet":
                now["ranges"], now["state"], now["restarts"], *now["missing"] = next(timeline)
                return processes.Process(kubelet, 1)
            return processes.Process(now["state"], 2, restarts=now["restarts"])

        def get(path):
            if path.split("/")[-2] in now["missing"]:
                raise FormulaError("404 not found")
            spec = {"podCIDRs": now["ranges"], "renewTime": clock.timestamp(4e9)}
            return {"metadata": {}, "spec": spec, "status": READY}

        monkeypatch.setattr(processes, "of_unit", of_unit)
        monkeypatch.setattr(registration, "get", get)
        monkeypatch.setattr(registration, "with_log", lambda text, unit: f"{text} ({unit})")
        monkeypatch.setattr(registration, "WINDOW_S", 0.3)
        return registration.wait("w1", ["kubelet", "flanneld"], "", expected, 1)

    return run


def test_flanneld_may_exit_until_its_node_has_a_range(gate):
    assert gate(([], "activating", 5), (["10.200.0.0/24"], "active", 6)) == ""


@pytest.mark.parametrize("missing", [["leases"], ["nodes", "leases"]], ids=["no lease", "no Node"])
def test_flanneld_may_exit_while_its_kubelet_still_registers(gate, missing):
    assert gate(([], "activating", 3, *missing), (["10.200.0.0/24"], "active", 4)) == ""


def test_node_that_never_registers_does_not_blame_flanneld(gate):
    assert gate(([], "activating", 9, "nodes")).endswith("cannot read its Node and lease: 404 not found (kubelet)")


def test_flanneld_that_exits_with_a_range_fails_the_gate(gate):
    assert gate((["10.200.0.0/24"], "activating", 3)) == "flanneld keeps exiting (flanneld)"


def test_flanneld_that_exits_fails_no_change_of_credentials(gate):
    assert gate(([], "activating", 9), expected="connected") == ""


def test_node_that_gets_no_range_names_the_key(gate):
    assert "cluster:pod_cidr" in gate(([], "activating", 9))


def test_flanneld_that_hangs_is_quoted_instead_of_the_kubelet(gate):
    assert gate((["10.200.0.0/24"], "activating", 0)).endswith("flanneld is activating (flanneld)")


def test_stopped_kubelet_is_named_instead_of_flanneld(gate):
    assert gate((["10.200.0.0/24"], "activating", 9), kubelet="failed").endswith("kubelet is failed (kubelet)")

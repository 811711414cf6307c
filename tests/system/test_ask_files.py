"""What the real binaries say of a broken file in a generation, asked without a node."""

import os

import pytest

GARBAGE = {"kubeconfig": {"kubeconfig": None, "text": "kind: Garbage\n"}}
UNREGISTERED = 'no kind "Garbage" is registered'


@pytest.mark.parametrize(
    ("name", "layer", "reason"),
    [
        ("kube-scheduler", {"scheduler": {"config": {"kind": "NoSuchKind"}}}, "NoSuchKind"),
        ("kube-scheduler", {"scheduler": {"config": {"apiVersion": "kubescheduler.config.k8s.io/v1beta3"}}}, "v1beta3"),
        ("kube-scheduler", {"scheduler": {"files": GARBAGE}}, UNREGISTERED),
        ("kube-controller-manager", {"controller_manager": {"files": GARBAGE}}, UNREGISTERED),
    ],
    ids=["scheduler's kind", "removed version", "scheduler's kubeconfig", "controller manager's kubeconfig"],
)
def test_preflight_refuses_a_broken_file(node, rows, real_binaries, name, layer, reason):
    row = rows(layer, binaries=False)[name]
    os.makedirs(os.path.dirname(row["binary"]))
    os.symlink(real_binaries[name], row["binary"])
    (error,) = [error for error in node.core.problems(row)["errors"] if reason in error]
    assert f"{name} 1.37.2 refuses it" in error

"""What the real binaries say of a broken file in a generation, asked without a node."""

import os
import shutil

import pytest

from k8s_core.machine.generation import build
from k8s_core.machine.preflight import accepted
from k8s_core.model.controllers.causes import Cause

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
def test_preflight_refuses_a_broken_file(node, components, real_binaries, name, layer, reason):
    component = components(layer, binaries=False)[name]
    os.makedirs(os.path.dirname(component["binary"]))
    os.symlink(real_binaries[name], component["binary"])
    (error,) = [error for error in node.problems(component)["errors"] if reason in error]
    assert f"{name} 1.37.2 refuses it" in error


def policy(**rule):
    return {
        "apiserver": {"files": {"audit-policy.yaml": {"yaml": {"rules": [{"level": "None", **rule}, {"level": "Metadata"}]}}}}
    }


def test_api_server_is_asked_for_the_fields_of_an_audit_policy_that_it_ignores(node, components, real_binaries):
    def ask(*layers):
        component = components(*layers, binaries=False)["kube-apiserver"]
        if not os.path.exists(component["binary"]):
            os.makedirs(os.path.dirname(component["binary"]))
            os.symlink(real_binaries["kube-apiserver"], component["binary"])
        directory = node.run(build.draft, component)
        findings = node.run(accepted.problems, component, directory)
        return component, directory, [(finding.cause, finding.detail) for finding in findings]

    def make_live(component, directory):
        shutil.copytree(directory, f"{component['home']}/generations/first", dirs_exist_ok=True)
        if not os.path.islink(f"{component['home']}/live"):
            os.symlink("generations/first", f"{component['home']}/live")

    make_live(*ask()[:2])
    assert ask(policy(users=["a"]))[2] == []
    ((cause, detail),) = ask(policy(user=["a"]))[2]
    assert cause == Cause.REFUSED and "audit-policy.yaml: rules:user: kube-apiserver 1.37.2 has no such field" in detail
    component, directory, findings = ask(policy(user=["a"]), {"rollout": {"ignore": ["unknown-fields"]}})
    assert findings == []
    make_live(component, directory)
    assert ask(policy(user=["a"]))[2] == []  # it has a note, and holds up no other change
    text = "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: Metadata}]\nrules: [{level: None}]\n"
    ((cause, detail),) = ask({"apiserver": {"files": {"audit-policy.yaml": {"text": text}}}})[2]
    assert cause == Cause.RISKY and "has rules twice" in detail

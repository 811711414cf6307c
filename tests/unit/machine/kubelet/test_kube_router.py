"""A node notices a kube-router that runs, but whose rules are gone or out of date."""

import subprocess
from types import SimpleNamespace

import pytest

from k8s_core.machine.clients.apiserver import ApiError
from k8s_core.machine.kubelet import kube_router, registration
from k8s_core.model.nodes.node_health import NO_POLICY_RULES, Stuck
from k8s_core.model.util import clock
from k8s_core.system import run

NOW = 1_800_000_000
JUMP = '-A FORWARD -m comment --comment "kube-router netpol - TEMCG2JMHZYE7H7T" -j KUBE-ROUTER-FORWARD'
SYNCED = "-A KUBE-ROUTER-FORWARD -m mark --mark 0x20000/0x20000 -j ACCEPT"
CHAINS = ["-N KUBE-NWPLCY-COMMON", "-N KUBE-NWPLCY-DEFAULT", "-N KUBE-NWPLCY-QHFGOTFJZFXUJVTH", "-N KUBE-ROUTER-FORWARD"]


def policies(*ages_s):
    """The API lists the metadata of no objects as null."""
    return {"items": [{"metadata": {"creationTimestamp": clock.timestamp(NOW - age_s)}} for age_s in ages_s] or None}


@pytest.mark.parametrize(
    ("rules", "response", "expected"),
    [
        ([JUMP, SYNCED], policies(), ("", "")),
        ([JUMP, SYNCED], policies(600, 2), ("", "")),
        ([JUMP, SYNCED], policies(600, 600), ("", Stuck("kube-router has rules for 1 of 2 NetworkPolicies"))),
        ([JUMP, SYNCED], ApiError("/", 401, "No"), ("", "kube-router learns of no change, as the API refuses it: No")),
        ([JUMP, SYNCED], ApiError("/", 503, "Later"), ("", "")),
        ([JUMP, SYNCED], TimeoutError(), ("", "")),
        ([SYNCED], policies(), (NO_POLICY_RULES, "")),
        ([JUMP], policies(), (NO_POLICY_RULES, "")),
    ],
)
def test_rules_are_compared_with_the_api(node, monkeypatch, rules, response, expected):
    monkeypatch.setattr(kube_router, "time", SimpleNamespace(time=lambda: NOW))
    node.fake(run.program, return_value=subprocess.CompletedProcess([], 0, "\n".join([*CHAINS, *rules, ""]), ""))
    node.fake(registration.get, side_effect=[response])
    errors = kube_router.errors({"programs": ["iptables"]})
    assert (errors, [*map(type, errors)]) == (expected, [*map(type, expected)])


def test_only_its_own_chains_and_the_jumps_to_them_are_deleted():
    others = ["-P FORWARD ACCEPT", "-N KUBE-FORWARD", "-A FORWARD", "-A FORWARD -j KUBE-FORWARD"]
    rules = [*others, "-N KUBE-ROUTER-FORWARD", JUMP, "-A KUBE-ROUTER-FORWARD -j KUBE-POD-FW-A"]
    assert kube_router._deletion(rules) == [JUMP.replace("-A", "-D", 1), "-F KUBE-ROUTER-FORWARD", "-X KUBE-ROUTER-FORWARD"]

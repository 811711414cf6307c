"""
Bad input ends in one clear error, and the running cluster does not notice.

What needs no node is in tests/unit, tests/privileged and tests/functional, and what a binary refuses in test_ask_binary.py.
"""

import json
import re

import pytest

NODE = "controller-1"


@pytest.fixture(autouse=True)
def untouched(cluster):
    """Whatever a test declares: afterwards every process is the one of before, and serves."""
    before = cluster.processes()
    yield
    cluster.pillar(None)
    assert not cluster.renewed(before)
    for node in cluster.nodes:
        cluster.wait_for(f"{node.name} to serve", lambda node=node: cluster.get(node, "/readyz") == (200, "ok"))


SPELLINGS = """\
kubernetes_controller:
  release: v1.37.2
  controllers: {controller-1: 10.8.0.101/24}
  etcd: {managed: "true", data_dir: /var/lib/etcd/}
  rollout: {gate: {timeout_s: 2m30s}}
  apiserver:
    port: "6443"
    settings: [--audit-log-maxage=30, {name: audit_log_maxbackup, value: "10"}]
  controller_manager: {settings: {profilng: null}}
  scheduler:
  objects:
    "team: a":
      apiVersion: v1
      kind: ConfigMap
      metadata: {name: texts, namespace: default}
      data: {9000: "08123", a: "y", b: "🙂 $a: #b"}
"""


def test_other_spellings_restart_nothing(cluster):
    cluster.lab.pillar(SPELLINGS)
    rollout = cluster.orchestrate(sls=["k8s_rollout.deploy"])
    assert rollout.returncode == 0
    assert "profilng: has no value, and no default to remove (nearest: profiling)" in rollout.stdout
    data = json.loads(cluster.kubectl("get", "configmap", "texts", "-o", "jsonpath={.data}").stdout)
    cluster.kubectl("delete", "configmap", "texts")
    assert data == {"9000": "08123", "a": "y", "b": "🙂 $a: #b"}
    cluster.pillar(None)  # or the lab's own pillar would be a pending edit in later tests
    assert cluster.orchestrate(sls=["k8s_rollout.deploy"]).returncode == 0


def test_an_interface_that_the_node_lacks_is_refused_in_both_modes(cluster):
    message = "kubernetes_controller:interface: controller-1 has no interface 'tap9' (it has lo, tap0)."
    cluster.pillar({"interface": "tap9"})
    for mode in ([], ["test=True"]):
        answer = cluster.apply(*mode, target=NODE)[NODE]
        assert (answer.ok, answer.changes) == (False, {})
        assert message in "\n".join(f"{state['name']}\n{state['comment']}" for state in answer.states)
        assert "Traceback" not in answer.comments
    assert cluster.lab.salt(NODE, "state.apply", "kubernetes_controller", check=False).returncode != 0


def test_a_rollout_that_is_refused_leaves_the_former_pillar_nothing_to_do(cluster, defaults):
    """Although the same pillar asked for other certificates."""
    names = [*defaults["pki"]["certificates"]["apiserver"]["sans"], "typo.example.org"]
    garbage = {"files": {"audit-policy.yaml": {"yaml": {"kind": "NoSuchKind"}}}}
    cluster.pillar({"pki": {"certificates": {"apiserver": {"sans": names}}}, "apiserver": garbage})
    done = cluster.orchestrate(sls=["k8s_rollout.deploy"])
    assert done.returncode == 1 and "Run preflight and rehearsal: failed" in done.stdout
    assert re.search(rf"^FAILED on {NODE}\b.*: rehearsal$", done.stdout, re.MULTILINE), done.stdout
    for words in ("The rehearsal failed: kube-apiserver", "audit", "Nothing was touched"):
        assert words in done.stdout
    cluster.pillar(None)
    assert cluster.orchestrate(sls=["k8s_rollout.plan"]).returncode == 0
    answer = cluster.apply(target=NODE)[NODE]
    assert answer.ok and not answer.changes

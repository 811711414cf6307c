"""Each case breaks a real cluster, follows only what ``k8s_rollout.status`` says, and ends healthy. See also test_repair.py."""

import json
import os
import re
import shlex
import subprocess
import time

import pytest
import yaml

from tests.support.nodes import new_master
from tests.support.nodes.advice import await_health, documented, etcdctl, follow, problem, repair, run, status
from tests.support.nodes.stored import CORRUPT

WEBHOOK = """
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: dead}
webhooks:
  - name: dead.example.org
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Fail
    clientConfig: {url: "https://127.0.0.1:9/"}
    rules: [{apiGroups: ["*"], apiVersions: ["*"], operations: [CREATE, UPDATE], resources: ["*"]}]
"""
LIMIT = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: limits.example.org}
spec:
  group: example.org
  scope: Cluster
  names: {kind: Limit, plural: limits}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
"""
POLICY = """
{apiVersion: example.org/v1, kind: Limit, metadata: {name: all}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: limits}
spec:
  paramKind: {apiVersion: example.org/v1, kind: Limit}
  validations: [{expression: "true"}]
  matchConstraints: {resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [resourcequotas]}]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: limits}
spec: {policyName: limits, validationActions: [Deny], paramRef: {name: all, parameterNotFoundAction: Deny}}
"""
CONVERSION = {
    "versions": [
        {"name": name, "served": True, "storage": name == "v2", "schema": {"openAPIV3Schema": {"type": "object"}}}
        for name in ("v1", "v2")
    ],
    "conversion": {
        "strategy": "Webhook",
        "webhook": {"conversionReviewVersions": ["v1"], "clientConfig": {"url": "https://127.0.0.1:9/"}},
    },
}
API_SERVICE = """
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.dead.example.org}
spec:
  group: dead.example.org
  version: v1
  groupPriorityMinimum: 1
  versionPriority: 1
  service: {name: dead, namespace: default}
"""


@pytest.fixture
def healthy(cluster):
    """The test ends without a problem."""
    yield
    await_health(cluster)


def test_healthy_status(cluster):
    cluster.wait_for("endpoints and leaders", cluster.settled)
    before = cluster.processes()
    record = cluster.wait_for("no problem", lambda: not (answer := status(cluster))["problems"] and answer)
    overview = record["status"]
    for component in ("etcd", "kube-controller-manager", "kube-scheduler"):
        assert [states[component] for states in overview["nodes"].values()].count("leader") == 1
    assert 0 < overview["etcd"]["size"] < overview["etcd"]["quota"]
    assert overview["certificate"]["days"] > 0
    assert overview["drift"] == {}
    cluster.pillar({"scheduler": {"settings": {"v": 3}}})
    try:
        screen = run(cluster, "status", "timeout_s=120").stdout
    finally:
        cluster.pillar(None)
    assert len(screen.splitlines()) <= 24
    assert re.search(r"Drift: +none\nPending edits: +scheduler:settings:v\b", screen)
    assert not cluster.renewed(before)


def test_damaged_member_is_rebuilt(cluster, healthy):
    node = cluster.lab.node("controller-3")
    damage = "dd if=/dev/zero of=/var/lib/etcd/member/snap/db bs=4096 count=2 conv=notrunc"
    new_master.run(node, f"systemctl stop etcd; {damage}; systemctl start --no-block etcd || true")
    entry = problem(cluster, "MemberDamaged")
    assert entry["nodes"] == [node.name]
    rollout = run(cluster, "deploy")
    assert rollout.returncode
    assert entry["next"] in rollout.stdout
    (place,) = set(re.findall(r"previous etcd data are in (\S+)\. ", repair(cluster, entry)))
    new_master.run(node, f"cmp -n 8192 /dev/zero {place}/member/snap/db && rm -r {place}")


def test_member_with_a_changed_value_does_not_serve_and_is_rebuilt(cluster, healthy):
    node, witness = cluster.lab.node("controller-3"), cluster.nodes[0]
    etcdctl(node, "put /precious replicas=3")
    damage = "sed -i s/replicas=3/replicas=0/g /var/lib/etcd/member/snap/db"
    new_master.run(node, f"systemctl stop etcd; {damage}; systemctl start --no-block etcd || true")
    assert problem(cluster, "MemberDiverged")["nodes"] == [node.name]

    # After a compaction, which API servers make every five minutes, etcd's own check lets the member pass.
    revision = json.loads(etcdctl(witness, "put /later value --write-out=json"))["header"]["revision"]
    etcdctl(witness, f"compact {revision}")
    cluster.wait_for("the mark", (node.root / "var/lib/etcd/member/differs-from-majority").exists)
    new_master.run(node, "systemctl restart etcd || true")
    assert new_master.run(node, "systemctl show --value -p MainPID etcd").strip() == "0"
    entry = problem(cluster, "MemberDiverged")
    assert (entry["nodes"], "stays so" in entry["message"]) == ([node.name], True)

    (place,) = set(re.findall(r"previous etcd data are in (\S+)\. ", repair(cluster, entry)))
    assert etcdctl(node, "get --consistency=s --print-value-only /precious").strip() == "replicas=3"
    new_master.run(node, f"grep -q replicas=0 {place}/member/snap/db && rm -r {place}")


def test_member_that_an_alarm_names_is_rebuilt_and_the_alarm_ends(cluster, healthy):
    node = cluster.lab.node("controller-2")
    node.exec(["bash", "-euc", CORRUPT])
    entry = problem(cluster, "MemberDiverged")
    assert entry["nodes"] == [node.name]
    (place,) = set(re.findall(r"previous etcd data are in (\S+)\. ", follow(cluster, documented(entry))))
    assert etcdctl(cluster.nodes[0], "alarm list").strip() == ""
    new_master.run(node, f"rm -r {place}")


def test_unreadable_secret_is_moved_aside(cluster, healthy):
    node, key, value = cluster.nodes[0], "/registry/secrets/default/damaged", "k8s:enc:secretbox:v1:lost-key:" + "0123456789" * 4
    etcdctl(node, f"put {key} {value}")
    entry = problem(cluster, "UnreadableObject")
    assert cluster.health(tries=1)[0] == 1
    cluster.pillar({"scheduler": {"settings": {"v": 3}}})
    try:
        rollout = run(cluster, "deploy")
    finally:
        cluster.pillar(None)
    assert rollout.returncode
    assert "the cluster is the cause" in rollout.stdout
    assert "Correct the pillar:" not in rollout.stdout
    assert "Nothing was touched" in str(cluster.salt("k8s_etcd.quarantine", "/registry/namespaces/default", target=node.name))
    assert entry["next"] == documented(entry)
    (path, undo), *_ = re.findall(r"saved to (\S+),.* To restore it: (.*)", follow(cluster, entry["next"]))
    etcdctl(node, f"put {key} newer")
    assert "etcd has a newer" in str(cluster.salt("k8s_etcd.unquarantine", path, target=node.name))
    assert "A stored object cannot be read" in follow(cluster, f"{undo} replace=True")
    assert etcdctl(node, f"get --print-value-only {key}").strip() == value
    follow(cluster, entry["next"])
    assert new_master.run(node, f'grep -o \'"value": "[^"]*\' {path} | cut -c11- | base64 -d') == value


def test_undecodable_object_is_moved_aside(cluster, healthy):
    key = "/registry/configmaps/default/damaged"
    etcdctl(cluster.nodes[0], f"put {key} garbage")
    entry = problem(cluster, "UnreadableObject")
    assert entry["next"].endswith(key)
    follow(cluster, entry["next"])


def test_dead_conversion_webhook_is_named(cluster, healthy):
    key, node = "/registry/example.org/limits/all", cluster.nodes[0].name
    cluster.kubectl("create", "-f", "-", input=LIMIT)
    cluster.kubectl("wait", "--for=condition=established", "crd/limits.example.org")
    cluster.kubectl("create", "-f", "-", input=f"---{POLICY.partition('---')[0]}")
    patch = ["patch", "crd", "limits.example.org", "--type=merge", "-p"]
    cluster.kubectl(*patch, json.dumps({"spec": CONVERSION}))
    try:
        cluster.wait_for("a failed read", lambda: cluster.kubectl("get", "limits.v2.example.org", check=False).returncode)
        entry = problem(cluster, "ConversionWebhookFails")
        assert "CRD limits.example.org" in entry["message"]
        assert entry["next"] == documented(entry)
        assert "127.0.0.1:9" in cluster.kubectl(*shlex.split(entry["next"])[1:]).stdout
        print(refusal := cluster.salt("k8s_etcd.quarantine", key, "force=True", target=node)[node])
        assert "Nothing was touched" in refusal
        assert cluster.salt("k8s_operation.run", "reboot_problems", "{args: []}", target=node) == {node: {"value": []}}
    finally:
        cluster.kubectl(*patch, json.dumps({"spec": {"conversion": {"strategy": "None", "webhook": None}}}))
    cluster.wait_for("the object", lambda: not cluster.kubectl("get", "limits.v2.example.org", "all", check=False).returncode)
    cluster.kubectl("delete", "-f", "-", input=LIMIT)


def test_unavailable_aggregated_api_is_named(cluster, healthy):
    cluster.kubectl("create", "-f", "-", input=API_SERVICE)
    try:
        entry = problem(cluster, "AggregatedAPIUnavailable")
        assert entry["next"] == documented(entry)
        assert "ServiceNotFound" in cluster.kubectl(*shlex.split(entry["next"])[1:]).stdout
        assert cluster.health()[0] == 0
    finally:
        cluster.kubectl("delete", "-f", "-", input=API_SERVICE)


def test_check_that_cannot_run_is_no_pass(cluster, healthy):
    node = cluster.lab.node("controller-2")
    node.write("/root/broken", "#!/bin/sh\necho 'Failed to open files' >&2; exit 1\n", 0o755)
    node.exec(["mount", "--bind", "/root/broken", "/usr/bin/journalctl"])
    try:
        assert problem(cluster, "CheckFailed")["nodes"] == [node.name]
        for command in ("reboot", "repair"):
            refusal = run(cluster, command)
            assert (refusal.returncode, "Unknown: the check of" in refusal.stdout) == (1, True)
    finally:
        new_master.run(node, "umount /usr/bin/journalctl; rm /root/broken")


def test_new_directory_in_the_pillar_is_no_damage(cluster):
    cluster.pillar({"etcd": {"settings": {"wal-dir": "/var/lib/etcd/wal"}}})
    try:
        record = status(cluster)
    finally:
        cluster.pillar(None)
    assert (record["problems"], record["status"]["pending"]) == ([], ["etcd:settings:wal-dir"])


def test_dead_webhook_is_named(cluster, healthy):
    cluster.kubectl("create", "-f", "-", input=WEBHOOK)
    cluster.wait_for("a stale lease", lambda: "last renewed" in str(cluster.health(target="controller-1", tries=1)))
    entry, rollout = problem(cluster, "WebhookBlocks"), run(cluster, "deploy")
    assert entry["next"] == documented(entry)
    save, delete = (shlex.split(command.partition(" >> ")[0])[1:] for command in entry["next"].split(" && "))
    assert yaml.safe_load(cluster.kubectl(*save).stdout)["metadata"]["name"] == "dead"
    cluster.kubectl(*delete)
    assert rollout.returncode
    assert entry["next"] in rollout.stdout


def test_restart_risks_are_reported(cluster, healthy):
    node = cluster.lab.node("controller-2")
    node.exec(["systemctl", "set-environment", "HTTPS_PROXY=http://user:hidden@127.0.0.1:9"])
    entry, plan = problem(cluster, "HostSetting"), run(cluster, "plan")
    follow(cluster, entry["next"])
    assert entry["nodes"] == [node.name]
    assert "HTTPS_PROXY" in plan.stdout + plan.stderr
    assert "hidden" not in plan.stdout + plan.stderr + str(entry)
    node.exec(["systemctl", "disable", "kube-scheduler"])
    entry = problem(cluster, "DamagedFiles")
    assert entry["next"] == documented(entry)
    follow(cluster, entry["next"])


def test_slow_disk_is_named(cluster, healthy):
    """It needs strace on the host, which delays each flush of one member."""
    node = cluster.lab.node("controller-1")
    namespace = os.readlink(f"/proc/{node.pid}/ns/pid")
    pids = subprocess.run(["pgrep", "--exact", "etcd"], capture_output=True, text=True, check=True).stdout.split()
    (pid,) = [pid for pid in pids if os.readlink(f"/proc/{pid}/ns/pid") == namespace]
    delay = ["-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_exit=200ms"]
    with subprocess.Popen(["strace", "-f", "-o", os.devnull, *delay, "-p", pid]) as tracer:
        try:
            entry = problem(cluster, "SlowDisk")
        finally:
            tracer.terminate()
    assert entry["next"] == documented(entry)
    follow(cluster, entry["next"])


def test_rehearsal_blames_the_cluster_if_the_live_configuration_fails(cluster, healthy):
    """The running scheduler keeps its watch of nodes. A new one cannot list them."""
    role = json.loads(cluster.kubectl("get", "clusterrole", "system:kube-scheduler", "-o", "json").stdout)
    del role["metadata"]["resourceVersion"]
    metadata = {**role["metadata"], "annotations": {"rbac.authorization.kubernetes.io/autoupdate": "false"}}
    rules = [rule for rule in role["rules"] if "nodes" not in rule["resources"]]
    cluster.kubectl("replace", "-f", "-", input=json.dumps({**role, "metadata": metadata, "rules": rules}))
    cluster.pillar({"scheduler": {"settings": {"v": 3}}, "rollout": {"rehearsal": {"timeout_s": 45}}})  # it runs out twice
    try:
        (failure,) = cluster.apply(sls="kubernetes_controller.rehearsal", target="controller-1")["controller-1"].failures
    finally:
        cluster.pillar(None)
        cluster.kubectl("replace", "-f", "-", input=json.dumps(role))
    assert "The live configuration fails the rehearsal, too" in failure
    assert "Correct the pillar:" not in failure


def test_drill_proves_a_backup(cluster):
    assert run(cluster, "backup").returncode == 0
    follow(cluster, documented({"runbook": "docs/runbook-keys.md#a-backup-fails-or-is-overdue"}))
    assert status(cluster)["status"]["backup"]["proven"]


def test_gate_waits_for_admission_parameters(cluster, healthy):
    cluster.kubectl("create", "-f", "-", input=LIMIT)
    cluster.kubectl("wait", "--for=condition=established", "crd/limits.example.org")
    cluster.kubectl("create", "-f", "-", input=POLICY)
    node = cluster.nodes[0]
    try:
        started = time.monotonic()
        assert cluster.salt("k8s_operation.run", "restart_apiserver", "{args: []}", target=node.name)[node.name]["value"]
        assert time.monotonic() - started > 30  # a lower bound: load cannot break it
        cluster.kubectl("--server", f"https://{node.address}:6443", "create", "quota", "probe", "--dry-run=server")
    finally:
        cluster.kubectl("delete", "-f", "-", input=POLICY)
        cluster.kubectl("delete", "-f", "-", input=LIMIT)

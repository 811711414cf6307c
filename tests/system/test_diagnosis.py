"""Each case breaks a real cluster, follows only what ``k8s_rollout.status`` says, and ends healthy."""

import json
import os
import re
import shlex
import subprocess
import time
from pathlib import Path

import new_master
import pytest
import yaml

RUNBOOK = (Path(__file__).parents[2] / "docs/runbook.md").read_text()
SECTIONS = {
    "#" + title.lower().replace(",", "").replace(" ", "-"): text
    for title, _, text in (section.partition("\n") for section in re.split(r"^##+ ", RUNBOOK, flags=re.M)[1:])
}
ETCDCTL = re.search(r"```bash etcdctl\n(.*?)etcdctl member list", RUNBOOK, re.S)[1]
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
NO_PEERS = "table inet no_peers { chain input { type filter hook input priority 0; tcp dport 2380 drop; tcp sport 2380 drop; }; }"


def run(cluster, command, *arguments):
    started = time.monotonic()
    process = cluster.lab.salt_run(f"k8s_rollout.{command}", *arguments, check=False, timeout=900)
    print(f"$ {command} {arguments}: {process.returncode} after {time.monotonic() - started:.1f} s")
    print(process.stdout, process.stderr)
    return process


def status(cluster, timeout_s=120):
    """The lab's nodes share two cores, so they get more time than the default."""
    process = run(cluster, "status", f"timeout_s={timeout_s}", "--out=json")
    record = json.loads(process.stdout)
    assert process.returncode == int(bool(record["problems"]))
    return record


def problem(cluster, cause):
    """Wait until the status has this problem and no other, and return it."""

    def only():
        problems = status(cluster)["problems"]
        return {entry["cause"] for entry in problems} == {cause} and problems[0]

    return cluster.wait_for(cause, only, 120)


def documented(entry):
    """Return the command of the runbook's section to which a problem links."""
    return re.search(r"^```bash[^\n]*\n(.*?)\n```$", SECTIONS[entry["runbook"].removeprefix("docs/runbook.md")], re.M | re.S)[1]


def follow(cluster, command):
    print(f"$ {command}\n{(output := new_master.run(cluster.lab.master, command))}")
    return output


def repair(cluster, entry):
    before = cluster.processes()
    preview = run(cluster, entry["next"].removeprefix("salt-run k8s_rollout."))
    assert preview.returncode
    assert "confirm=True" in preview.stdout
    assert [place for place in cluster.renewed(before) if place[1] == "kube-apiserver"] == []
    assert documented(entry) == f"{entry['next']} confirm=True"
    return follow(cluster, documented(entry))


def etcdctl(node, arguments):
    return new_master.run(node, f"{ETCDCTL}etcdctl {arguments}")


@pytest.fixture
def healthy(cluster):
    """The test ends without a problem."""
    yield
    cluster.wait_for("no problem", lambda: not status(cluster)["problems"], 120)
    cluster.wait_for("endpoints and leaders", cluster.settled)


def test_healthy_status(cluster):
    cluster.wait_for("endpoints and leaders", cluster.settled)
    before = cluster.processes()
    record = cluster.wait_for("no problem", lambda: not (answer := status(cluster))["problems"] and answer, 120)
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
    assert re.search(r"Drift: +kube-scheduler on controller-1, controller-2, controller-3", screen)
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
    (place,) = set(re.findall(r"former data of etcd are in (\S+)\. ", repair(cluster, entry)))
    new_master.run(node, f"cmp -n 8192 /dev/zero {place}/member/snap/db && rm -r {place}")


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
    assert "Correct the declaration" not in rollout.stdout
    assert "Nothing was touched" in str(cluster.salt("k8s_etcd.quarantine", "/registry/namespaces/default", target=node.name))
    assert entry["next"] == documented(entry)
    (path, undo), *_ = re.findall(r"saved to (\S+),.* put it back: (.*)", follow(cluster, entry["next"]))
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
        run(cluster, "status")
        assert "CRD limits.example.org" in entry["message"]
        assert entry["next"] == documented(entry)
        assert "127.0.0.1:9" in cluster.kubectl(*shlex.split(entry["next"])[1:]).stdout
        print(refusal := cluster.salt("k8s_etcd.quarantine", key, "force=True", target=node)[node])
        assert "Nothing was touched" in refusal
        assert cluster.salt("k8s_reboot.problems", target=node) == {node: []}
    finally:
        cluster.kubectl(*patch, json.dumps({"spec": {"conversion": {"strategy": "None", "webhook": None}}}))
    cluster.wait_for("the object", lambda: not cluster.kubectl("get", "limits.v2.example.org", "all", check=False).returncode)
    cluster.kubectl("delete", "-f", "-", input=LIMIT)


def test_unavailable_aggregated_api_is_named(cluster, healthy):
    cluster.kubectl("create", "-f", "-", input=API_SERVICE)
    try:
        entry = problem(cluster, "AggregatedAPIUnavailable")
        run(cluster, "status")
        assert entry["next"] == documented(entry)
        assert "ServiceNotFound" in cluster.kubectl(*shlex.split(entry["next"])[1:]).stdout
        assert cluster.health()[0] == 0
    finally:
        cluster.kubectl("delete", "-f", "-", input=API_SERVICE)


def test_member_that_is_cut_off_is_stopped_and_keeps_its_data(cluster, healthy):
    node, identity = cluster.nodes[0], "stat -c %i /var/lib/etcd/member/wal"
    before = new_master.run(node, identity)
    node.exec(["nft", NO_PEERS])
    try:
        entry = problem(cluster, "MemberCutOff")
        for _ in range(3):
            assert [(entry["cause"], entry["nodes"]) for entry in status(cluster, 12)["problems"]] == [
                ("MemberCutOff", [node.name])
            ]
        run(cluster, "status")
        assert run(cluster, "repair", "confirm=True").returncode
        assert entry["next"] == documented(entry)
        follow(cluster, entry["next"])
        entry = problem(cluster, "PeersUnreachable")
        run(cluster, "status")
        for _ in range(12):
            cluster.kubectl(
                "--server", f"https://{cluster.nodes[1].address}:6443", "--request-timeout=5s", "get", "ns", "default"
            )
        assert run(cluster, "repair", "confirm=True").returncode
    finally:
        node.exec(["nft", "delete table inet no_peers"])
    assert "Successfully connected" in follow(cluster, entry["next"])
    assert run(cluster, "deploy").returncode == 0
    assert new_master.run(node, identity) == before


def test_check_that_cannot_run_is_no_pass(cluster, healthy):
    node = cluster.lab.node("controller-2")
    node.write("/root/broken", "#!/bin/sh\necho 'Failed to open files' >&2; exit 1\n", 0o755)
    node.exec(["mount", "--bind", "/root/broken", "/usr/bin/journalctl"])
    try:
        assert problem(cluster, "CheckFailed")["nodes"] == [node.name]
        run(cluster, "status")
        for command in ("reboot", "repair"):
            refusal = run(cluster, command)
            assert (refusal.returncode, "Unknown: the check of" in refusal.stdout) == (1, True)
    finally:
        new_master.run(node, "umount /usr/bin/journalctl; rm /root/broken")


def test_stopped_api_server_is_one_problem(cluster, healthy):
    cluster.nodes[1].exec(["systemctl", "stop", "kube-apiserver"])
    entry = problem(cluster, "Stopped")
    run(cluster, "status")
    follow(cluster, entry["next"])


def test_new_directory_in_the_pillar_is_no_damage(cluster):
    cluster.pillar({"etcd": {"settings": {"wal-dir": "/var/lib/etcd/wal"}}})
    try:
        record = status(cluster)
    finally:
        cluster.pillar(None)
    assert [entry for entry in record["problems"] if entry["next"].endswith("repair")] == []
    assert record["status"]["drift"]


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


def test_rbac_defaults_are_restored(cluster, healthy):
    cluster.kubectl("delete", "--raw", "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", check=False)
    repair(cluster, problem(cluster, "RBACDefaultsMissing"))
    assert cluster.kubectl("auth", "can-i", "*", "*").stdout.strip() == "yes"


def test_edited_rbac_default_is_restored(cluster, healthy):
    cluster.kubectl("patch", "clusterrolebinding", "system:kube-scheduler", "--type=merge", "-p", '{"subjects": []}')
    entry = problem(cluster, "RBACDefaultsMissing")
    assert "the subject of clusterrolebinding/system:kube-scheduler" in entry["message"]
    repair(cluster, entry)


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


def test_no_repair_without_quorum(cluster, healthy):
    for node in cluster.nodes[1:]:
        node.exec(["systemctl", "stop", "etcd"])
    cluster.wait_for("no quorum", lambda: [entry["cause"] for entry in status(cluster)["problems"]][:1] == ["NoQuorum"], 60)
    cluster.nodes[2].exec(["systemctl", "stop", "salt-minion"])
    problems = status(cluster, timeout_s=12)["problems"]
    cluster.nodes[2].exec(["systemctl", "start", "salt-minion"])
    assert [entry["cause"] for entry in problems][:2] == ["NoResponse", "NoQuorum"]
    cluster.wait_for("the minion", lambda: not cluster.lab.salt("controller-3", "test.ping", check=False).returncode)
    refusal = run(cluster, "repair", "confirm=True")
    follow(cluster, problems[1]["next"])
    assert refusal.returncode
    assert "No repair is safe" in refusal.stdout


def test_removed_member_returns(cluster, healthy):
    node = cluster.lab.node("controller-3")
    (member,) = [line.partition(",")[0] for line in etcdctl(node, "member list").splitlines() if node.name in line]
    node.exec(["systemctl", "stop", "etcd"])
    cluster.wait_for(
        "a leader", lambda: not cluster.nodes[0].exec(["bash", "-c", f"{ETCDCTL}etcdctl get a"], check=False).returncode
    )
    etcdctl(cluster.nodes[0], f"member remove {member}")
    node.exec(["systemctl", "start", "--no-block", "etcd"])
    repair(cluster, problem(cluster, "MemberRemoved"))


def test_member_restored_alone_is_rebuilt(cluster, healthy):
    node = cluster.lab.node("controller-3")
    peer = f"https://{node.address}:2380"
    etcdctl(node, "snapshot save /root/alone.db")
    script = f"""
        systemctl stop etcd
        $(ls -d /opt/etcd/*/bin/etcdutl | tail -n 1) snapshot restore /root/alone.db --data-dir /root/alone \\
            --name {node.name} --initial-cluster {node.name}={peer} --initial-advertise-peer-urls {peer}
        chown -R --reference=/var/lib/etcd/member /root/alone
        rm -r /var/lib/etcd/member /root/alone.db; mv /root/alone/member /var/lib/etcd/; rmdir /root/alone
        systemctl start --no-block etcd
    """
    new_master.run(node, script)
    cluster.wait_for("the member", lambda: not node.exec(["systemctl", "is-active", "etcd"], check=False).returncode)
    entry = cluster.wait_for("a problem", lambda: status(cluster)["problems"], 120)[0]
    assert (entry["nodes"], entry["next"]) == ([node.name], "salt-run k8s_rollout.repair")
    etcdctl(node, "put /only-here written-during-the-split")
    run(cluster, "status")
    assert "would be missing from the cluster" in run(cluster, "repair").stdout
    (place,) = set(re.findall(r"former data of etcd are in (\S+)\. Writes that only", repair(cluster, entry)))
    assert place.startswith("/var/lib/etcd.before-repair-")
    assert not etcdctl(node, "get /only-here").strip()
    new_master.run(node, f"grep -q written-during-the-split {place}/member/snap/db && rm -r {place}")


def test_rehearsal_blames_the_cluster_if_the_live_configuration_fails(cluster, healthy):
    """The running scheduler keeps its watch of nodes. A new one cannot list them."""
    role = json.loads(cluster.kubectl("get", "clusterrole", "system:kube-scheduler", "-o", "json").stdout)
    del role["metadata"]["resourceVersion"]
    metadata = {**role["metadata"], "annotations": {"rbac.authorization.kubernetes.io/autoupdate": "false"}}
    rules = [rule for rule in role["rules"] if "nodes" not in rule["resources"]]
    cluster.kubectl("replace", "-f", "-", input=json.dumps({**role, "metadata": metadata, "rules": rules}))
    cluster.pillar({"scheduler": {"settings": {"v": 3}}})
    try:
        rollout = run(cluster, "deploy")
    finally:
        cluster.pillar(None)
        cluster.kubectl("replace", "-f", "-", input=json.dumps(role))
    assert rollout.returncode
    assert "The live configuration fails the rehearsal, too" in rollout.stdout
    assert "Correct the declaration" not in rollout.stdout


def test_drill_proves_a_backup(cluster):
    assert run(cluster, "backup").returncode == 0
    follow(cluster, documented({"runbook": "#a-backup-is-overdue"}))
    assert status(cluster)["status"]["backup"]["proven"]


def test_gate_waits_for_admission_parameters(cluster, healthy):
    cluster.kubectl("create", "-f", "-", input=LIMIT)
    cluster.kubectl("wait", "--for=condition=established", "crd/limits.example.org")
    cluster.kubectl("create", "-f", "-", input=POLICY)
    node = cluster.nodes[0]
    try:
        started = time.monotonic()
        assert isinstance(cluster.salt("k8s_repair.restart_apiserver", target=node.name)[node.name], list)
        assert time.monotonic() - started > 30  # a lower bound: load cannot break it
        cluster.kubectl("--server", f"https://{node.address}:6443", "create", "quota", "probe", "--dry-run=server")
    finally:
        cluster.kubectl("delete", "-f", "-", input=POLICY)
        cluster.kubectl("delete", "-f", "-", input=LIMIT)

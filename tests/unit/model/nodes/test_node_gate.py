"""What the gate and the drain make of pods, of kube-proxy's metrics, and of a node's files."""

import subprocess

import pytest

from k8s_core.machine.kubelet import proxy
from k8s_core.model.config import node_schema
from k8s_core.model.formats import toml
from k8s_core.model.nodes import displacement, drain, node_files, node_gate, node_health, node_reports
from k8s_core.model.nodes.check import Failed, NotChecked, Passed
from k8s_core.model.nodes.node_health import LOGS, NEW_POD, POD_TRAFFIC, SERVICES
from k8s_core.model.nodes.verdict import GateVerdict, judge

NOT_READY, ONCE = {"conditions": []}, {"restartPolicy": "Never"}


def pod(kind="ReplicaSet", uid="1", container="a", spec=None, metadata=None, **status):
    owner = {"kind": kind, "name": "web", "controller": True}
    running = {
        "conditions": [{"type": "Ready", "status": "True"}],
        "containerStatuses": [{"containerID": container, "state": {}}],
    }
    return {
        "metadata": {"namespace": "shop", "name": f"web-{uid}", "uid": uid, "ownerReferences": [owner], **(metadata or {})},
        "spec": {"containers": [{}], **(spec or {})},
        "status": {"phase": "Running", **running, **status},
    }


def observation(*pods, boot="1", ready=3, desired=3, generation=1, **results):
    workload = {"ready": ready, "desired": desired, "generation": generation}
    report = {
        **node_gate.blank(node_reports.summarize({"metadata": {}}) | {"reports": True, "boot_id": boot}),
        "pods": {node_gate.pod_key(own): facts for own in pods if (facts := node_gate.summarize(own, 0))},
        "workloads": {f"shop/{kind}/web": workload for kind in ("ReplicaSet", "StatefulSet", "DaemonSet")},
    }
    return node_gate.observed({"boot_id": boot, "checks": {}, "exits": {}}, report, results)


CASES = {  # the pod before, what is observed afterwards, and whether that is a loss
    "unchanged": (pod(), observation(pod()), False),
    "no longer ready": (pod(), observation(pod(**NOT_READY)), True),
    "broken before": (pod(**NOT_READY), observation(pod(**NOT_READY)), False),
    "rejected by the kubelet": (pod(), observation(pod(phase="Failed", reason="OutOfcpu")), True),
    "over its own limit": (
        pod(),
        observation(pod(phase="Failed", reason="Evicted", message='"a" exceeds the limit "1Mi"')),
        False,
    ),
    "job has ended": (pod("Job"), observation(pod("Job", phase="Failed")), False),
    "job has only its sidecar left": (pod("Job", spec=ONCE), observation(pod("Job", spec=ONCE, **NOT_READY)), False),
    "step of a pipeline has finished": (pod("TaskRun", spec=ONCE), observation(pod("TaskRun", spec=ONCE, **NOT_READY)), False),
    "evicted for memory": (pod(), observation(pod(phase="Failed", reason="Evicted", message="low on resource: memory")), False),
    "evicted through the API": (pod(), observation(ready=2), False),
    "scaled down": (pod(), observation(ready=2, desired=2, generation=2), False),
    "rollout of its own": (pod("StatefulSet"), observation(ready=2, generation=2), False),
    "killed and deleted": (pod("StatefulSet"), observation(ready=2), True),
    "stale status after a reboot": (pod("DaemonSet"), observation(pod("DaemonSet"), boot="2"), True),
    "back after a reboot": (pod("DaemonSet"), observation(pod("DaemonSet", container="b"), boot="2"), False),
    "replaced, and another node fails": (pod("DaemonSet"), observation(pod("DaemonSet", "2"), ready=2), False),
    "replacement fails": (pod("DaemonSet"), observation(pod("DaemonSet", "2", **NOT_READY)), True),
    "no longer wanted here": (pod("DaemonSet"), observation(ready=2, desired=2), False),
    "static pod is gone": (pod("Node", metadata={"annotations": {drain.MIRROR: ""}}), observation(), True),
}


@pytest.mark.parametrize(("before", "after", "is_loss"), CASES.values(), ids=CASES)
def test_which_pods_count_as_lost(before, after, is_loss):
    assert bool(node_gate.losses(node_gate.baseline(observation(before)), after, is_drained=False)) is is_loss


def test_node_whose_kubelet_has_just_died_need_not_stay_ready():
    before = observation(kubelet=Failed("kubelet is failed"), Ready=Passed(), disk=Passed())
    assert node_gate.baseline(before)["checks"] == ["disk"]


def test_texts_of_minions_become_results():
    api = node_gate.blank({"boot_id": "1"}) | {"checks": {LOGS: "no logs"}, "skipped": {NEW_POD: "no room"}}
    results = node_gate.observed({"boot_id": "2", "checks": {"kubelet": "", "disk": ""}, "exits": {}}, api, {})["results"]
    kinds = {name: type(result) for name, result in results.items()}
    assert kinds == {"kubelet": Failed, "disk": Passed, LOGS: Failed, NEW_POD: NotChecked}


WORKING = dict.fromkeys((NEW_POD, POD_TRAFFIC, SERVICES), Passed())
VERDICTS = {  # the results after the change, the losses, and what is not checked
    "all passes": (WORKING, set(), set()),
    "fails": (WORKING | {SERVICES: Failed("no")}, {SERVICES}, set()),
    "did not pass before": (WORKING | {LOGS: Failed("no")}, set(), set()),
    "no witness": (WORKING | {POD_TRAFFIC: NotChecked("alone")}, set(), {POD_TRAFFIC}),
    "not even tried": ({NEW_POD: Passed(), SERVICES: Failed("cannot send")}, {SERVICES}, {POD_TRAFFIC}),
    "no room": ({NEW_POD: NotChecked("full")}, set(), {NEW_POD}),
}


@pytest.mark.parametrize(("results", "losses", "unchecked"), VERDICTS.values(), ids=VERDICTS)
def test_check_that_could_not_run_is_neither_a_loss_nor_a_pass(results, losses, unchecked):
    verdict = judge(node_gate.expecting(*WORKING), observation(**results), False, GateVerdict())
    assert (verdict.losses.keys(), verdict.unchecked.keys()) == (losses, unchecked)
    assert verdict.may_improve == (not verdict.has_started_pod) == bool(losses or unchecked)


def test_test_pod_without_room_is_tried_once_more():
    before, after = node_gate.expecting(*WORKING), observation(**{NEW_POD: NotChecked("full")})
    first = judge(before, after, False, GateVerdict())
    assert first.may_improve and not judge(before, after, False, first).may_improve


@pytest.mark.parametrize(("replacements", "is_loss"), [([pod("DaemonSet", "2", **NOT_READY)], True), ([], False)])
def test_daemon_set_of_another_api_group_is_judged_by_its_pod(replacements, is_loss):
    before, after = (observation(*pods) | {"workloads": {}} for pods in ([pod("DaemonSet")], replacements))
    assert bool(node_gate.losses(node_gate.baseline(before), after, is_drained=False)) is is_loss


@pytest.mark.parametrize(("grace_s", "is_awaited"), [(30, True), (0, False)], ids=["unmounting", "only a finalizer is left"])
def test_drain_waits_beyond_the_final_phase(grace_s, is_awaited):
    metadata = {"deletionTimestamp": "2027-01-01T00:00:00Z", "deletionGracePeriodSeconds": grace_s}
    assert drain.must_leave(pod(phase="Succeeded", metadata=metadata)) is is_awaited


@pytest.mark.parametrize(
    ("settings", "flags", "reason"),
    [
        ("{}", "", ""),
        ("{systemReserved: {cpu: 600m}}", "", ""),
        ("{systemReserved: {cpu: 500m}, kubeReserved: {cpu: '0.5'}}", "", "room for 1 cpu, but its pods need 1.4 cpu"),
        ("{reservedSystemCPUs: '0'}", "", "room for 1 cpu"),
        ("{evictionHard: {memory.available: 75%}}", "", "room for 1024 MiB of memory"),
        ("{maxPods: 200}", "--max-pods=1", "room for 1 pods"),
        ("{}", "--kube-reserved=cpu=100m,memory=3Gi", "room for 924 MiB of memory"),
        ("{systemReserved: many, maxPods: few}", "", ""),
    ],
)
def test_which_settings_push_pods_out(settings, flags, reason):
    capacity, spec = (
        {"cpu": "2", "memory": "4Gi", "pods": "110"},
        {"containers": [{"resources": {"requests": {"cpu": "700m", "memory": "1Gi"}}}]},
    )
    limits = {"settings": displacement.settings({"kubelet.yaml": settings, "kubelet.service": flags})}
    text = "".join(
        displacement.reasons(
            {"metadata": {}, "status": {"capacity": capacity, "allocatable": capacity}}, [pod(spec=spec)] * 2, limits, {}
        )
    )
    assert reason in text and bool(text) is bool(reason)


@pytest.mark.parametrize(
    ("spec", "limits", "leaves"),
    [
        ({}, {"taints": ["a=b:NoExecute"]}, True),
        ({"tolerations": [{"key": "a", "value": "b"}]}, {"taints": ["a=b:NoExecute"]}, False),
        ({"tolerations": [{"operator": "Exists", "tolerationSeconds": 9}]}, {"taints": ["a=b:NoExecute"]}, True),
        ({"nodeSelector": {"rack": "1"}}, {"labels": {}}, False),
        ({"nodeSelector": {"rack": "1"}}, {"labels": {"rack": None}}, True),
    ],
)
def test_which_marks_push_pods_out(spec, limits, leaves):
    assert any(displacement.reasons({"metadata": {"labels": {"rack": "1"}}}, [pod(spec=spec)], limits, {})) is leaves


IN_RACK = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "rack", "operator": "In", "values": ["1"]}]}]}
NOT_DRY = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "dry", "operator": "DoesNotExist"}]}]}


@pytest.mark.parametrize(
    ("template", "limits", "leaves"),
    [
        ({"nodeSelector": {"rack": "1"}}, {"labels": {"rack": None, "rakc": "1"}}, True),
        (
            {"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": IN_RACK}}},
            {"labels": {"rack": "2"}},
            True,
        ),
        (
            {"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": NOT_DRY}}},
            {"labels": {"dry": ""}},
            True,
        ),
        ({"nodeSelector": {"rack": "1"}}, {"labels": {"row": "7"}}, False),
        ({}, {"taints": ["a=b:NoExecute"]}, True),
    ],
)
def test_which_marks_take_a_daemon_set_off_the_node(template, limits, leaves):
    node, templates = {"metadata": {"labels": {"rack": "1"}}}, {"shop/DaemonSet/web": template}
    reasons = displacement.reasons(node, [pod("DaemonSet")], limits | {"daemons": True, "restarts": False}, templates)
    assert ("the DaemonSet shop/web" in "".join(reasons)) is leaves


SYNCED = 'kubeproxy_sync_proxy_rules_last_timestamp_seconds{ip_family="IPv4"} 1.8e+09\n'


@pytest.mark.parametrize(
    ("metrics", "health", "error"),
    [
        (SYNCED, 200, ""),
        ("", 0, "has not begun to serve"),
        ('kubeproxy_sync_proxy_rules_nftables_sync_failures_total{ip_family="IPv4"} 3\n', 200, "set `mode: iptables`"),
        (SYNCED.replace("IPv4", "IPv6"), 200, "has written no rules"),
        (SYNCED, 503, "out of date"),
    ],
)
def test_kube_proxy_is_judged_by_its_last_sync(monkeypatch, metrics, health, error):
    monkeypatch.setattr(proxy, "_settings", lambda pid: {"clusterCIDR": "10.200.0.0/16"})
    monkeypatch.setattr(proxy, "_get", lambda address, port, path: (health, metrics))
    monkeypatch.setattr(proxy.processes, "last_error", lambda unit: "")
    assert error in proxy.error(1) and bool(proxy.error(1)) is bool(error)


@pytest.mark.parametrize(
    ("ranges", "tables", "is_lost"),
    [
        ("10.200.0.0/16", ["ip"], False),
        ("10.200.0.0/16", ["ip6"], True),
        ("fd00::/56", ["ip"], True),
        ("10.200.0.0/16,fd00::/56", ["ip", "ip6"], False),
        ("10.200.0.0/16,fd00::/56", ["ip"], True),
        ("", ["ip"], False),
        ("", [], True),
    ],
)
def test_kube_proxy_needs_a_table_for_each_family_of_the_cluster(monkeypatch, ranges, tables, is_lost):
    listed = "table ip nat\n" + "".join(f"table {family} kube-proxy\n" for family in tables)
    monkeypatch.setattr(proxy, "_settings", lambda pid: {"clusterCIDR": ranges, "mode": "nftables"})
    monkeypatch.setattr(proxy, "_get", lambda address, port, path: (200, SYNCED + SYNCED.replace("IPv4", "IPv6")))
    monkeypatch.setattr(proxy.run, "program", lambda command, timeout_s: subprocess.CompletedProcess(command, 0, listed, ""))
    assert proxy.error(1) == (node_health.NO_TABLE if is_lost else "")


@pytest.mark.parametrize(
    ("name", "text"),
    [
        (node_schema.RUNTIME_CONFIG, toml.dump({"configs": {"auth": {"username": "me", "password": "sesame"}}})),
        (node_schema.RUNTIME_CONFIG, toml.dump({"headers": {"X-Key": ["sesame"]}, "runtime_token": "sesame"})),
        (node_schema.RUNTIME_CONFIG, 'endpoint = ["https://me:sesame@mirror"]\npassword = """\nsesame"""\n'),
        ("kubelet.yaml", "staticPodURLHeader: {X-Key: [sesame]}\n"),
        ("kubelet.service", "Environment=A=1 \\\n  KEY=sesame\nExecStart=kubelet --manifest-url-header \\\n  X-Key:sesame\n"),
        ("proxy.kubeconfig", "users: [{user: {token: sesame, a: b}}]\n"),
    ],
)
def test_secrets_are_not_shown_and_are_masked_in_logs(name, text):
    assert "sesame" not in node_files.difference(name, "", text)
    assert "sesame" in node_files.secrets({name: text})


@pytest.mark.parametrize(("namespace", "is_own"), [("kube-system", True), ("shop", False)])
def test_label_alone_makes_no_test_pod(namespace, is_own):
    assert drain.is_test_pod(pod(metadata={"namespace": namespace, "labels": {drain.TEST_POD: ""}})) is is_own

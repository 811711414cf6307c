"""Waves follow the workloads, and the forecast names what will block or be down."""

import collections
import itertools
import random

import pytest

from k8s_core.model.config.derive.workers import CONTROL_PLANE_TAINT
from k8s_core.model.nodes import outlook, waves
from k8s_core.model.nodes.cluster_state import ClusterState, NodeInfo
from k8s_core.model.util import clock
from tests.bench import waves as bench
from tests.support import objects
from tests.support.objects import budget, node, pod, replicas

NAMES = [f"w{number}" for number in range(1, 9)]
NOW = clock.epoch(objects.LONG_AGO) + 3600
CANDIDATE = {"pool": "", "rank": 3, "wave_limit": 1, "pool_limit": 1, "drain": "yes", "ignored": [], "marks": None}


def plan(pods, budgets=(), nodes=None, volumes=(), size=8, names=NAMES, unproven=(), leaving=(), only_next=False, **fields):
    candidate = CANDIDATE | {"wave_limit": size, "pool_limit": size} | fields
    order = {"candidates": [candidate | {"name": name} for name in names], "unproven": [*unproven], "leaving": [*leaving]}
    cluster = ClusterState(nodes or map(node, [*NAMES, "spare"]), budgets, volumes, pods, NOW)
    return waves.plan(cluster, order | {"unfit": [], "returning": []}, only_next)


def sizes(forecast):
    return [*map(len, forecast["waves"])]


def blockers(forecast):
    return [(own["node"], own["kind"], own["subject"], own["blocks"]) for own in forecast["blockers"]]


@pytest.mark.parametrize(
    ("pods", "budgets", "expected"),
    [
        ([], [], [8]),
        (replicas("web", NAMES), [], [2] * 4),
        (replicas("web", NAMES[:3]), [], [6, 1, 1]),
        (replicas("db", NAMES, kind="StatefulSet"), [], [1] * 8),
        (replicas("web", NAMES), [budget("web", 3, expected=8)], [3, 3, 2]),
        (replicas("db", NAMES, kind="StatefulSet"), [budget("db", 4, expected=8)], [4, 4]),
        ([*replicas("web", NAMES), pod("web-9", "spare", "web", is_ready=False)], [], [1] * 8),
        (replicas("agent", NAMES, kind="DaemonSet"), [], [8]),
        (replicas("build", NAMES, kind="Job", restartPolicy="Never"), [], [8]),
    ],
    ids=[
        "empty",
        "a quarter",
        "at least one",
        "StatefulSet",
        "budget",
        "StatefulSet's budget",
        "one is down",
        "DaemonSet",
        "Job",
    ],
)
def test_wave_takes_no_more_than_a_workload_can_spare(pods, budgets, expected):
    assert sizes(plan(pods, budgets)) == expected


def test_workload_that_is_just_scaling_narrows_only_the_next_wave():
    scaling = budget("web", 0, expected=12, healthy=8, since=clock.timestamp(NOW - 5))
    assert sizes(plan(replicas("web", NAMES), [scaling])) == [1, 4, 3]


def test_workloads_do_not_limit_a_change_without_a_drain():
    assert sizes(plan(replicas("db", NAMES, kind="StatefulSet"), [budget("db", 0)], size=3, drain="no")) == [3, 3, 2]


def test_revisions_of_a_deployment_are_one_workload():
    pods = [pod("a", "w1", "web-1"), pod("b", "w2", "web-2")]
    for own, revision in zip(pods, "12", strict=True):
        own["metadata"]["labels"]["pod-template-hash"] = revision
    forecast = plan(pods, names=NAMES[:2])
    assert (sizes(forecast), blockers(forecast)) == ([1, 1], [])


def test_node_with_two_members_of_a_stateful_set_gives_them_up_one_by_one():
    forecast = plan(replicas("db", ["w1", "w1", "w2"], kind="StatefulSet"), names=NAMES[:2])
    assert forecast["waves"] == [["w1"], ["w2"]]


def test_wave_leaves_room_for_its_pods():
    pods = [own for name in NAMES for own in replicas(name, [name, *[""] * 7], cpu="3")]
    assert sizes(plan(pods, nodes=[*map(node, NAMES), node("spare", cpu="6")])) == [2] * 4


@pytest.mark.parametrize("crowded", ["w1", "w2"])
def test_node_goes_alone_if_its_drain_has_to_see_that_replacements_wait_for_it(crowded):
    full = [pod(f"agent-{name}", name, "agent", "DaemonSet", cpu="3500m") for name in [*NAMES, "spare"] if name != crowded]
    forecast = plan([*full, *replicas("web", [crowded] * 2, cpu="1")])
    assert sorted(forecast["waves"], key=len) == [[crowded], [name for name in NAMES if name != crowded]]


def test_wave_leaves_a_node_of_the_pool_that_its_pods_select():
    nodes = [node(name, {"pool": "db"} if name in NAMES[:3] else {}) for name in NAMES]
    pods = [own for name in NAMES[:3] for own in replicas(name, [name, *[""] * 7], nodeSelector={"pool": "db"})]
    assert plan(pods, nodes=nodes, names=NAMES[:3])["waves"] == [["w1", "w2"], ["w3"]]


ON_W1 = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["w1"]}]}]}
LOCAL = {
    "status": {"phase": "Bound"},
    "spec": {"claimRef": {"namespace": "shop", "name": "data"}, "nodeAffinity": {"required": ON_W1}},
}
TWO = ["w1", "spare"]
DATABASE = replicas("db", TWO, kind="StatefulSet", volumes=[{"persistentVolumeClaim": {"claimName": "data"}}])
MACHINE = {"kind": "VirtualMachineInstance", "restartPolicy": "Never"}


def local(first, **arguments):
    return {"nodes": [first, node("spare")], "volumes": [LOCAL], **arguments}


def with_port(pods):
    for own in pods:
        own["spec"]["containers"][0]["ports"] = [{"containerPort": 80, "hostPort": 80, "protocol": "TCP"}]
    return pods


def with_gpu(pods, is_dra):
    mapping = {"containerName": "main", "resourceName": "nvidia.com/gpu", "requestName": "container-0-request-0"}
    for own in pods:
        own["spec"]["containers"][0]["resources"]["requests"]["nvidia.com/gpu"] = "1"
        own["status"] |= {"extendedResourceClaimStatus": {"requestMappings": [mapping]}} if is_dra else {}
    return pods


BLOCKED = {  # the pods, further arguments, and the blockers of w1
    "budget": (replicas("db", TWO), {"budgets": [budget("db", 0)]}, [("budget", "shop/db", True)]),
    "exhausted budget": (replicas("db", TWO), {"budgets": [budget("db", 0, healthy=2)]}, [("budget", "shop/db", True)]),
    "two budgets": (replicas("db", TWO), {"budgets": [budget("db", 1), budget("db", 1)]}, [("budget", "shop/db", True)]),
    "no owner": ([pod("debug", "w1")], {}, [("unmanaged-pod", "shop/debug", True)]),
    "no owner, and ends": ([pod("build", "w1", restartPolicy="Never")], {}, [("unmanaged-pod", "shop/build", False)]),
    "one replica": (replicas("wiki", ["w1"]), {}, [("single-replica", "shop/wiki", False)]),
    "too large": (replicas("big", ["w1", ""], cpu="5"), {}, [("no-room", "shop/big", False)]),
    "tainted": (
        replicas("web", TWO),
        {"nodes": [node("w1"), node("spare", taints=["a:NoSchedule"])]},
        [("no-room", "shop/web", False)],
    ),
    "local volume": (
        replicas("db", TWO, volumes=[{"persistentVolumeClaim": {"claimName": "data"}}]),
        {"volumes": [LOCAL]},
        [("no-room", "shop/db", False)],
    ),
    "others are down": (
        replicas("web", TWO),
        {"nodes": [node("w1"), node("spare", is_ready=False)]},
        [("last-worker", "shop/web", True)],
    ),
    "others leave": (replicas("web", TWO), {"nodes": [*map(node, TWO)], "leaving": TWO}, [("last-worker", "shop/web", True)]),
    "budget waits for a pod without room": (
        replicas("dns", ["w1", "w1"]),
        {"nodes": [node("w1")], "budgets": [budget("dns", 1)]},
        [("budget", "shop/dns", True)],
    ),
    "operator's pod": (
        replicas("im", ["w1"], kind="InstanceManager"),
        {"budgets": [budget("im", 0)]},
        [("budget", "shop/im", False)],
    ),
    "operator's budget": (
        replicas("osd", TWO),
        {"budgets": [budget("osd", 0, owner="CephCluster")]},
        [("budget", "shop/osd", False)],
    ),
    "last working replica": (
        [pod("a", "w1", "web"), pod("b", "spare", "web", is_ready=False)],
        {},
        [("single-replica", "shop/web", False)],
    ),
    "local volume, new taint": (DATABASE, local(node("w1", taints=["gpu:NoSchedule"])), [("last-worker", "shop/db", True)]),
    "local volume, operator's cordon": (DATABASE, local(node("w1", cordon="operator")), [("last-worker", "shop/db", True)]),
    "local volume, our cordon": (DATABASE, local(node("w1", cordon="formula")), [("no-room", "shop/db", False)]),
    "local volume, taint that this change brings": (
        DATABASE,
        local(node("w1"), marks={"labels": {"kubernetes.io/hostname": "w1"}, "taints": ["gpu:NoExecute"]}),
        [("last-worker", "shop/db", True)],
    ),
    "local volume, removal": (DATABASE, local(node("w1"), leaving=["w1"]), [("last-worker", "shop/db", True)]),
    "local volume of a controller": (
        DATABASE,
        local(node("w1", taints=[CONTROL_PLANE_TAINT])),
        [("last-worker", "shop/db", True)],
    ),
    "others are down, on a controller": (
        replicas("web", TWO, tolerations=[{"operator": "Exists"}]),
        {"nodes": [node("w1", taints=[CONTROL_PLANE_TAINT]), node("spare", is_ready=False)]},
        [("no-room", "shop/web", False)],
    ),
    "label is gone": (replicas("web", ["w1", ""], nodeSelector={"gpu": "yes"}), {}, [("last-worker", "shop/web", True)]),
    "pod tolerates the cordon": (
        replicas("web", ["w1", ""], tolerations=[{"operator": "Exists"}]),
        {"nodes": [node("w1", cordon="operator")]},
        [("no-room", "shop/web", False)],
    ),
    "removal without room": (replicas("big", ["w1", ""], cpu="5"), {"leaving": ["w1"]}, [("no-room", "shop/big", False)]),
    "host port is taken": (
        with_port(replicas("web", TWO)),
        {"nodes": [*map(node, TWO)]},
        [("no-room", "shop/web", False)],
    ),
    "host port is free": (with_port(replicas("web", TWO)), {}, []),
    "claim of a device": (replicas("llm", TWO, resourceClaims=[{"name": "gpu"}]), {}, [("no-room", "shop/llm", False)]),
    "extended resource by DRA": (with_gpu(replicas("llm", ["w1"] * 4), is_dra=True), {"budgets": [budget("llm", 1, 4)]}, []),
    "extended resource by a plugin": (with_gpu(replicas("llm", TWO), is_dra=False), {}, [("no-room", "shop/llm", False)]),
    "virtual machine": (replicas("vm", ["w1"], **MACHINE), {}, [("single-replica", "shop/vm", False)]),
    "shared volume's server": (
        replicas("nfs", ["w1"], kind="ShareManager", restartPolicy="Never"),
        {},
        [("single-replica", "shop/nfs", False)],
    ),
    "pod is down anyway": ([pod("a", "w1", "web", is_ready=False)], {"nodes": [node("w1"), node("spare", is_ready=False)]}, []),
    "volume with half a claim": ([], {"volumes": [LOCAL | {"spec": LOCAL["spec"] | {"claimRef": {"name": "a"}}}]}, []),
    "override": ([*replicas("db", TWO), pod("debug", "w1")], {"budgets": [budget("db", 0)], "ignored": ["drain"]}, []),
    "unready pod of a full budget": ([pod("db-0", "w1", "db", is_ready=False)], {"budgets": [budget("db", 0, healthy=2)]}, []),
    "nothing": (replicas("web", TWO, cpu="1"), {"budgets": [budget("web", 1), budget("other", 0)]}, []),
}


@pytest.mark.parametrize(("pods", "arguments", "expected"), BLOCKED.values(), ids=BLOCKED)
def test_forecast_names_each_blocker_and_nothing_else(pods, arguments, expected):
    forecast = plan(pods, names=["w1"], **arguments)
    assert blockers(forecast) == [("w1", *entry) for entry in expected]
    assert forecast["waves"] == ([] if any(blocks for *_, blocks in expected) else [["w1"]])


def test_override_drains_pods_without_a_place_and_the_forecast_names_them():
    forecast = plan(DATABASE, names=["w1"], ignored=["last-worker"], **local(node("w1", cordon="operator")))
    assert (forecast["waves"], forecast["placeless"]) == ([["w1"]], {"w1": ["shop/StatefulSet/db"]})
    assert blockers(forecast) == [("w1", "last-worker", "shop/db", False)]


def test_pod_that_only_waits_for_its_node_is_not_placeless():
    assert plan(DATABASE, names=["w1"], ignored=["last-worker"], **local(node("w1")))["placeless"] == {}


@pytest.mark.parametrize("fate", ["returns", "removed", "cordoned"])
def test_instance_manager_of_longhorn_is_owed_only_if_its_node_returns(fate):
    nodes = [node("w1", cordon="operator" if fate == "cordoned" else ""), node("w2")]
    pods, leaving = replicas("im", ["w1"], kind="InstanceManager"), ["w1"] if fate == "removed" else []
    forecast = plan(pods, [budget("im", 0, expected=1)], nodes, names=["w1"], leaving=leaving)
    assert forecast["waves"] == [["w1"]]
    assert forecast["placeless"] == ({} if fate == "returns" else {"w1": ["shop/InstanceManager/im"]})


def members(ready, down):
    failing = [pod(f"down-{number}", name, "db", "StatefulSet", is_ready=False) for number, name in enumerate(down)]
    return [*replicas("db", ready, kind="StatefulSet"), *failing]


DEGRADED = {  # the nodes of the ready members and of those that are down, and the kind and the effect of the blocker of w1
    "2 of 3": (["w1", "w2"], ["w3"], [("degraded", True)]),
    "2 of 3, and the third is here": (["w1", "w2"], ["w1"], [("degraded", True)]),
    "only the member that is down is here": (["w2", "w3"], ["w1"], []),
    "4 of 5": (NAMES[:4], ["w5"], [("degraded", False)]),
    "4 of 5, two of which leave in turn": (["w1", "w1", "w2", "w3"], ["w5"], [("degraded", False)]),
    "3 of 4": (NAMES[:3], ["w4"], [("degraded", True)]),
    "2 of 2": (["w1", "w2"], [], []),
    "1 of 2": (["w1"], ["w2"], [("single-replica", True)]),
    "1 of 3": (["w1"], ["w2", "w3"], [("single-replica", True)]),
    "1 of 1": (["w1"], [], [("single-replica", False)]),
}


@pytest.mark.parametrize(("ready", "down", "expected"), DEGRADED.values(), ids=DEGRADED)
def test_degraded_stateful_workload_keeps_its_majority_unless_that_is_overridden(ready, down, expected):
    forecast = plan(members(ready, down), names=["w1"])
    assert blockers(forecast) == [("w1", kind, "shop/db", blocks) for kind, blocks in expected]
    assert forecast["waves"] == ([] if any(blocks for _, blocks in expected) else [["w1"]])
    assert plan(members(ready, down), names=["w1"], ignored=["workloads"])["waves"] == [["w1"]]


def test_members_that_wait_for_their_node_are_lost_together():
    pods = members(["w1", "w1", "w2", "w3"], ["w5"])
    for own in pods[:2]:
        own["spec"]["nodeSelector"] = {"kubernetes.io/hostname": "w1"}
    assert blockers(plan(pods, names=["w1"])) == [("w1", "degraded", "shop/db", True)]


def test_budget_decides_for_a_degraded_workload_that_has_one():
    assert blockers(plan(members(["w1", "w2"], ["w3"]), [budget("db", 1, healthy=2)], names=["w1"])) == []


def test_virtual_machines_of_a_namespace_go_one_node_at_a_time():
    pods = [pod(name, name, f"vm-{name}", **MACHINE) for name in NAMES[:3]]
    assert sizes(plan(pods, names=NAMES[:3])) == [1, 1, 1]


def crowded(**options):
    """Plan w1, which has both pods of CoreDNS, and w2, while Jobs fill all other nodes."""
    pods = replicas("coredns", ["w1", "w1"], cpu="100m", **options)
    pods += replicas("batch", ["w2", "w3"] * 4, kind="Job", cpu="1", priority=-10, restartPolicy="Never")
    return plan(pods, [budget("coredns", 1, expected=2)], map(node, NAMES[:3]), names=NAMES[:2], size=1)


def test_pods_get_room_by_preemption():
    forecast = crowded(priority=2000000000)
    assert (forecast["waves"], forecast["blockers"]) == ([["w1"], ["w2"]], [])


@pytest.mark.parametrize("options", [{"priority": -10}, {"priority": 1000, "preemptionPolicy": "Never"}])
def test_guess_about_room_only_postpones_a_drain(options):
    forecast = crowded(**options)
    assert (forecast["waves"], forecast["late"]) == ([["w2"], ["w1"]], ["w1"])
    assert blockers(forecast) == [("w1", "budget", "shop/coredns", False), ("w1", "no-room", "shop/coredns", False)]


def test_room_is_found_on_the_one_node_that_has_enough_of_each_resource():
    nodes = [node(f"w{number}", cpu="1100m" if number % 2 else "64") for number in range(1, 200)]
    for own in nodes[1::2]:
        own["status"]["allocatable"]["memory"] = "1100Mi"
    pods = replicas("web", ["w1", ""])
    pods[0]["spec"]["containers"][0]["resources"]["requests"] = {"cpu": "1500m", "memory": "1500Mi"}
    assert blockers(plan(pods, nodes=nodes, names=["w1"])) == [("w1", "no-room", "shop/web", False)]
    assert blockers(plan(pods, nodes=[*nodes, node("spare", cpu="1500m")], names=["w1"])) == []


@pytest.mark.parametrize(
    ("operator", "value", "moves"), [("Gt", "5", True), ("Gt", "4", False), ("Lt", "3", True), ("Lt", "x", False)]
)
def test_node_affinity_compares_numbers(operator, value, moves):
    term = {"matchExpressions": [{"key": "gen", "operator": operator, "values": ["4"]}]}
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}}
    nodes = [node("w1", {"gen": "9" if operator == "Gt" else "1"}), node("spare", {"gen": value})]
    forecast = plan(replicas("web", ["w1", ""], affinity=affinity), nodes=nodes, names=["w1"])
    assert blockers(forecast) == ([] if moves else [("w1", "no-room", "shop/web", False)])


THREE = NAMES[:3]
NAMED = [("budget", False), ("no-room", False)]
SPREADS = {  # the nodes of the pods, what differs in the constraint, what the budget allows, and the blockers of w1
    "drain cannot end": (THREE * 2, {}, 1, [("budget", True)]),
    "selector may match other pods": (THREE * 2, {"labelSelector": {"matchLabels": {"tier": "front"}}}, 1, NAMED),
    "budget allows both": (THREE * 2, {}, 2, [("no-room", False)]),
    "no budget": (THREE * 2, {}, None, [("no-room", False)]),
    "one on each node": (THREE, {}, 1, [("no-room", False)]),
    "a node is empty": (["w1", "w2"], {}, 1, []),
    "skew lets one move": (THREE * 2, {"maxSkew": 2}, 1, [("no-room", False)]),
    "skew lets both move": (THREE * 2, {"maxSkew": 3}, 1, []),
    "cordoned nodes do not count": (THREE * 2, {"nodeTaintsPolicy": "Honor"}, 1, []),
    "only a wish": (THREE * 2, {"whenUnsatisfiable": "ScheduleAnyway"}, 1, []),
    "zone has another node": (["w1", "w1", "w3", "w3"], {"topologyKey": "zone"}, 1, []),
}


@pytest.mark.parametrize(("hosts", "fields", "allowed", "expected"), SPREADS.values(), ids=SPREADS)
def test_strict_spread_blocks_only_a_drain_that_certainly_cannot_end(hosts, fields, allowed, expected):
    spread = {"maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule"}
    spread |= {"labelSelector": {"matchLabels": {"app": "web"}}, **fields}
    budgets = [budget("web", allowed, expected=len(hosts))] if allowed else []
    nodes = [node(name, {"zone": zone}) for name, zone in zip(THREE, "aab", strict=True)]
    forecast = plan(replicas("web", hosts, topologySpreadConstraints=[spread]), budgets, nodes, names=["w1"])
    assert blockers(forecast) == [("w1", kind, "shop/web", blocks) for kind, blocks in expected]


def test_next_wave_examines_only_the_nodes_that_it_needs():
    pods = [pod(name, name) for name in ("w1", "w8")]
    forecast = plan(pods, size=2, only_next=True)
    assert (forecast["waves"], forecast["late"]) == ([["w2", "w3"]], ["w1"])
    assert blockers(forecast) == [("w1", "unmanaged-pod", "shop/w1", True)]


def test_next_wave_does_not_report_a_node_as_blocked_that_may_need_no_drain():
    forecast = plan([pod("debug", "w1")], size=1, drain="maybe", only_next=True)
    assert (forecast["waves"], forecast["late"], forecast["blockers"]) == ([["w2"]], ["w1"], [])


def test_postponed_node_is_not_postponed_again():
    assert plan([pod("build", "w1", restartPolicy="Never")], size=1, rank=waves.LATE + 3, only_next=True)["waves"] == [["w1"]]


def test_outlook_has_only_the_nodes_that_matter_to_the_next_wave():
    nodes = [node("w3", cordon="operator"), node("w4", is_ready=False), *map(node, ("w1", "w2", "w5"))]
    candidate = CANDIDATE | {"name": "w1"}
    order = {"candidates": [candidate], "unproven": [], "unfit": [], "leaving": [], "returning": [], "reads_pods": True}
    result = outlook.of_cluster(ClusterState(nodes, (), (), (), NOW), order, ["w5", "w6"], ["w2", "w7"])
    assert (sorted(result["nodes"]), result["gone"]) == (NAMES[:4], ["w6", "w7"])


def test_node_whose_drain_may_have_to_wait_goes_last():
    pods = [pod("build", "w1", restartPolicy="Never"), *replicas("db", ["w2", "spare"])]
    forecast = plan(pods, [budget("db", 0, healthy=2, since=clock.timestamp(NOW - 100))], names=NAMES[:4])
    assert forecast["waves"] == [["w3", "w4"], ["w1", "w2"]]


def test_nodes_that_an_operator_guards_are_tried_one_at_a_time():
    pods = [pod(name, name, name, "InstanceManager") for name in NAMES[:3]]
    assert plan(pods, [budget(name, 0, expected=1) for name in NAMES[:3]])["waves"] == [NAMES[3:], ["w1"], ["w2"], ["w3"]]


def test_workload_with_several_budgets_still_has_one_limit():
    pods = replicas("db", NAMES[:2], kind="Cluster")
    pods[0]["metadata"]["labels"]["app"] = "primary"
    assert sizes(plan(pods, [budget("primary", 1), budget("db", 1)], names=NAMES[:2])) == [1, 1]


def test_only_the_pods_without_room_are_counted():
    forecast = plan(replicas("web", ["w1"] * 4, cpu="1"), nodes=[node("w1"), node("spare", cpu="3")], names=["w1"])
    assert "1 of 4 pods" in forecast["blockers"][0]["said"]


def test_canary_has_ready_pods_with_probes():
    nodes = [node(name, cordon="operator" if name == "w1" else "") for name in NAMES]
    pods = [
        *replicas("web", ["w1", "w5"], has_probes=True),
        pod("b", "w3", "b"),
        pod("c", "w4", "c", has_probes=True, is_ready=False),
    ]
    forecast = plan([*pods, *replicas("agent", NAMES, kind="DaemonSet", has_probes=True)], nodes=nodes, unproven=[""], drain="no")
    assert (forecast["waves"][0], sizes(forecast), forecast["proves"]) == (["w5"], [1, 7], True)


@pytest.mark.parametrize("seed", range(5))
def test_random_cluster_has_each_node_once_and_no_wave_over_a_limit(seed):
    chance, names = random.Random(seed), [f"w{number}" for number in range(60)]
    places = {f"app{number}": chance.sample(names, chance.choice([2, 3, 8, 20])) for number in range(50)}
    forecast = plan([own for app in places for own in replicas(app, places[app])], nodes=map(node, names), names=names, size=6)
    assert sorted(name for wave in forecast["waves"] for name in wave) == sorted(names) and 1 < max(sizes(forecast)) <= 6
    for wave in forecast["waves"]:
        taken = collections.Counter(app for app in places for name in wave if name in places[app])
        assert all(count <= max(len(places[app]) // 4, 1) for app, count in taken.items())


def test_packed_cluster_with_differing_requests_costs_as_much_for_each_node_at_any_size(monkeypatch):
    def lookups(count):
        pools, cluster = bench.packed(count)
        calls = itertools.count()
        monkeypatch.setattr(NodeInfo, "free", lambda *arguments: (next(calls), free(*arguments))[1])
        assert bench.plan(cluster, bench.order(pools, "1"), None) == count
        return next(calls)

    free = NodeInfo.free
    assert lookups(200) < 4.8 * lookups(50)

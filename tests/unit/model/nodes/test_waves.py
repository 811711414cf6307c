"""Waves follow the workloads, and the forecast names what will block or be down."""

import collections
import random

import pytest

from k8s_core.model.nodes import hindsight, waves
from k8s_core.model.nodes.census import Census
from k8s_core.model.util import clock
from tests.support import objects
from tests.support.objects import budget, node, pod, replicas

NAMES = [f"w{number}" for number in range(1, 9)]
NOW = clock.epoch(objects.LONG_AGO) + 3600


def plan(pods, budgets=(), nodes=None, volumes=(), size=8, names=NAMES, unproven=(), leaving=(), **fields):
    candidate = {"pool": "", "rank": 3, "wave_limit": size, "pool_limit": size, "drain": "yes", "ignored": []} | fields
    order = {"candidates": [candidate | {"name": name} for name in names], "unproven": [*unproven], "leaving": [*leaving]}
    census = Census(nodes or map(node, [*NAMES, "spare"]), budgets, volumes, pods, NOW)
    return waves.plan(census, order | {"unfit": [], "returning": []})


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
    "others leave": (replicas("web", TWO), {"nodes": [*map(node, TWO)], "leaving": TWO}, [("no-room", "shop/web", False)]),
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
    "member is missing": (
        [*replicas("db", TWO, kind="StatefulSet"), pod("db-2", "w2", "db", "StatefulSet", is_ready=False)],
        {},
        [("degraded", "shop/db", False)],
    ),
    "spread": (
        replicas("web", ["w1", *TWO], topologySpreadConstraints=[{"whenUnsatisfiable": "DoNotSchedule"}]),
        {},
        [("no-room", "shop/web", False)],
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


def test_pod_without_room_lowers_the_floor_only_by_itself():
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


def failing(owner, names, **options):
    return [pod(f"{owner}-{name}", name, owner, is_ready=False, **options) for name in names]


def lately(own):
    own["status"]["conditions"][0]["lastTransitionTime"] = clock.timestamp(NOW - 10)
    return own


CHANGED = NAMES[:4]
SUSPICIONS = {  # the pods, the keys of those that worked before the change, whether it can be undone, and the suspicious nodes
    "pod that worked before": (failing("wiki", ["w1"]), ["wiki-w1"], True, ["w1"]),
    "one such pod, which no rollback can test": (failing("wiki", ["w1"]), ["wiki-w1"], False, []),
    "agent on two nodes": (failing("agent", ["w1", "w2"]), ["agent-w1", "agent-w2"], False, ["w1", "w2"]),
    "workload that fails everywhere": (failing("agent", NAMES), ["agent-w1", "agent-w2"], True, []),
    "one pod that came later": ([*failing("web", ["w1"], restarts=3), pod("web", "w8", "web")], [], True, []),
    "workload that crashes only there": ([*failing("web", NAMES[:3], restarts=3), pod("web", "w8", "web")], [], False, NAMES[:3]),
    "new revision that crashes": (failing("web", NAMES[:3], restarts=3), [], False, []),
    "all pods that came later": (
        [*failing("a", ["w1"]), *failing("b", ["w1"]), pod("a", "w8", "a"), pod("b", "w2", "b")],
        [],
        False,
        ["w1"],
    ),
    "pods that work nowhere": ([*failing("a", ["w1"]), *failing("b", ["w1"])], [], False, []),
    "one sibling that was broken long before": (
        [*map(lately, failing("agent", CHANGED)), *failing("agent", ["w8"])],
        ["agent-w1"],
        True,
        ["w1"],
    ),
    "CI pods": (
        [own for name in "ab" for own in failing(name, ["w1"], kind="TaskRun", restartPolicy="Never")],
        ["a-w1"],
        True,
        [],
    ),
}


@pytest.mark.parametrize(("pods", "worked", "can_revert", "expected"), SUSPICIONS.values(), ids=SUSPICIONS)
def test_failing_pods_count_against_a_change_only_if_they_point_at_it(pods, worked, can_revert, expected):
    found = hindsight.ailments(Census(map(node, NAMES), (), (), pods, NOW), CHANGED)
    suspicious = hindsight.suspicious(found, dict.fromkeys(CHANGED, worked), dict.fromkeys(CHANGED, ()), len(CHANGED), can_revert)
    assert sorted({name for name, _ in suspicious}) == expected

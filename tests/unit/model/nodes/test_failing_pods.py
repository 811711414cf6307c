"""A pod that fails on a changed node counts against the change only if the other nodes show that it could work."""

import pytest

from k8s_core.model.nodes import failing_pods
from k8s_core.model.nodes.cluster_state import ClusterState
from k8s_core.model.util import clock
from tests.support import objects
from tests.support.objects import node, pod

NAMES = [f"w{number}" for number in range(1, 9)]
NOW = clock.epoch(objects.LONG_AGO) + 3600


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
    found = failing_pods.find(ClusterState(map(node, NAMES), (), (), pods, NOW), CHANGED)
    suspicious = failing_pods.suspicious(
        found, dict.fromkeys(CHANGED, worked), dict.fromkeys(CHANGED, ()), len(CHANGED), can_revert
    )
    assert sorted({name for name, _ in suspicious}) == expected

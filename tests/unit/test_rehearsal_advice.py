"""A rehearsal that timed out blames the node's load, and neither the declaration nor the backup."""

import pytest

from k8s_core.node.rehearsal import steps
from k8s_core.node.rehearsal.exercises import Failed

TIMEOUTS = [steps.LostLease("kube-scheduler"), Failed("kube-apiserver", "cannot list secrets: 504 Timeout.", 504)]


@pytest.mark.parametrize("error", TIMEOUTS, ids=["lease", "request"])
def test_timeout_blames_the_load(error):
    rollout, restore = steps.explain(error), steps.explain_on("the snapshot", error)
    assert rollout.startswith(f"{error.component}: {error}")
    assert restore.startswith(f"{error.component} timed out on the snapshot: {error}")
    for message in (rollout, restore):
        assert message.endswith("Check its load, and run this again.")
        assert ".." not in message


def test_other_failure_blames_the_input():
    error = Failed("kube-apiserver", "cannot list secrets: 500 cannot decrypt", 500)
    assert "Correct the declaration" in steps.explain(error)
    assert steps.explain_on("the snapshot", error) == f"kube-apiserver fails on the snapshot: {error}"

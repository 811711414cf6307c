"""A rehearsal that timed out blames the node's load, and neither the declaration nor the backup."""

import pytest

from k8s_core.machine.rehearsal import steps, verdict
from k8s_core.machine.rehearsal.exercises import ExerciseFailed
from k8s_core.model.config.derive import election

TIMEOUTS = [steps.LostLease("kube-scheduler"), ExerciseFailed("kube-apiserver", "cannot list secrets: 504 Timeout.", 504)]


@pytest.mark.parametrize("error", TIMEOUTS, ids=["lease", "request"])
def test_timeout_blames_the_load(error):
    rollout, restore = steps.explain(error), steps.explain_on("the snapshot", error)
    assert rollout.startswith(f"{error.component}: {error}")
    assert restore.startswith(f"{error.component} timed out on the snapshot: {error}")
    for message in (rollout, restore):
        assert message.endswith("Check its load, and run this again.")
        assert ".." not in message


def test_other_failure_blames_the_input():
    error = ExerciseFailed("kube-apiserver", "cannot list secrets: 500 cannot decrypt", 500)
    assert "Correct the pillar" in steps.explain(error)
    assert steps.explain_on("the snapshot", error) == f"kube-apiserver fails on the snapshot: {error}"


def test_refusal_ends_with_its_override():
    lines = steps.explain(verdict.Refused("Time is up.", "Raise that limit.", ["plain-mirror"])).splitlines()
    assert lines[:2] == ["Time is up.", "Nothing was touched. Raise that limit."]
    assert lines[2].endswith("""["plain-mirror", "workloads"]}}}'.""")


@pytest.mark.parametrize(
    ("flags", "config", "is_default"),
    [
        ({"leader-elect": "true"}, "leaderElection: {leaderElect: true}", True),
        ({"leader-elect-lease-duration": "1s"}, None, False),
        ({}, "leaderElection: {retryPeriod: 0}", False),
    ],
)
def test_declared_timing_of_an_election_is_recognised(flags, config, is_default):
    assert election.has_default_timing(flags, config) is is_default

"""The wait for a site's own conditions, with controllers that are functions and a clock that only the wait moves."""

import pytest

from k8s_core.master.nodes import wording
from k8s_core.master.roll import conditions
from k8s_core.model.runs.result import Outcome
from tests.support.clock import Clock

HOLDS, DEGRADED = [], ["storage/d1 is degraded"]
BROKEN = "ERROR: /apis/example.com/v1/disks: the API server returned 500: conversion failed"


def condition(resource="disks", **keys):
    return {"api_version": "example.com/v1", "resource": resource, "field": "status.state", "one_of": ["good"], **keys}


@pytest.fixture
def clock(monkeypatch):
    return Clock().install(monkeypatch)


@pytest.fixture
def new_wait(new_run, minions, clock):
    """Return a function: a run whose controllers respond with ``respond(seconds since the start, resource)``."""

    def make(respond, **declared):
        minions.functions["k8s_api.unmet"] = lambda _, asked: respond(clock.slept_s, asked["resource"])
        return new_run({"worker": {"between_waves": declared}})

    return make


def wait(run):
    (step,) = conditions.steps(run)
    return step.attempt(run)


def test_nothing_is_awaited_without_a_condition_or_with_the_override(new_run):
    declared = {"worker": {"between_waves": {"disks": condition()}}}
    runs = [new_run(), new_run(declared | {"rollout": {"ignore": ["between-waves"]}})]
    assert [[*conditions.steps(run)] for run in runs] == [[], []]


def test_condition_that_holds_costs_one_job_and_no_pause(new_wait, minions, clock):
    assert wait(new_wait(lambda *_: HOLDS, disks=condition())).outcome is Outcome.OK
    assert (len(minions.jobs), clock.slept_s) == (1, 0)


def test_wait_ends_with_the_rebuild_and_names_its_objects_once_a_minute(new_wait, clock):
    run, lines = new_wait(lambda now, _: DEGRADED if now < 150 else HOLDS, disks=condition()), []
    run.say = lines.append
    assert wait(run).passed
    assert clock.slept_s == 150
    assert lines == ["Waiting for between_waves:disks: storage/d1 is degraded"] * 3


@pytest.mark.parametrize("interruption", [DEGRADED, BROKEN, None])
def test_stable_time_starts_again_after_a_break(new_wait, clock, interruption):
    assert wait(new_wait(lambda now, _: interruption if 60 <= now < 70 else HOLDS, disks=condition(stable_s=120))).passed
    assert clock.slept_s == 70 + 120


def test_limit_names_the_key_the_objects_and_the_override(new_wait, clock):
    run = new_wait(lambda *_: DEGRADED, disks=condition())
    result = wait(run)
    assert (result.outcome, clock.slept_s) == (Outcome.FAILED, 1800)
    assert result.message.splitlines()[:2] == [
        "kubernetes_controller:worker:between_waves:disks: not met within 1800 s (timeout_s): "
        "status.state of all disks (example.com/v1) must be good.",
        "  storage/d1 is degraded",
    ]
    assert result.message.endswith(wording.override(run, "between-waves"))


def test_lasting_error_of_the_api_is_reported_at_the_limit(new_wait):
    result = wait(new_wait(lambda *_: BROKEN, disks=condition(timeout_s=20)))
    assert result.outcome is Outcome.FAILED
    assert "returned 500: conversion failed" in result.message


def test_condition_that_holds_too_late_tells_what_came_before(new_wait):
    result = wait(new_wait(lambda now, _: DEGRADED if now < 80 else HOLDS, disks=condition(stable_s=60, timeout_s=100)))
    assert "it has held for 20 of 60 s (stable_s). Before that:\n  storage/d1 is degraded" in result.message


def test_another_controller_answers_for_a_silent_one(new_wait, minions, clock):
    minions.unreachable.add("controller-1")
    assert wait(new_wait(lambda *_: HOLDS, disks=condition())).passed
    assert not clock.slept_s


def test_request_to_stop_ends_the_wait(new_wait, clock):
    run = new_wait(lambda *_: DEGRADED, disks=condition())
    run.interrupted = lambda: clock.slept_s >= 10
    assert (wait(run).outcome, clock.slept_s) == (Outcome.STOPPED, 10)


def test_each_condition_has_its_own_limit(new_wait, clock):
    result = wait(new_wait(lambda *_: DEGRADED, slow=condition(), quick=condition(timeout_s=30)))
    assert clock.slept_s == 30
    assert "between_waves:quick" in result.message
    assert "between_waves:slow" not in result.message


def test_conditions_must_hold_together_and_a_relapse_gets_time_to_pass(new_wait, clock):
    def respond(now, resource):
        return DEGRADED if (now < 100 if resource == "disks" else 95 <= now < 110) else HOLDS

    assert wait(new_wait(respond, slow=condition(), quick=condition("queues", timeout_s=30))).passed
    assert clock.slept_s == 110


def test_conditions_that_take_turns_to_fail_do_not_wait_forever(new_wait, clock):
    def respond(now, resource):
        return DEGRADED if (now % 10 == 0) == (resource == "disks") else HOLDS

    assert not wait(new_wait(respond, one=condition(timeout_s=60), other=condition("queues", timeout_s=60))).passed
    assert clock.slept_s == 60

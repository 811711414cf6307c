"""The one way to wait, on a clock that moves only when something sleeps or works."""

import itertools

import pytest

from k8s_core.errors import FormulaError
from k8s_core.system import observations, waiting
from tests.support.clock import Clock


@pytest.fixture
def clock(monkeypatch):
    return Clock().install(monkeypatch)


@pytest.mark.parametrize(("timeout_s", "moments"), [(-1, [0]), (0, [0]), (4, [0, 2, 4]), (5, [0, 2, 4, 6])])
def test_first_attempt_is_at_once_and_the_last_is_not_before_the_deadline(clock, timeout_s, moments):
    assert [clock.slept_s for _ in waiting.attempts(timeout_s, 2)] == moments
    assert clock.slept_s == moments[-1]


def test_time_that_attempts_take_counts(clock):
    for _ in waiting.attempts(10, 1):
        clock.now += 6
    assert clock.pauses == [1]


def test_each_attempt_observes_afresh(clock):
    probe = observations.observed(itertools.count().__next__)
    with observations.once():
        assert [(probe(), probe()) for _ in waiting.tries(2, 1)] == [(0, 0), (1, 1)]


def test_request_to_stop_ends_the_wait_without_another_pause(clock):
    assert [*waiting.Deadline(60, stop=lambda: clock.slept_s >= 2).attempts(1)] == [0, 1, 2]


def test_request_to_stop_may_raise_only_before_the_deadline(clock):
    def stop():
        raise FormulaError("stopped")

    assert [*waiting.Deadline(0, stop).attempts(1)] == [0]
    with pytest.raises(FormulaError, match="stopped"):
        [*waiting.Deadline(60, stop).attempts(1)]


def test_restart_allows_the_whole_timeout_again(clock):
    deadline = waiting.Deadline(3)
    for attempt in deadline.attempts(1):
        if attempt == 2:
            deadline.restart()
    assert clock.slept_s == 5


def test_later_deadline_counts_from_the_end_of_the_first(clock):
    deadline = waiting.Deadline(3)
    clock.now += 5
    assert (deadline.later(10).left_s, deadline.left_s) == (8, 0)


def test_tries_pause_only_between_attempts(clock):
    assert [*waiting.tries(3, lambda attempts: 10 * attempts)] == [0, 1, 2]
    assert clock.pauses == [10, 20]


@pytest.mark.parametrize(("true_after_s", "result", "slept_s"), [(0, True, 0), (3, True, 3), (4, False, 3)])
def test_until_tells_whether_the_condition_came_true_in_time(clock, true_after_s, result, slept_s):
    assert waiting.until(lambda: clock.slept_s >= true_after_s, 3, 1) is result
    assert clock.slept_s == slept_s


def test_every_is_true_once_in_each_period_but_the_first(clock):
    is_due = waiting.every(3)
    assert [second for second in waiting.tries(8, 1) if is_due()] == [3, 6]

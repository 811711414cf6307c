"""
This is the one place where the core waits: for a fact to change, until a timeout or a request to stop.

An attempt that began before its deadline always ends, so the timeout says when no further pause begins. Each pause forgets what
was observed, or the next attempt would see the same response again. All times are those of the monotonic clock.
"""

import copy
import itertools
import math
import time
from collections.abc import Callable, Iterator

from k8s_core.system import observations

Interval = float | Callable[[int], float]  # in seconds; a function gets the number of attempts so far


class Deadline:
    """A wait ends ``timeout_s`` from now, or as soon as ``stop`` returns true. ``stop`` may also raise."""

    def __init__(self, timeout_s: float, stop: Callable[[], object] = lambda: False) -> None:
        self._timeout_s, self._stop = timeout_s, stop
        self.restart()

    def restart(self) -> None:
        """Allow the whole timeout again, as after progress."""
        self._end = time.monotonic() + self._timeout_s

    def later(self, seconds: float) -> "Deadline":
        """Return a deadline that ends so much later."""
        other = copy.copy(self)
        other._end += seconds
        return other

    @property
    def left_s(self) -> float:
        return max(0.0, self._end - time.monotonic())

    def is_over(self) -> bool:
        return not self.left_s or bool(self._stop())

    def attempts(self, interval_s: Interval) -> Iterator[int]:
        """Yield 0 at once, and the next number after each pause. The last attempt is the first that ends when this is over."""
        for attempt in itertools.count():
            yield attempt
            if self.is_over():
                return
            pause(interval_s(attempt + 1) if callable(interval_s) else interval_s)


def attempts(timeout_s: float, interval_s: Interval) -> Iterator[int]:
    """Yield the attempts within a timeout, and at least one; see ``Deadline.attempts``."""
    return Deadline(timeout_s).attempts(interval_s)


def repeatedly(interval_s: Interval) -> Iterator[int]:
    """Yield attempts without end, for a loop that decides by itself when to give up."""
    return attempts(math.inf, interval_s)


def tries(count: int, interval_s: Interval) -> Iterator[int]:
    """Yield ``count`` attempts, however long they take."""
    return itertools.islice(repeatedly(interval_s), count)


def until(condition: Callable[[], object], timeout_s: float, interval_s: Interval) -> bool:
    """Wait until ``condition`` is true, and tell whether that happened in time."""
    return any(condition() for _ in attempts(timeout_s, interval_s))


def every(period_s: float) -> Callable[[], bool]:
    """Return a function that is true at most once in each period, and not in the first. It paces the messages of a wait."""
    period = Deadline(period_s)

    def is_due() -> bool:
        if has_ended := period.is_over():
            period.restart()
        return has_ended

    return is_due


def pause(seconds: float) -> None:
    """Sleep, and forget what was observed."""
    time.sleep(seconds)
    observations.forget()

"""This module waits for the cluster, and says from time to time what is awaited."""

from collections.abc import Callable

from k8s_core.master.engine.step import Run
from k8s_core.system import waiting
from k8s_core.system.waiting import Deadline

POLL_S = 1
REPEAT_S = 10  # how often a wait is explained; soon enough to come before the reporter's less specific message


def wait(run: Run, pending: Callable[[], list[str]], deadline: Deadline) -> list[str]:
    """Wait until ``pending`` returns no lines, and return those that it has at the deadline. Raises Stopped."""
    is_due = waiting.every(REPEAT_S)
    for _ in deadline.attempts(POLL_S):
        if not (lines := pending()):
            break
        run.stop_if_requested()
        if not deadline.is_over() and is_due():
            run.say(f"Waiting for {lines[0]}" + (f" ({len(lines) - 1} more)" if lines[1:] else ""))
    return lines

"""This module waits for the cluster, and says from time to time what is awaited."""

from collections.abc import Callable
from dataclasses import dataclass, field, replace

from k8s_core.master.engine.step import Run, Step, Stopped
from k8s_core.model.nodes.check import Failed
from k8s_core.model.nodes.progress import NodeProgress
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.system import waiting
from k8s_core.system.waiting import Deadline

POLL_S = 1
REPEAT_S = 10  # how often a wait is explained; soon enough to come before the reporter's less specific message


@dataclass(frozen=True)
class ClusterWait(Step):
    """Is the base class of the steps that wait until the cluster can bear a drain. One that times out fails the run."""

    for_rollback: NodeProgress | None = field(default=None, kw_only=True)  # then it only keeps this node from being drained

    def attempt(self, run: Run) -> Result:
        result = super().attempt(run)
        if not (self.for_rollback and result.outcome is Outcome.FAILED):
            return result
        self.for_rollback.trouble = Failed(f"that needs a drain: {result.message.splitlines()[0]}")
        return replace(result, outcome=Outcome.OK)


def stop_if_interrupted(run: Run) -> None:
    """Raise Stopped after a request to stop. These waits are too long to defer that, even for a rollback."""
    if run.interrupted():
        raise Stopped


def wait(run: Run, pending: Callable[[], list[str]], deadline: Deadline) -> list[str]:
    """Wait until ``pending`` returns no lines, and return those that it has at the deadline. Raises Stopped."""
    is_due = waiting.every(REPEAT_S)
    for _ in deadline.attempts(POLL_S):
        if not (lines := pending()):
            break
        stop_if_interrupted(run)
        if not deadline.is_over() and is_due():
            run.say(f"Waiting for {lines[0]}" + (f" ({len(lines) - 1} more)" if lines[1:] else ""))
    return lines

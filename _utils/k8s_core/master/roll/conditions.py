"""This module has the step that waits for a site's own conditions before a wave, such as the end of a rebuild of storage."""

from collections.abc import Iterator
from dataclasses import dataclass

from k8s_core.errors import FormulaError
from k8s_core.master.engine.step import Run
from k8s_core.master.minions import remote
from k8s_core.master.nodes import jobs, wording
from k8s_core.master.roll import polling
from k8s_core.model.config.grammar.condition_values import STABLE_S, TIMEOUT_S
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.config.sections import WaveCondition
from k8s_core.model.nodes import site_conditions
from k8s_core.model.runs.result import Result
from k8s_core.system import waiting
from k8s_core.system.waiting import Deadline

POLL_S, REPEAT_S = 5, 60  # how often the objects are read, and how often the wait is explained


def steps(run: Run, have_held: bool = False) -> Iterator[polling.ClusterWait]:
    """Yield the step that waits for ``worker:between_waves``, if there are any. ``have_held`` says that they did a while ago."""
    declared = run.config["worker"]["between_waves"]
    if declared and "between-waves" not in run.config["rollout"]["ignore"]:
        yield AwaitConditions(f"Wait for {wording.some(declared)} before the wave", have_held)


class ConditionWatch:
    """Follows one condition through one wait."""

    def __init__(self, name: str, condition: WaveCondition, has_held: bool = False) -> None:
        self.name, self.condition = name, condition
        self.timeout_s, self.stable_s = condition.get("timeout_s", TIMEOUT_S), condition.get("stable_s", STABLE_S)
        self.limit = Deadline(self.timeout_s)
        self._reasons: list[str] = []  # from the last time that it did not hold
        self._stable = Deadline(0) if has_held else None  # while it holds: when it will have held for long enough

    def poll(self, run: Run) -> bool:
        """Read the objects again, and tell whether the condition has held for long enough."""
        try:
            reasons = jobs.ask(run, remote.api.unmet(self.condition))
        except FormulaError as exc:  # the last wave may have moved a webhook that the resource needs
            reasons = [f"its objects cannot be read: {line}" for line in str(exc).splitlines() or ["no controller responds"]]
        if reasons:
            self._reasons, self._stable = reasons, None
            return False
        self._stable = self._stable or Deadline(self.stable_s)
        if is_met := self._stable.is_over():
            self.limit.restart()  # the time spent on other conditions does not count against this one
        return is_met

    def progress(self) -> str:
        """Return one line on what is awaited."""
        return f"Waiting for between_waves:{self.name}: {self._held() or '; '.join(self._reasons)}"

    def failure(self) -> list[str]:
        """Return the lines of the error at the time limit."""
        key, expectation = f"{PILLAR}:worker:between_waves:{self.name}", site_conditions.expectation(self.condition)
        held = [f"{self._held()}{'. Before that:' if self._reasons else ''}"] if self._stable else []
        lines = [f"  {line}" for line in (*held, *self._reasons)]
        return [f"{key}: not met within {self.timeout_s:g} s (timeout_s): {expectation}.", *lines]

    def _held(self) -> str:
        if not self._stable:
            return ""
        return f"it has held for {self.stable_s - self._stable.left_s:.0f} of {self.stable_s:g} s (stable_s)"


@dataclass(frozen=True)
class AwaitConditions(polling.ClusterWait):
    """Waits until all conditions hold at the same time, and each has held for its ``stable_s``."""

    have_held: bool = False  # a condition that still holds then needs no ``stable_s`` again
    part = "conditions between waves"

    def execute(self, run: Run) -> Result:
        watches = [ConditionWatch(name, own, self.have_held) for name, own in run.config["worker"]["between_waves"].items()]
        # Conditions that take turns to fail restart their own limits, so the longest limit also ends the whole wait.
        deadline, is_due = run.deadline(max(watch.timeout_s for watch in watches)), waiting.every(REPEAT_S)
        for attempt in deadline.attempts(POLL_S):
            pending = [watch for watch in watches if not watch.poll(run)]
            polling.stop_if_interrupted(run)
            if not pending:
                return Result(f"These conditions hold: {wording.some(watch.name for watch in watches)}.")
            if any(watch.limit.is_over() for watch in pending):
                break
            if is_due() or not attempt:
                for watch in pending:
                    run.say(watch.progress())
        polling.stop_if_interrupted(run)
        overdue = [watch for watch in pending if watch.limit.is_over()] or pending
        advice = "The next wave has not begun. Repair these objects or correct the condition, and run this again."
        lines = [line for watch in overdue for line in watch.failure()]
        raise FormulaError("\n".join([*lines, f"{advice} {wording.override(run, 'between-waves')}"]))

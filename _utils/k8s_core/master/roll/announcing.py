"""This module tells the operator what a roll is going to do, and how far it is."""

import bisect
import contextlib
import itertools
import statistics
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from k8s_core.master.engine.step import Run, Step
from k8s_core.master.nodes.wording import by_reason, some
from k8s_core.master.report.summary import count
from k8s_core.master.roll.state import Roll
from k8s_core.model.nodes.blockers import Blocker
from k8s_core.model.nodes.progress import NodeState, Wave
from k8s_core.model.nodes.waves import Forecast
from k8s_core.model.runs.record import WaveRecord
from k8s_core.model.runs.result import Outcome, Result

RECENT_WAVES = 5  # on which the estimate is based


def describe(action: str, forecast: Forecast) -> list[str]:
    """Return the lines that tell the number of waves, and each blocker."""
    waves, nodes = forecast["waves"], [name for wave in forecast["waves"] for name in wave]
    lines = [f"The {action} of {count(nodes, 'node')} takes {count(waves, 'wave')}." if waves else f"No node gets the {action}."]
    for heading, blocks in (
        ("These nodes are set aside, unless that changes (docs/node-changes.md):", True),
        ("These drains will affect workloads:", False),
    ):
        if found := [(own["node"], f"{own['said']}.") for own in forecast["blockers"] if own["blocks"] is blocks]:
            lines += [heading, *(f"  {line}" for line in by_reason(found, len(found)))]
    return lines


def fields(run: Run, action: str, waves: list[list[str]], blockers: list[Blocker]) -> dict[str, object]:
    """Add a roll to the run, and return the fields of the record that tell of it. They keep up with the run."""
    run.rolls.append({"action": action, "waves": waves, "blockers": blockers})
    return {"rolls": run.rolls, "waves": run.waves, "set_aside": run.set_aside}


def announce(roll: Roll, forecast: Forecast) -> Step:
    """Return the step that records and prints the waves and the blockers of a roll."""
    roll.planned = forecast["waves"]
    return AnnounceWaves(
        f"Plan the waves of the {roll.action.name}", roll, forecast["blockers"], describe(roll.action.name, forecast)
    )


def record(roll: Roll, waves: Sequence[Wave]) -> Step:
    """Return the step that only records the waves of a roll, because its nodes run no pods."""
    roll.planned = [[member.name for member in wave] for wave in waves]
    return AnnounceWaves(f"Plan the waves of the {roll.action.name}", roll, [], [])


@dataclass(frozen=True)
class AnnounceWaves(Step):
    """Records a roll's waves and blockers before its first wave, and prints ``lines`` about them."""

    roll: Roll
    blockers: list[Blocker]
    lines: Sequence[str]
    part = "nodes"

    def execute(self, run: Run) -> Result:
        action, waves = self.roll.action.name, self.roll.planned or []
        stored, (first, *others) = fields(run, action, waves, self.blockers), self.lines or ["Planned."]
        if run.test and self.lines:
            warnings = ["\n".join(others)] if others else []
            return Result(
                first, run.changed if waves else Outcome.OK, {action: "waves"} if waves else {}, warnings, fields=stored
            )
        for line in self.lines:
            run.say(line)
        return Result(first, fields=stored)


@contextlib.contextmanager
def of_wave(run: Run, roll: Roll, names: list[str]) -> Iterator[None]:
    """Say which wave begins and how long the rest may take, and record the wave."""
    action, number = roll.action.name, len(roll.waves) + 1
    left, recent = _waves_left(roll, len(names)), roll.waves[-RECENT_WAVES:]
    seconds = statistics.median(wave["seconds"] for wave in recent) * left if recent else 0
    if recent or left > 1:
        title = f"{action[0].upper()}{action[1:]}, wave {number} of {number - 1 + left}"
        run.say(f"{title}: {some(names)}.{_estimate(seconds, all(len(wave['nodes']) < len(names) for wave in recent))}")
    entry = WaveRecord(action=action, number=number, nodes=names, began=time.time(), seconds=0, result="unfinished")
    roll.waves.append(entry)
    run.waves.append(entry)
    begun = len(run.results)
    try:
        yield
        entry["result"] = "passed"
    finally:
        entry["seconds"] = round(time.time() - entry["began"], 1)
        if any(result.outcome is Outcome.FAILED for result in run.results[begun:]):
            entry["result"] = "failed"


def _waves_left(roll: Roll, size: int) -> int:
    """Return how many of the announced waves it takes for the waiting nodes, with the present wave of this size."""
    waves, waiting = roll.planned or [], {member.name for member in roll.having(NodeState.WAITING)}
    later = len(waiting.intersection(itertools.chain.from_iterable(waves))) - size
    sizes = itertools.accumulate(map(len, reversed(waves)))
    return 1 + bisect.bisect_left([0, *sizes], later)


def _estimate(seconds: float, is_larger: bool) -> str:
    """Return the sentence on the time that is left. Waves that are larger than all so far take longer."""
    hours, minutes = divmod(round(seconds / 60), 60)
    duration = f"{hours} h {minutes} min" if hours else f"{minutes} min" if minutes else f"{seconds:.0f} s"
    return f" {'At least' if is_larger else 'About'} {duration} left." if seconds else ""

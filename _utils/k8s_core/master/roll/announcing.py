"""This module tells the operator what a roll is going to do, and how far it is."""

import bisect
import contextlib
import itertools
import statistics
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from k8s_core.master.engine.step import Run, Step
from k8s_core.master.nodes.wording import by_reason, override, some
from k8s_core.master.report.summary import count
from k8s_core.master.roll.state import Roll
from k8s_core.model.config.sections import Override
from k8s_core.model.nodes.blockers import Blocker, BlockerKind
from k8s_core.model.nodes.progress import NodeState, Wave
from k8s_core.model.nodes.waves import Forecast
from k8s_core.model.runs.record import WaveRecord
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.model.util import grouping

# What helps against a blocker, the override, and what the override does. None is advised that stops a workload's last member.
REMEDIES: dict[BlockerKind, tuple[str, Override | None, str]] = {
    "budget": ("Relax the budget, or move the pod yourself.", "drain", " Without a drain, {harm}."),
    "unmanaged-pod": ("Delete or move the pod.", "unmanaged-pods", " The override deletes it for good."),
    "last-worker": ("Give the pods a node that can run them.", "last-worker", " With the override, they are down until then."),
    "degraded": ("Repair the members that are down, or scale the workload down.", None, ""),
    "single-replica": ("Repair the members that are down, or scale the workload down.", None, ""),
}
MAX_PEERS = 3  # whose faults a message has
RECENT_WAVES = 5  # on which the estimate is based


def blocked(forecast: Forecast) -> dict[str, list[Blocker]]:
    """Return what blocks each node that is in no wave."""
    planned = {name for wave in forecast["waves"] for name in wave}
    return grouping.by_key((own["node"], own) for own in forecast["blockers"] if own["blocks"] and own["node"] not in planned)


def reason(run: Run, blockers: Sequence[Blocker], harm: str) -> str:
    """Return why a node cannot be drained, and what the operator can do about it."""
    remedies = [REMEDIES[kind] for kind in dict.fromkeys(blocker["kind"] for blocker in blockers)]
    checks = [check for _, check, _ in remedies if check]
    advice = " ".join(remedy for remedy, _, _ in remedies)
    if len(checks) == len(remedies):
        effects = "".join(effect.format(harm=harm) for _, _, effect in remedies)
        advice += f"{effects} {override(run, checks, [blockers[0]['node']])}"
    texts = [blocker["said"] for blocker in blockers]
    if any(blocker["kind"] == "last-worker" for blocker in blockers):
        peers = (peer for peer in run.nodes.peers(run.nodes[blockers[0]["node"]]) if not peer.works)
        texts += [f"{peer.name} does not work ({peer.trouble})" for peer in itertools.islice(peers, MAX_PEERS)]
    return f"it cannot be drained: {'; '.join(texts)}. {advice}"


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
    action, number, left, recent = (
        roll.action.name,
        len(roll.waves) + 1,
        _waves_left(roll, len(names)),
        roll.waves[-RECENT_WAVES:],
    )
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

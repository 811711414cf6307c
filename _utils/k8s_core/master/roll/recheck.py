"""This module returns nodes to service: those of a wave, and those whose trials an earlier run has left open."""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass

from k8s_core.master.engine.step import Bookkeeping, Report, Run, Step
from k8s_core.master.nodes.wording import by_reason, override, some
from k8s_core.master.roll import drain, gate, judgement
from k8s_core.master.roll.action import Action
from k8s_core.master.roll.course import Course
from k8s_core.master.roll.settling import AwaitWorkloads
from k8s_core.master.roll.trials import Turn
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.runs.result import SEE_WARNING, Outcome, Result
from k8s_core.model.util import grouping


def steps(
    run: Run, members: Iterable[Node], timeout_s: float, is_required: bool = True, course: Course | None = None
) -> Iterator[Step]:
    """
    Yield the steps that run the gate again on the nodes that have an open trial, and respond.

    The roll whose ``course`` is given looks back at those that pass.
    """
    turns = [Turn.stored(node) for node in members if node.trial and node.api and node.minion and not node.error]
    for action, own in grouping.by_key((turn.action, turn) for turn in turns).items():
        names = some(turn.name for turn in own)
        title = f"Check that {names} works as before its {action}"
        if run.test:
            result = Result(f"{names} would be checked after its {action}.", Outcome.PLANNED, {names: "checked"})
            yield Report(title, result, about="nodes")
        else:
            yield Recheck(title, own, timeout_s, is_required)
            passed = [turn for turn in own if not turn.trial["error"]]
            # A node that is still due gets a new trial in its wave.
            watched = [turn for turn in passed if course and action == course.action.name and turn.name not in course.tasks]
            yield from release(run, passed, is_required=is_required, watched=watched)
            if course and watched:
                course.passed.append(watched)


def briefly(run: Run, members: Iterable[Node], but: str) -> Iterator[Step]:
    """Yield the steps that close the trials of nodes that work again. The action ``but`` sees to its own nodes."""
    timeout_s = min(gate.TEST_POD_S, run.config["worker"]["ready_timeout_s"])
    return steps(run, [node for node in members if but not in node.unverified], timeout_s, is_required=False)


def release(
    run: Run,
    turns: Sequence[Turn],
    drained: Collection[str] = (),
    is_required: bool = True,
    watched: Collection[Turn] = (),
    on_failure: tuple[Step, ...] = (),
) -> Iterator[Step]:
    """
    Yield the steps that uncordon nodes, wait for their drained workloads, and end their trials.

    The roll still looks back at the nodes in ``watched``. ``drained`` has the nodes whose drain has begun in this wave.
    """

    def close(run: Run) -> None:
        for turn in (turn for turn in turns if not turn.trial["error"]):
            turn.close(run, turn in watched)

    if names := [turn.name for turn in turns if (turn.node.cordon == "formula" or turn.name in drained) and turn.may_take_pods]:
        yield drain.uncordon(names)
    if emptied := [turn for turn in turns if turn.trial["is_drained"] or (turn.name in drained and not turn.is_open)]:
        title = f"Wait for the workloads of {some(turn.name for turn in emptied)}"
        yield AwaitWorkloads(title, emptied, is_required, on_failure=on_failure)
    if turns:
        yield Bookkeeping("Record the end of the trial", close, about="nodes")


@dataclass(frozen=True)
class Recheck(Step):
    """
    Runs the gate again on nodes that have not passed it.

    A node that passes is told to keep its change. Otherwise a later run would roll it back, when the node has its pods again.
    """

    turns: Sequence[Turn]
    timeout_s: float
    is_required: bool
    part, activity, changes_machines = "nodes", "pass the gate", True

    def execute(self, run: Run) -> Result:
        turns, verdicts = {turn.name: turn for turn in self.turns}, gate.wait(run, self.turns, self.timeout_s)
        gate.forget_killed(turns, verdicts)
        reasons = {name: verdict.error for name, verdict in verdicts.items()}
        for action in (Action.by_name.get(name, Action) for name in self.turns[0].trial["changes"]):
            outcomes = action.keep(run, [turns[name].node for name, reason in reasons.items() if not reason])
            reasons |= {name: update["error"] for name, update in outcomes.items()}
        for name, reason in reasons.items():
            turns[name].record(run, reason)
        if not (errors := {name: f"since its {turns[name].action}, {reason}." for name, reason in reasons.items() if reason}):
            return Result("It works as before.", changes=dict.fromkeys(verdicts, "checked"))
        if self.is_required:
            return Result(judgement.halt(run, errors, verdicts, errors), Outcome.FAILED)
        text = "\n".join([*by_reason(errors), f"Fix that, and run this again. {override(run, 'node-gate', errors)}"])
        return Result(SEE_WARNING, warnings=[text], pending=f"has not brought {some(errors)} back")

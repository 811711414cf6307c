"""This module runs the gate on the nodes whose trials an earlier run has left open, and returns those that pass to service."""

from collections.abc import Collection, Generator, Iterable, Iterator
from dataclasses import dataclass

from k8s_core.master.engine.step import Report, Run, Step
from k8s_core.master.nodes.wording import by_reason, override, some
from k8s_core.master.roll import cordons, gate, stages, stopping, trials
from k8s_core.master.roll.action import Action, WaveStep, names
from k8s_core.master.roll.stages import CheckNode
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.progress import Failure, Moment, NodeProgress, NodeState, RollbackState, Wave
from k8s_core.model.runs.result import SEE_WARNING, Outcome, Result
from k8s_core.model.util import grouping


@dataclass
class EarlierChange(Action):
    """Stands for whatever a node has got from an earlier run, which this one cannot roll back."""

    limit_s: float
    name = "earlier change"

    def timeout_s(self, run: Run, wave: Wave) -> float:
        return self.limit_s


def steps(
    run: Run, nodes: Iterable[Node], timeout_s: float, is_required: bool = True, looked_back_at: Collection[str] = ()
) -> Generator[Step, None, list[NodeProgress]]:
    """Yield the steps for those of the nodes that have an open trial and respond, and return the ones that pass."""
    members = [
        NodeProgress.of_earlier_run(node, node.trial, NodeState.ACTIVE)
        for node in nodes
        if node.trial and node.api and node.minion and not node.error
    ]
    action = EarlierChange(timeout_s)
    for changes, wave in grouping.by_key((_changes(member), member) for member in members).items():
        checked = names(wave)
        title = f"Check that {checked} works as before its {changes}"
        if run.test:
            result = Result(f"{checked} would be checked after its {changes}.", Outcome.PLANNED, {checked: "checked"})
            yield Report(title, result, about="nodes")
            continue
        yield CheckNode(title, action, wave)
        yield from stages.check_daemon_sets(run, action, [member for member in wave if not member.failure])
        yield EndTrial(f"Finish the {changes} of {checked}", action, wave, is_required, looked_back_at)
        yield from cordons.lift(member.node for member in wave)
    return [member for member in members if member.state is NodeState.DONE]


def briefly(run: Run, nodes: Iterable[Node], but: str) -> Iterator[Step]:
    """Yield the steps that close the trials of nodes that work again. The action ``but`` sees to its own nodes."""
    timeout_s = min(gate.TEST_POD_S, run.config["worker"]["ready_timeout_s"])
    yield from steps(run, [node for node in nodes if but not in node.unverified], timeout_s, is_required=False)


def _changes(member: NodeProgress) -> str:
    return " and its ".join(member.trial["changes"])


@dataclass(frozen=True)
class EndTrial(WaveStep):
    """Tells the nodes that have passed to keep their changes. Otherwise a later run would roll them back under their pods."""

    is_required: bool  # False: a node that has failed causes only a warning
    looked_back_at: Collection[str]  # the nodes that join the present roll

    def execute(self, run: Run) -> Result:
        changes = _changes(self.wave[0])
        for action in [Action.by_name.get(name, Action) for name in self.wave[0].trial["changes"]]:
            updates = action.keep(run, [member.node for member in self.wave if not member.failure])
            for member in (member for member in self.wave if member.name in updates and updates[member.name]["error"]):
                failure = Failure(updates[member.name]["error"], Moment.GATE, RollbackState.IMPOSSIBLE, is_reported_by_node=True)
                stages.fail(run, member, failure)
        for member in (member for member in self.wave if not member.failure):
            member.state = NodeState.DONE
            trials.close(run, member, member.name in self.looked_back_at)
        errors = {member.name: f"since its {changes}, {member.failure.reason}." for member in self.wave if member.failure}
        if not errors:
            return Result("It works as before.", changes={member.name: "checked" for member in self.wave})
        if self.is_required:
            advice = stopping.advise(run, [member for member in self.wave if member.failure])
            return Result("\n".join([*by_reason(errors), advice]), Outcome.FAILED, concerns=some(errors))
        text = "\n".join([*by_reason(errors), f"Fix that, and run this again. {override(run, 'node-gate', errors)}"])
        return Result(SEE_WARNING, warnings=[text], pending=f"has not brought {some(errors)} back")

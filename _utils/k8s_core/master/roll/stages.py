"""
This module has the stages that actions have in common, and their steps.

A step does not fail for one node. It leaves a ``trouble`` or a ``failure`` in the node's record, on which the loop decides.
"""

import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from k8s_core.master.engine.step import Run, Step
from k8s_core.master.nodes.wording import by_reason, subject
from k8s_core.master.roll import cordons, debts, gate, trials
from k8s_core.master.roll.action import Action, WaveStep, names
from k8s_core.master.roll.drain import Drain
from k8s_core.model.config.node_schema import KUBELET
from k8s_core.model.nodes import node_gate
from k8s_core.model.nodes.check import Failed
from k8s_core.model.nodes.progress import Failure, Moment, NodeProgress, RollbackState, Wave
from k8s_core.model.runs.result import Result


def record_baseline(run: Run, action: Action, wave: Wave) -> Iterator[Step]:
    """Record what works on the nodes that are in service."""
    if members := [member for member in wave if member.is_in_service and member.node.api]:
        yield RecordBaseline(f"Check what works on {names(members)}", action, members)


def drain(run: Run, action: Action, wave: Wave) -> Iterator[Step]:
    """Drain the nodes that need it, once no evicted pod is owed."""
    if members := [member for member in wave if member.drain == "yes" and member.node.api]:
        yield from debts.before_drain(run, [member.node for member in members])
        yield Drain(f"Drain {names(members)}", action, members)


def apply_change(run: Run, action: Action, wave: Wave) -> Iterator[Step]:
    yield ApplyChange(action.title(wave), action, wave)


def check_node(run: Run, action: Action, wave: Wave) -> Iterator[Step]:
    """Run the gate."""
    if members := [member for member in wave if member.has_trial]:
        yield CheckNode(f"Check that {subject([member.name for member in members], 'works', 'work')} as before", action, members)


def check_daemon_sets(run: Run, action: Action, wave: Wave) -> Iterator[Step]:
    """Finish the gate of the nodes whose DaemonSets may need a drained pod, which in turn needs a cordoned node of the wave."""
    if members := [member for member in wave if member.verdict.losses]:
        if nodes := debts.waited_for(run, [member.node for member in wave]):
            yield cordons.step(nodes)
        yield CheckDaemonSets(f"Check the DaemonSets of {names(members)}", action, members)


def keep_change(run: Run, action: Action, wave: Wave) -> Iterator[Step]:
    yield KeepChange(f"Record the {action.name} of {names(wave)}", action, wave)


def uncordon(run: Run, action: Action, wave: Wave) -> Iterator[Step]:
    return cordons.lift(member.node for member in wave)


def await_workloads(run: Run, action: Action, wave: Wave) -> Iterator[Step]:
    drained = [member.node for member in wave if member.is_drained or member.drain == "yes"]
    return debts.after_drain(run, drained, action.outdated())


PASS_GATE = (check_node, check_daemon_sets, keep_change)
RETURN_TO_SERVICE = (uncordon, await_workloads)
CHANGE = (record_baseline, drain, apply_change, *PASS_GATE, *RETURN_TO_SERVICE)


@dataclass(frozen=True)
class RecordBaseline(WaveStep):
    """Records what works on nodes before they are changed."""

    def execute(self, run: Run) -> Result:
        observations = gate.before_change(run, [member.node for member in self.wave], self.action.has_test_pod)
        for member in self.wave:
            observation = observations[member.name]
            member.was_down = member.node.is_down_by_itself  # it may have gone down since the survey
            if isinstance(observation, Failed):
                member.trouble = observation
                continue
            trials.observe(run, self.action, member, observation)
            member.unchecked = [*node_gate.unchecked(member.trial["baseline"], observation)] if self.action.has_test_pod else []
        unchecked = by_reason((member.name, f"not checked: {text}") for member in self.wave for text in member.unchecked)
        return Result("; ".join(unchecked) or "Recorded.")


@dataclass(frozen=True)
class ApplyChange(WaveStep):
    """Gives nodes the change."""

    activity, changes_machines = "apply the change", True

    def execute(self, run: Run) -> Result:
        for member in self.wave:
            trials.begin(run, member)
        updates = self.action.apply(run, self.wave)
        for member in self.wave:
            member.report(updates[member.name])
        failed = [member for member in self.wave if member.update["error"]]
        return Result(f"It has failed on {names(failed)}." if failed else "Applied.")


@dataclass(frozen=True)
class CheckNode(WaveStep):
    """
    Waits until nodes work as before.

    The wait ends early for a node on which only pods are missing while a drained pod waits for the wave. Such a node has a
    verdict with losses, and no failure yet.
    """

    activity, changes_machines = "pass the gate", True

    def execute(self, run: Run) -> Result:
        waited_for = set[str]()

        def is_blocked(name: str) -> bool:
            waited_for.update([name] if debts.waited_for(run, [member.node for member in self.wave]) else ())
            return name in waited_for

        applied = [member for member in self.wave if not member.update["error"]]
        self._pass_gate(run, applied, is_blocked)
        for member in applied:
            if member.name not in waited_for:
                self._judge(run, member)
        self._examine(run, [member for member in self.wave if member.update["error"]])
        return self._result()

    def _pass_gate(self, run: Run, members: Wave, is_blocked: Callable[[str], bool] = lambda name: False) -> None:
        began, timeout_s = time.monotonic(), self.action.timeout_s(run, self.wave)
        verdicts = gate.wait(run, members, timeout_s, is_blocked)
        canaries = [member for member in members if member.is_canary and not verdicts[member.name].losses]
        verdicts |= gate.watch(run, canaries, began, timeout_s)
        for member in members:
            member.verdict = verdicts[member.name]

    def _judge(self, run: Run, member: NodeProgress) -> None:
        if member.verdict.losses:
            rollback = RollbackState.DUE if self.action.can_roll_back else RollbackState.IMPOSSIBLE
            fail(run, member, Failure(member.verdict.error, Moment.GATE, rollback, member.verdict))

    def _examine(self, run: Run, members: Wave) -> None:
        """Find out what still works on the nodes that have reported a failure themselves. Some have already rolled back."""
        rolled_back = [member for member in members if member.update["result"] == "old serving"]
        verdicts = gate.wait(run, rolled_back, self.action.timeout_s(run, members))
        verdicts |= gate.wait(run, [member for member in members if member not in rolled_back], 0)
        for member in members:
            error, verdict = member.update["error"], verdicts[member.name]
            if member in rolled_back:
                failure = Failure(error, Moment.GATE, RollbackState.DONE, after_rollback=verdict, is_reported_by_node=True)
            else:
                failure = Failure(error, Moment.GATE, RollbackState.IMPOSSIBLE, verdict, is_reported_by_node=True)
            fail(run, member, failure)

    def _result(self) -> Result:
        reasons = {member.name: member.failure.reason if member.failure else member.verdict.error for member in self.wave}
        lines = by_reason({name: reason for name, reason in reasons.items() if reason})
        return Result("; ".join(lines) or f"{'They work' if len(self.wave) > 1 else 'It works'} as before.")


@dataclass(frozen=True)
class CheckDaemonSets(CheckNode):
    """Waits until nodes work as before, now that the drained pods can return."""

    def execute(self, run: Run) -> Result:
        self._pass_gate(run, self.wave)
        for member in self.wave:
            self._judge(run, member)
        return self._result()


@dataclass(frozen=True)
class KeepChange(WaveStep):
    """Tells the nodes that have passed the gate to keep their change, and ends their trials."""

    def execute(self, run: Run) -> Result:
        judged = [member for member in self.wave if member.has_trial]
        updates = self.action.conclude(run, {member.name: "" for member in judged}) if judged else {}
        for member in judged:
            member.update = updates[member.name]
            if error := member.update["error"]:
                fail(run, member, Failure(error, Moment.GATE, RollbackState.IMPOSSIBLE, is_reported_by_node=True))
            else:
                trials.close(run, member, looks_back=not member.was_down)
        return report(run, self.action, [member for member in self.wave if not member.failure])


def fail(run: Run, member: NodeProgress, failure: Failure) -> None:
    """Give a node its failure, and store the reason. A pod that the kubelet has killed never returns, so it counts only once."""
    member.failure = failure
    pods = member.trial["baseline"]["pods"]
    workloads = {pods[key]["workload"] or key for key in failure.verdict.lost if key in pods}
    failure.subjects = workloads | failure.verdict.losses.keys() - {node_gate.PODS}
    failure.subjects |= {KUBELET} if failure.is_reported_by_node else set()
    for key in (*failure.verdict.killed, *failure.after_rollback.killed):
        pods.pop(key, None)
    trials.record(run, member, f"{failure.reason.rstrip('.')}.")


def report(run: Run, action: Action, wave: Wave) -> Result:
    """Let the action record and describe how the change of these nodes has ended."""
    for member in (member for member in wave if member.changed_at):
        member.update["seconds"] = time.monotonic() - member.changed_at
    return action.report(run, wave) if wave else Result("Nothing to record.")

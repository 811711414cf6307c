"""This module carries out the decisions on nodes that have trouble or a failure: set aside, roll back, retry, stop or undo."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.engine.step import Run, Step
from k8s_core.master.minions import remote
from k8s_core.master.nodes import jobs
from k8s_core.master.roll import conditions, cordons, debts, gate, planning, stages, stopping, trials
from k8s_core.master.roll.action import WaveStep, names
from k8s_core.master.roll.drain import Drain
from k8s_core.master.roll.planning import Rank
from k8s_core.master.roll.state import Roll
from k8s_core.model.nodes import decision, node_gate
from k8s_core.model.nodes.decision import Decision
from k8s_core.model.nodes.progress import Failure, Moment, NodeProgress, NodeState, Retry, RollbackState, Wave
from k8s_core.model.nodes.verdict import GateVerdict
from k8s_core.model.runs.result import Result
from k8s_core.model.util import grouping


def steps(run: Run, roll: Roll, wave: Wave) -> Iterator[Step]:
    """Decide on each node after a stage, and yield the steps that this takes. The nodes that go on stay active."""
    decisions = _decide(roll, wave)
    if due := [member for member in wave if decisions[member] is Decision.ROLL_BACK]:
        yield from _roll_back(run, roll, due)
        decisions = _decide(roll, wave)
    troubled = [member for member in wave if member.trouble and not member.failure]
    roll.set_aside(run, troubled, {member.name: member.trouble.reason for member in troubled if member.trouble})
    if failed := [member for member in wave if member.failure]:
        yield RecordFailure(f"Record the failure of {names(failed)}", roll.action, failed, roll, decisions)
    yield from cordons.lift(member.node for member in (*troubled, *failed))
    if proofs := [member for member in wave if decisions[member] is Decision.UNDO]:
        yield from _undo(run, roll, proofs)


def _decide(roll: Roll, wave: Wave) -> dict[NodeProgress, Decision]:
    return {member: decision.decide(member, roll.members) for member in wave}


def _roll_back(run: Run, roll: Roll, wave: Wave) -> Iterator[Step]:
    """Roll nodes back. One that has pods again is drained first if its change was."""
    refilled = [member for member in wave if member.trial["needs_drain"] and member.node.api and not member.node.cordon]
    if others := [member for member in wave if member not in refilled]:
        yield RollBack(f"Roll back {names(others)}", roll.action, others)
        yield CheckRollback(f"Check {names(others)} after the rollback", roll.action, others, roll)
    for number, member in enumerate(refilled):
        # A node that cannot run pods has none to spare, and may itself be why the cluster is not whole.
        if not _failure(member).verdict.is_unfit:
            waits = [*debts.after_drain(run, [other.node for other in refilled[:number]]), *conditions.steps(run)]
            yield from (replace(step, for_rollback=member) for step in waits if not member.trouble)
        if not member.trouble:
            yield Drain(f"Drain {member.name}", roll.action, [member])
        yield RollBack(f"Roll back {member.name}", roll.action, [member])
        yield CheckRollback(f"Check {member.name} after the rollback", roll.action, [member], roll)
        if member.node.cordon and not _failure(member).after_rollback.is_unfit:
            yield cordons.step([member.node])


def _undo(run: Run, roll: Roll, proofs: Wave) -> Iterator[Step]:
    """Roll back the nodes that have passed, in the waves in which they got the change, as far as that needs no drain."""
    reason = f"{names(proofs)} got worse some time after the same change"
    sound = [member for member in stopping.changed(run, roll) if not member.trial["needs_drain"]]
    for wave in grouping.by_key((member.wave, member) for member in sound).values():
        for member in wave:
            member.state = NodeState.ACTIVE
            member.failure = Failure(reason, Moment.EXPECTED, RollbackState.DUE, GateVerdict({node_gate.UNKNOWN: reason}))
        yield from steps(run, roll, wave)


def _failure(member: NodeProgress) -> Failure:
    assert member.failure
    return member.failure


@dataclass(frozen=True)
class RollBack(WaveStep):
    """Takes the change back from nodes that have failed with it."""

    activity, changes_machines = "roll back", True

    def execute(self, run: Run) -> Result:
        members = [member for member in self.wave if not member.trouble]
        for member in members:
            trials.begin(run, member)
        is_kept = _failure(self.wave[0]).moment is not Moment.GATE
        take_back = self.action.revert if is_kept else self.action.conclude
        updates = take_back(run, {member.name: _failure(member).reason for member in members}) if members else {}
        for member in self.wave:
            failure = _failure(member)
            if member.trouble:
                error = f"{failure.reason.rstrip('.')}. It was not rolled back, as {member.trouble.reason}"
                member.update = {"result": "not serving", "error": error, "seconds": 0}
            else:
                member.update = updates[member.name]
            failure.reason = member.update["error"]
            failure.rollback = RollbackState.DONE if member.update["result"] == "old serving" else RollbackState.IMPOSSIBLE
        failed = [member for member in self.wave if _failure(member).rollback is not RollbackState.DONE]
        return Result(f"That has failed on {names(failed)}." if failed else "Done.")


@dataclass(frozen=True)
class CheckRollback(WaveStep):
    """Finds out whether nodes work again without the change, and whether their failing workloads work on unchanged nodes."""

    roll: Roll
    activity, changes_machines = "pass the gate", True

    def execute(self, run: Run) -> Result:
        members = [member for member in self.wave if _failure(member).rollback is RollbackState.DONE]
        verdicts = gate.wait(run, members, self.action.timeout_s(run, members))
        for member in members:
            _failure(member).after_rollback = verdicts[member.name]
        if uncured := [member for member in members if verdicts[member.name].lost]:
            with suppress(FormulaError):  # no pod is then taken for one that fails everywhere
                self._compare(run, uncured)
        lines = [f"{name}: {verdict.error}" for name, verdict in verdicts.items() if verdict.losses]
        return Result("; ".join(lines) or "Checked.")

    def _compare(self, run: Run, members: Wave) -> None:
        changed = [member.name for member in self.roll.members if member.state in (NodeState.ACTIVE, NodeState.DONE)]
        failing = planning.ask(run, planning.order(run, self.action, ()) | {"reads_pods": True}, changed)["failing"]
        for member in (member for member in members if member.name in failing):
            failure = _failure(member)
            pods = [pod for pod in failing[member.name]["pods"] if pod["key"] in failure.verdict.lost]
            failure.subjects -= {pod["owner"] for pod in pods if pod["fails_elsewhere"]}
            failure.works_elsewhere = any(pod["works_elsewhere"] for pod in pods)


@dataclass(frozen=True)
class RecordFailure(WaveStep):
    """Stores what has become of failed nodes, and moves each to the state that was decided."""

    roll: Roll
    decisions: Mapping[NodeProgress, Decision]

    def execute(self, run: Run) -> Result:
        for member in self.wave:
            member.update["error"] = member.update["error"] or _failure(member).reason
            member.update["result"] = "old serving" if _failure(member).rollback is RollbackState.DONE else "not serving"
        result = stages.report(run, self.action, self.wave)
        for member in self.wave:
            failure, decided = _failure(member), self.decisions[member]
            failure.reason = f"{failure.reason.rstrip('.')}."
            if member.has_trial:
                self._store(run, member, is_blamed=decided in (Decision.STOP, Decision.UNDO))
            if decided is Decision.RETRY:
                self._retry(run, member)
            elif decided is Decision.SET_ASIDE:
                self.roll.set_aside(run, [member], {member.name: failure.reason})
            else:
                member.state = NodeState.HARMED
        return replace(result, message="Recorded.")

    def _store(self, run: Run, member: NodeProgress, is_blamed: bool) -> None:
        """End the trial of a node that works as before, or that the change has not harmed. Any other node keeps it."""
        failure = _failure(member)
        is_rolled_back = failure.rollback is RollbackState.DONE
        verdict = failure.after_rollback if is_rolled_back else failure.verdict
        if is_rolled_back:
            self._note_rollback(member, is_blamed)
        if not is_blamed or (is_rolled_back and not verdict.losses):
            trials.close(run, member)
            return
        trials.record(run, member, failure.reason, is_held=verdict.is_unfit)
        if verdict.is_unfit:
            with suppress(FormulaError):  # the status names the node in any case
                jobs.ask(run, remote.api.cordon([member.name]))
                cordons.expect(run, [member.node])
        if member.node.is_held and member.node.cordon == "formula":
            failure.reason += " It stays cordoned."

    def _note_rollback(self, member: NodeProgress, is_blamed: bool) -> None:
        failure = _failure(member)
        is_cured_late = decision.is_cured_late(failure)
        if is_blamed or is_cured_late:
            member.node.notes["rollback"] = {
                "change": self.action.change(member.node),
                "error": failure.reason,
                "has_killed": bool(failure.verdict.killed),
                "delay_s": failure.delay_s if is_cured_late else 0,
                "subjects": sorted(failure.subjects),
            }
        if failure.after_rollback.losses:
            failure.reason += f" It was rolled back, but {failure.after_rollback.error}."
        else:
            failure.reason += f" It was rolled back. {self.action.rollback_advice}".rstrip()

    def _retry(self, run: Run, member: NodeProgress) -> None:
        failure = _failure(member)
        if decision.is_cured_late(failure):
            member.retry = Retry(frozenset(failure.subjects), failure.delay_s, len(self.roll.waves))
            remark = "The node gets the change once more, which shows whether that is the cause."
            run.warnings.append(f"{member.name}: some time after its {self.action.name}, {failure.reason} {remark}")
        else:
            member.retry = Retry(frozenset(failure.subjects), 0, len(self.roll.waves))
            remark = "That does not point at the change, so the node gets it once more."
            run.warnings.append(f"{member.name}: {failure.reason} {remark}")
        member.state, member.rank, member.failure = NodeState.WAITING, Rank.UNFINISHED, None

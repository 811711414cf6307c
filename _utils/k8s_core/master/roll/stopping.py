"""This module tells the operator why a roll stops, and what to do next."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from k8s_core.master.engine.step import LateFailure, Report, Run, Step, refusal, warning
from k8s_core.master.nodes import aside
from k8s_core.master.nodes.wording import by_reason, ignores, leave_out, override, some
from k8s_core.master.roll.state import Importance, Roll
from k8s_core.model.controllers.causes import Finding
from k8s_core.model.formats import shell
from k8s_core.model.nodes.node_health import ADDRESS, CHECKS, DISK, FORWARDING, OF_TRAFFIC
from k8s_core.model.nodes.progress import Failure, Moment, NodeProgress, NodeState, RollbackState, Wave
from k8s_core.model.runs.request import command
from k8s_core.model.runs.result import Outcome, Result

JOURNAL = "salt {} cmd.run 'journalctl -n 50 -u kubelet -u kube-proxy -u flanneld -u kube-router -u containerd'"


@dataclass(frozen=True)
class Harm(Report):
    """Fails the run because the change has made nodes worse."""

    members: Wave = field(kw_only=True)

    def execute(self, run: Run) -> Result:
        for member in self.members:
            member.failure = None  # it is reported now
        return self.result


def changed(run: Run, roll: Roll) -> list[NodeProgress]:
    """Return the nodes that have passed with the change. One that the operator has deleted or cordoned since is theirs."""
    members = [member for member in roll.passed() if member.node.api and not member.was_down]
    if run.request.skip or run.config["rollout"]["ignore"]:
        members = [member for member in members if not (member.node.is_skipped or ignores(run, "node-gate", member.node))]
    return [member for member in members if member.node.cordon != "operator"]


def for_harm(run: Run, roll: Roll) -> Iterator[Harm]:
    """Yield the step that fails the run for the nodes whose failure has not been reported yet."""
    failures = {member: member.failure for member in roll.members if member.failure and member.state is not NodeState.SET_ASIDE}
    if not (first := [member for member, failure in failures.items() if failure.moment is not Moment.EXPECTED]):
        return
    notes, name = [], roll.action.name
    expected = {member.name: failure for member, failure in failures.items() if member not in first}
    cured = [node for node, own in expected.items() if own.rollback is RollbackState.DONE and not own.after_rollback.losses]
    notes += [f"{node}: {failure.reason}" for node, failure in expected.items() if node not in cured]
    notes += [f"{some(cured)}: rolled back, too, before the same could happen there."] if cured else []
    if retries := [member.name for member in roll.having(NodeState.WAITING) if member.retry and member.retry.wave]:
        notes.append(f"{some(retries)}: rolled back after a failure, and not changed again.")
    if any(failures[member].moment is Moment.LATE for member in first) and (keeping := changed(run, roll)):
        advice = " To undo that, revert the pillar, and deploy." if roll.action.can_revert else ""
        notes.append(f"{some(member.name for member in keeping)}: no worse so far after the same {name}.{advice}")
    errors = {member.name: _reason(name, failures[member]) for member in first}
    text = "\n".join([*by_reason(errors), *notes, advise(run, first, notes)])
    yield Harm(roll.action.title(first), Result(text, Outcome.FAILED, concerns=some(errors)), about="nodes", members=[*failures])


def report_however_it_ends(run: Run, roll: Roll) -> None:
    """Make sure that a harm is reported even if the run is stopped, or fails for another reason, before the roll does that."""
    run.fail_later(lambda run: [LateFailure(step.title, step.result, about=step.about) for step in for_harm(run, roll)])


def for_troubles(run: Run, roll: Roll) -> Iterator[Step]:
    """Yield the step that stops the roll if the nodes that were set aside make it pointless to go on."""
    members = [member for member in roll.having(NodeState.SET_ASIDE) if not member.was_down]
    title = f"Stop the {roll.action.name}"
    if not (members and roll.is_required):
        return
    if roll.importance is Importance.ESSENTIAL:
        yield refusal(title, "\n".join([*by_reason(_troubles(members)), "Fix that, and run this again."]))
    last_pass = max((member.wave for member in roll.having(NodeState.DONE)), default=0)
    names = [member.name for member in members if member.wave > last_pass]
    if len(names) >= aside.MANY and roll.having(NodeState.WAITING):
        lines = [] if aside.is_listed(run) else by_reason(_troubles(members))
        advice = f"{len(names)} in a row were set aside, so the cause is hardly their own. No other node is changed."
        yield refusal(title, "\n".join([*lines, f"{advice} {leave_out(run, names)}".rstrip()]))


def name_gaps(run: Run, roll: Roll) -> Iterator[Step]:
    """Yield the warnings about what the gate has not checked, and about the nodes that were set aside and fail no run."""
    if lines := by_reason((member.name, f"not checked: {text}.") for member in roll.members for text in member.unchecked):
        yield warning("Name what the gate has not checked", "\n".join(lines))
    if (reasons := _troubles(roll.having(NodeState.SET_ASIDE))) and not (roll.is_required and aside.is_listed(run)):
        lines = [f"{line.rstrip('.')}. Its {roll.action.name} was left out." for line in by_reason(reasons)]
        yield warning(aside.TITLE, *lines, pending=f"has not completed the {roll.action.name} of {some(reasons)}")


def advise(run: Run, wave: Wave, notes: Sequence[str] = ()) -> str:
    """Return the lines that say how to go on after these nodes have failed the gate."""
    overridable = [member.name for member in wave if member.failure and not member.failure.is_reported_by_node]
    advice = ["No further node is changed." if notes else "No other node is changed."]
    advice += [override(run, "node-gate", overridable)] if overridable else []
    if skip := leave_out(run, [member.name for member in wave]):
        advice.append(f"If the node is to blame, and not the change, you can go on without it. {skip}")
    return f"{' '.join(advice)}\n  Next: {_inspection(run, wave[0])}"


def _troubles(wave: Wave) -> dict[str, str]:
    return {member.name: member.trouble.reason for member in wave if member.trouble}


def _reason(action: str, failure: Failure) -> str:
    reason = f"{failure.reason.rstrip('.')}."
    return f"some time after its {action}, {reason}" if failure.moment is Moment.LATE else reason


def _inspection(run: Run, member: NodeProgress) -> str:
    """Return the command that shows why a node has failed. No journal tells why packets are lost, or what a machine lacks."""
    minion, check = member.node.minion, next(iter(member.failure.verdict.losses), "") if member.failure else ""
    if minion in run.transport.silent or member.name not in run.nodes.nodes or check in (ADDRESS, DISK, FORWARDING):
        return command(run.request, "status")
    if check in OF_TRAFFIC:
        return Finding(CHECKS[check].cause, subject=CHECKS[check].subject).problem(minion)["next"]
    return JOURNAL.format(shell.target(minion))

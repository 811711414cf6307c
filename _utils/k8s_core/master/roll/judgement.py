"""This module acts on the gate's verdicts: it keeps or rolls back each change, and finds out what is to blame for a failure."""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.engine.step import Run
from k8s_core.master.minions import remote
from k8s_core.master.nodes import jobs
from k8s_core.master.nodes.wording import by_reason, leave_out, override
from k8s_core.master.roll import drain, gate
from k8s_core.master.roll.action import Batch, NodeTask, outcome
from k8s_core.master.roll.course import Course
from k8s_core.master.roll.settling import AwaitWorkloads
from k8s_core.master.roll.trials import Turn
from k8s_core.model.controllers.causes import Finding
from k8s_core.model.formats import shell
from k8s_core.model.nodes import blame, node_gate, trial
from k8s_core.model.nodes.blame import Culprit
from k8s_core.model.nodes.hindsight import NodeAilments
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.node_health import ADDRESS, CHECKS, DISK, FORWARDING, OF_TRAFFIC
from k8s_core.model.nodes.node_reports import Update
from k8s_core.model.nodes.verdict import GateVerdict
from k8s_core.model.runs.request import command

JOURNAL = "salt {} cmd.run 'journalctl -n 50 -u kubelet -u kube-proxy -u flanneld -u containerd'"
Conclude = Callable[[Run, Mapping[str, str]], dict[str, Update]]


@dataclass
class Judgement:
    """Holds how the change of some nodes has ended."""

    course: Course
    batch: Batch
    turns: Mapping[str, Turn]  # a node that was not in service has none
    verdicts: dict[str, GateVerdict]
    outcomes: dict[str, Update] = field(default_factory=dict)
    errors: dict[str, str] = field(default_factory=dict)
    culprits: dict[str, Culprit] = field(default_factory=dict)
    recovered: list[str] = field(default_factory=list)  # the nodes that have failed, and work as before by now

    def of(self, culprit: Culprit) -> dict[str, str]:
        """Return the errors that have this cause."""
        return {name: self.errors[name] for name, own in self.culprits.items() if own is culprit}

    def conclude(self, run: Run, conclude: Conclude, refilled: Collection[str]) -> None:
        """Keep or roll back each change. Nodes in ``refilled`` have pods again, and are drained for their rollback."""
        errors = {name: verdict.error for name, verdict in self.verdicts.items()}
        draining = [
            task for task in self.batch if self.course.action.can_roll_back and errors.get(task.name) and task.name in refilled
        ]
        if others := {name: error for name, error in errors.items() if all(task.name != name for task in draining)}:
            self.outcomes |= conclude(run, others)
        obstacle = ""
        for task in draining:
            turn, error = self.turns[task.name], obstacle
            if not obstacle:
                awaited, error = self._drain(run, task)
            if error:
                self.outcomes[task.name] = outcome(f"{errors[task.name].rstrip('.')}. It was not rolled back, as {error}")
            else:
                self.outcomes |= conclude(run, {task.name: errors[task.name]})
                turn.trial["is_drained"] = True
            with suppress(FormulaError):  # the gate still has to decide
                drain.uncordon([task.name]).execute(run)
            if not obstacle and task is not draining[-1] and not AwaitWorkloads("", awaited).attempt(run).passed:
                obstacle = f"that needs a drain, and the workloads of {task.name} are not ready again"

    def _drain(self, run: Run, task: NodeTask) -> tuple[list[Turn], str]:
        """Drain one node for its rollback. Return what has to be awaited before the next drain, and the error."""
        alone = replace(self.course, queue={task.name: replace(task, drains=True)}, passed=[])
        try:
            floors, observations = (
                alone.look(run)["forecast"]["floors"],
                gate.observe(run, gate.vitals(run, [task.node]), (), 0, {}),
            )
            awaited = [Turn(task.node, "", trial.new("", "", node_gate.baseline(own), 0)) for own in observations.values()]
            return awaited, drain.drain(run, [task.node], self.course.action.without_drain(task), floors).get(task.name, "")
        except FormulaError as exc:
            return [], f"it cannot be drained: {exc or 'the run was stopped'}"

    def assign(self, run: Run) -> None:
        """Check which failed nodes work again, find the culprit of each failure, and cordon the nodes that cannot run pods."""
        action, turns = self.course.action, self.turns
        self.errors = {name: f"{update['error'].rstrip('.')}." for name, update in self.outcomes.items() if update["error"]}
        failed = [turns[name] for name in self.errors if name in turns]
        gate.forget_killed(turns, self.verdicts)
        for turn in failed:
            turn.record(run, self.errors[turn.name])
        rolled_back = [turn for turn in failed if self.outcomes[turn.name]["result"] == "old serving"]
        unjudged = [turn for turn in failed if turn.name not in self.verdicts and turn not in rolled_back]
        later = gate.wait(run, rolled_back, action.timeout_s(run), may_stop=False)
        self.verdicts |= gate.wait(run, unjudged, 0, may_stop=False)
        gate.forget_killed(turns, later)
        self.culprits = {
            task.name: self._culprit(task.name, later.get(task.name)) for task in self.batch if task.name in self.errors
        }
        self._limit_excuses(run)
        for turn in rolled_back:
            self._note_rollback(turn, later[turn.name])
        for turn in failed:
            verdict, culprit = later.get(turn.name) or self.verdicts[turn.name], self.culprits[turn.name]
            # Without a rollback, a node may still have the change, so it keeps its trial.
            if culprit is not Culprit.CHANGE or (turn in rolled_back and not verdict.losses):
                self.recovered.append(turn.name)
                turn.record(run, "")
            elif verdict.is_unfit and action.affects_pods:
                self._keep_cordoned(run, turn)
            else:
                turn.record(run, self.errors[turn.name])

    def _culprit(self, name: str, later: GateVerdict | None) -> Culprit:
        course, task = self.course, next(task for task in self.batch if task.name == name)
        if not (task.is_in_service and course.action.affects_pods):
            return Culprit.NODE
        if name not in self.turns:
            return Culprit.CHANGE
        culprit = blame.culprit(task.was_down, self.turns[name].trial["baseline"], self.verdicts.get(name, GateVerdict()), later)
        return Culprit.CHANGE if culprit is Culprit.CHANCE and name in course.retried else culprit

    def _limit_excuses(self, run: Run) -> None:
        """
        Blame the change if chance would have to explain several nodes, since damage may outlast a rollback.

        A pod needs no excuse if its siblings fail on the nodes that never had the change.
        """
        course, ailments = self.course, dict[str, NodeAilments]()
        with suppress(FormulaError):
            ailments = course.look(run, also=[*self.turns])["ailments"] if self.of(Culprit.CHANCE) else {}
        owners: dict[str, set[str]] = {}
        for name in self.of(Culprit.CHANCE):
            pods, lost = self.turns[name].trial["baseline"]["pods"], {*self.verdicts[name].lost}
            common = {pod["key"] for pod in ailments[name]["pods"] if pod["fails_elsewhere"]} if name in ailments else set()
            if not lost or lost - common:
                owners[name] = {pods[key]["workload"] or key for key in lost - common if key in pods}
        for name, own in owners.items():
            if len(owners) > 1 or course.has_excuse or own & course.excused:
                self.culprits[name] = Culprit.CHANGE
            else:
                course.has_excuse, course.excused = True, course.excused | own

    def _note_rollback(self, turn: Turn, later: GateVerdict) -> None:
        action, name = self.course.action, turn.name
        if self.culprits[name] is Culprit.CHANGE:
            has_killed = name in self.verdicts and bool(self.verdicts[name].killed)
            turn.node.notes["rollback"] = {
                "change": action.change(turn.node),
                "error": self.errors[name],
                "has_killed": has_killed,
            }
        self.errors[name] += f" It was rolled back, but {later.error}." if later.error else " It was rolled back."
        if action.rollback_advice and not later.error:
            self.errors[name] += f" {action.rollback_advice}"

    def _keep_cordoned(self, run: Run, turn: Turn) -> None:
        turn.record(run, self.errors[turn.name], keeps_cordon=True)
        with suppress(FormulaError):
            jobs.ask(run, remote.api.cordon([turn.name]))
            self.errors[turn.name] += " It stays cordoned."

    def carry_on(self, run: Run) -> None:
        """Set aside the nodes with trouble of their own, and queue those again whose failure was not the change's fault."""
        course = self.course
        course.set_aside(run, self.of(Culprit.NODE), is_in_row=True)
        for name, error in self.of(Culprit.CHANCE).items():
            if name not in course.tasks:  # an earlier run had changed it, so this one has not planned its change
                course.set_aside(run, {name: f"{error} That does not point at the change, so the next run tries it again."})
                continue
            run.warnings.append(f"{name}: {error} That does not point at the change, so the node gets it once more.")
            course.retried.add(name)
            course.queue = {name: course.tasks[name]} | course.queue

    def halt(self, run: Run, notes: Sequence[str] = (), lost: Collection[str] = ()) -> str:
        """Return the message with which the roll stops. No override brings back the machines that are ``lost``."""
        errors = self.of(Culprit.CHANGE)
        overridable = [name for name in errors if name in self.verdicts and self.verdicts[name].losses and name not in lost]
        return halt(run, errors, self.verdicts, overridable, notes)


def halt(
    run: Run,
    errors: Mapping[str, str],
    verdicts: Mapping[str, GateVerdict],
    overridable: Collection[str],
    notes: Sequence[str] = (),
) -> str:
    """Return the message for nodes that have failed the gate. The override helps the nodes in ``overridable``."""
    node = run.nodes.nodes.get(next(iter(errors)))
    is_reached = node and node.minion not in run.transport.silent
    next_command = _inspection(run, node, verdicts.get(node.name)) if node and is_reached else command(run.request, "status")
    advice = [
        "No further node is changed." if notes else "No other node is changed.",
        override(run, "node-gate", overridable) if overridable else "",
    ]
    if skip := leave_out(run, errors):
        advice.append(f"If the node is to blame, and not the change, you can go on without it. {skip}")
    return "\n".join([*by_reason(errors), *notes, " ".join(filter(None, advice)), f"  Next: {next_command}"])


def _inspection(run: Run, node: Node, verdict: GateVerdict | None) -> str:
    """Return the command that shows why a node has failed. No journal tells why packets are lost, or what a machine lacks."""
    check = next(iter(verdict.losses), "") if verdict else ""
    if check in (ADDRESS, DISK, FORWARDING):
        return command(run.request, "status")
    return (
        Finding(CHECKS[check].cause).problem(node.minion)["next"]
        if check in OF_TRAFFIC
        else JOURNAL.format(shell.target(node.minion))
    )

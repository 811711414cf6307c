"""This module checks whether the nodes that a roll has changed have got worse since their gate, and undoes the change if so."""

import math
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from k8s_core.master.engine.step import Run, Step
from k8s_core.master.nodes.wording import ignores, some
from k8s_core.master.roll import drain, gate
from k8s_core.master.roll.action import NodeTask
from k8s_core.master.roll.course import Course
from k8s_core.master.roll.doubts import Doubt, find
from k8s_core.master.roll.judgement import Judgement
from k8s_core.master.roll.trials import Turn
from k8s_core.model.config.node_schema import KUBELET
from k8s_core.model.nodes import node_gate
from k8s_core.model.nodes.blame import Culprit
from k8s_core.model.nodes.drain import WorkloadKey
from k8s_core.model.nodes.hindsight import Ailment
from k8s_core.model.nodes.node_health import PRESSURE
from k8s_core.model.nodes.outlook import Outlook
from k8s_core.model.nodes.verdict import GateVerdict
from k8s_core.model.runs import operation
from k8s_core.model.runs.result import Outcome, Result

TITLE = "Look back at the changed nodes"
URGENT_S = 15  # in which systemd restarts a kubelet that has exited
MEMORY_S = 2 * 86400  # for which a resumed roll still looks back at the nodes of the interrupted run


def inherited(run: Run, course: Course) -> list[Turn]:
    """Return the turns of the nodes that passed the gate with this change in a run that did not end. Delete outdated ones."""
    action, turns = course.action, []
    for node in run.nodes:
        if (trial := node.notes["trial"]) and trial["stage"] == "passed" and action.name in trial["changes"] and not run.test:
            turn, is_same = Turn(node, action.name, trial), trial["changes"][action.name] == action.change(node)
            if is_same and node.minion and abs(time.time() - trial["observed"]) < MEMORY_S:
                if not operation.is_fresh(trial["observed"], time.time()):
                    trial["baseline"]["pods"] = {}  # too much may have happened to single pods since
                turns.append(turn)
            else:
                turn.forget(run)
    return turns


def doubts(run: Run, course: Course, outlook: Outlook) -> dict[str, Doubt]:
    """
    Return what has got worse, by node.

    The API tells of all changed nodes. Their machines notice a failure sooner, but while waves are left, only those of the first
    and the last wave are asked. A node that the operator has deleted or cordoned since is theirs.
    """
    turns = {name: turn for name, turn in course.changed.items() if _is_watched(run, turn)}
    asked = [turn for wave in (course.passed[:1] + course.passed[-1:] if course.queue else course.passed) for turn in wave]
    members = [*{turn.name: turn.node for turn in asked if turn.name in turns}.values()]
    return find(run, turns, members, len(turns), outlook["ailments"], course.action.can_revert)


def _is_watched(run: Run, turn: Turn) -> bool:
    node = turn.node
    return bool(node.api) and node.cordon != "operator" and not node.is_skipped and not ignores(run, "node-gate", node)


@dataclass(frozen=True)
class LookBack(Step):
    """
    Runs the gate again on the changed nodes that seem to have got worse, and rolls back those that fail it.

    If that cures a node, or several machines that still respond have failed, the damage may still come to the others. So they
    are rolled back, too, as far as that needs no drain.
    """

    course: Course
    doubts: Mapping[str, Doubt] | None = None  # None: the step looks for them itself
    part, activity, changes_machines = "nodes", "pass the gate", True

    @classmethod
    def after_failure(cls, course: Course) -> tuple[Step, ...]:
        """Return the steps that follow a failure in a wave, whose real cause may be an earlier wave."""
        return (cls(TITLE, course),) if course.changed else ()

    def execute(self, run: Run) -> Result:
        course = self.course
        found = doubts(run, course, course.look(run)) if self.doubts is None else self.doubts
        changed = course.changed
        turns = {name: changed[name] for name in found}
        tasks = {name: course.tasks.get(name) or NodeTask(turn.node) for name, turn in changed.items()}
        drained = [name for name, turn in changed.items() if turn.trial["needs_drain"]]
        if not (verdicts := self._confirm(run, turns, found)):
            return Result("They work as before.")
        judgement = self._revert(run, [tasks[name] for name in verdicts], turns, verdicts, drained)
        judgements, blamed = [judgement], judgement.of(Culprit.CHANGE)
        responding = [name for name in blamed if run.nodes[name].minion not in run.transport.silent]
        if not blamed:
            judgement.carry_on(run)
        elif course.action.can_revert and (len(responding) > 1 or {*blamed} & {*judgement.recovered}):
            loss = {node_gate.UNKNOWN: f"{some(blamed)} got worse some time after the same change"}
            for wave in course.passed:
                sound = [turn for turn in wave if turn.trial["stage"] == "passed" and _is_watched(run, turn)]
                if others := {turn.name: turn for turn in sound if turn.name not in drained}:
                    verdicts = {name: GateVerdict(dict(loss)) for name in others}
                    judgements.append(self._revert(run, [tasks[name] for name in others], others, verdicts, ()))
        rows = [row for own in judgements for row in self._report(run, own).rows]
        if not blamed:
            return Result("The change is not to blame.", rows=rows)
        return Result(self._explain(run, judgements), Outcome.FAILED, rows=rows)

    def _confirm(self, run: Run, turns: Mapping[str, Turn], found: Mapping[str, Doubt]) -> dict[str, GateVerdict]:
        """Give the nodes the gate's time to recover, and return the verdicts of those that do not."""
        for name, turn in turns.items():
            baseline = turn.trial["baseline"]
            baseline["checks"] = [check for check in baseline["checks"] if check != PRESSURE or check in found[name].checks]
            baseline["pods"] = {
                key: pod for key, pod in baseline["pods"].items() if not pod["stays"] or key in map(_key, found[name].pods)
            }
            baseline["pods"] |= {pod["key"]: _as_working(pod) for pod in found[name].pods}
            turn.begin(run)
        # A prompt rollback of a kubelet that is down keeps its Node from becoming NotReady.
        is_urgent = self.course.action.can_revert and any(KUBELET in doubt.checks for doubt in found.values())
        timeout_s = min(run.config["worker"]["ready_timeout_s"], URGENT_S if is_urgent else math.inf)
        verdicts = gate.wait(run, [*turns.values()], timeout_s, may_stop=False)
        for name, verdict in verdicts.items():
            if found[name].exits and not verdict.losses:
                times = {unit: "once" if count == 1 else f"{count} times" for unit, count in found[name].exits.items()}
                verdict.losses = {KUBELET: " and ".join(f"{unit} has exited {text}" for unit, text in times.items())}
            if not verdict.losses:
                turns[name].trial["excused"] += map(_key, found[name].pods)  # or a pod that flaps would delay every wave
                turns[name].close(run, is_watched=True)
        return {name: verdict for name, verdict in verdicts.items() if verdict.losses}

    def _revert(
        self,
        run: Run,
        batch: Sequence[NodeTask],
        turns: Mapping[str, Turn],
        verdicts: dict[str, GateVerdict],
        drained: Sequence[str],
    ) -> Judgement:
        action, judgement = self.course.action, Judgement(self.course, batch, turns, verdicts)
        if action.can_revert:
            run.say(f"Rolling back {some(verdicts)}: {next(iter(verdicts.values())).error}")
        for name in verdicts:
            turns[name].begin(run)
        judgement.conclude(run, action.revert, drained if action.can_revert else ())
        judgement.assign(run)
        for name in judgement.recovered:
            turns[name].close(run)
            turns[name].trial["stage"] = "observed"  # it no longer has the change
        drain.keep_cordoned(run)
        return judgement

    def _report(self, run: Run, judgement: Judgement) -> Result:
        return self.course.action.report(
            run, [task for task in judgement.batch if task.name in self.course.tasks], judgement.outcomes
        )

    def _explain(self, run: Run, judgements: Sequence[Judgement]) -> str:
        course, first = self.course, judgements[0]
        errors = {name: f"some time after its {course.action.name}, {error}" for name, error in first.errors.items()}
        others = [f"{name}: {error}" for own in judgements[1:] for name, error in own.errors.items() if name not in own.recovered]
        if reverted := [name for own in judgements[1:] for name in own.recovered]:
            others.append(f"{some(reverted)}: rolled back, too, before the same could happen there.")
        if keeping := [*course.changed]:
            advice = " To undo that, revert the pillar, and deploy." if course.action.can_revert else ""
            others.append(f"{some(keeping)}: no worse so far after the same {course.action.name}.{advice}")
        return replace(first, errors=errors).halt(run, others)


def _key(pod: Ailment) -> str:
    return pod["key"]


def _as_working(pod: Ailment) -> node_gate.Pod:
    """Return a pod as a baseline would have it, so that the gate waits for it."""
    return {
        "name": pod["name"], "workload": pod["owner"], "stays": WorkloadKey.parse(pod["owner"]).kind == "DaemonSet",
        "containers": [], "error": "",
        "is_crashing": False, "is_killed": False, "probe_s": 0,
    }  # fmt: skip

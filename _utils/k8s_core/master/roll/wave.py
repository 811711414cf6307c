"""This module takes the nodes of one wave through an action: baseline, drain, change, gate, and back into service."""

import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.engine.step import Bookkeeping, Run, Step
from k8s_core.master.nodes.wording import by_reason, ignores, some, subject
from k8s_core.master.roll import drain, gate, recheck
from k8s_core.master.roll.action import Batch, Members, NodeTask, outcome
from k8s_core.master.roll.course import CONTROLLERS, Course
from k8s_core.master.roll.judgement import Judgement
from k8s_core.master.roll.lookback import LookBack
from k8s_core.master.roll.settling import AwaitWorkloads
from k8s_core.master.roll.trials import Turn
from k8s_core.model.nodes import node_gate
from k8s_core.model.nodes.blame import Culprit
from k8s_core.model.nodes.check import Failed
from k8s_core.model.nodes.node_health import POD_TRAFFIC
from k8s_core.model.nodes.waves import Forecast
from k8s_core.model.runs.result import Outcome, Result


@dataclass
class Wave:
    """Holds the nodes that are changed together. A node with trouble of its own leaves the wave, and the others go on."""

    course: Course
    members: Members
    forecast: Forecast
    turns: dict[str, Turn] = field(default_factory=dict)
    alone: list[str] = field(default_factory=list)  # drained nodes whose pods have no other node at all
    has_sent: bool = False  # a test pod has started after the change, and its traffic has passed

    def steps(self, run: Run) -> Iterator[Step]:
        action, members = self.course.action, self.members
        if not run.test and (nodes := [task.name for task in members.tasks if task.is_in_service and task.node.api]):
            yield RecordBaseline(f"Check what works on {some(nodes)}", self)
        if members.tasks and action.has_preparation(run):
            yield from self._begin(members.tasks)
            yield from action.prepare(run, members)
        draining = [task for task in action.draining(run, members) if task.node.api] if members.tasks else []
        if blocked := {} if run.test else self._blocked(run, draining):
            members.drop(blocked)
            draining = [task for task in draining if task.name not in blocked]
        if draining and not run.test:
            yield Drain(f"Drain {some(task.name for task in draining)}", self, draining)
        if members.tasks and action.removes:
            yield from self._remove(run)
        elif members.tasks:
            yield from self._begin(members.tasks, draining)
            yield from action.disturb(run, members)
        self.course.set_aside(run, members.troubles, is_in_row=True)
        if members.tasks and not action.removes and (self.turns or members.failures or action.title(members.tasks)):
            title = (
                action.title(members.tasks)
                or f"Check that {subject([task.name for task in members.tasks], 'works', 'work')} as before"
            )
            yield PassGate(title, self, [*members.tasks], on_failure=LookBack.after_failure(self.course))
        yield from self._release(run, [task.name for task in draining])
        if done := [task for task in members.tasks if task.name not in self.course.queue and task.name not in self.course.aside]:
            yield from action.finish(run, done)
            self._count(run, done)

    def _blocked(self, run: Run, draining: Batch) -> dict[str, str]:
        """
        Return why some nodes cannot be drained, of those whose drain was not certain when the wave was chosen.

        Trying it would evict their other pods, and then wait until the drain times out.
        """
        names = {blocker["node"] for blocker in self.forecast["blockers"] if blocker["blocks"]}
        if not (queue := {task.name: replace(task, drains=True) for task in draining if task.name in names}):
            return {}
        course = replace(self.course, queue=queue, tasks=self.course.tasks | queue)
        return course.blocked(run, course.look(run)["forecast"])  # the preparation may have taken long

    def _count(self, run: Run, done: Batch) -> None:
        """Note whether this wave has shown that the change works, so that the next one may be larger."""
        course, pool = self.course, self.course.pool(run, done[0].node)
        unadmitted = {
            task.name: run.set_aside[task.name] for task in done if task.name in run.set_aside and not task.is_in_service
        }
        if len(unadmitted) < len(done):
            course.aside_in_row.clear()
        course.set_aside(run, unadmitted, is_in_row=True)
        # An override for one node must not turn off the canary for the others.
        unjudged = [
            task.name
            for task in done
            if ignores(run, "node-gate", task.node) and "node-gate" not in run.config["rollout"]["ignore"]
        ]
        if clean := [task for task in done if task.name not in (*unadmitted, *course.retried, *unjudged)]:
            is_telling = (self.has_sent or not course.action.has_test_pod) and (pool == CONTROLLERS or self.forecast["proves"])
            course.canaries[pool] = 0 if is_telling or not clean[0].is_in_service else max(course.canaries[pool] - 1, 0)
            course.has_excuse = False

    def _begin(self, batch: Batch, draining: Batch = ()) -> Iterator[Step]:
        def begin(run: Run) -> None:
            for turn in turns:
                needs_drain = any(task.name == turn.name for task in draining)
                turn.begin(run, needs_drain and not ignores(run, "drain", turn.node), needs_drain)

        if turns := [self.turns[task.name] for task in batch if task.name in self.turns]:
            yield Bookkeeping("Record the trial", begin, about="nodes")

    def _remove(self, run: Run) -> Iterator[Step]:
        """Yield the steps that remove a node, once its workloads run elsewhere."""
        turns = [self.turns.pop(task.name) for task in self.members.tasks if task.name in self.turns]
        if turns and not self.alone:
            yield AwaitWorkloads(f"Wait for the workloads of {some(turn.name for turn in turns)}", turns)
        yield from self.course.action.disturb(run, self.members)

    def is_watched(self, turn: Turn) -> bool:
        """Tell whether the roll looks back at a node that has passed."""
        course = self.course
        is_done = turn.name not in course.queue and turn.name not in course.aside
        return is_done and course.action.affects_pods and not course.tasks[turn.name].was_down

    def _release(self, run: Run, drained: Sequence[str]) -> Iterator[Step]:
        """Yield the steps that return the nodes to service. One that has left the wave half changed is checked by the roll."""
        course, staying = self.course, {task.name for task in self.members.tasks}
        turns = [turn for turn in self.turns.values() if not turn.trial["error"] and (turn.name in staying or not turn.is_open)]
        watched = [*filter(self.is_watched, turns)]
        yield from recheck.release(run, turns, drained, watched=watched, on_failure=LookBack.after_failure(course))
        course.passed += [watched] if watched else []


@dataclass(frozen=True)
class RecordBaseline(Step):
    """Records what works on the nodes of a wave before they are changed."""

    wave: Wave
    part = "nodes"

    def execute(self, run: Run) -> Result:
        wave, course = self.wave, self.wave.course
        nodes = [task.node for task in wave.members.tasks if task.is_in_service and task.node.api]
        wave.turns, errors, unchecked = take_baselines(run, course.action, nodes)
        wave.members.tasks = [replace(task) for task in wave.members.tasks]  # a node may have gone down since the survey
        course.tasks |= {task.name: task for task in wave.members.tasks}
        wave.members.drop(errors)
        course.unchecked += unchecked
        return Result("; ".join(by_reason((name, f"not checked: {text}") for name, text in unchecked)) or "Recorded.")


@dataclass(frozen=True)
class Drain(Step):
    """Drains the nodes of a wave. A node that cannot be drained in time leaves the wave."""

    wave: Wave
    batch: Batch
    part, changes_machines = "drain", True

    @property
    def concerns(self) -> str:
        return some(task.name for task in self.batch)

    def execute(self, run: Run) -> Result:
        wave, action = self.wave, self.wave.course.action
        # The pods of a node that is removed must not go to one that is removed next.
        waiting = [name for later in wave.forecast["waves"][1:] for name in later if action.removes and run.nodes[name].api]
        wave.alone = [task.name for task in self.batch if not any(drain.spares(run, task.node, waiting))]
        harm = ", or ".join(dict.fromkeys(map(action.without_drain, self.batch)))
        errors = drain.drain(run, [task.node for task in self.batch], harm, wave.forecast["floors"], waiting)
        wave.members.drop(errors)
        if all(ignores(run, "drain", task.node) for task in self.batch):
            return Result("Left out, as requested.")
        return Result(f"{some(errors)} could not be drained." if errors else "All pods were moved off the node.")


@dataclass(frozen=True)
class PassGate(Step):
    """Applies an action, waits until the nodes work as before, and rolls back those that do not."""

    wave: Wave
    batch: Sequence[NodeTask]
    part, activity, changes_machines = "nodes", "pass the gate", True

    def execute(self, run: Run) -> Result:
        wave, course, action, began = self.wave, self.wave.course, self.wave.course.action, time.monotonic()
        if run.test:
            return action.report(run, self.batch, {})
        outcomes = action.apply(run, self.batch) | {name: outcome(error) for name, error in wave.members.failures.items()}
        turns = {task.name: wave.turns[task.name] for task in self.batch if task.name in wave.turns}
        applied = [turn for turn in turns.values() if not outcomes[turn.name]["error"]]
        drain.keep_cordoned(run)
        if names := [turn.name for turn in applied if turn.name in wave.alone]:  # the node's DaemonSets may need a drained pod
            with suppress(FormulaError):  # the gate still has to decide
                drain.uncordon(names).execute(run)
        changed = time.monotonic()
        verdicts = gate.wait(run, applied, action.timeout_s(run), may_stop=not action.can_roll_back)
        if course.needs_canary(run, self.batch[0].node):
            gate.watch(run, applied, verdicts, changed, action.timeout_s(run))
        judgement = Judgement(course, self.batch, turns, verdicts, outcomes)
        judgement.conclude(run, action.conclude, wave.alone)
        judgement.assign(run)
        judgement.carry_on(run)
        wave.has_sent = any(
            verdict.has_started_pod and POD_TRAFFIC in turns[name].trial["baseline"]["checks"]
            for name, verdict in verdicts.items()
        )
        seconds = time.monotonic() - began
        result = action.report(run, self.batch, {name: update | {"seconds": seconds} for name, update in outcomes.items()})
        sound = [turn for turn in wave.turns.values() if not turn.trial["error"] and (turn.name in turns or not turn.is_open)]
        drain.keep_cordoned(run, but=[turn.name for turn in sound if turn.node.cordon == "formula" and turn.may_take_pods])
        # The run may end with this step, and a look back takes only the nodes whose trials say that they have passed.
        passed = [turn for turn in sound if turn.is_open and not turn.trial["is_drained"]]
        for turn in passed:
            turn.close(run, wave.is_watched(turn))
        if not judgement.of(Culprit.CHANGE):
            return result
        if watched := [*filter(wave.is_watched, passed)]:
            course.passed.append(watched)
        return replace(result, message=judgement.halt(run, lost=wave.members.failures), outcome=Outcome.FAILED)


def take_baselines(run, action, members):  # type: ignore
    turns, errors, unchecked = {}, {}, []
    for name, observation in gate.before_change(run, members, action.has_test_pod).items():
        if isinstance(observation, Failed):
            if not action.removes if observation.reason == gate.GONE else action.affects_pods:
                errors[name] = observation.reason
            continue
        node, baseline = run.nodes[name], node_gate.baseline(observation)
        baseline["pods"] = baseline["pods"] if action.judges_workloads else {}
        turn = turns[name] = Turn.observed(run, node, action.name, action.change(node), observation, baseline)
        gaps = node_gate.unchecked(turn.trial["baseline"], observation) if action.has_test_pod else ()
        unchecked.extend((name, text) for text in gaps)
    return turns, errors, unchecked

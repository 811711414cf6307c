"""This module checks whether the nodes that a roll has changed have got worse since their gate."""

import math
import time
from collections.abc import Generator, Iterator, Mapping
from dataclasses import dataclass

from k8s_core.master.engine.step import Run, Step
from k8s_core.master.roll import failures, gate, planning, stages, stopping, symptoms, trials
from k8s_core.master.roll.action import WaveStep
from k8s_core.master.roll.state import Roll
from k8s_core.master.roll.symptoms import Symptoms
from k8s_core.model.config.node_schema import KUBELET
from k8s_core.model.nodes import decision, node_gate
from k8s_core.model.nodes.drain import WorkloadKey
from k8s_core.model.nodes.failing_pods import FailingPod
from k8s_core.model.nodes.node_health import PRESSURE
from k8s_core.model.nodes.outlook import Outlook
from k8s_core.model.nodes.progress import Failure, Moment, NodeProgress, NodeState, Retry, RollbackState
from k8s_core.model.nodes.verdict import GateVerdict
from k8s_core.model.runs import operation
from k8s_core.model.runs.result import Result
from k8s_core.system import waiting

TITLE = "Look back at the changed nodes"
URGENT_S = 15  # in which systemd restarts a kubelet that has exited
MEMORY_S = 2 * 86400  # for which a resumed roll still looks back at the nodes of the interrupted run
PAUSE_S = 10  # between two looks while a node is watched


def inherit(run: Run, roll: Roll) -> None:
    """Take over what a run that did not end has found: the nodes that passed with this change, and those that failed late."""
    action, due = roll.action, {member.name: member for member in roll.members}
    for member in roll.members:
        note = member.node.notes["rollback"]
        if note["delay_s"] and note["change"] == action.change(member.node):
            member.retry = Retry(frozenset(note["subjects"]), note["delay_s"], 0)
    for node in run.nodes:
        if not ((trial := node.notes["trial"]) and trial["stage"] == "passed" and action.name in trial["changes"]):
            continue
        member = NodeProgress.of_earlier_run(node, trial, NodeState.DONE)
        is_same = trial["changes"][action.name] == action.change(node) and abs(time.time() - trial["observed"]) < MEMORY_S
        if not operation.is_fresh(trial["observed"], time.time()):
            trial["baseline"]["pods"] = {}  # too much may have happened to single pods since
        if not (is_same and node.minion and node.api):
            trials.forget(run, member)
        elif node.name in due:  # perhaps only because the change has broken it
            due[node.name].trial, due[node.name].was_down = trial, False
        else:
            roll.members.append(member)


def steps(run: Run, roll: Roll, outlook: Outlook) -> Generator[Step, None, bool]:
    """Yield the steps for the changed nodes that seem to have got worse, and return whether there were any."""
    if not (found := _symptoms(run, roll, outlook)):
        return False
    members = [member for member in roll.members if member.name in found]
    yield LookBack(TITLE, roll.action, members, found)
    yield from failures.steps(run, roll, [member for member in members if member.failure])
    yield from stopping.for_harm(run, roll)
    return True


def on_its_own(run: Run, roll: Roll) -> Iterator[Step]:
    """Yield the steps of a look back that plans no wave."""
    if changed := [member.name for member in stopping.changed(run, roll)]:
        order = planning.order(run, roll.action, ()) | {"reads_pods": True}
        yield from steps(run, roll, planning.ask(run, order, changed))


def watch(run: Run, roll: Roll, member: NodeProgress) -> Iterator[Step]:
    """Keep looking back after the second attempt of a node, for as long as its late failure took at the first."""
    if not (seconds := decision.watch_s(member.retry)):
        return
    run.say(f"Watching {member.name} for {seconds:.0f} s, in case it fails again.")
    deadline, member.is_watched = run.deadline(seconds), True
    while member.state is NodeState.DONE and not deadline.is_over():
        yield Pause(f"Watch {member.name}")
        yield from on_its_own(run, roll)
    member.is_watched = False


def _symptoms(run: Run, roll: Roll, outlook: Outlook) -> dict[str, Symptoms]:
    """
    Return what has got worse, by node.

    The API tells of all changed nodes. Their machines notice a failure sooner, but while waves are left, only those of the first
    and the last wave are asked.
    """
    if not (changed := stopping.changed(run, roll)):
        return {}
    numbers = [member.wave for member in changed]
    ends, is_over = (min(numbers), max(numbers)), not roll.having(NodeState.WAITING)
    asked = [member.node for member in changed if is_over or member.wave in ends]
    notable = {*outlook["nodes"], *outlook["failing"], *(node.name for node in asked)}
    members = {member.name: member for member in changed if member.name in notable}
    return symptoms.find(run, members, asked, len(changed), outlook["failing"], roll.action.can_revert)


@dataclass(frozen=True)
class Pause(Step):
    listed = False

    def execute(self, run: Run) -> Result:
        waiting.pause(PAUSE_S)
        return Result()


@dataclass(frozen=True)
class LookBack(WaveStep):
    """Runs the gate again on nodes that seem to have got worse. Those that do not recover in the gate's time have failed."""

    found: Mapping[str, Symptoms]
    activity, changes_machines = "pass the gate", True

    def execute(self, run: Run) -> Result:
        delays = {member.name: max(time.time() - member.trial["observed"], 1) for member in self.wave}
        for member in self.wave:
            self._narrow(member)
            member.is_drained = False
            trials.begin(run, member)
        # A prompt rollback of a kubelet that is down keeps its Node from becoming NotReady.
        is_urgent = self.action.can_revert and any(KUBELET in own.checks for own in self.found.values())
        verdicts = gate.wait(run, self.wave, min(run.config["worker"]["ready_timeout_s"], URGENT_S if is_urgent else math.inf))
        for member in self.wave:
            self._judge(run, member, verdicts[member.name], delays[member.name])
        lines = [f"{member.name}: {member.failure.reason}" for member in self.wave if member.failure]
        return Result("; ".join(lines) or "They work as before.")

    def _narrow(self, member: NodeProgress) -> None:
        """Let the gate wait for the pods that are in doubt, and not for what comes and goes on any node."""
        baseline, found = member.trial["baseline"], self.found[member.name]
        baseline["checks"] = [check for check in baseline["checks"] if check != PRESSURE or check in found.checks]
        baseline["pods"] = {key: pod for key, pod in baseline["pods"].items() if not pod["stays"]}
        baseline["pods"] |= {pod["key"]: _as_working(pod) for pod in found.pods}

    def _judge(self, run: Run, member: NodeProgress, verdict: GateVerdict, delay_s: float) -> None:
        found = self.found[member.name]
        if found.exits and not verdict.losses:
            times = {unit: "once" if count == 1 else f"{count} times" for unit, count in found.exits.items()}
            verdict = GateVerdict({KUBELET: " and ".join(f"{unit} has exited {text}" for unit, text in times.items())})
        if verdict.losses:
            rollback = RollbackState.DUE if self.action.can_revert else RollbackState.IMPOSSIBLE
            member.state = NodeState.ACTIVE
            stages.fail(run, member, Failure(verdict.error, Moment.LATE, rollback, verdict, delay_s=delay_s))
        else:
            member.trial["excused"] += [pod["key"] for pod in found.pods]  # or a pod that flaps would delay every wave
            trials.close(run, member, looks_back=True)


def _as_working(pod: FailingPod) -> node_gate.Pod:
    """Return a pod as a baseline would have it, so that the gate waits for it."""
    return {
        "name": pod["name"], "workload": pod["owner"], "stays": WorkloadKey.parse(pod["owner"]).kind == "DaemonSet",
        "containers": [], "error": "", "is_crashing": False, "is_killed": False, "probe_s": 0,
    }  # fmt: skip

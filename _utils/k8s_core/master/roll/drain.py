"""This module drains nodes. The controller that evicts a pod keeps its workload above its floor."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from k8s_core.master.engine.step import Run
from k8s_core.master.minions import remote
from k8s_core.master.nodes import jobs
from k8s_core.master.nodes.wording import accepts_loss, by_reason, ignores, override, some
from k8s_core.master.roll import cordons, polling
from k8s_core.master.roll.action import WaveStep
from k8s_core.master.roll.debts import of_nodes, store
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.nodes import drain, node_reports
from k8s_core.model.nodes.check import Failed
from k8s_core.model.nodes.debts import DrainStart
from k8s_core.model.nodes.drain import RemainingPod
from k8s_core.model.nodes.progress import NodeProgress, Wave
from k8s_core.model.runs.result import Result
from k8s_core.system.waiting import Deadline

RECOVERY_S = 30  # for which a Node may be NotReady, as after a restart of its API server


@dataclass(frozen=True)
class Drain(WaveStep):
    """
    Drains nodes, and waits until their pods are gone and their volumes are released.

    A node that cannot be drained in time has trouble. One whose kubelet cannot terminate pods is left as it is.
    """

    part, changes_machines = "drain", True

    def execute(self, run: Run) -> Result:
        deadline = Deadline(run.config["worker"]["drain_timeout_s"])
        members = [member for member in self.wave if not ignores(run, "drain", member.node)]
        starts = _begin(run, members)
        run.drained.update(starts)
        names, left = _evict(run, [member for member in members if member.name in starts], deadline)
        volumes = _await_volumes(run, [name for name in names if name not in left and starts[name]["node"]["volumes"]], deadline)
        for member in members:
            if member.name in left:
                member.trouble = Failed(self._explain_pods(run, member, left[member.name]))
            elif member.name in volumes:
                member.trouble = Failed(self._explain(run, member, f"{volumes[member.name]} Check the storage driver there."))
            elif member.name not in names:
                harm = self.action.without_drain(member.node)
                run.warnings.append(f"{member.name}: not drained, as its kubelet does not work. Without a drain, {harm}.")
        for member in self.wave:
            member.is_drained = not member.trouble
        if stuck := [member.name for member in members if member.trouble]:
            return Result(f"{some(stuck)} could not be drained.")
        return Result("All pods were moved off the node." if members else "Left out, as requested.")

    def _explain_pods(self, run: Run, member: NodeProgress, pods: Sequence[RemainingPod]) -> str:
        causes = " ".join(drain.sentences(pods))
        if any(pod["cause"] in ("unmanaged", "unfinished") for pod in pods):
            advice = "Delete or move it, or let it end. The override deletes it for good."
            return f"it cannot be drained: {causes} {advice} {override(run, 'unmanaged-pods', [member.name])}"
        cause, is_safe = f"{causes} {drain.advice(pods)}.", not drain.would_finish_off(pods)
        if is_safe and all(pod["cause"] == "paced" for pod in pods):  # this override still evicts the pods in good order
            return f"{self._explain(run, member, cause, may_skip=False)} {override(run, 'workloads', [member.name])}"
        return self._explain(run, member, cause, may_skip=is_safe)

    def _explain(self, run: Run, member: NodeProgress, cause: str, may_skip: bool = True) -> str:
        text = f"its drain did not end within {run.config['worker']['drain_timeout_s']:g} s ({PILLAR}:worker:drain_timeout_s): "
        advice = f" Without a drain, {self.action.without_drain(member.node)}. {override(run, 'drain', [member.name])}"
        return f"{text}{cause}{advice if may_skip else ''}"


def _begin(run: Run, members: Wave) -> dict[str, DrainStart]:
    """Cordon the nodes whose kubelets can terminate pods, and store their debts before any pod is evicted."""
    names, able = [member.name for member in members if not member.node.is_broken], dict[str, DrainStart]()
    cordons.expect(run, [run.nodes[name] for name in names])
    for _ in run.deadline(min(RECOVERY_S, run.config["worker"]["drain_timeout_s"])).attempts(2) if names else ():
        starts = jobs.ask(run, remote.api.begin_drain(names))
        able = {name: start for name, start in starts.items() if node_reports.can_drain(start["node"])}
        if able.keys() == starts.keys():
            break
    run.stop_if_requested()
    store(run, members, {name: start["debts"] for name, start in able.items()})
    return able


def _evict(run: Run, members: Wave, deadline: Deadline) -> tuple[list[str], Mapping[str, list[RemainingPod]]]:
    """Move the pods off the nodes. Return the nodes whose kubelets still report at the end, and the pods that are left."""
    names, placeless = [member.name for member in members], [key for member in members for key in member.placeless]
    forced = [name for name in names if ignores(run, "unmanaged-pods", run.nodes[name])]
    unpaced = [name for name in names if accepts_loss(run, run.nodes[name])]
    left: dict[str, list[RemainingPod]] = {}

    def remaining() -> list[str]:
        nonlocal names, left
        uids = [pod["uid"] for pods in left.values() for pod in pods] or None
        if uids:
            names = [name for name, node in jobs.listed(run, names).items() if node["reports"]]
        busy = [name for name in names if not uids or name in left]
        if paced := [name for name in busy if any(pod["cause"] == "paced" for pod in left.get(name, ()))]:
            store(run, members, jobs.ask(run, remote.api.debts_of(paced)))  # a workload may have gained pods
        owed = of_nodes(member.node for member in members)
        left = jobs.ask(run, remote.api.evict(busy, forced, uids, unpaced, owed, placeless)) if busy else {}
        return drain.describe({name: pods for name, pods in left.items() if all(pod["cause"] != "unmanaged" for pod in pods)})

    polling.wait(run, remaining, deadline)
    return names, left


def _await_volumes(run: Run, names: list[str], deadline: Deadline) -> dict[str, str]:
    """Wait until the nodes have released the volumes of their pods, and return which volumes some have not."""
    errors: dict[str, str] = {}

    def remaining() -> list[str]:
        nonlocal errors
        volumes = jobs.ask(run, remote.api.unreleased(names))
        errors = {name: f"volume {some(own)}: It is still in use." for name, own in volumes.items()}
        return by_reason(errors)

    if names:
        polling.wait(run, remaining, deadline)
    return errors

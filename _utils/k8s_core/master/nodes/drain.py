"""Steps that take the pods off nodes, through whichever controller's API server responds."""

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from k8s_core.errors import FormulaError, log_ignored, suppress
from k8s_core.master.controllers import survey
from k8s_core.master.engine.step import Run, Step, error_of
from k8s_core.model import drain as rules
from k8s_core.model import messages, nodes
from k8s_core.model.nodes import NodeObject
from k8s_core.model.result import Outcome, Result

MAX_NAMES = 5
REPEAT_S = 10  # until a wait is explained again, before the reporter says less
RECOVERY_S = 30


def ask(run: Run, function: str, *arguments: Any) -> dict[str, Any]:
    """Return the response of the first controller that has one to this function of ``k8s_node``. Raises FormulaError."""
    errors = {}
    for node in run.config["controllers"]:
        if node not in run.cluster.unsynced:
            response = run.transport.call([node], f"k8s_node.{function}", *arguments).get(node)
            if isinstance(response, dict):
                return response
            errors[node] = [error_of(response)]
    raise FormulaError("\n".join(survey.grouped(errors)))


def listed(run: Run, names: Sequence[str] | None = None) -> dict[str, NodeObject]:
    return ask(run, "listed", names and list(names))


def listed_if_possible(run: Run) -> dict[str, NodeObject] | None:
    """A test run may find no API server where a real one would have started it."""
    try:
        return listed(run)
    except FormulaError as exc:
        if not run.test:
            raise
        log_ignored(exc)
        return None


def obstacles(run: Run, names: Sequence[str], objects: Mapping[str, NodeObject]) -> dict[str, str]:
    """Return by node why its drain would be refused."""
    names = [name for name in names if name in objects and nodes.can_drain(objects[name])]
    if not names or {"drain", "unmanaged-pods"} & {*run.config["rollout"]["ignore"]}:
        return {}
    return {
        name: f"pod {messages.some([pod['pod'] for pod in pods], rules.MAX_PODS)}: {rules.UNMANAGED}. {_unmanaged_advice(run)}"
        for name, pods in ask(run, "unmanaged", names).items()
    }


def _unmanaged_advice(run: Run) -> str:
    override = messages.override({"ignore": [*run.config["rollout"]["ignore"], "unmanaged-pods"]})
    return f"Delete or move it, and run this again. {override}"


def drain(names: Sequence[str]) -> Step:
    return Drain(f"Drain {messages.some(names, MAX_NAMES)}", names)


def uncordon(names: Sequence[str]) -> Step:
    return Uncordon(f"Uncordon {messages.some(names, MAX_NAMES)}", names)


def keep_cordoned(run: Run, but: Sequence[str] = ()) -> None:
    """From now on, a run that fails or is stopped uncordons only these."""
    run.undo[:] = [*(step for step in run.undo if not isinstance(step, Uncordon)), *([uncordon(but)] if but else [])]


@dataclass(frozen=True)
class Drain(Step):
    """The pods of a node whose kubelet does not work cannot terminate, so it is left as it is."""

    names: Sequence[str]
    waiting: Sequence[str] = ()  # nodes that must not get the evicted pods, and are cordoned, too
    part, activity, changes_nodes = "drain", "evict pods", True

    def execute(self, run: Run) -> Result:
        ignore, timeout_s = run.config["rollout"]["ignore"], run.config["worker"]["drain_timeout_s"]
        if "drain" in ignore:
            return Result("Left out, as requested.")
        if run.test:
            return Result("Its pods would be evicted.", Outcome.PLANNED)
        give_up, explained, names = run.give_up_after(timeout_s), time.monotonic(), self._await_kubelets(run, timeout_s)
        keep_cordoned(run, but=[*names, *self.waiting])
        if self.waiting:
            ask(run, "cordon", list(self.waiting))
        uids: list[str] | None = None
        while names and (blockers := ask(run, "evict", names, "unmanaged-pods" in ignore, uids)):
            lines, uids = rules.describe(blockers), [pod["uid"] for pods in blockers.values() for pod in pods]
            if any(pod["reason"] == rules.UNMANAGED for pods in blockers.values() for pod in pods):  # then no other is listed
                raise FormulaError("\n".join([*lines, _unmanaged_advice(run)]))
            if give_up():
                run.stop_if_requested()
                advice = (
                    f"The drain did not end within {timeout_s:g} s (kubernetes_controller:worker:drain_timeout_s). Make room for "
                    f"the pod elsewhere, or relax its budget, and run this again. "
                    + messages.override({"ignore": [*ignore, "drain"]})
                )
                raise FormulaError("\n".join([*lines, advice]))
            if time.monotonic() - explained > REPEAT_S:
                explained, names = time.monotonic(), [name for name, node in listed(run, names).items() if node["reports"]]
                run.say(f"Waiting for {lines[0]}" + " Other pods are left, too." * (len(lines) > 1))
        if skipped := [name for name in self.names if name not in names]:
            return Result("See the warning.", warnings=[f"{', '.join(skipped)}: not drained, as its Node is not Ready."])
        return Result("All pods are evicted.")

    def _await_kubelets(self, run: Run, timeout_s: float) -> list[str]:
        """Return the nodes that can be drained. One may be NotReady for a moment, as after the restart of its API server."""
        give_up = run.give_up_after(min(RECOVERY_S, timeout_s))
        while True:
            objects = listed(run, self.names)
            names = [name for name, node in objects.items() if nodes.can_drain(node)]
            if objects.keys() <= {*names, *run.nodes.unavailable} or give_up():
                run.stop_if_requested()
                return names
            time.sleep(2)


@dataclass(frozen=True)
class Uncordon(Step):
    """A node that the operator has cordoned stays so."""

    names: Sequence[str]
    part = "drain"

    def execute(self, run: Run) -> Result:
        keep_cordoned(run)
        names = list(self.names) if run.test else ask(run, "uncordon", list(self.names))["uncordoned"]
        if not names:
            return Result("Nothing to uncordon.")
        message = f"Pods {'would' if run.test else 'can'} be scheduled on {messages.some(names, MAX_NAMES)} again."
        return Result(message, run.changed, dict.fromkeys(names, "uncordoned"))


@dataclass(frozen=True)
class UncordonLeftovers(Step):
    """For an operation that is abandoned, maybe because the API is down."""

    title: str = "Uncordon the drained nodes"
    listed = False

    def execute(self, run: Run) -> Result:
        with suppress(FormulaError):  # the status names a node that is left cordoned
            if names := [name for name, node in listed(run).items() if node["cordon"] == "formula" and nodes.can_drain(node)]:
                return uncordon(names).execute(run)
        return Result()

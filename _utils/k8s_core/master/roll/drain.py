"""This module drains nodes, and uncordons them."""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass

from k8s_core.errors import FormulaError
from k8s_core.master.engine.step import Run, Step
from k8s_core.master.minions import remote
from k8s_core.master.nodes import jobs
from k8s_core.master.nodes.wording import accepts_loss, by_reason, ignores, override, some
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.nodes import drain as rules
from k8s_core.model.nodes import node_reports
from k8s_core.model.nodes.drain import Floor, RemainingPod
from k8s_core.model.nodes.inventory import Node, NodeKind
from k8s_core.model.nodes.node_reports import NodeObject
from k8s_core.model.runs.result import Result
from k8s_core.system import waiting
from k8s_core.system.waiting import Deadline

REPEAT_S = 10  # how often a wait is explained; soon enough to come before the reporter's less specific message
RECOVERY_S, POLL_S = 30, 1


def spares(run: Run, node: Node, excluded: Collection[str]) -> Iterator[Node]:
    """Yield the working nodes that can take the pods of a node."""
    return (peer for peer in run.nodes.peers(node, excluded) if peer.works and not peer.cordon)


def uncordon(names: Sequence[str]) -> Step:
    return Uncordon(f"Uncordon {some(names)}", names)


def uncordon_leftovers(run: Run, but: Collection[str] = ()) -> Iterator[Step]:
    """Uncordon the nodes that an earlier run has drained, and has not disturbed any further."""
    left = [node for node in run.nodes if node.cordon == "formula" and not node.is_held and node.kind is not NodeKind.LEAVING]
    if names := [node.name for node in left if node.name not in but and node.api and node_reports.can_drain(node.api)]:
        yield uncordon(names)


def keep_cordoned(run: Run, but: Sequence[str] = ()) -> None:
    """Keep all nodes cordoned if the run fails or is stopped from now on, except for the nodes in ``but``."""
    run.undo[:] = [*(step for step in run.undo if not isinstance(step, Uncordon)), *([uncordon(but)] if but else [])]


def wait_until(run: Run, pending: Callable[[], list[str]], deadline: Deadline, advice: Callable[[], str]) -> None:
    """Wait until ``pending`` returns no lines. At the ``deadline``, raise FormulaError with its lines and the ``advice``."""
    if lines := _wait(run, pending, deadline):
        raise FormulaError("\n".join([*lines, advice()]))


def _wait(run: Run, pending: Callable[[], list[str]], deadline: Deadline) -> list[str]:
    is_due = waiting.every(REPEAT_S)
    for _ in deadline.attempts(POLL_S):
        if not (lines := pending()):
            break
        run.stop_if_requested()
        if not deadline.is_over() and is_due():
            run.say(f"Waiting for {lines[0]}" + (f" ({len(lines) - 1} more)" if lines[1:] else ""))
    return lines


def drain(
    run: Run, members: Sequence[Node], harm: str, floors: Mapping[str, Floor] | None = None, later: Sequence[str] = ()
) -> dict[str, str]:
    """
    Drain nodes, wait until their pods are gone and their volumes are released, and return why that has failed on some.

    A node whose kubelet cannot terminate pods is left as it is. ``harm`` says what the action does to pods that stay, ``floors``
    has the ready pods that workloads must keep, and the nodes in ``later`` must not get the drained pods.
    """
    if not (members := [node for node in members if not ignores(run, "drain", node)]):
        return {}
    timeout_s = run.config["worker"]["drain_timeout_s"]
    deadline, objects = Deadline(timeout_s), _await_kubelets(run, members)
    keep_cordoned(run, but=[*objects, *later])
    if later:
        jobs.ask(run, remote.api.cordon(list(later)))
    names, left = _evict(run, [*objects], floors or {}, deadline)
    volumes = _await_volumes(run, [name for name in names if name not in left and objects[name]["volumes"]], deadline)
    if skipped := [node.name for node in members if node.name not in names]:
        run.warnings.append(f"{', '.join(skipped)}: not drained, as its kubelet does not work. Without a drain, {harm}.")
    errors, limit = {}, f"its drain did not end within {timeout_s:g} s ({PILLAR}:worker:drain_timeout_s)"
    for name in (*left, *volumes):
        causes = rules.sentences(left[name]) if name in left else [volumes[name]]
        if any(pod["cause"] in ("unmanaged", "unfinished") for pod in left.get(name, ())):
            advice = (
                f"Delete or move it, or let it end. The override deletes it for good. {override(run, 'unmanaged-pods', [name])}"
            )
            errors[name] = f"it cannot be drained: {' '.join(causes)} {advice}"
        else:
            advice = rules.advice(left[name]) if name in left else "Check the storage driver there"
            errors[name] = f"{limit}: {' '.join(causes)} {advice}. Without a drain, {harm}. {override(run, 'drain', [name])}"
    return errors


def _await_kubelets(run: Run, members: Sequence[Node]) -> dict[str, NodeObject]:
    """
    Wait briefly for the kubelets, and return the Nodes that can be drained.

    A Node may be NotReady for a moment, for example after a restart of its API server.
    """
    names = [node.name for node in members if not node.is_broken]
    for _ in run.deadline(min(RECOVERY_S, run.config["worker"]["drain_timeout_s"])).attempts(2):
        objects = jobs.listed(run, names) if names else {}
        able = {name: node for name, node in objects.items() if node_reports.can_drain(node)}
        if able.keys() == objects.keys():
            break
    run.stop_if_requested()
    return able


def _evict(
    run: Run, names: list[str], floors: Mapping[str, Floor], deadline: Deadline
) -> tuple[list[str], dict[str, list[RemainingPod]]]:
    """Move the pods off the nodes. Return the nodes whose kubelets still report at the end, and the pods that are left."""
    forced = [name for name in names if ignores(run, "unmanaged-pods", run.nodes[name])]
    unpaced = [name for name in names if accepts_loss(run, run.nodes[name])]
    left: dict[str, list[RemainingPod]] = {}

    def remaining() -> list[str]:
        nonlocal names, left
        uids = [pod["uid"] for pods in left.values() for pod in pods] or None
        if uids:
            names = [name for name, node in jobs.listed(run, names).items() if node["reports"]]
        busy = [name for name in names if not uids or name in left]
        left = jobs.ask(run, remote.api.evict(busy, forced, uids, unpaced)) if busy else {}
        return rules.describe({name: pods for name, pods in left.items() if all(pod["cause"] != "unmanaged" for pod in pods)})

    _wait(run, remaining, deadline)
    return names, left


def _await_volumes(run: Run, names: list[str], deadline: Deadline) -> dict[str, str]:
    """Wait until the nodes have released the volumes of their pods, and return which volumes some have not."""
    errors: dict[str, str] = {}

    def remaining() -> list[str]:
        nonlocal errors
        errors = {
            name: f"volume {some(own)}: It is still in use." for name, own in jobs.ask(run, remote.api.unreleased(names)).items()
        }
        return by_reason(errors)

    if names:
        _wait(run, remaining, deadline)
    return errors


@dataclass(frozen=True)
class Uncordon(Step):
    """Uncordons the nodes that a drain has cordoned. A node that the operator has cordoned stays cordoned."""

    names: Sequence[str]
    part = "drain"

    def execute(self, run: Run) -> Result:
        keep_cordoned(run)
        names = list(self.names) if run.test else jobs.ask(run, remote.api.uncordon(list(self.names)))
        if not names:
            return Result("Nothing to uncordon.")
        for entry in filter(None, (run.nodes[name].api for name in names)):
            entry["cordon"] = ""
        message = f"Pods {'would' if run.test else 'can'} be scheduled on {some(names)} again."
        return Result(message, run.changed, dict.fromkeys(names, "uncordoned"))

"""This module sets the labels and taints of Nodes, and lets pods onto a new Node once a test pod has worked there."""

import collections
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from k8s_core.errors import FormulaError
from k8s_core.master.engine.step import Run, Step
from k8s_core.master.minions import remote
from k8s_core.master.nodes import aside, jobs
from k8s_core.master.nodes.wording import by_reason, ignores, override, some
from k8s_core.master.pki import shares
from k8s_core.master.roll import gate
from k8s_core.master.roll.polling import POLL_S
from k8s_core.model.config import node_schema
from k8s_core.model.config.node_schema import Marks
from k8s_core.model.nodes import check, node_gate, node_health, node_reports, traffic
from k8s_core.model.nodes.check import CheckResult, Failed, NotChecked, Passed
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.node_gate import Observation
from k8s_core.model.nodes.node_health import CHECKS, NAMES, POD_TRAFFIC, Impact
from k8s_core.model.objects.outcome import FileReports
from k8s_core.model.runs.request import command
from k8s_core.model.runs.result import SEE_WARNING, Outcome, Result
from k8s_core.model.util import net
from k8s_core.system.waiting import Deadline

UNTESTED = "no test pod has run there yet"
CLEARINGS, CLEARING_S = 3, 5  # a pod network may set the former range up again until its own pod has restarted


def declared(members: Iterable[Node]) -> dict[str, Marks]:
    """Return the declared labels and taints, by node."""
    return {node.name: node.target.node.marks for node in members if node.target}


def mark(run: Run, marks: Mapping[str, Marks], obstacles: Mapping[str, str] | None = None) -> None:
    """Set labels and taints in place of those that were set before. Only the nodes in ``obstacles`` keep the startup taint."""
    pki, obstacles = run.config["pki"], obstacles or {}
    jobs.ask(
        run, remote.api.mark({name: (own, shares.marks(pki, run.nodes[name].id)) for name, own in marks.items()}, dict(obstacles))
    )
    for name, own in marks.items():
        shares.note_marks(pki, run.nodes[name].id, own)
        if entry := run.nodes[name].api:
            taints = {*entry["taints"], *own["taints"], node_schema.STARTUP_TAINT}
            entry["labels"] = entry["labels"] | own["labels"]
            entry["taints"] = sorted(taints if name in obstacles else taints - {node_schema.STARTUP_TAINT})


def note_marks(run: Run, members: Iterable[Node]) -> None:
    """Record the declared labels and taints of Nodes that already have them, so that a later rollout may remove them."""
    for node in (node for node in members if node.target and node.api and not node.is_uninitialized):
        marks = declared([node])[node.name]
        if node.api and node_reports.has_marks(node.api, marks) and shares.marks(run.config["pki"], node.id) != marks:
            shares.note_marks(run.config["pki"], node.id, marks)


def admit(members: Sequence[Node], is_required: bool = True) -> Iterator[Step]:
    """Yield the step that lets pods onto the declared nodes among ``members``."""
    if members := [node for node in members if node.target]:
        yield Admit(f"Let pods onto {some(node.name for node in members)}", members, is_required)


@dataclass(frozen=True)
class Admit(Step):
    """
    Removes the startup taint with which a kubelet registers.

    A node that is Ready but cannot start a pod keeps the taint, and the reason is recorded on its Node.
    """

    members: Sequence[Node]
    is_required: bool  # False: such a node counts as stranded, and is not set aside
    part, changes_machines = "nodes", True

    def execute(self, run: Run) -> Result:
        names = [node.name for node in self.members]
        if run.test:
            return Result(f"{some(names)} would be tried with a test pod.", Outcome.PLANNED, dict.fromkeys(names, "initialized"))
        objects = jobs.listed(run, names)
        for node in self.members:
            node.api = objects.get(node.name)
        members = [node for node in self.members if node.api]
        obstacles = _test(run, members)
        ignored = {name: obstacles.pop(name) for name in [*obstacles] if ignores(run, "node-gate", run.nodes[name])}
        run.warnings += by_reason({name: f"{error}. That is ignored, as requested." for name, error in ignored.items()})
        mark(run, declared(members), obstacles)
        waiting = [node.name for node in members if node.api and node_reports.lacks_only_network(node.api)]
        if waiting and not run.has(FileReports):  # a file may yet bring one
            run.warnings.append(f"{some(waiting)}: NotReady until a pod network runs there. See docs/workers.md.")
        if obstacles:
            return self._keep_out(run, obstacles)
        return Result(f"{some(names)} got the declared labels and taints.", changes=dict.fromkeys(names, "initialized"))

    def _keep_out(self, run: Run, obstacles: Mapping[str, str]) -> Result:
        advice = f"It keeps the taint {node_schema.UNINITIALIZED}, and takes no pods. {override(run, 'node-gate', obstacles)}"
        if self.is_required:
            aside.add(run, {name: f"{error.rstrip('.')}. {advice}" for name, error in obstacles.items()})
            return Result(f"{some(obstacles)} cannot run pods.")
        lines = [*(f"{line.rstrip('.')}." for line in by_reason(obstacles)), advice, f"  Next: {command(run.request, 'deploy')}"]
        run.stranded |= obstacles
        return Result(SEE_WARNING, warnings=["\n".join(lines)], pending=f"has left {some(obstacles)} tainted")


@dataclass(frozen=True)
class CheckReconnected(Step):
    """
    Warns about reconnected nodes that cannot start a pod.

    This is not a failure: the nodes were cut off, so it is not known whether they could start pods before.
    """

    members: Sequence[Node]
    part, changes_machines = "nodes", True

    def execute(self, run: Run) -> Result:
        obstacles = {node.name: "" for node in self.members if node.name not in run.stranded}
        for _ in run.deadline(gate.TEST_POD_S).attempts(POLL_S) if obstacles else ():
            try:
                observations = gate.observe(run, gate.vitals(run, [run.nodes[name] for name in obstacles]), obstacles, 0, {})
            except FormulaError as exc:
                return Result("Not known.", warnings=[f"{some(obstacles)}: not checked: {exc}"])
            obstacles = {
                name: error
                for name, observation in observations.items()
                if not node_reports.lacks_only_network(observation["node"]) and (error := _obstacle(observation))
            }
            if not obstacles:
                break
        if obstacles:
            text = "\n".join([*by_reason(obstacles), f"  Next: {command(run.request, 'status')}"])
            return Result(SEE_WARNING, warnings=[text], pending=f"has not brought {some(obstacles)} back")
        return Result("Passed.")


def _test(run: Run, members: Sequence[Node]) -> dict[str, str]:
    """Wait until new nodes can run pods, and return the obstacle of each node that still cannot."""
    if not (members and any(node.is_ready for node in run.nodes)):  # no pod can start yet
        return {node.name: node.api["message"] for node in members if node.api and not node_reports.lacks_only_network(node.api)}
    # The labels are set before the test, because DaemonSets may select nodes by label.
    mark(run, declared(members), {node.name: UNTESTED for node in members if node.is_uninitialized})
    if dual_stack := [node.name for node in members if _may_have_gained_family(run, node)]:
        _delete_stale_pods(run, dual_stack, ())
    deadline, clearings = Deadline(run.config["worker"]["ready_timeout_s"], run.stop_if_requested), collections.Counter[str]()
    for _ in deadline.attempts(lambda _: CLEARING_S if clearings else POLL_S):
        results = _attempt(run, members, clearings, deadline.left_s)
        if not (members := [run.nodes[name] for name, result in results.items() if not isinstance(result, Passed)]):
            break
    return check.failed(results)


def _attempt(run: Run, members: Sequence[Node], clearings: collections.Counter[str], timeout_s: float) -> dict[str, CheckResult]:
    """
    Try the nodes with a test pod once, and return the result by node. ``clearings`` counts how often each network was cleared.

    A node that only lacks a pod network, and has no failing pod, is not checked: that network may be waiting for the removal of
    the taint.
    """
    reports = gate.vitals(run, members)
    untested = [name for name in reports if _stale(run.nodes[name], reports[name]["pod_ranges"]) and clearings[name] < CLEARINGS]
    sends = not all(ignores(run, "node-gate", node) for node in members)
    observations = gate.observe(run, reports, reports.keys() - untested, timeout_s, {}, sends)
    reports = gate.vitals(run, members)  # the test pod itself may have got a former address
    results: dict[str, CheckResult] = {}
    for name, observation in observations.items():
        tolerated = _tolerated(run, observation)
        obstacle = _mend_range(run, run.nodes[name], reports[name]["pod_ranges"], clearings)
        obstacle = obstacle or (UNTESTED if name in untested else _obstacle(observation, tolerated))
        if not obstacle:
            results[name] = Passed()
            run.warnings += [f"{name}: {text}." for text in _remarks(observation, tolerated)]
        elif node_reports.lacks_only_network(observation["node"]) and not _failing_pod(observation):
            results[name] = NotChecked(obstacle)
        else:
            results[name] = Failed(obstacle)
    return results


def _tolerated(run: Run, observation: Observation) -> dict[str, str]:
    has_flannel = run.config["flannel"]["managed"]
    return traffic.tolerated(observation["results"], run.nodes.witnesses.passed, observation["policies"], has_flannel)


def _obstacle(observation: Observation, tolerated: Collection[str] = ()) -> str:
    """Return the first reason why a node cannot run pods; "" if there is none."""
    if node_reports.lacks_only_network(observation["node"]) and (pod := _failing_pod(observation)):
        return f"it has no pod network, and its pod {pod} does not start"
    # Kubernetes itself keeps pods away for the conditions of a Node. A sandbox is enough, as its image may not run as a pod.
    harmless = {*tolerated, *node_health.OF_OBJECT, node_health.NEW_POD} - {node_health.READY}
    errors = node_health.failures(check.failed(observation["results"]))
    return next((error for name, error in errors.items() if CHECKS[name].impact >= Impact.UNFIT and name not in harmless), "")


def _failing_pod(observation: Observation) -> str:
    return next((f"{pod['name']} ({pod['error']})" for pod in observation["pods"].values() if pod["error"]), "")


def _remarks(observation: Observation, tolerated: Mapping[str, str]) -> Iterator[str]:
    """Yield what deserves a warning on a new node that can run pods. The first node has neither a witness nor a DNS server."""
    results = {name: result for name, result in observation["results"].items() if name not in (*tolerated, POD_TRAFFIC)}
    for text in node_gate.unchecked(node_gate.expecting(), observation | {"results": results, "pods": {}}):
        yield f"not checked: {text}"
    if observation["policies"] == traffic.NO_POLICIES:
        yield from node_health.roots({name: error for name, error in tolerated.items() if name != NAMES}).values()


def _mend_range(run: Run, node: Node, used: Sequence[str], clearings: collections.Counter[str]) -> str:
    """Clear a pod network that has kept the range of a former Node. Return why the node has to wait; "" if it need not."""
    if not (ranges := _stale(node, used)):
        return ""
    listed = ", ".join(ranges)
    if clearings[node.name] >= CLEARINGS:
        owner = _owner(run, ranges)  # a range without an owner may be a static configuration
        return f"its pod network uses {listed}, which belongs to {owner}. Reboot the machine" if owner else ""
    run.say(f"{node.name} has another pod range now. Deleting its bridge for {listed}, and the pods that use it.")
    _delete_stale_pods(run, [node.name], ranges)
    jobs.tell(run, [node], jobs.QUESTION_S, remote.node.clear_network(ranges))
    clearings[node.name] += 1
    return f"its pod network still uses {listed}, which is not the range of its Node"


def _stale(node: Node, used: Sequence[str]) -> list[str]:
    """Return the ranges that a machine has kept from a former Node."""
    assigned = node.api["pod_ranges"] if node.api and node.is_uninitialized else []
    families = {":" in text for text in assigned}
    return [text for text in used if (":" in text) in families and not net.is_within(text, assigned)]


def _may_have_gained_family(run: Run, node: Node) -> bool:
    """Tell whether a new Node may have pods with only one address. If it got its former range again, ``_stale`` finds nothing."""
    return bool(run.config["flannel"]["managed"] and node.is_uninitialized and node.api and len(node.api["pod_ranges"]) > 1)


def _owner(run: Run, ranges: Sequence[str]) -> str:
    """Return the name of the Node to which one of these pod ranges is assigned; "" if there is none."""
    return next(
        (node.name for node in run.nodes for text in ranges if node.api and net.is_within(text, node.api["pod_ranges"])), ""
    )


def _delete_stale_pods(run: Run, names: Sequence[str], ranges: Sequence[str]) -> None:
    for name, deleted in jobs.ask(run, remote.api.delete_stale_pods([*names], [*ranges])).items():
        run.warnings.append(f"{name}: deleted {some(deleted)}, which used the pod network of its former Node.")

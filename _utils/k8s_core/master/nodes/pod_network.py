"""
This module refuses the changes of Flannel that cannot be rolled out node by node, each with the steps that lead there. It also
restarts flanneld after a restore.
"""

import re
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from k8s_core.master.engine.step import Run, Step
from k8s_core.master.minions import remote
from k8s_core.master.nodes import jobs
from k8s_core.master.nodes.changes import KubeletChange
from k8s_core.master.nodes.wording import by_reason, some
from k8s_core.model.config.derive import flannel
from k8s_core.model.config.node_schema import CNI_LISTS, FLANNEL
from k8s_core.model.formats import shell
from k8s_core.model.nodes.inventory import Inventory, Node, NodeKind
from k8s_core.model.runs.request import Workflow, command
from k8s_core.model.runs.result import Result

KEY, GUIDE = f"{flannel.KEY}:managed", "docs/pod-network.md"
OVERRIDE = "pod-network"
CNI_LIST = re.compile(rf"{CNI_LISTS}/[^/\n]+")  # a worker is not trusted to name what is deleted on others
Errors = Iterator[tuple[str, str]]


def errors(run: Run, changes: Sequence[KubeletChange]) -> Errors:
    """Yield the name and the error of each node that these changes would cut off, or give a second pod network."""
    wanted = flannel.transport(run.config, run.config["worker"])
    members = [change.node for change in changes if _transport(change.node) != wanted]
    is_allowed = OVERRIDE in run.config["rollout"]["ignore"]
    if wanted and (lacking := [node for node in members if _lacks_range(run, node)]):
        yield from _of_ranges(run, lacking)
    elif not is_allowed and (not wanted or len(run.nodes.nodes) > 1) and not _has_majority(run.nodes, wanted):
        yield from _of_transport(run, [node for node in members if _transport(node)], wanted)
    if not wanted:
        yield from _of_own_unit(members)
    elif members and not any(map(_transport, run.nodes)):  # later, a machine with another network is only set aside
        yield from _of_other_network(run, members, is_allowed)


def is_joining(node: Node) -> bool:
    """Tell whether a node is to get the formula's flanneld for the first time."""
    return bool(node.target and node.target.question["flanneld"] and not _transport(node))


def troubles(node: Node) -> Iterator[str]:
    """Yield why one machine cannot join the network of Flannel."""
    if is_joining(node) and node.machine and (signs := node.machine["other_network"]):
        steps = " ".join(f"`{step}`," for step in [*_deletion([node]), f"salt {shell.target(node.minion)} system.reboot"])
        yield f"it has another pod network ({some(signs)}). Run {steps} and deploy again."


def notes(run: Run) -> Iterator[str]:
    """Yield a note on the nodes that Flannel does not reach."""
    if run.config["flannel"]["managed"] and (names := _undeclared(run.nodes, is_ready=False)):
        yield f"{some(names)}: has no pod network, as only the nodes in `workers` get flanneld. Declare it there ({GUIDE})."


def _transport(node: Node) -> str:
    return node.machine["transport"] if node.machine else ""


def _has_majority(nodes: Inventory, wanted: str) -> bool:
    """Tell whether most nodes have the change. The others have missed it, so they are cut off already, and it is their cure."""
    present = [_transport(node) for node in nodes if node.machine and node.machine["installed"]]
    return present.count(wanted) > sum(own not in ("", wanted) for own in present)


def _undeclared(nodes: Inventory, is_ready: bool) -> list[str]:
    return [node.name for node in nodes.of(NodeKind.MANUAL, NodeKind.FOREIGN) if node.reports and node.is_ready is is_ready]


def _deploy(run: Run, *checks: str) -> str:
    ignore = ",".join(dict.fromkeys([*run.config["rollout"]["ignore"], *checks]))
    return command(run.request, "deploy", ignore=ignore, skip=",".join(run.request.skip))


def _with_steps(members: Sequence[Node], text: str, *steps: str) -> Errors:
    lines = [text, *(f"  {number}. {step}" for number, step in enumerate(filter(None, steps), 1))]
    return ((node.name, "\n".join(lines)) for node in members)


def _lacks_range(run: Run, node: Node) -> bool:
    """Tell whether a Node was registered before pods got one of their IP families. The ranges of a Node never change."""
    assigned = flannel.by_version(node.api["pod_ranges"]) if node.api else {}
    return bool(assigned and flannel.ranges(run.config).keys() - assigned.keys())


def _of_ranges(run: Run, members: Sequence[Node]) -> Errors:
    return _with_steps(
        members,
        "flanneld needs a pod range of each IP family, and a Node gets its ranges only when it registers. Revert "
        "cluster:pod_cidr, or register the Nodes again. That deletes all their pods, so do it in a maintenance window:",
        f"kubectl delete node {shlex.join(node.name for node in members)}",
        _deploy(run, OVERRIDE, "node-gate"),
        command(run.request, "status"),
    )


def _of_transport(run: Run, members: Sequence[Node], wanted: str) -> Errors:
    if not wanted:
        return _with_steps(
            members,
            f"{KEY} is off, but flanneld runs here, and all pods would lose their network. Turn it on again, or replace Flannel "
            "in a maintenance window:",
            _deploy(run, OVERRIDE, "node-gate"),
            *_reboots(run, members),
            "Install the other pod network (docs/add-ons.md).",
        )
    present = "; ".join(sorted({*map(_transport, members)}))
    return _with_steps(
        members,
        f"Flannel would change from ({present}) to ({wanted}). Pods on a changed node cannot reach those on the others, so this "
        "cannot be rolled out node by node. Revert the pillar, or change all nodes in a maintenance window. Pods keep running:",
        _deploy(run, OVERRIDE, "node-gate"),
        command(run.request, "status"),
    )


def _of_own_unit(members: Sequence[Node]) -> Errors:
    """Refuse to remove flanneld while the pillar has a unit of that name, which would stay and could not start."""
    for node in members:
        if node.target and f"{FLANNEL}.service" in node.target.texts:
            yield node.name, f"{node.target.key('files', f'{FLANNEL}.service')}: cannot start without {KEY}. Remove it first."


def _of_other_network(run: Run, joining: Sequence[Node], is_allowed: bool) -> Errors:
    """Refuse a second pod network. What a machine has is certain, so the override covers only the other signs."""
    traces = {node: node.machine["other_network"] for node in joining if node.machine and node.machine["other_network"]}
    asks = not (is_allowed or run.nodes.listing_error)
    daemon_sets = jobs.ask(run, remote.api.network_installers()) if asks else []
    ready = _undeclared(run.nodes, is_ready=True) if asks else []
    signs = [*(f"DaemonSet {name}" for name in daemon_sets), *sorted({sign for own in traces.values() for sign in own})]
    if not (signs := [*signs, *(f"{name} is Ready" for name in ready)]):
        return iter(())
    alternative = "" if traces else f"If that is no pod network, run `{_deploy(run, OVERRIDE)}`. "
    return _with_steps(
        joining if daemon_sets or ready else [*traces],
        f"{KEY} is on, but there is another pod network ({some(signs)}). {alternative}Remove that key, or replace the "
        f"network in a maintenance window ({GUIDE}):",
        f"Uninstall what has installed {some(daemon_sets)}." if daemon_sets else "",
        f"Declare {some(ready)} in `workers`, as other nodes get no flanneld." if ready else "",
        *_deletion([*traces]),
        *_reboots(run, [*traces]),
        _deploy(run),
    )


def _deletion(members: Sequence[Node]) -> Iterator[str]:
    """Yield the command that deletes the CNI lists of other pod networks from machines."""
    signs = {sign for node in members if node.machine for sign in node.machine["other_network"]}
    if paths := sorted(filter(CNI_LIST.fullmatch, signs)):
        yield shlex.join(["salt", "-L", ",".join(node.minion for node in members), "cmd.run", shlex.join(["rm", "-f", *paths])])


def _reboots(run: Run, members: Sequence[Node]) -> Iterator[str]:
    """Yield the steps that clear a pod network from machines. A drain would wait for pods that have no network."""
    if workers := [node.minion for node in members if node.id not in run.config["controllers"]]:
        yield f"salt -L {shlex.quote(','.join(workers))} system.reboot"
        yield "Wait until these machines are back."
    if controllers := [node.minion for node in members if node.id in run.config["controllers"]]:
        yield f"Reboot {some(controllers)}, one at a time."


def after_restore(run: Run) -> Iterator[Step]:
    """Yield the step that lets each flanneld annotate its Node again. The backup may have other annotations, or none."""
    members = [node for node in run.nodes if _transport(node) and node.api]
    if members and run.request.workflow is Workflow.RESTORE and not run.test:
        yield RestartFlannel(f"Restart flanneld on {some(node.name for node in members)}", members)


@dataclass(frozen=True)
class RestartFlannel(Step):
    """Restarts flanneld on all these nodes at once, which drops no packet."""

    members: Sequence[Node]
    part, changes_machines = "nodes", True

    def execute(self, run: Run) -> Result:
        failures = jobs.tell(run, self.members, jobs.QUESTION_S, remote.node.restart_flanneld())
        errors = {
            node.name: f"flanneld was not restarted: {failures[node.name]} "
            f"Next: `salt {shell.target(node.minion)} service.restart {FLANNEL}`"
            for node in self.members
            if node.name in failures
        }
        return Result("Restarted.", warnings=by_reason(errors))

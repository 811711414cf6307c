"""This module decides what a deploy has to do on the nodes, and runs their preflight."""

from collections.abc import Iterator
from dataclasses import dataclass

from k8s_core.master.actions import marking, preparation, removal, update
from k8s_core.master.actions.update import KubeletUpdate
from k8s_core.master.engine.step import Run, Step
from k8s_core.master.minions import remote
from k8s_core.master.nodes import changes, inventory, jobs, network_policy, pod_network, proxy
from k8s_core.master.nodes.changes import KubeletChange
from k8s_core.master.nodes.wording import ignores, override
from k8s_core.master.roll import preflight, starting
from k8s_core.master.roll.state import Errors, Importance, Roll
from k8s_core.model.nodes import node_reports
from k8s_core.model.nodes.inventory import Inventory, Node, NodeKind
from k8s_core.model.nodes.progress import NodeProgress


@dataclass(frozen=True)
class NodeWork:
    """Holds what a deploy has to do on the nodes."""

    installation: Roll
    updates: Roll
    marking: Roll
    machines: list[Node]  # the nodes that have passed the preflight, and may be prepared
    uninitialized: list[Node]  # those of them that still have the taint with which a kubelet registers
    errors: Errors
    troubles: Errors  # of the nodes that are set aside
    survey: Inventory  # on which all this is based

    @property
    def members(self) -> list[NodeProgress]:
        """Return the nodes whose kubelets are started or restarted."""
        troubled = {name for name, _ in self.troubles}
        return [member for member in (*self.updates.members, *self.installation.members) if member.name not in troubled]

    @property
    def changing(self) -> set[str]:
        return {member.name for member in self.members}

    @property
    def registering(self) -> set[str]:
        return {member.name for member in self.members if not member.is_in_service}

    def to_admit(self, is_changing: bool) -> list[Node]:
        """Return the nodes that an earlier run has left with the startup taint, and that are or are not about to be changed."""
        changing, registering = self.changing, self.registering
        return [node for node in self.uninitialized if node.name not in registering and (node.name in changing) is is_changing]


def plan(run: Run, is_early: bool = False) -> NodeWork:
    """Decide what is due on the nodes, and run the preflight. ``is_early`` means that the control plane has yet to change."""
    members = [node for node in run.nodes.of(NodeKind.DECLARED) if node.machine and node.name not in run.unprepared]
    due, fatal = _changes(run)
    marks = marking.roll(run, [node for node in members if marking.is_due(run, node)])
    # Until the control plane is as declared, an endpoint may not exist yet, unless some node already reaches it.
    is_final = not (run.test or is_early) or all(
        run.cluster.controllers.get(name, {}).get("converged") for name in run.config["controllers"]
    )
    servers = (
        None
        if is_final
        else {inventory.server(run, node) for node in members if node.machine and not node.machine["server_error"]}
    )
    restarts = KubeletUpdate({change.name: change for change in due if not change.is_new}, servers)
    if run.test and not is_early:
        restarting = [change.node for change in restarts.changes.values()]
        restarts.live_texts = jobs.read(run, restarting, jobs.QUESTION_S, remote.node.texts(), dict[str, str]).results
    installation = installation_roll(update.Installation({change.name: change for change in due if change.is_new}, servers))
    updates, changing = Roll(restarts, restarts.members()), {change.name for change in due}
    lacking = [node for node in members if preparation.lacks(node) and node.name not in changing]
    others = Roll(restarts, [NodeProgress(node, is_in_service=False) for node in lacking])
    rolls = (installation, updates, marks, others, removal.roll(run, removal.confirmed(run), Importance.REQUIRED))
    errors = [error for own in rolls for error in preflight.screen(run, own).errors]
    troubles = [trouble for own in rolls for trouble in preflight.screen(run, own).troubles]
    refused = {name for name, _ in (*errors, *troubles)}
    machines = [node for node in members if node.name not in refused]
    uninitialized = [node for node in machines if node.is_uninitialized]
    errors = [*dict.fromkeys([*fatal, *errors])]
    return NodeWork(installation, updates, marks, machines, uninitialized, errors, troubles, run.nodes)


def unreached(run: Run, work: NodeWork) -> dict[str, str]:
    """Return the silent nodes that lack their declared files. Where that is not known, they do if other nodes get new files."""
    result = {}
    for node in run.nodes.of(NodeKind.DECLARED):
        if node.target and node.error and not node.is_skipped:
            declared = {node_reports.generation(node_reports.fingerprints(node.target.texts, own)) for own in (True, False)}
            digest = node.notes["digest"]
            is_outdated = digest not in declared if digest else node.has_files and work.updates.members
            if is_outdated:
                result[node.name] = node.error
    return result


def _changes(run: Run) -> tuple[list[KubeletChange], Errors]:
    """Return the changes that are due, and the errors in the declaration itself."""
    due = [change for change in changes.due(run.nodes) if change.name not in run.unprepared]
    rollbacks = {
        name: note
        for name, note in update.rolled_back(run).items()
        if not (run.nodes[name].is_skipped or _was_down(run.nodes[name]))
    }
    displaced, errors = update.displaced(run, due), [*removal.rename_errors(run), *proxy.errors(run, due)]
    errors += [*pod_network.errors(run, due), *network_policy.errors(run)]
    # The killed pods have moved to other nodes, so a second attempt on the same node would wrongly pass.
    kills = {
        name: f"this change was rolled back: {note['error'].rstrip('.')}"
        for name, note in rollbacks.items()
        if note["has_killed"]
    }
    refused = {
        name: reason for name, reason in (kills | displaced).items() if not ignores(run, "displaced-pods", run.nodes[name])
    }
    how = override(run, "displaced-pods", () if kills else refused)
    advice = f"Correct the pillar, or let the rollout drain the nodes first. {how}"
    errors += [(name, f"{reason}. {advice}") for name, reason in refused.items()]
    draining = {own.name for own in due if own.name in displaced or (kills and not own.is_new)}
    draining = {name for name in draining if ignores(run, "displaced-pods", run.nodes[name])}
    return [change._replace(drains=True) if change.name in draining else change for change in due], errors


def _was_down(node: Node) -> bool:
    """Tell whether a node is down, and has rolled a change back without the master having blamed that change."""
    return node.is_down and not node.notes["rollback"]["change"]


def installation_roll(action: KubeletUpdate) -> Roll:
    return Roll(action, action.members(), Importance.REQUIRED if action.is_required else Importance.OPTIONAL)


def install(run: Run, roll: Roll) -> Iterator[Step]:
    """Yield the steps that start new kubelets. A canary needs a pod network with which to test it."""
    has_network = bool(run.nodes.listing_error) or any(node.is_ready for node in run.nodes)
    return starting.steps(run, roll, has_canaries=has_network)

"""This module decides what a deploy has to do on the nodes, and runs their preflight."""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass

from k8s_core.master.engine.step import Report, Run, Step
from k8s_core.master.nodes import changes, inventory, jobs, proxy, registration, removal, update
from k8s_core.master.nodes.action import NodeTask
from k8s_core.master.nodes.changes import KubeletChange
from k8s_core.master.nodes.inventory import SurveyNodes
from k8s_core.master.nodes.roll import Errors, Roll
from k8s_core.master.nodes.update import KubeletUpdate
from k8s_core.master.nodes.wording import by_reason, override, some
from k8s_core.model.nodes.inventory import Inventory, Node, NodeKind
from k8s_core.model.runs.result import Outcome, Result


@dataclass(frozen=True)
class NodeWork:
    """Holds what a deploy has to do on the nodes."""

    installation: Roll
    updates: Roll
    tainting: Roll
    postponed: dict[str, str]  # why nodes have to wait for a deploy by hand
    machines: list[Node]  # the nodes that have passed the preflight, and may be prepared
    uninitialized: list[Node]  # those of them that still have the taint with which a kubelet registers
    errors: Errors
    survey: Inventory  # on which all this is based

    @property
    def tasks(self) -> list[NodeTask]:
        """Return the tasks that start or restart a kubelet."""
        return [*self.updates.tasks, *self.installation.tasks]

    @property
    def changing(self) -> set[str]:
        return {task.name for task in self.tasks}

    @property
    def registering(self) -> set[str]:
        return {task.name for task in self.tasks if not task.is_in_service}

    def to_admit(self, is_changing: bool) -> list[Node]:
        """Return the nodes that an earlier run has left with the startup taint, and that are or are not about to be changed."""
        changing, registering = self.changing, self.registering
        return [node for node in self.uninitialized if node.name not in registering and (node.name in changing) is is_changing]


def plan(run: Run, is_early: bool = False) -> NodeWork:
    """Decide what is due on the nodes, and run the preflight. ``is_early`` means that the control plane has yet to change."""
    postponed, scheduled = _edited(run), run.request.scheduled
    due, tainted, fatal = _changes(run, postponed)
    if scheduled:
        draining = [*tainted, *(change.name for change in due if change.drains)]
        postponed |= dict.fromkeys(draining, "a scheduled run drains no node")
    due = [change for change in due if change.name not in postponed]
    # Until the control plane is as declared, an endpoint may not exist yet, unless some node already reaches it.
    is_final = not (run.test or is_early) or all(
        run.cluster.controllers.get(name, {}).get("converged") for name in run.config["controllers"]
    )
    surveyed = [node for node in run.nodes.of(NodeKind.DECLARED) if node.machine]
    servers = (
        None
        if is_final
        else {inventory.server(run, node) for node in surveyed if node.machine and not node.machine["server_error"]}
    )
    restarts = KubeletUpdate({change.name: change for change in due if not change.is_new}, servers)
    if run.test and not is_early:
        restarts.live_texts = jobs.call(run, [change.node for change in restarts.changes.values()], jobs.QUESTION_S, "texts")
    installation = installation_roll(run, update.Installation({change.name: change for change in due if change.is_new}, servers))
    updates = Roll(restarts, restarts.tasks(run))
    tainting = Roll(
        registration.Tainting(tainted), [NodeTask(run.nodes[name], drains=True) for name in tainted if name not in postponed]
    )
    changing = {change.name for change in due}
    others = [
        NodeTask(node, is_in_service=False, is_optional=scheduled)
        for node in surveyed
        if lacks(node) and node.name not in changing
    ]
    rolls = (installation, updates, tainting, Roll(restarts, others), removal.roll(run, removal.confirmed(run)))
    errors = [error for node_roll in rolls for error in node_roll.errors(run)]
    optional, refused = (
        {task.name for node_roll in rolls for task in node_roll.tasks if task.is_optional},
        {name for name, _ in errors},
    )
    fatal += [error for error in errors if error[0] not in optional]
    machines = [node for node in surveyed if node.name not in refused]
    uninitialized = [node for node in machines if node.is_uninitialized]
    return NodeWork(installation, updates, tainting, postponed, machines, uninitialized, fatal, run.nodes)


def _edited(run: Run) -> dict[str, str]:
    """Return why a renewal leaves the nodes alone on which somebody has edited a file."""
    return {
        node.name: f"a renewal does not replace {', '.join(node.machine['edited'])}, which was edited on the machine"
        for node in run.nodes.of(NodeKind.DECLARED)
        if run.request.is_renewal and node.machine and node.machine["edited"]
    }


def _changes(run: Run, excluded: Collection[str]) -> tuple[list[KubeletChange], list[str], Errors]:
    """Return the changes that are due, the nodes whose new taints need a drain, and the errors in the declaration itself."""
    due, rollbacks = [change for change in changes.due(run.nodes) if change.name not in excluded], update.rolled_back(run)
    displaced, tainted, errors = update.displaced(run, due), update.displaced_by_taints(run), removal.rename_errors(run)
    errors += proxy.errors(run, due)
    if "used-runtimes" not in run.config["rollout"]["ignore"]:
        advice = f"Declare that runtime in worker:containerd, or remove these pods. {override(run, 'used-runtimes')}"
        errors += [(name, f"{reason}. {advice}") for name, reason in update.dropped_runtimes(run, due).items()]
    # The killed pods have moved to other nodes, so a second attempt on the same node would wrongly pass.
    kills = {
        name: f"this change was rolled back: {rollback['error'].rstrip('.')}"
        for name, rollback in rollbacks.items()
        if rollback["has_killed"]
    }
    if run.request.scheduled and due:
        advice = "this change was rolled back before, and only a run by hand tries it again"
        errors += [(name, f"{advice}: {rollback['error']}") for name, rollback in rollbacks.items()]
    if "displaced-pods" in run.config["rollout"]["ignore"]:
        due = [
            change._replace(drains=True) if change.name in displaced or (kills and not change.is_new) else change
            for change in due
        ]
    else:
        advice = f"Correct the pillar, or let the rollout drain the nodes first. {override(run, 'displaced-pods')}"
        errors += [(name, f"{reason}. {advice}") for name, reason in (*(kills | displaced).items(), *tainted.items())]
    return due, [*tainted], errors


def installation_roll(run: Run, action: KubeletUpdate) -> Roll:
    """
    Return the roll that starts new kubelets.

    New nodes have no pods to lose, so the batches are large. The first node still starts alone, unless the cluster has no pod
    network with which to test it.
    """
    is_first = not run.nodes.listing_error and not any(node.is_ready for node in run.nodes)
    return Roll(action, action.tasks(run), at_once=is_first, batch_size=jobs.CHUNK)


def lacks(node: Node) -> list[str]:
    """Return the preparations and downloads that a machine still needs."""
    return [*node.machine["unprepared"], *node.machine["downloads"]] if node.machine else []


def prepare(run: Run, members: Sequence[Node]) -> Iterator[Step]:
    """Yield the steps that give machines their runtime, kernel settings and programs, and then survey the nodes again."""
    if run.test:
        for line in by_reason({node.name: f"would get {', '.join(lacks(node))}." for node in members if lacks(node)}):
            yield Report("Prepare the machines", Result(line, Outcome.PLANNED, {"machines": "prepared"}))
        return
    locks = {node.name: node.machine["package_lock"] for node in members if node.machine and node.machine["package_lock"]}
    for line in by_reason({name: f"waiting for {holder}, which holds the lock of apt." for name, holder in locks.items()}):
        yield Report("Prepare the machines", Result(line), prominent=True)
    if names := [node.minion for node in members if node.machine and node.machine["unprepared"]]:
        yield jobs.ApplyOnNodes("Install the container runtime and the kernel settings", names, ["runtime"])
    if lacking := [node for node in members if node.machine and node.machine["downloads"]]:
        programs = dict.fromkeys(name for node in lacking if node.machine for name in node.machine["downloads"])
        yield update.FetchBinaries(f"Download {some(programs)}", lacking)
    if names or lacking:
        yield SurveyNodes()

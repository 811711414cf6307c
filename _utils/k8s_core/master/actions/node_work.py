"""This module decides what a deploy has to do on the nodes, and runs their preflight."""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass

from k8s_core.master.actions import marking, removal, update
from k8s_core.master.actions.update import KubeletUpdate
from k8s_core.master.engine.step import Report, Run, Step
from k8s_core.master.minions import remote
from k8s_core.master.nodes import aside, changes, inventory, jobs, pinning, pod_network, proxy
from k8s_core.master.nodes.changes import KubeletChange
from k8s_core.master.nodes.inventory import SurveyNodes
from k8s_core.master.nodes.wording import by_reason, ignores, override, some
from k8s_core.master.roll import preflight, starting
from k8s_core.master.roll.state import Errors, Importance, Roll
from k8s_core.model.nodes import node_reports
from k8s_core.model.nodes.inventory import Inventory, Node, NodeKind
from k8s_core.model.nodes.progress import NodeProgress
from k8s_core.model.runs.result import Outcome, Result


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
    due, fatal = _changes(run, run.unprepared)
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
    others = Roll(
        restarts, [NodeProgress(node, is_in_service=False) for node in members if lacks(node) and node.name not in changing]
    )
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


def _changes(run: Run, excluded: Collection[str]) -> tuple[list[KubeletChange], Errors]:
    """Return the changes that are due, and the errors in the declaration itself."""
    due = [change for change in changes.due(run.nodes) if change.name not in excluded]
    rollbacks = {
        name: note
        for name, note in update.rolled_back(run).items()
        if not (run.nodes[name].is_skipped or _was_down(run.nodes[name]))
    }
    displaced, errors = update.displaced(run, due), [*removal.rename_errors(run), *proxy.errors(run, due)]
    errors += pod_network.errors(run, due)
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


def lacks(node: Node) -> list[str]:
    """Return the preparations and downloads that a machine still needs."""
    return [*node.machine["unprepared"], *node.machine["downloads"]] if node.machine else []


def prepare(run: Run, members: Sequence[Node], follows_pillar: bool = False) -> Iterator[Step]:
    """
    Yield the steps that give machines their runtime, kernel settings and programs, and then survey the nodes again.

    New programs are pinned, and a node that has got another file is set aside before it runs that. With
    ``follows_pillar``, a pin in the pillar replaces a recorded one.
    """
    yield from _provide(run, members)
    yield from pinning.record(run, follows_pillar)
    names = {node.name for node in members} - run.unprepared
    if errors := {name: error for name, error in pinning.errors(run).items() if name in names}:
        aside.add_unprepared(run, errors)
        yield SurveyNodes()  # by which the work is planned again, without them


def _provide(run: Run, members: Sequence[Node]) -> Iterator[Step]:
    if run.test:
        for line in by_reason({node.name: f"would get {', '.join(lacks(node))}." for node in members if lacks(node)}):
            yield Report("Prepare the machines", Result(line, Outcome.PLANNED, {"machines": "prepared"}), about="nodes")
        return
    locks = {node.name: node.machine["package_lock"] for node in members if node.machine and node.machine["package_lock"]}
    for line in by_reason({name: f"waiting for {holder}, which holds the lock of apt." for name, holder in locks.items()}):
        yield Report("Prepare the machines", Result(line), prominent=True)
    if names := [node.minion for node in members if node.machine and node.machine["unprepared"]]:
        yield InstallRuntime("Install the container runtime and the kernel settings", names, ["runtime"])
    if lacking := [node for node in members if node.machine and node.machine["downloads"] and node.name not in run.unprepared]:
        programs = dict.fromkeys(name for node in lacking if node.machine for name in node.machine["downloads"])
        yield update.FetchBinaries(f"Download {some(programs)}", lacking)
    if names or lacking:
        yield SurveyNodes()


@dataclass(frozen=True)
class InstallRuntime(jobs.ApplyOnNodes):
    """Applies the SLS ``runtime``. A few machines on which that fails are set aside."""

    def execute(self, run: Run) -> Result:
        result, errors = self.tolerantly(run)
        failed = {node: errors[node.minion] for node in run.nodes if node.minion in errors}
        if not errors or aside.are_many(run, failed):
            return result
        aside.add_unprepared(run, {node.name: f"it cannot be prepared: {error}" for node, error in failed.items()})
        return jobs.without(result, errors)

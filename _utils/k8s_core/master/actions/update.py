"""This module installs kubelets, and updates them to their declared release and files."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar

from k8s_core.master.actions import registration
from k8s_core.master.engine.step import Report, Run, Step
from k8s_core.master.minions import remote
from k8s_core.master.nodes import inventory, jobs, pod_network, prerequisites
from k8s_core.master.nodes.changes import KubeletChange, kills_containers
from k8s_core.master.nodes.wording import ignores, some
from k8s_core.master.pki import shares
from k8s_core.master.roll import gate, stages
from k8s_core.master.roll.action import CONTAINERS_KILLED, Action, WaveStage, names
from k8s_core.master.state import node_notes
from k8s_core.model.config import node_schema
from k8s_core.model.nodes import displacement, handlers, node_files, node_health
from k8s_core.model.nodes.check import Failed
from k8s_core.model.nodes.displacement import Limits
from k8s_core.model.nodes.inventory import Node, NodeKind, RollbackNote
from k8s_core.model.nodes.node_reports import Update
from k8s_core.model.nodes.progress import NodeProgress, Wave, outcome
from k8s_core.model.runs.call import Call
from k8s_core.model.runs.request import Workflow
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.system import mirror, pillar_cache


def drain_if_filled(run: Run, action: Action, wave: Wave) -> Iterable[Step]:
    """Let the nodes be drained that the pods of earlier waves have filled beyond their new settings."""
    assert isinstance(action, KubeletUpdate)
    changes = (action.changes[member.name] for member in wave if member.name in action.changes)
    allowed = [change for change in changes if ignores(run, "displaced-pods", change.node)]
    filled = displaced(run, allowed)
    for member in (member for member in wave if member.name in filled):
        member.drain = "yes"
    return ()


def admit(run: Run, action: Action, wave: Wave) -> Iterator[Step]:
    """Let pods onto the nodes that have registered. One that cannot run a pod has trouble."""
    assert isinstance(action, KubeletUpdate)
    new = [member for member in wave if not member.is_in_service]
    yield from registration.admit([member.node for member in new], action.is_required)
    for member in (member for member in new if member.name in run.set_aside):
        member.trouble = Failed(run.set_aside[member.name])


@dataclass
class KubeletUpdate(Action):
    """
    Restarts each node's kubelet with its new files.

    A node rolls back by itself if its kubelet does not come back. After other failures, the master tells it to roll back.
    """

    changes: Mapping[str, KubeletChange]
    servers: Collection[str] | None = None  # the API URLs that already serve before the control plane is changed; None if all do
    is_required: bool = True  # False: a node that starts no pod counts as stranded
    live_texts: Mapping[str, dict[str, str]] = field(default_factory=dict)  # in a test run, the public files of each node
    name = inventory.UPDATE
    can_roll_back = can_revert = True
    stages: ClassVar[Sequence[WaveStage]] = (drain_if_filled, *stages.CHANGE, admit)

    def members(self) -> list[NodeProgress]:
        return [
            NodeProgress(own.node, "yes" if own.drains else "no", is_in_service=bool(own.node.api) and not own.is_new)
            for own in self.changes.values()
        ]

    def change(self, node: Node) -> str:
        return node.target.digest if node.target else self.name

    def has_rolled_back(self, node: Node) -> bool:
        return bool(node.machine and node.target and node.target.failure(node.machine))

    def troubles(self, run: Run, member: NodeProgress) -> Iterator[str]:
        if (target := member.node.target) and member.node.machine:
            yield from prerequisites.troubles(
                target, member.node.machine, self.servers is None or target.question["server"] in self.servers
            )
        yield from pod_network.troubles(member.node)

    def errors(self, run: Run, member: NodeProgress) -> Iterator[str]:
        node, target, machine = member.node, member.node.target, member.node.machine
        if not (target and machine):
            return
        members = [node] if node.api or not machine["foreign"] else run.nodes.of(NodeKind.FOREIGN)
        # A restored Node looks as if it reported, until the controller manager has waited for its kubelet.
        is_stale = run.request.workflow is Workflow.RESTORE and node_health.LOGS in node.failures
        objects = {other.name: other.api for other in members if other.api and not is_stale}
        yield from prerequisites.errors(target, machine, objects)
        for row in target.downloads(machine["arch"]) if machine["downloads"] else ():
            if row["name"] in machine["downloads"] and (error := mirror.refusal(row)):
                yield error

    def without_drain(self, node: Node) -> str:
        return without_drain(node)

    def preview(self, run: Run, wave: Wave) -> Iterator[Step]:
        changes = [self.changes[member.name] for member in wave]
        rows = [_row(change) | {"result": f"would {change.process}", "changes": self._lines(change)} for change in changes]
        yield Report(self.title(wave), Result("Would change.", Outcome.PLANNED, rows=rows), about="nodes")

    def title(self, wave: Wave) -> str:
        return f"Update the kubelet on {names(wave)}"

    def apply(self, run: Run, wave: Wave) -> dict[str, Update]:
        members = [member.node for member in wave]
        expected = {
            node.minion: node.target.fingerprints(node.machine) | shares.credentials(run.config["pki"], node.minion)
            for node in members
            if node.target and node.machine
        }
        trials = [member.node.minion for member in wave if member.has_trial]
        pulls = not all(ignores(run, "node-gate", node) for node in members)
        pillar_cache.forget(run.transport.opts, expected)
        return _outcomes(run, members, remote.node.update(expected, *_terms(run, members), trials=trials, pulls=pulls))

    def conclude(self, run: Run, errors: Mapping[str, str]) -> dict[str, Update]:
        return conclude(run, errors)

    def revert(self, run: Run, errors: Mapping[str, str]) -> dict[str, Update]:
        return conclude(run, errors, reverts=True)

    @classmethod
    def keep(cls, run: Run, members: Sequence[Node]) -> dict[str, Update]:
        names = [node.name for node in members if node.machine and (node.machine["unfinished"] or node.machine["stopped"])]
        return conclude(run, dict.fromkeys(names, "")) if names else {}

    def report(self, run: Run, wave: Wave) -> Result:
        rows = []
        for member in wave:
            node, change = member.node, self.changes.get(member.name) or _repetition(member.node)
            if error := member.update["error"]:
                run.stranded[node.name], node.notes["digest"] = error, "unknown"
            else:
                run.stranded.pop(node.name, None)
                node.notes["rollback"] = node_notes.empty()["rollback"]
                if node.machine:
                    node.machine["files"] = change.target.fingerprints(node.machine)
                inventory.confirm(run, node, change.target.question["server"], shares.credentials(run.config["pki"], node.id))
            rows.append(_row(change) | {"result": member.update["result"], "seconds": member.update["seconds"]})
        return Result("ready", rows=rows)

    def _lines(self, change: KubeletChange) -> dict[str, Any]:
        """Return the differences in release and files that a test run shows for a node."""
        live, declared = self.live_texts.get(change.name, {}), change.target.texts
        lines: dict[str, Any] = {"release": {"old": change.release, "new": change.target.release}} if change.is_upgrade else {}
        if live:
            names = [name for name in change.files if name in live or name in declared]
            lines["files"] = {name: node_files.difference(name, live.get(name), declared.get(name)) for name in names}
        return lines


class Installation(KubeletUpdate):
    """Starts a kubelet for the first time. As a separate action, it is not blocked by the failed update of another node."""

    name = "installation"
    stages = (stages.apply_change, stages.keep_change, admit)

    def errors(self, run: Run, member: NodeProgress) -> Iterator[str]:
        yield from super().errors(run, member)
        if self.is_required and (error := gate.test_pod_error(run)):
            yield error

    def title(self, wave: Wave) -> str:
        return f"Start the kubelet on {names(wave)}"


def without_drain(node: Node) -> str:
    """Return what happens to the pods of a node whose kubelet is changed without the drain that it needs."""
    target, machine = node.target, node.machine
    if target and machine and machine["files"] and not kills_containers(target, machine):
        return "the pods stay while the kubelet changes, which may restart or evict them"
    return CONTAINERS_KILLED


def conclude(run: Run, errors: Mapping[str, str], reverts: bool = False) -> dict[str, Update]:
    """Keep the live generation of the nodes without an error, and roll it back on the others."""
    members = [run.nodes[name] for name in errors]
    function = remote.node.revert if reverts else remote.node.conclude
    outcomes = _outcomes(run, members, function({node.minion: errors[node.name] for node in members}, *_terms(run, members)))
    # A worker is not trusted to overrule the gate.
    return outcomes | {name: outcome(error) for name, error in errors.items() if error and not outcomes[name]["error"]}


def _terms(run: Run, members: Sequence[Node]) -> tuple[float, list[str], dict[str, int]]:
    """
    Return the time limit of a restart, the minions that must become Ready again, and how much they keep of former versions.

    Only nodes that were Ready have to become Ready again, because the others may lack a pod network.
    """
    config, ready = run.config, [node.minion for node in members if _was_ready(node)]
    keep = {"generations": config["rollout"]["keep_generations"], "releases": config["rollout"]["keep_releases"]}
    return config["worker"]["ready_timeout_s"], ready, keep


def _outcomes(run: Run, members: Sequence[Node], call: Call[Update]) -> dict[str, Update]:
    replies = jobs.read(run, members, jobs.change_s(run), call, Update)
    return {name: replies.results.get(name) or outcome(replies.errors[name]) for name in replies.asked}


def _was_ready(node: Node) -> bool:
    """Tell whether a node was Ready before this update. If its trial has other changes, too, one of them may have ended that."""
    if not node.trial or KubeletUpdate.name not in node.unverified:
        return False
    return node_health.READY in node.trial["baseline"]["checks"] and (len(node.unverified) == 1 or node.is_ready)


def _repetition(node: Node) -> KubeletChange:
    """Return the change of a node that an earlier run has updated, and that this one rolls back or updates again."""
    assert node.target
    return KubeletChange(node, node.target, ["second attempt"], node.target.release)


def _row(change: KubeletChange) -> dict[str, Any]:
    releases = {"from": {"release": change.release} if change.release else None, "to": {"release": change.target.release}}
    return {"node": change.name, "component": node_schema.KUBELET, "process": change.process, **releases}


def displaced(run: Run, changes: Sequence[KubeletChange]) -> dict[str, str]:
    """Return by node why the restart with its new settings would push running pods out, or take their runtime away."""
    relevant = {"kubelet.yaml", "kubelet.service"}
    limits = {}
    for change in (change for change in changes if change.node.reports and not (change.drains or change.is_new)):
        if not change.node.is_broken:  # otherwise a broken node could be neither drained nor repaired
            previous = shares.marks(run.config["pki"], change.node.id)["labels"]
            limits[change.name] = Limits(labels={**dict.fromkeys(previous), **change.target.node.marks["labels"]})
            if change.is_takeover or relevant & {*change.files}:
                limits[change.name]["settings"] = displacement.settings(change.target.texts)
    reasons = jobs.ask(run, remote.api.displaced(limits)) if limits else {}
    return reasons | _dropped_runtimes(run, changes)


def _dropped_runtimes(run: Run, changes: Sequence[KubeletChange]) -> dict[str, str]:
    """Return by node which pods use a runtime that its new file for containerd lacks, even if it is drained anyway."""
    dropped = {
        change.name: handlers.dropped(machine, change.target.texts[node_schema.RUNTIME_CONFIG])
        for change in changes
        if (machine := change.node.machine) and change.node.api and machine["runtime"]["managed"] and machine["handlers"]
    }
    if not (dropped := {name: own for name, own in dropped.items() if own}):
        return {}
    return {
        name: "; ".join(
            f"containerd would lose {f'the runtime {handler}' if handler else 'its default runtime'}, which {some(pods)} uses, "
            "because worker:containerd lacks it"
            for handler, pods in users.items()
        )
        for name, users in jobs.ask(run, remote.api.handler_users(dropped)).items()
    }


def rolled_back(run: Run) -> dict[str, RollbackNote]:
    """
    Return the nodes that have rolled the declared change back.

    The master keeps its own record of a rollback, in case the node stops responding.
    """
    result = {}
    for node in run.nodes:
        change = node.notes["rollback"]["change"]
        # A restore or an eviction may have brought the node to the same files.
        if node.target and change and change == node.target.digest and not node.target.is_reached(node.machine):
            result[node.name] = node.notes["rollback"]
        elif node.target and node.machine and (error := node.target.failure(node.machine)):
            result[node.name] = node_notes.empty()["rollback"] | {"change": node.target.digest, "error": error}
    return result

"""
This module replaces the nodes' copies of the CNI plugins after an update of their package.

Nothing restarts, but each new pod runs the new plugins.
"""

from collections.abc import Iterator, Mapping, Sequence

from k8s_core.master.engine.step import Report, Run, Step
from k8s_core.master.minions import remote
from k8s_core.master.nodes import jobs
from k8s_core.master.roll import loop, stages
from k8s_core.master.roll.action import Action, names
from k8s_core.master.roll.state import Roll
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.node_reports import Update
from k8s_core.model.nodes.progress import NodeProgress, Wave, outcome
from k8s_core.model.runs.result import Outcome, Result


class PluginUpdate(Action):
    """Replaces the CNI plugins of a node, and rolls them back if the node fails the gate."""

    name = "update of CNI plugins"
    stages = stages.CHANGE
    can_roll_back = True
    rollback_advice = "Install another version of the package on the nodes, and deploy again."

    def can_hurt_pods(self, member: NodeProgress) -> bool:
        return False

    def preview(self, run: Run, wave: Wave) -> Iterator[Step]:
        message = f"{names(wave)} would get the CNI plugins of the updated package."
        yield Report(self.title(wave), Result(message, Outcome.PLANNED, _changes(wave)), about="nodes")

    def title(self, wave: Wave) -> str:
        return f"Update the CNI plugins on {names(wave)}"

    def apply(self, run: Run, wave: Wave) -> dict[str, Update]:
        errors = jobs.tell(run, [member.node for member in wave], jobs.change_s(run), remote.node.update_plugins())
        return {member.name: outcome(errors.get(member.name, "")) for member in wave}

    @classmethod
    def keep(cls, run: Run, members: Sequence[Node]) -> dict[str, Update]:
        names = [node.name for node in members if node.machine and node.machine["has_plugin_update"]]
        return cls().conclude(run, dict.fromkeys(names, "")) if names else {}

    def conclude(self, run: Run, errors: Mapping[str, str]) -> dict[str, Update]:
        members, outcomes = [run.nodes[name] for name in errors], {}
        failed = [node.minion for node in members if errors[node.name]]
        failures = jobs.tell(run, members, jobs.change_s(run), remote.node.conclude_plugins(failed))
        for name in errors:
            if name in failures:
                outcomes[name] = outcome(errors[name] or failures[name])
            elif errors[name]:
                error = f"with the new version of the package containernetworking-plugins, {errors[name]}"
                outcomes[name] = Update(result="old serving", error=error, seconds=0)
            else:
                outcomes[name] = outcome()
        return outcomes

    def report(self, run: Run, wave: Wave) -> Result:
        return Result("Recorded.", changes=_changes(wave))


def _changes(wave: Wave) -> dict[str, str]:
    return {member.name: "CNI plugins" for member in wave if not member.update["error"]}


def steps(run: Run) -> Iterator[Step]:
    """
    Yield the steps that update the CNI plugins.

    Only working nodes are updated, because only there can the gate notice a failure.
    """
    members = [
        NodeProgress(node)
        for node in run.nodes
        if node.api and node.machine and node.machine["has_plugin_update"]
        if PluginUpdate.name in node.unverified or (node.target and node.works)
    ]
    if members or any(PluginUpdate.name in node.unverified for node in run.nodes):
        yield from loop.steps(run, Roll(PluginUpdate(), members))

"""This module changes the labels and taints of Nodes that are in service, as an action of the roll."""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from k8s_core.master.actions import registration
from k8s_core.master.engine.step import Report, Run, Step
from k8s_core.master.minions import remote
from k8s_core.master.nodes import jobs
from k8s_core.master.nodes.wording import ignores, override, some
from k8s_core.master.pki import shares
from k8s_core.master.roll import stages
from k8s_core.master.roll.action import Action, names
from k8s_core.master.roll.state import Roll
from k8s_core.master.state import node_notes
from k8s_core.model.config.node_schema import Marks
from k8s_core.model.nodes import node_reports
from k8s_core.model.nodes.displacement import Limits
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.node_reports import Update
from k8s_core.model.nodes.progress import NodeProgress, Wave, outcome
from k8s_core.model.runs.result import Outcome, Result


def is_due(run: Run, node: Node) -> bool:
    """Tell whether a Node lacks a declared label or taint, or still has one that is no longer declared."""
    if not (node.target and node.api and node.machine) or node.is_uninitialized:
        return False
    declared, previous = node.target.node.marks, shares.marks(run.config["pki"], node.id)
    labels, taints = previous["labels"].keys() - declared["labels"].keys(), {*previous["taints"]} - {*declared["taints"]}
    return bool(
        not node_reports.has_marks(node.api, declared) or labels & node.api["labels"].keys() or taints & {*node.api["taints"]}
    )


def roll(run: Run, members: Sequence[Node]) -> Roll:
    """Return the roll that sets the declared labels and taints. A node that would lose more than DaemonSets is drained."""
    limits = {node.name: _limits(run, node) for node in members if node.reports}
    displaced = jobs.ask(run, remote.api.displaced(limits)) if limits else {}
    emptied = (
        jobs.ask(run, remote.api.displaced({name: limits[name] | {"daemons": False} for name in displaced})) if displaced else {}
    )
    return Roll(Marking(displaced), [NodeProgress(node, "yes" if node.name in emptied else "no") for node in members])


def _limits(run: Run, node: Node) -> Limits:
    assert node.target and node.api
    declared, previous = node.target.node.marks, shares.marks(run.config["pki"], node.id)
    taints = sorted(taint for taint in {*declared["taints"]} - {*node.api["taints"]} if taint.endswith(":NoExecute"))
    return Limits(taints=taints, labels={**dict.fromkeys(previous["labels"]), **declared["labels"]}, restarts=False, daemons=True)


@dataclass
class Marking(Action):
    """Sets the declared labels and taints, and restores the former ones if the node gets worse."""

    displaced: Mapping[str, str]  # by node, which pods it would lose
    previous: dict[str, Marks] = field(default_factory=dict)
    name = "change of labels and taints"
    stages = stages.CHANGE
    has_test_pod = False
    can_roll_back = can_revert = True

    def change(self, node: Node) -> str:
        return json.dumps(node.target.node.marks, sort_keys=True) if node.target else self.name

    def has_rolled_back(self, node: Node) -> bool:
        return node.notes["rollback"]["change"] == self.change(node)

    def can_hurt_pods(self, member: NodeProgress) -> bool:
        return member.name in self.displaced

    def errors(self, run: Run, member: NodeProgress) -> Iterator[str]:
        node, drains = member.node, member.drain == "yes"
        if node.name in self.displaced and not ignores(run, "displaced-pods", node):
            advice = "let the rollout drain the nodes first" if drains else "accept that"
            how = override(run, "displaced-pods", self.displaced)
            yield f"{self.displaced[node.name]}. Correct the pillar, or {advice}. {how}"
        is_tainted = drains and _limits(run, node)["taints"] and not ignores(run, "last-worker", node)
        if is_tainted and not any(peer.works and not peer.cordon for peer in run.nodes.peers(node, self.displaced)):
            yield f"with the declared taints, no node would be left for its pods. {override(run, 'last-worker', self.displaced)}"

    def marks(self, run: Run, node: Node) -> Marks | None:
        if not (node.target and node.api):
            return None
        declared, previous = node.target.node.marks, shares.marks(run.config["pki"], node.id)
        labels = {key: value for key, value in node.api["labels"].items() if key not in previous["labels"]}
        taints = [taint for taint in node.api["taints"] if taint not in previous["taints"]]
        return {"labels": labels | declared["labels"], "taints": [*taints, *declared["taints"]]}

    def without_drain(self, node: Node) -> str:
        return "a taint deletes the pods on the node whatever their budgets, and so does a restart without a label that they need"

    def preview(self, run: Run, wave: Wave) -> Iterator[Step]:
        marks = registration.declared(member.node for member in wave)
        result = Result(f"{some(marks)} would get the declared labels and taints.", Outcome.PLANNED, marks)
        yield Report(self.title(wave), result, about="nodes")

    def title(self, wave: Wave) -> str:
        return f"Set the labels and taints of {names(wave)}"

    def apply(self, run: Run, wave: Wave) -> dict[str, Update]:
        self.previous |= {member.name: shares.marks(run.config["pki"], member.node.id) for member in wave}
        registration.mark(run, registration.declared(member.node for member in wave))
        return {member.name: outcome() for member in wave}

    def conclude(self, run: Run, errors: Mapping[str, str]) -> dict[str, Update]:
        former = {name: self.previous[name] for name, error in errors.items() if error and name in self.previous}
        if former:
            registration.mark(run, former)
        rollbacks = {name: Update(result="old serving", error=errors[name], seconds=0) for name in former}
        return {name: outcome(error) for name, error in errors.items()} | rollbacks

    def report(self, run: Run, wave: Wave) -> Result:
        members = [member.node for member in wave if not member.update["error"]]
        for node in filter(self.has_rolled_back, members):
            node.notes["rollback"] = node_notes.empty()["rollback"]
        marks = registration.declared(members)
        return Result(f"{some(marks)} got the declared labels and taints.", changes=marks)

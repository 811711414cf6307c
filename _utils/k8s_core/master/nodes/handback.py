"""
This module cancels the takeover of a kubelet if the node itself has not been changed yet.

The master writes a node's files before it changes the node, and the run may be refused or stopped in between. An operator who
then removes the node from the pillar wants to keep the node as it is.
"""

from dataclasses import dataclass

from k8s_core.master.engine.step import Run, Step
from k8s_core.master.pki import shares
from k8s_core.model.config.derive import workers
from k8s_core.model.nodes.inventory import Node, NodeKind
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.system import pillar_cache


def due(run: Run) -> list[Node]:
    """Return the undeclared nodes that still run their former kubelet, unless their removal is requested or has begun."""
    return [
        node
        for node in run.nodes.of(NodeKind.LEAVING)
        if node.machine and (node.machine["foreign"] or node.machine["installed"]) and not node.machine["files"]
        if node.reports and node.cordon != "formula" and node.id not in run.request.remove
    ]


@dataclass(frozen=True)
class HandBack(Step):
    """Makes a node a manual or a foreign one again. Only the master's files change."""

    node: Node
    part = "nodes"

    def execute(self, run: Run) -> Result:
        node, pki = self.node, run.config["pki"]
        assert node.machine
        node.kind = NodeKind.FOREIGN if node.machine["foreign"] else NodeKind.MANUAL
        message, changes = f"{node.name} was never taken over, and keeps its kubelet.", {node.name: node.kind.value}
        if run.test:
            return Result(message, Outcome.PLANNED, changes)
        if node.kind is NodeKind.FOREIGN:
            shares.withdraw(pki, node.id)
            node.has_files = False
        else:
            address = shares.addresses(pki, [node.id])[node.id]
            shares.make_manual(pki, node.id, workers.texts(run.config, node.name, address, node.machine["server"]))
        pillar_cache.forget(run.transport.opts, [node.id])
        return Result(message, changes=changes)

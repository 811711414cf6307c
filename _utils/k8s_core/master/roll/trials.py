"""This module moves the stored trial of a node through its stages."""

import time
from dataclasses import dataclass

from k8s_core.master.engine.step import Run
from k8s_core.master.nodes import inventory
from k8s_core.model.nodes import node_gate, trial
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.node_gate import Baseline, Observation
from k8s_core.model.nodes.trial import Trial
from k8s_core.model.runs import operation


@dataclass(eq=False)
class Turn:
    """
    Follows one node through one action.

    The gate judges the node by ``trial``. That is the stored trial, unless the node still fails the trial of another action: this
    action must not be blamed for that, and the stored trial then only lists it.
    """

    node: Node
    action: str
    trial: Trial

    @classmethod
    def observed(cls, run: Run, node: Node, action: str, change: str, observation: Observation, baseline: Baseline) -> "Turn":
        """Store a node's baseline. What an earlier attempt has broken does not count as broken before."""
        earlier, present = node.notes["trial"], trial.new(action, change, baseline, time.time())
        present["excused"] = [key for key in observation["pods"] if key not in baseline["pods"]]
        if node.trial and action not in node.unverified:
            return cls(node, action, present)
        if node.trial:
            is_same = node.unverified[action] == change
            present = node.trial | {"baseline": node_gate.merged(node.trial["baseline"], baseline, is_same), "error": ""}
            present |= {"changes": node.unverified | {action: change}, "observed": time.time()}
        elif earlier and earlier["stage"] == "observed" and operation.is_fresh(earlier["observed"], time.time()):
            present["baseline"] = node_gate.merged(earlier["baseline"], baseline, False)  # it may have been drained since
        node.notes["trial"] = present
        inventory.save(run, node)
        return cls(node, action, present)

    @classmethod
    def stored(cls, node: Node) -> "Turn":
        """Return the turn that an earlier run has left."""
        assert node.notes["trial"]
        return cls(node, " and its ".join(node.notes["trial"]["changes"]), node.notes["trial"])

    @property
    def name(self) -> str:
        return self.node.name

    @property
    def is_open(self) -> bool:
        return self.trial["stage"] == "open"

    @property
    def may_take_pods(self) -> bool:
        """Tell whether nothing but this action keeps the node cordoned."""
        return self._stored is self.trial or {*self._stored["cordons"]} <= {self.action}

    @property
    def _stored(self) -> Trial:
        return self.node.notes["trial"] or self.trial

    def begin(self, run: Run, is_drained: bool = False, needs_drain: bool = False) -> None:
        """Record that the action now changes the node, so that a later run checks the node if this run ends early."""
        self.trial |= {"stage": "open", "is_drained": self.trial["is_drained"] or is_drained}
        self.trial["needs_drain"] |= needs_drain or is_drained
        self._stored["changes"] |= self.trial["changes"]
        self.record(run, "", keeps_cordon=is_drained)

    def record(self, run: Run, error: str, keeps_cordon: bool = False) -> None:
        """Record why the node has not passed. An empty error clears an earlier one."""
        self.trial["error"], stored = error, self._stored
        stored["error"] = error or stored["error"]
        if keeps_cordon and self.action not in stored["cordons"]:
            stored["cordons"].append(self.action)
        inventory.save(run, self.node)

    def close(self, run: Run, is_watched: bool = False) -> None:
        """End the trial. With ``is_watched``, keep what the roll needs to look back at the node."""
        stored, baseline = self._stored, self.trial["baseline"]
        if is_watched and self.node.api:
            pods = {key: pod for key, pod in baseline["pods"].items() if pod["stays"] or not self.trial["is_drained"]}
            baseline = baseline | {"boot_id": self.node.api["boot_id"], "pods": pods, "workloads": {}}
        if stored is self.trial:
            self.node.notes["trial"] = self.trial if is_watched else None
        else:
            stored["changes"].pop(self.action, None)
            stored["cordons"] = [action for action in stored["cordons"] if action != self.action]
        self.trial |= {"stage": "passed", "baseline": baseline, "cordons": [], "is_drained": False, "error": ""}
        self.trial["observed"] = time.time()
        inventory.save(run, self.node)

    def forget(self, run: Run) -> None:
        """Delete the trial of a node that has passed, or that was not changed."""
        if self.node.notes["trial"] is self.trial and not self.is_open:
            self.node.notes["trial"] = None
            inventory.save(run, self.node)

"""This module holds the gate's result for one node."""

from dataclasses import dataclass, field

from k8s_core.model.nodes import node_health
from k8s_core.model.nodes.node_gate import PODS
from k8s_core.model.nodes.node_health import Impact


@dataclass
class GateVerdict:
    """Holds the gate's result for one node."""

    losses: dict[str, str] = field(default_factory=dict)  # by check, what worked before and fails now
    lost: list[str] = field(default_factory=list)  # the keys of the pods that no longer work
    killed: list[str] = field(default_factory=list)  # those that the kubelet has killed; waiting cannot help them
    excuses: dict[str, str] = field(default_factory=dict)  # by check, why a loss would say nothing about the change
    has_started_pod: bool = False  # and its traffic has passed
    skips: int = 0  # how often the test pod could not be tried

    @property
    def is_excused(self) -> bool:
        """Tell whether the node has losses, but none that says anything about the change."""
        return bool(self.losses) and self.losses.keys() <= self.excuses.keys()

    @property
    def is_unfit(self) -> bool:
        """Tell whether the node must take no more pods."""
        return node_health.impact(self.losses) >= Impact.UNFIT

    @property
    def error(self) -> str:
        """Describe the first failed check, and the pods that were lost."""
        texts = [*[*self.losses.values()][:1], self.losses.get(PODS, "")]
        return "; ".join(dict.fromkeys(text.rstrip(".") for text in texts if text))

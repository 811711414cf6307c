"""This module decides whether a node's failure is the fault of the change, of the node, or of a pod."""

import enum
from dataclasses import dataclass, field

from k8s_core.model.nodes import hindsight, node_health
from k8s_core.model.nodes.node_gate import PODS, Baseline
from k8s_core.model.nodes.node_health import PRESSURE, Impact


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


class Culprit(enum.Enum):
    CHANGE = enum.auto()  # the roll stops
    NODE = enum.auto()  # the node is set aside
    CHANCE = enum.auto()  # the node gets the change once more


def culprit(was_down: bool, baseline: Baseline, with_change: GateVerdict, rolled_back: GateVerdict | None) -> Culprit:
    """
    Return what has made a node fail. ``rolled_back`` is the verdict after its rollback, if it had one.

    A pod that still fails without the change has a fault of its own, unless much of the node fails with it. A shortage of memory
    or disk ends with any restart of the kubelet, so only a second attempt tells whether the change causes it.
    """
    if was_down and not with_change.losses and not (rolled_back and rolled_back.losses):
        return Culprit.NODE
    if (
        not (rolled_back and with_change.losses)
        or with_change.killed
        or {*with_change.losses, *rolled_back.losses} - {PODS, PRESSURE}
    ):
        return Culprit.CHANGE
    owners = [baseline["pods"][key]["workload"] or key for key in with_change.lost if key in baseline["pods"]]
    has_helped = not {*with_change.lost} <= {*rolled_back.lost}
    return Culprit.CHANGE if has_helped or hindsight.is_widespread(owners, len(baseline["pods"])) else Culprit.CHANCE

"""This module decides whether a node's failure is the fault of the change, of the node, or of a pod."""

import enum

from k8s_core.model.nodes import hindsight
from k8s_core.model.nodes.node_gate import PODS, Baseline
from k8s_core.model.nodes.node_health import PRESSURE
from k8s_core.model.nodes.verdict import GateVerdict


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

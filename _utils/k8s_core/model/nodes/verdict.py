"""This module compares an observation of a node with its baseline, which gives the gate's verdict."""

from dataclasses import dataclass, field

from k8s_core.model.nodes import check, node_gate, node_health
from k8s_core.model.nodes.check import NotChecked, Results
from k8s_core.model.nodes.node_gate import PODS, Baseline, Observation
from k8s_core.model.nodes.node_health import LOGS, NEW_POD, OF_TRAFFIC, POD_TRAFFIC, SANDBOX, SERVICES, Impact

MAX_SKIPS = 2  # a node that had no room for the test pod may have it a moment later


@dataclass(frozen=True)
class GateVerdict:
    """Holds the gate's result for one node. A node without losses has passed."""

    losses: dict[str, str] = field(default_factory=dict)  # by check, what worked before and fails now
    unchecked: dict[str, str] = field(default_factory=dict)  # by check, why it is not known whether it still works
    lost: list[str] = field(default_factory=list)  # the keys of the pods that no longer work
    killed: list[str] = field(default_factory=list)  # those that the kubelet has killed; waiting cannot help them
    restarted: list[str] = field(default_factory=list)  # the names of the pods whose containers were restarted
    exits: dict[str, int] = field(default_factory=dict)  # by unit, how often systemd has restarted it
    has_started_pod: bool = False  # and its traffic has passed
    skips: int = 0  # how often in a row all worked, but the test pod could not be tried

    @property
    def missing(self) -> set[str]:
        """Return the checks that passed before, and have not passed again."""
        return {*self.losses, *self.unchecked}

    @property
    def may_improve(self) -> bool:
        """Tell whether another observation may give a better verdict."""
        return bool(self.missing) and not self.killed and self.skips < MAX_SKIPS

    @property
    def is_unfit(self) -> bool:
        """Tell whether the node must take no more pods."""
        return node_health.impact(self.losses) >= Impact.UNFIT

    @property
    def error(self) -> str:
        """Describe the first failed check, and the pods that were lost."""
        texts = [*[*self.losses.values()][:1], self.losses.get(PODS, "")]
        return "; ".join(dict.fromkeys(text.rstrip(".") for text in texts if text))

    @property
    def obstacle(self) -> str:
        """Describe what the gate is waiting for."""
        return self.error or next(iter(self.unchecked.values()), "")


def judge(before: Baseline, after: Observation, is_drained: bool, earlier: GateVerdict) -> GateVerdict:
    """Return the verdict on a node. What its test pod has shown for the ``earlier`` verdict of the same wait still holds."""
    losses, unchecked = node_gate.losses(before, after, is_drained), _unchecked_traffic(before, after["results"])
    if earlier.has_started_pod:
        losses.pop(LOGS, None)
    if not losses and isinstance(result := after["results"].get(NEW_POD), NotChecked):
        unchecked[NEW_POD] = result.reason
    has_started = (NEW_POD if NEW_POD in before["checks"] else SANDBOX) in check.passed(after["results"])
    has_worked = has_started and {*losses, *unchecked}.isdisjoint((LOGS, *OF_TRAFFIC))
    return GateVerdict(
        losses,
        unchecked,
        lost=[key for key, _ in node_gate.lost_pods(before, after, is_drained)],
        killed=node_gate.killed(before, after) if PODS in losses else [],
        restarted=node_gate.restarted(before, after),
        exits=after["exits"],
        has_started_pod=earlier.has_started_pod or has_worked,
        skips=earlier.skips + 1 if NEW_POD in unchecked else 0,
    )


def _unchecked_traffic(before: Baseline, results: Results) -> dict[str, str]:
    """Return by check why a running test pod has neither passed nor failed a check of traffic that passed before."""
    if NEW_POD not in check.passed(results):
        return {}
    reasons, decided = check.not_checked(results), {*check.passed(results), *check.failed(results)}
    # These two explain why the other checks were not even tried.
    default = reasons.get(SERVICES) or reasons.get(POD_TRAFFIC) or "no echo request passes"
    return {name: reasons.get(name, default) for name in OF_TRAFFIC if name in before["checks"] and name not in decided}

"""Check whether this controller's clock agrees with those of the other controllers."""

from collections.abc import Iterator, Mapping

from k8s_core.machine.clients.neighbours import Neighbour
from k8s_core.model.controllers.causes import Cause, Finding


def skewed(others: Mapping[str, Neighbour], limit_s: float, here: str) -> Iterator[Finding]:
    """Yield a finding for each neighbour whose clock differs by more than the limit."""
    for minion, neighbour in others.items():
        if abs(neighbour.behind_s) > limit_s + 0.5:
            direction = "ahead of" if neighbour.behind_s > 0 else "behind"
            detail = (
                f"the clock of {here} is {abs(neighbour.behind_s):.0f} s {direction} that of {minion} (at most {limit_s} s, "
                "kubernetes_controller:rollout:preflight:max_clock_skew_s): the two machines would disagree on when "
                "certificates, tokens and leases expire. Correct the wrong clock, and let both run NTP."
            )
            yield Finding(Cause.CLOCK, detail, minion)

"""Word the result of a rehearsal, and decide whether its report on the workloads refuses the change."""

import functools
from collections.abc import Sequence
from typing import TypedDict

from k8s_core.errors import FormulaError
from k8s_core.machine.clients import progress
from k8s_core.machine.generation import difference
from k8s_core.model.checks import impact
from k8s_core.model.config.types import Component, Components
from k8s_core.model.util import messages


class _Workloads(TypedDict, total=False):
    workloads: impact.ImpactReport  # if they were checked


class Rehearsed(_Workloads):
    seconds: float
    said: str  # for the operator
    warnings: list[str]


class Refused(FormulaError):
    """The check of the workloads refuses a change. The message is complete, and ends with the override."""

    def __init__(self, reason: str, advice: str, ignore: Sequence[str]) -> None:
        override = messages.override({"ignore": [*ignore, impact.OVERRIDE]})
        super().__init__(f"{reason}\nNothing was touched. {advice}\n{override}")


class Harmful(Refused):
    """The generations work, but workloads would no longer work with them."""

    def __init__(self, report: impact.ImpactReport, ignore: Sequence[str]) -> None:
        self.report = report
        super().__init__(impact.describe_losses(report), "Change the pillar, or adapt the workloads first.", ignore)


def can_harm(components: Components, names: list[str]) -> bool:
    """Tell whether a change can affect workloads. Neither etcd nor a key decides anything about them."""
    return any(name != "etcd" and not difference.only_reconnects(components[name]) for name in names)


def judge(api: Component, names: list[str], result: Rehearsed, declared: impact.Answers, live: impact.Answers) -> Rehearsed:
    """Add the report on the workloads to a result. Raises Harmful for a loss that the operator has not accepted."""
    tell = functools.partial(progress.tell, api["job"], ", ".join(names), "rehearsal")
    report, late = impact.compare(declared, live), impact.late(declared, live)
    warnings = [*result["warnings"], *impact.describe_unchecked(report)]
    if (report["affected"] or late) and impact.OVERRIDE not in api["ignore"]:
        tell(f"failed: {impact.summary(report)}", result="failed")
        if report["affected"]:
            raise Harmful(report, api["ignore"])
        raise Refused(f"{impact.TIMEOUT} before {impact.names(late)} could be checked.", "Raise that limit.", api["ignore"])
    if report["affected"]:
        warnings.append(f"Accepted with rollout:ignore. {impact.describe_losses(report)}")
    outcome = f"{result['said']}; {impact.summary(report)}"
    tell(outcome, seconds=result["seconds"])
    return {"seconds": result["seconds"], "said": outcome, "warnings": warnings, "workloads": report}

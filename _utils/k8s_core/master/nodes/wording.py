"""Words that the messages about nodes share."""

from collections.abc import Iterable, Mapping

from k8s_core.master.engine.step import Run
from k8s_core.model import messages
from k8s_core.model.config.sections import Override

MAX_NAMES = 10


def some(names: Iterable[str]) -> str:
    return messages.some([*names], MAX_NAMES)


def by_reason(reasons: Mapping[str, str] | Iterable[tuple[str, str]]) -> list[str]:
    """Return each reason once, after some of the nodes that have it."""
    groups: dict[str, list[str]] = {}
    for name, reason in reasons.items() if isinstance(reasons, Mapping) else reasons:
        groups.setdefault(reason, []).append(name)
    return [f"{some(names)}: {reason}" for reason, names in groups.items()]


def override(run: Run, check: Override) -> str:
    """Return how to ignore a check for one run, beside those that this run ignores."""
    return messages.override({"ignore": [*run.config["rollout"]["ignore"], check]})

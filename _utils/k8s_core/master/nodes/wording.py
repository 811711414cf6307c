"""This module formats the parts that messages about nodes have in common."""

from collections.abc import Iterable, Mapping

from k8s_core.master.engine.step import Run
from k8s_core.model.config.sections import Override
from k8s_core.model.util import messages

MAX_NAMES = 10


def some(names: Iterable[str]) -> str:
    """Join names for a message, and shorten a long list."""
    return messages.some([*names], MAX_NAMES)


def by_reason(reasons: Mapping[str, str] | Iterable[tuple[str, str]]) -> list[str]:
    """Return one line for each distinct reason, which begins with the names of the nodes that have this reason."""
    groups: dict[str, list[str]] = {}
    for name, reason in reasons.items() if isinstance(reasons, Mapping) else reasons:
        groups.setdefault(reason, []).append(name)
    return [f"{some(names)}: {reason}" for reason, names in groups.items()]


def override(run: Run, check: Override) -> str:
    """Return the advice on how to ignore a check for one run, in addition to the checks that this run ignores."""
    return messages.override({"ignore": [*run.config["rollout"]["ignore"], check]})


def sentence(error: str) -> str:
    """Return the error of a check as a sentence. The name of a program, a setting or a pillar key keeps its case."""
    is_word = error.partition(" ")[0] in ("its", "the", "pods", "logs", "firewall", "a")
    return f"{error[0].upper() if is_word else error[0]}{error[1:].rstrip('.')}."

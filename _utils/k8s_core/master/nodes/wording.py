"""This module formats the parts that messages about nodes have in common, and reads the overrides that they offer."""

import shlex
from collections.abc import Collection, Iterable, Mapping, Sequence

from k8s_core.master.engine.step import Run
from k8s_core.model.config.sections import Override
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.runs.request import Workflow
from k8s_core.model.util import messages

MAX_NAMES = 10
FORBIDDEN = "Salt's setting `test: True` allows no change there. Remove it, or add test=False to this command."


def some(names: Iterable[str], at_most: int = MAX_NAMES) -> str:
    """Join names for a message, and shorten a long list."""
    return messages.some([*names], at_most)


def subject(names: Collection[str], singular: str, plural: str) -> str:
    """Join names, and add the verb in the form that fits their number."""
    return f"{some(names)} {singular if len(names) == 1 else plural}"


def by_reason(reasons: Mapping[str, str] | Iterable[tuple[str, str]], at_most: int = MAX_NAMES) -> list[str]:
    """Return one line for each distinct reason, which begins with the names of the nodes that have this reason."""
    groups: dict[str, list[str]] = {}
    for name, reason in reasons.items() if isinstance(reasons, Mapping) else reasons:
        groups.setdefault(reason, []).append(name)
    return [f"{some(names, at_most)}: {reason}" for reason, names in groups.items()]


def ignores(run: Run, check: Override, node: Node) -> bool:
    """Tell whether this run ignores a check, on all nodes or on this one."""
    entries = [entry.partition(":") for entry in run.config["rollout"]["ignore"]]
    return any(name == check and (not pattern or node.is_named(pattern)) for name, _, pattern in entries)


def accepts_loss(run: Run, node: Node) -> bool:
    """
    Tell whether the workloads of a node may lose more than they can spare, by the override ``workloads:NODE``.

    Without a node or a glob, that override is about the rehearsal of the control plane only.
    """
    entries = [entry.partition(":") for entry in run.config["rollout"]["ignore"]]
    return any(name == "workloads" and pattern and node.is_named(pattern) for name, _, pattern in entries)


def override(run: Run, checks: Override | Sequence[Override], names: Collection[str] = ()) -> str:
    """
    Return the advice on how to ignore checks for one run, in addition to the checks that this run ignores.

    With ``names``, the override applies only to these nodes, unless they are too many to list, which the advice then says.
    """
    suffixes = [f":{name}" for name in names] if 0 < len(names) <= MAX_NAMES else [""]
    entries = [f"{check}{suffix}" for check in ([checks] if isinstance(checks, str) else checks) for suffix in suffixes]
    advice = messages.override({"ignore": [*dict.fromkeys([*run.config["rollout"]["ignore"], *entries])]})
    if len(names) <= MAX_NAMES:
        return advice
    scope = f"The following override applies to all nodes, not only to these {len(names)}."
    return f"{scope} To limit it, write `{entries[0]}:GLOB`. {advice}"


def leave_out(run: Run, names: Collection[str]) -> str:
    """Return the advice on how to leave nodes out of one run; "" if the command cannot do that."""
    names = [name for name in names if name not in run.nodes.nodes or run.nodes[name].id not in run.request.remove]
    if run.request.workflow not in (Workflow.DEPLOY, Workflow.REBOOT) or not names:
        return ""
    argument = shlex.quote(",".join(dict.fromkeys([*run.request.skip, *names])))
    return f"To leave {'them' if len(names) > 1 else 'it'} out: skip={argument}."


def sentence(error: str) -> str:
    """Return the error of a check as a sentence. The name of a program, a setting or a pillar key keeps its case."""
    is_word = error.partition(" ")[0] in ("its", "the", "pods", "logs", "firewall", "a")
    return f"{error[0].upper() if is_word else error[0]}{error[1:].rstrip('.')}."

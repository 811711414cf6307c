"""This module decides what a component needs after a change of its generation: a reload, a restart, a start, or nothing."""

from collections.abc import Iterable
from typing import Any, Literal, NamedTuple, TypedDict

from k8s_core.model.config.types import Component

Changes = dict[str, Any]  # the ``changes`` of a Salt state


class ProcessChange(NamedTuple):
    """Says what happens to a component's process, and why. ``str`` gives the operator's text, such as ``restart (flag v)``."""

    action: Literal["start", "restart", "reload", "none"]
    reason: str = ""
    interrupted: bool = False  # an earlier run promoted a generation and did not reach its gate
    adopted: bool = False  # the process was not started by this formula
    only_renews: bool = False  # only certificates are renewed, and no other declared change is applied

    def __str__(self) -> str:
        reasons = [self.reason, "an earlier run was interrupted" if self.interrupted else "", "adopted" if self.adopted else ""]
        because = ", and ".join(filter(None, reasons))
        return f"{self.action} ({because})" if because else self.action

    @property
    def starts(self) -> bool:
        """Tell whether the plan starts a new process."""
        return self.action in ("start", "restart")


class Alteration(TypedDict):
    """Names one thing that a rollout would change."""

    kind: Literal["release", "flag", "unit", "file", "other"]
    name: str  # of a flag or a file; for any other kind, the words for it


def alterations(changes: dict[str, Any]) -> list[Alteration]:
    result = [Alteration(kind="release", name="release")] if "release" in changes else []
    result += [Alteration(kind="flag", name=name) for name in changes.get("flags", {})]
    result += [Alteration(kind="unit", name="unit")] if "unit" in changes else []
    result += [Alteration(kind="file", name=name) for name in changes.get("files", {})]
    return [*result, other("the live generation is damaged")] if "damage" in changes else result


def other(words: str) -> Alteration:
    return {"kind": "other", "name": words}


def phrase(entries: Iterable[Alteration]) -> str:
    """Return the words for alterations, such as ``flag v, unit``."""
    return ", ".join(f"{own['kind']} {own['name']}" if own["kind"] in ("flag", "file") else own["name"] for own in entries)


def for_changes(component: Component, changes: dict[str, Any]) -> ProcessChange:
    """Return the plan that applies ``changes``. A reload is enough if only files changed, and the component can reload each."""
    only_files = set(changes) <= {"generation", "files"}
    reloadable = all(component["files"].get(name, {}).get("reload") for name in changes.get("files", {}))
    return ProcessChange(
        "reload" if changes.get("files") and only_files and reloadable else "restart", phrase(alterations(changes))
    )

"""This module records which settings of a manifest or unit the pillar keeps, which it could keep, and which need a review."""

from dataclasses import dataclass, field
from typing import Any, NamedTuple

Entries = dict[tuple[str, ...], Any]  # values of the pillar by their paths


class Suggestion(NamedTuple):
    """Suggests a pillar value that would keep a former setting. Only the operator can decide whether to use it."""

    reason: str
    path: tuple[str, ...]
    value: Any


class Carried(NamedTuple):
    """Names a setting of a manifest or unit, and the pillar value that replaces it."""

    name: str
    path: tuple[str, ...]
    value: Any

    def is_in(self, entries: Entries) -> bool:
        """
        Tell whether the pillar ``entries`` contain this value.

        A value that only a minority of the controllers has is dropped.
        """
        present = entries.get(self.path)
        return all(item in present for item in self.value) if isinstance(present, list) else bool(present == self.value)


@dataclass
class Ledger:
    """Collects the decisions on one component's settings. Paths are relative to the component's section of the pillar."""

    entries: Entries = field(default_factory=dict)
    carried: list[Carried] = field(default_factory=list)
    offers: list[Suggestion] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)

    def carry(self, name: str, path: tuple[str, ...], value: Any) -> None:
        """Put a value into the pillar. A list is appended to the list that is already at that path."""
        self.entries[path] = [*self.entries.get(path, []), *value] if isinstance(value, list) else value
        self.carried.append(Carried(name, path, value))

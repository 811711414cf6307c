"""The account of a manifest or unit: what the pillar carries over, what it could, and what the operator has to look at."""

from dataclasses import dataclass, field
from typing import Any, NamedTuple

Entries = dict[tuple[str, ...], Any]  # values of the pillar by their paths


class Offer(NamedTuple):
    """A value that would keep something, and that only the operator can decide on."""

    reason: str
    path: tuple[str, ...]
    value: Any


@dataclass
class Ledger:
    """Collects the verdicts on one component. Paths are below its section of the pillar."""

    entries: Entries = field(default_factory=dict)
    carried: list[str] = field(default_factory=list)  # the names of what ``entries`` stand for
    offers: list[Offer] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)

    def carry(self, name: str, path: tuple[str, ...], value: Any) -> None:
        """Put a value into the pillar. A list is added to the one that is there."""
        self.entries[path] = [*self.entries.get(path, []), *value] if isinstance(value, list) else value
        self.carried.append(name)

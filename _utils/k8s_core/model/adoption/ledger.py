"""The account of a manifest or unit: what the pillar carries over, what it could, and what the operator has to look at."""

from dataclasses import dataclass, field
from typing import Any, NamedTuple

Entries = dict[tuple[str, ...], Any]  # values of the pillar by their paths


class Offer(NamedTuple):
    """A value that would keep something, and that only the operator can decide on."""

    reason: str
    path: tuple[str, ...]
    value: Any


class Carried(NamedTuple):
    """Something of a manifest or unit, and the value that stands for it."""

    name: str
    path: tuple[str, ...]
    value: Any

    def is_in(self, entries: Entries) -> bool:
        """Tell whether a pillar has the value. That of a minority of the controllers is dropped."""
        present = entries.get(self.path)
        return all(item in present for item in self.value) if isinstance(present, list) else bool(present == self.value)


@dataclass
class Ledger:
    """Collects the verdicts on one component. Paths are below its section of the pillar."""

    entries: Entries = field(default_factory=dict)
    carried: list[Carried] = field(default_factory=list)
    offers: list[Offer] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)

    def carry(self, name: str, path: tuple[str, ...], value: Any) -> None:
        """Put a value into the pillar. A list is added to the one that is there."""
        self.entries[path] = [*self.entries.get(path, []), *value] if isinstance(value, list) else value
        self.carried.append(Carried(name, path, value))

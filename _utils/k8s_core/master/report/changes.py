"""Renders the ``changes`` of a component's state as a readable diff. The functions are pure, and distrust their input."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from k8s_core.model.runs.record import TableRow

HIDDEN = ("process", "generation")  # not in the diff: the heading shows the first, and the second has only digests


class ComponentChange(NamedTuple):
    """Describes a change of a component that is the same on one or more machines."""

    component: str
    process: str  # what happens to its process, and why: ``restart (flag v)``
    diff: tuple[str, ...]
    machines: list[str]


def grouped(rows: Iterable[TableRow]) -> list[ComponentChange]:
    """Return the changes in a record's rows, in their order. Identical changes on several machines are merged."""
    machines: dict[tuple[str, str, tuple[str, ...]], list[str]] = {}
    for row in rows:
        process, diff = str(row.get("process") or ""), tuple(lines(row.get("changes")))
        if process or diff:
            machines.setdefault((str(row["component"]), process, diff), []).append(str(row["node"]))
    return [ComponentChange(*key, names) for key, names in machines.items()]


def lines(changes: object) -> Iterator[str]:
    """Yield diff lines that begin with ``-`` (old), ``+`` (new) or a space. The minion has already masked the secrets."""
    for key, change in changes.items() if isinstance(changes, dict) else ():
        if key in ("flags", "files", "owners") and isinstance(change, dict):
            for name, values in change.items():
                yield from _old_and_new(f"--{name}=" if key == "flags" else f"{name}: ", values)
        elif key not in HIDDEN:
            yield from _old_and_new(f"{key}: ", change)


def _old_and_new(what: str, change: object) -> list[str]:
    """Return the diff lines for one item, whose change is a pair of old and new values, a unified diff, or a single line."""
    if isinstance(change, dict) and set(change) == {"old", "new"}:
        return [
            f"{sign} {what}{value}".rstrip()
            for sign, side in (("-", change["old"]), ("+", change["new"]))
            for value in (side if isinstance(side, list) else [side])
            if value is not None
        ]
    text = str(change).splitlines()
    if len(text) < 2:
        sign = {"added": "+", "removed": "-"}.get(str(change), " ")
        return [f"{sign} {what}{change}"]
    body = [line for line in text if not line.startswith(("---", "+++"))]
    body = body[1:] if body and body[0].startswith("@@") else body
    return [f"  {what}".rstrip(), *("  …" if line.startswith("@@") else f"{line[:1]} {line[1:]}".rstrip() for line in body)]

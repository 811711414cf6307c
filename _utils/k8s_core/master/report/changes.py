"""The ``changes`` of a component's state as lines of a diff, for people. Plain functions; what they get is not trusted."""

from collections.abc import Iterable
from typing import NamedTuple

from k8s_core.model.record import TableRow

HIDDEN = ("process", "generation")  # the reason, which stands in the heading, and digests


class Change(NamedTuple):
    """What changes of a component in the same way on some nodes."""

    component: str
    process: str  # what happens to its process, and why: ``restart (flag v)``
    diff: tuple[str, ...]
    nodes: list[str]


def grouped(rows: Iterable[TableRow]) -> list[Change]:
    """Return what the rows of a record say, each change once, with all nodes that it is the same on, in the order of the rows."""
    found: dict[tuple[str, str, tuple[str, ...]], list[str]] = {}
    for row in rows:
        process, diff = str(row.get("process") or ""), tuple(lines(row.get("changes")))
        if process or diff:
            found.setdefault((str(row["component"]), process, diff), []).append(str(row["node"]))
    return [Change(*key, nodes) for key, nodes in found.items()]


def lines(changes: object) -> list[str]:
    """
    Return lines that begin with ``-`` (as it is), ``+`` (as it will be) or a space (where, or what is near).

    changes
        What ``k8s_component.running`` returned as its changes. Secrets are masked in them.
    """
    if not isinstance(changes, dict):
        return []
    found: list[str] = []
    for key, change in changes.items():
        if key == "flags" and isinstance(change, dict):
            for name, values in change.items():
                found += _old_and_new(f"--{name}=", values)
        elif key in ("files", "owners") and isinstance(change, dict):
            for name, values in change.items():
                found += _old_and_new(f"{name}: ", values)
        elif key not in HIDDEN:
            found += _old_and_new(f"{key}: ", change)
    return found


def _old_and_new(what: str, change: object) -> list[str]:
    """Return the lines of one thing: old and new, a diff of text, or a word on it."""
    if isinstance(change, dict) and set(change) == {"old", "new"}:
        return [
            f"{sign} {what}{one}".rstrip()
            for sign, side in (("-", change["old"]), ("+", change["new"]))
            for one in (side if isinstance(side, list) else [side])
            if one is not None
        ]
    text = str(change).splitlines()
    if len(text) < 2:
        sign = {"added": "+", "removed": "-"}.get(str(change), " ")
        return [f"{sign} {what}{change}"]
    body = [line for line in text if not line.startswith(("---", "+++"))]
    body = body[1:] if body[0].startswith("@@") else body
    return [f"  {what}".rstrip(), *("  …" if one.startswith("@@") else f"{one[:1]} {one[1:]}".rstrip() for one in body)]

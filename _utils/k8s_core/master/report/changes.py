"""The ``changes`` of a component's state as lines of a diff, for people. Plain functions; what they get is not trusted."""

from collections.abc import Iterable, Iterator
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
    nodes: dict[tuple[str, str, tuple[str, ...]], list[str]] = {}
    for row in rows:
        process, diff = str(row.get("process") or ""), tuple(lines(row.get("changes")))
        if process or diff:
            nodes.setdefault((str(row["component"]), process, diff), []).append(str(row["node"]))
    return [Change(*key, names) for key, names in nodes.items()]


def lines(changes: object) -> Iterator[str]:
    """Yield lines that begin with ``-`` (as it is), ``+`` (as it will be) or a space. The node has masked the secrets."""
    for key, change in changes.items() if isinstance(changes, dict) else ():
        if key in ("flags", "files", "owners") and isinstance(change, dict):
            for name, values in change.items():
                yield from _old_and_new(f"--{name}=" if key == "flags" else f"{name}: ", values)
        elif key not in HIDDEN:
            yield from _old_and_new(f"{key}: ", change)


def _old_and_new(what: str, change: object) -> list[str]:
    """Return the lines of one thing: old and new, a diff of text, or a word on it."""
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
    body = body[1:] if body[0].startswith("@@") else body
    return [f"  {what}".rstrip(), *("  …" if line.startswith("@@") else f"{line[:1]} {line[1:]}".rstrip() for line in body)]

"""The summary of a rollout's record: a table, the failures, and how it ended."""

import itertools
import time
from collections.abc import Iterable, Sized
from typing import Any, Literal

from k8s_core.master.report import record
from k8s_core.master.report.record import Data, TableRow, Told
from k8s_core.system.pki import expiry

HEADINGS = ("node", "component", "from", "to", "took", "not serving", "result")
# A component that was only made ready, or that waited, runs as before.
HARMLESS = ("prepare", "rehearse", "rehearsal", "snapshot", "turn")


def summary(data: Data) -> str:
    """Return the table, the sentences of what failed, and how it ended."""
    rows = _rows(data)
    blocks = [_table(rows, data)] if rows else []
    heard_of = {row["node"] for row in rows} | {one["node"] for one in data["failures"] if one["said"] == record.SILENT}
    beside, so_far = {one["node"] for one in data.get("others", [])}, " so far" * runs(data)
    for what, there in (("changes beside components", True), (f"unchanged{so_far}", False)):
        if nodes := [node for node in data["nodes"] if node not in heard_of and (node in beside) is there]:
            blocks.append(f"{what}: {', '.join(nodes)}")
    for heading, said in [*headed(data, "unknown"), *headed(data, "failures")]:
        blocks.append("\n".join([heading, *(f"    {line}" for line in said.splitlines())]))
    blocks += data.get("warnings", [])
    first = _first_to_end(data.get("certificates") or {})
    return "\n\n".join([*blocks, "\n".join([verdict(data), *([first] if first else []), *data.get("behind", []), *outage(data)])])


def outage(data: Data) -> list[str]:
    if not data.get("api_down"):
        return []
    then = "Run the same command again" if data["result"] == "stopped" else "Fix the cause above, and run the same command again"
    return [f"The Kubernetes API is DOWN: no API server is ready on {', '.join(data['api_down'])}. {then} to bring it back."]


def headed(data: Data, kind: Literal["unknown", "failures"]) -> list[tuple[str, str]]:
    """
    Return (heading, sentence) of what is not known yet, or of what failed.

    The name of a state says what should be, and would contradict the sentence. So the heading names what the state is about. What
    the operator is asked to confirm has not failed.
    """
    word = "FAILED on " if kind == "failures" else ""
    # A record of a former release has no part.
    about = grouped({**one, "state": one.get("part", one["state"])} for one in data.get(kind, []))
    return [
        ("To be confirmed" if said.endswith(record.CONFIRM) else f"{word}{', '.join(nodes)}: {part}", said)
        for part, said, nodes in about
    ]


def grouped(told: Iterable[Told]) -> list[tuple[str, str, list[str]]]:
    """Return (state, sentence, nodes) of what states said: each sentence once, with all nodes that say it."""
    found: dict[tuple[str, str], list[str]] = {}
    for one in told:
        found.setdefault((one["state"], one["said"]), []).append(one["node"])
    return [(state, said, sorted({*nodes})) for (state, said), nodes in found.items()]


def _rows(data: Data) -> list[TableRow]:
    """Return what changed, could have, or is at work: the rows of the table in the order of the nodes."""
    rows = [row for row in data["rows"] if row["result"] or row["step"] not in HARMLESS or _begun(row, data) is not None]
    return sorted(rows, key=lambda row: ["master", *data["nodes"]].index(row["node"]))


def _first_to_end(certificates: dict[str, Any]) -> str | None:
    """Return a sentence on the certificate that ends first, or None."""
    ends = [
        (facts["days"], f"{who} {part} {file}: {expiry.said(facts)}")
        for who, parts in certificates.items()
        for part, files in (parts.items() if isinstance(parts, dict) else ())
        for file, facts in files.items()
        if expiry.days_left(facts) is not None
    ]
    return f"The next certificate to expire: {min(ends)[1]}." if ends else None


def outcome(row: TableRow, data: Data) -> str:
    """Return how the change of a component of this record ended, or how far it is."""
    if row["result"]:
        return row["result"]
    since = _begun(row, data)
    if row["step"] in HARMLESS and since is None:
        return ""
    if not runs(data):
        return f"cut off after {row['step']}"
    return f"in {row['step']}" + ("" if since is None else f" for {max(0.0, time.time() - since):.0f} s")


def _begun(row: TableRow, data: Data) -> float | None:
    """Return when (epoch) the step began that a component is in now, or None if it is in none, or nobody knows."""
    place = (row["node"], row["component"])
    told = [one for one in data.get("progress", []) if (one["node"], one["component"]) == place]
    if not told or told[-1]["ok"] is not None or not runs(data):
        return None
    # A step may say more while it lasts; it began with the first of these.
    first = list(itertools.takewhile(lambda one: one["step"] == told[-1]["step"], reversed(told)))[-1]
    return record.epoch(data["started"]) + first["after_s"]


def _table(rows: list[TableRow], data: Data) -> str:
    """Return rows of the record as a table of plain text."""
    cells = [HEADINGS] + [
        (
            row["node"], row["component"], _running(row["from"]), _running(row["to"]), _seconds(row["seconds"]),
            _seconds(row["away_s"]), outcome(row, data),
        )
        for row in rows
    ]  # fmt: skip
    widths = [max(len(str(line[column])) for line in cells) for column in range(len(HEADINGS))]
    return "\n".join("  ".join(f"{cell!s:<{width}}" for cell, width in zip(line, widths, strict=True)).rstrip() for line in cells)


def _running(what: object) -> str:
    """Return release and (shortened) generation, as far as they are known."""
    if not isinstance(what, dict):
        return "-"
    digest, dot, number = str(what.get("generation") or "").partition(".")
    return " ".join(filter(None, [str(what.get("release") or ""), digest[:8] + dot + number])) or "-"


def _seconds(number: object) -> str:
    return f"{number:.1f} s" if isinstance(number, (int, float)) else "-"


def verdict(data: Data) -> str:
    """Return the sentence on how a rollout ended, or that it still runs."""
    rows = _rows(data)
    what = "The test run" if data["test"] else f"The {data.get('what', 'rollout')}"
    began, left = f"{what} of {data['started']}", data["not_started"]
    if data["result"] == "running":
        if not runs(data):
            return f"{began} was cut off: nothing more is known of it."
        if data.get("turn"):
            return f"{began} waits for {data['turn']} to end."
        at = f": {data['awaits']}" if data.get("awaits") else ""
        return f"{began} still runs{at}."
    if pending := _pending(data):
        return f"The {data.get('what', 'rollout')} of {data['started']} {pending}."
    rest = f" Not started: {count(left, 'step')}, the first is {left[0]!r}." if left else ""
    if data["result"] == "ok":
        unknown = [row for row in rows if row["result"] == record.UNKNOWN]
        known = [row for row in rows if row["result"] != record.UNKNOWN]
        changes = f"{count(known, 'component')} {'would change' if data['test'] else 'changed'}"
        more = f", {len(unknown)} {record.UNKNOWN}" if unknown else ""
        return f"{began} succeeded after {data['seconds']} s: {changes}{more}."
    if data["result"] == "stopped":
        return f"{began} was STOPPED after {data['seconds']} s, as requested. The same command continues from there.{rest}"
    if data["result"] == "paused":
        return f"{began} is PAUSED after {data['seconds']} s, for the reason above. The same command continues from there."
    return f"{began} FAILED after {data['seconds']} s.{rest}"


def _pending(data: Data) -> str:
    """Return what a run has not done although nothing went wrong, in words that follow its name; "" for nothing."""
    if asks(data):
        return "has not begun: nothing was changed yet"
    return data.get("pending", "") if data["result"] == "ok" else ""


def asks(data: Data) -> bool:
    """Tell whether a run only asked the operator to confirm what it would do."""
    return bool(data["failures"]) and all(one["said"].endswith(record.CONFIRM) for one in data["failures"])


def runs(data: Data) -> bool:
    """Tell whether a rollout still runs."""
    return data["result"] == "running" and any(map(_is_salt, data["pids"]))


def count(things: Sized, name: str) -> str:
    """Return how many there are of something, for instance ``2 steps``."""
    return f"{len(things)} {name}{'' if len(things) == 1 else 's'}"


def _is_salt(pid: int) -> bool:
    try:
        with open(f"/proc/{pid}/cmdline", "rb") as handle:
            return b"salt" in handle.read()
    except OSError:
        return False

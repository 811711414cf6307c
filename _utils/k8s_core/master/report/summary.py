"""Renders the summary of a run's record: a table of changes, the failures, and the result."""

import itertools
import time
from collections.abc import Iterable, Sized
from typing import Any, Literal

from k8s_core.errors import suppress
from k8s_core.master.report import terminal
from k8s_core.model.runs.record import UNKNOWN, Message, Record, TableRow, label
from k8s_core.model.util import clock, grouping, messages
from k8s_core.system.pki import expiry

HEADINGS = ("node", "component", "from", "to", "took", "downtime", "result")
# In these steps a component is only being prepared or is waiting, so it still runs as before.
HARMLESS = ("prepare", "rehearse", "rehearsal", "snapshot", "turn")
# These kinds of runs are called "command" in the summary.
UNNAMED = ("kubeconfig", "preparation", "survey", "abandonment", "listing", "status", "support archive")
# These parts of a record would make no sense after "it changed".
SUBJECTS = {"prepare": "host settings", "backup": "backups"}
# The health check warns at SOON_DAYS by default. The admin's limit is lower, as that certificate is renewed with 10 days left.
SOON_DAYS, ADMIN_SOON_DAYS = 14, 5


def summary(record: Record) -> str:
    """Return the summary of a run: the table of changes, then the failures, and last the result."""
    rows = _rows(record)
    blocks = _expiring(record.get("certificates") or {}) + ([_table(rows, record)] if rows else [])
    silent = [failure for failure in record["failures"] if failure.get("kind") == "silence"]
    listed = {row["node"] for row in rows} | {failure["node"] for failure in silent}
    unlisted = [machine for machine in record["nodes"] if machine not in listed]
    parts = grouping.by_key((message["node"], _subject(message)) for message in record.get("others", []))
    if changed := [machine for machine in unlisted if machine in parts]:
        subjects = sorted({part for machine in changed for part in parts[machine]})
        blocks.append(f"other changes: {', '.join(changed)} ({', '.join(subjects)})")
    if rows and (unchanged := [machine for machine in unlisted if machine not in parts]):
        blocks.append(f"unchanged{' so far' if is_running(record) else ''}: {', '.join(unchanged)}")
    blocks += map(section, [*headed(record, "unknown"), *headed(record, "failures")])
    ending = [verdict(record), *record.get("behind", []), *outage(record)]
    return "\n\n".join([*blocks, *record.get("warnings", []), "\n".join(ending), *filter(None, [record.get("reminder")])])


def failures(record: Record) -> str:
    """Return the failures of a run as text, or its verdict if there are none."""
    return "\n\n".join(map(section, headed(record, "failures"))) or verdict(record)


def section(entry: tuple[str, str]) -> str:
    """Render a heading with its text indented below it."""
    return "\n".join([entry[0], *(f"    {line}" for line in entry[1].splitlines())])


def outage(record: Record) -> list[str]:
    """Return a warning if the Kubernetes API was down when the run ended; otherwise []."""
    if not record.get("api_down"):
        return []
    action = (
        "Run the same command again" if record["result"] == "stopped" else "Fix the cause above, and run the same command again"
    )
    if record.get("unfinished"):
        action = "Run the next command above"
    # Repeating such a command would not start the API servers.
    is_reader = record.get("what") in ("backup", "drill", "extraction", "rehearsal")
    advice = "\n  Next: salt-run k8s_rollout.status" if is_reader else f" {action} to bring it back."
    return [f"The Kubernetes API is DOWN: no API server is ready on {', '.join(record['api_down'])}.{advice}"]


def headed(record: Record, kind: Literal["unknown", "failures"]) -> list[tuple[str, str]]:
    """
    Return a heading and a text for each group of failures or unknown results. A line from several machines appears once.

    The heading names the subject of the Salt state. The state's ID describes the desired result, and would contradict the text.
    """
    by_part: dict[str, dict[str, list[str]]] = {}
    questions = [("To be confirmed", message["said"]) for message in record.get(kind, []) if message.get("kind") == "question"]
    for message in record.get(kind, []):
        if message.get("kind") != "question":
            lines = by_part.setdefault(part_of(message), {}).setdefault(message["node"], [])
            lines += [] if message["said"] in "\n".join(lines) else message["said"].splitlines()
    sections: dict[str, list[str]] = {}
    prefix = "FAILED on " if kind == "failures" else ""
    for part, by_machine in by_part.items():
        # Lines that concern fewer machines come first, because the common lines tend to be the advice.
        for machines, line in sorted(messages.by_machines(by_machine), key=lambda group: len(group[0])):
            sections.setdefault(f"{prefix}{', '.join(sorted(machines))}: {part}", []).append(line)
    return [(heading, "\n".join(lines)) for heading, lines in sections.items()] + questions


def grouped(entries: Iterable[Message]) -> list[tuple[str, str, list[str]]]:
    """Merge identical messages, and return the state, the text and the machines of each."""
    machines = grouping.by_key(((message["state"], message["said"]), message["node"]) for message in entries)
    return [(state, text, sorted({*names})) for (state, text), names in machines.items()]


def _rows(record: Record) -> list[TableRow]:
    """Return the rows of the components that have changed, may have changed or are being changed, sorted by machine."""
    rows = [
        row
        for row in record["rows"]
        if row["result"] not in (None, "failed") or row["step"] not in HARMLESS or _begun(row, record) is not None
    ]
    positions = {machine: position for position, machine in enumerate(record["nodes"])}
    return sorted(rows, key=lambda row: positions.get(row["node"], -1))


def _expiring(certificates: dict[str, Any]) -> list[str]:
    """Return a sentence on the next certificate to expire, if that is soon."""
    ends = [
        (days, f"{file} of {part} on {machine} {'expired' if days < 0 else f'expires in {days} days,'} on {facts['until']}.")
        for machine, parts in certificates.items()
        for part, files in (parts.items() if isinstance(parts, dict) else ())
        for file, facts in files.items()
        if (days := expiry.days_left(facts)) is not None and days < (ADMIN_SOON_DAYS if part == "admin" else SOON_DAYS)
    ]
    return [f"The certificate {min(ends)[1]}"] if ends else []


def outcome(row: TableRow, record: Record) -> str:
    """Return how the change of a component of this record ended, or how far it is."""
    if row["result"]:
        return label(row["result"])
    since, step = _begun(row, record), label(row["step"])
    if row["step"] in HARMLESS and since is None:
        return ""
    if not is_running(record):
        return f"interrupted at {step}"
    return f"at {step}" + ("" if since is None else f" for {max(0.0, time.time() - since):.0f} s")


def _begun(row: TableRow, record: Record) -> float | None:
    """Return the Unix time at which a component's current step began; None if it is in no step, or the time is unknown."""
    place = (row["node"], row["component"])
    events = [event for event in record.get("progress", []) if (event["node"], event["component"]) == place]
    if not events or events[-1]["ok"] is not None or not is_running(record):
        return None
    # A step may send several events, and began with the first of them.
    first = list(itertools.takewhile(lambda event: event["step"] == events[-1]["step"], reversed(events)))[-1]
    return clock.epoch(record["started"]) + first["after_s"]


def _table(rows: list[TableRow], record: Record) -> str:
    """Return rows of the record as a table of plain text."""
    cells = [HEADINGS] + [
        (
            row["node"], row["component"], _running(row["from"]), _running(row["to"]), _seconds(row["seconds"]),
            _seconds(row["away_s"]), outcome(row, record),
        )
        for row in rows
    ]  # fmt: skip
    return terminal.table(cells)


def _running(what: object) -> str:
    """Return release and (shortened) generation, as far as they are known."""
    if not isinstance(what, dict):
        return "-"
    digest, dot, number = str(what.get("generation") or "").partition(".")
    return " ".join(filter(None, [str(what.get("release") or ""), digest[:8] + dot + number])) or "-"


def _seconds(number: object) -> str:
    return f"{number:.1f} s" if isinstance(number, (int, float)) else "-"


def noun(record: Record) -> str:
    """Return the noun by which messages refer to a run, such as "rollout" or "dry run"."""
    what = record.get("what", "rollout")
    return "dry run" if record.get("test") else "command" if what in UNNAMED else what


def verdict(record: Record) -> str:
    """Return the closing message of a run, which says how it ended or that it is still running."""
    subject, left = f"The {noun(record)}", record["not_started"]
    if record["result"] == "running":
        if not is_running(record):
            return f"{subject} was interrupted, and its result is unknown."
        if record.get("turn"):
            return f"{subject} is waiting for {record['turn']} to end."
        return f"{subject} is still running: {record['awaits']}." if record.get("awaits") else f"{subject} is still running."
    if asks(record):
        return "This command needs your confirmation: nothing was changed."
    if record["result"] == "ok" and record.get("pending"):
        return f"{subject} {record['pending']}.\n{record.get('summary', '')}".rstrip()
    if record["result"] == "ok":
        return _success(record)
    rest = f" Not started: {count(left, 'step')}." if left else ""
    if record["result"] == "stopped":
        return f"{subject} was STOPPED after {record['seconds']} s, as requested. Run the same command to resume.{rest}"
    if record["result"] == "paused":
        return f"{subject} is PAUSED after {record['seconds']} s, for the reason above. Run the same command to resume."
    return f"{subject} FAILED after {record['seconds']} s.{rest}"


def _success(record: Record) -> str:
    """Return the verdict of a successful run. A command that changed no component ends with only its own summary."""
    rows, answer, what = _rows(record), record.get("summary", ""), record.get("what")
    unknown = [row for row in rows if row["result"] == UNKNOWN]
    changed = [row for row in rows if row["result"] != UNKNOWN]
    if what in ("rollout", "renewal") and not rows and not record.get("others") and not record.get("unknown"):
        return f"{answer or '0 components changed.'} Nothing to do."
    if answer and not rows and what not in ("rollout", "renewal"):
        return answer
    if what == "survey" and not rows:
        return f"{count(record['nodes'], 'controller')} can take part in a rollout."
    if what == "preparation" and not rows:
        return " ".join(message["said"] for message in record["others"]) or "The certificates are up to date."
    result = changes(record, changed, "would change" if record["test"] else "changed")
    if what == "defragmentation":
        verb = "would be defragmented" if record["test"] else "defragmented"
        result = f"{count(changed, 'member')} {verb}" if changed else "no member needs it"
    result += f", {len(unknown)} {UNKNOWN}" if unknown else ""
    return f"The {noun(record)} succeeded after {record['seconds']} s: {result}.\n{answer}".rstrip()


def changes(record: Record, rows: Sized, verb: str) -> str:
    """Return how many components a run changes. If it changes none, return what else it changes."""
    subjects = grouping.by_key((_subject(message), message["node"]) for message in record.get("others", []))
    if len(rows) or not subjects:
        return f"{count(rows, 'component')} {verb}"
    places = {part: [name for name in dict.fromkeys(machines) if name != "master"] for part, machines in subjects.items()}
    listing = "; ".join(f"{part} on {messages.some(machines, 5)}" if machines else part for part, machines in places.items())
    return f"it {verb} {listing}"


def _subject(message: Message) -> str:
    """Return the noun for what a state or step has changed."""
    return SUBJECTS.get(part := part_of(message), part)


def part_of(message: Message) -> str:
    return message.get("part", message["state"])  # a record of release 0.1.0 has no part


def asks(record: Record) -> bool:
    """Tell whether a run only asked the operator to confirm what it would do."""
    return bool(record["failures"]) and all(failure.get("kind") == "question" for failure in record["failures"])


def is_running(record: Record) -> bool:
    """Tell whether a record's run has not ended and its process still exists."""
    return record["result"] == "running" and any(map(_is_salt, record["pids"]))


def count(things: Sized, name: str) -> str:
    """Return how many there are of something, for instance ``2 steps``."""
    return f"{len(things)} {name}{'' if len(things) == 1 else 's'}"


def _is_salt(pid: int) -> bool:
    with suppress(OSError), open(f"/proc/{pid}/cmdline", "rb") as handle:
        return b"salt" in handle.read()
    return False

"""Renders the entries of the history for a terminal."""

from collections.abc import Iterator

from k8s_core.master.report import summary
from k8s_core.model.runs.record import Change, HistoryEntry, label
from k8s_core.model.util import messages

MAX_NAMES, MAX_DETAILS, LABEL_CHARS = 8, 6, 23
EXPECTED = ("new serving", "passed")  # the results of a change that need no mention
# These come with any new machine or release, in dozens of states. They share one line.
ROUTINE = ("binaries", "prepare", "links", "runtime", "backups", "preflight", "rehearsal")


def paragraph(entry: HistoryEntry) -> str:
    """Return when a run began, who started it and how it ended, and below that its command and what it has changed."""
    result = entry["result"] if entry["result"] in ("ok", "running") else entry["result"].upper()
    heading = _line(f"{entry['started']} {entry['what']}{_caller(entry)}: {result}")
    return "\n".join([heading, *(f"  {_line(name):<{LABEL_CHARS}}  {_line(value)}".rstrip() for name, value in _rows(entry))])


def _caller(entry: HistoryEntry) -> str:
    user, via = entry["user"], entry["via"]
    if via == "api":
        return f" by {user} through Salt's API" if user else " through Salt's API"
    return f" by {user}" if user else f" by the {via}" if via else ""


def _rows(entry: HistoryEntry) -> Iterator[tuple[str, str]]:
    """Yield the label and the text of each line. A label is empty if its line continues the one above."""
    if entry["command"]:
        yield "command", entry["command"]
    if entry["plan"]:
        yield "plan", f"{entry['plan']} (approved)" if entry["approved"] else entry["plan"]
    if entry["edits"]:
        yield "edits", messages.some(entry["edits"], MAX_NAMES)
    routine = [change for change in entry["changes"] if change["subject"] in ROUTINE and change["result"] is None]
    for change in entry["changes"]:
        if change not in routine:
            for number, line in enumerate(_lines(change)):
                yield "" if number else change["subject"], line
    if routine:
        subjects = ", ".join(summary.SUBJECTS.get(change["subject"], change["subject"]) for change in routine)
        machines = dict.fromkeys(machine for change in routine for machine in change["machines"])
        yield "setup", f"{subjects} [{messages.some(machines, MAX_NAMES)}]" if machines else subjects
    yield "record", entry["record"]


def _lines(change: Change) -> list[str]:
    details, machines = change["details"], f" [{messages.some(change['machines'], MAX_NAMES)}]" if change["machines"] else ""
    if change["result"] is not None:
        result = [] if change["result"] in EXPECTED else [label(change["result"])]
        return [f"{', '.join([*details, *result])}{machines}"]
    if len(details) == 1 or all(" " not in detail for detail in details):
        return [f"{messages.some(details, MAX_NAMES)}{machines}"]
    more = [f"and {len(details) - MAX_DETAILS} more"] if len(details) > MAX_DETAILS else []
    return [f"{details[0]}{machines}", *details[1:MAX_DETAILS], *more]


def _line(value: str) -> str:
    """Collapse a text into one line, so that a name or an argument cannot pass for another entry."""
    return " ".join(value.split())

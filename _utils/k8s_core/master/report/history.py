"""Decides whether a run has changed something, and turns its record into an entry of the history. It reads every release's."""

from collections.abc import Iterator

from k8s_core.master.report import summary
from k8s_core.master.report.record import word
from k8s_core.model.runs.record import Change, HistoryEntry, Message, Record, TableRow
from k8s_core.model.util import grouping

TRIALS = ("plan", "rehearsal", "drill", "extraction", "survey")  # kinds of runs that change nothing, even without ``test``
# What a run does before it can be refused. No running component is affected by it, nor by a certificate until it is installed.
PREPARATIONS = ("binaries", "prepare", "preflight", "rehearsal", "certificates", "backup")
KEY_CHANGES = ("rotation", "eviction")  # kinds of runs whose changes of certificates are no mere preparation


def has_changed(record: Record) -> bool:
    """Tell whether a run has changed something, or was killed while it did. A refused run and a preview have only prepared."""
    what = record["what"]
    if record["test"] or what in TRIALS:
        return False
    if _rows(record) or record.get("waves") or record.get("edits") or (what == "backup" and record.get("backup")):
        return True
    parts = {summary.part_of(message) for message in _messages(record)}
    if what in KEY_CHANGES and "certificates" in parts and not summary.asks(record):
        return True
    is_complete = record["result"] in ("ok", "paused") and what != "restore"  # the preview of a restore succeeds, too
    return bool(parts if is_complete else parts.difference(PREPARATIONS))


def entry(name: str, record: Record, is_running: bool) -> HistoryEntry:
    """Return the entry for the record with this name. What the record's release did not store is None or empty."""
    origin, issuer = record.get("origin"), record["kubeconfig"]["issued_by"] if "kubeconfig" in record else None
    return {
        "record": name,
        "jid": record["jid"],
        "started": record["started"],
        "seconds": None if record["result"] == "running" else record["seconds"],
        "what": record["what"],
        "user": origin["user"] if origin else issuer,
        "via": origin["via"] if origin else None,
        "command": origin["command"] if origin else None,
        "plan": record.get("plan"),
        "approved": record.get("approved", False),
        "edits": [*record.get("edits", ())],
        "changes": [*_components(record), *_members(record), *_waves(record), *_others(record)],
        "result": "interrupted" if record["result"] == "running" and not is_running else record["result"],
    }


def _rows(record: Record) -> list[TableRow]:
    """Return the rows of the components that were touched, and not only rehearsed."""
    return [row for row in record["rows"] if row["result"] not in (None, "failed") or row["step"] not in summary.HARMLESS]


def _messages(record: Record) -> list[Message]:
    """Return what has changed beside components, with the step that the run has not ended."""
    unended = record.get("changing")
    return [*record.get("others", ()), *([unended] if unended else ())]


def _components(record: Record) -> Iterator[Change]:
    """Yield a change for each component, with all machines on which it had the same reason and result."""
    machines = grouping.by_key(
        ((row["component"], _reason(row), row["result"] or "unfinished"), row["node"]) for row in _rows(record)
    )
    for (component, reason, result), names in machines.items():
        yield {"subject": component, "machines": [*dict.fromkeys(names)], "details": [*reason], "result": result}


def _reason(row: TableRow) -> tuple[str, ...]:
    """Return what happened to a component's process and why, and its release if that is new."""
    old, new = ((row.get(side) or {}).get("release") for side in ("from", "to"))
    release = "" if not new or old == new else f"release {old} to {new}" if old else f"release {new}"
    return tuple(word(text) for text in (row.get("process"), release) if text)


def _members(record: Record) -> Iterator[Change]:
    """Yield the etcd members that were added. A state reports those that were removed."""
    events = [event for event in record.get("progress", ()) if event["step"] == "join"]
    for text, machines in grouping.by_key((word(event["said"]), event["node"]) for event in events).items():
        yield {"subject": "members", "machines": [*dict.fromkeys(machines)], "details": [text], "result": None}


def _waves(record: Record) -> Iterator[Change]:
    pairs = (((wave["action"], wave["result"]), node) for wave in record.get("waves", ()) for node in wave["nodes"])
    for (action, result), nodes in grouping.by_key(pairs).items():
        yield {"subject": "nodes", "machines": [*dict.fromkeys(nodes)], "details": [action], "result": result}


def _others(record: Record) -> Iterator[Change]:
    messages = record.get("others", ())
    for part, own in grouping.by_key((summary.part_of(message), message) for message in messages).items():
        machines = dict.fromkeys(message["node"] for message in own if message["node"] != "master")
        details = dict.fromkeys(text for message in own for text in _details(message))
        yield {"subject": part, "machines": [*machines], "details": [*details], "result": None}
    if record.get("backup") and all(summary.part_of(message) != "backup" for message in messages):  # as after a failed upload
        yield {"subject": "backup", "machines": [], "details": [record["backup"]], "result": None}
    if step := record.get("changing"):
        yield {"subject": step["part"], "machines": [], "details": [step["state"]], "result": "unfinished"}


def _details(message: Message) -> list[str]:
    """Return the names of what a state or step has changed, or else its own words."""
    if message.get("names"):
        return message["names"]
    said = message["said"].partition("\n")[0]
    if message["node"] == "master":  # a step's message may say only "It works as before."
        return [word(f"{message['state']}: {said}" if said else message["state"])]
    return [word(said or message["state"])]

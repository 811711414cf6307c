"""Builds the record of a run from step results and progress events. It does no I/O, and distrusts data from minions."""

import os
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, cast

from k8s_core.errors import suppress
from k8s_core.model.checks import impact
from k8s_core.model.config.schema import ORDER
from k8s_core.model.runs import result as responses
from k8s_core.model.runs.record import FACTS, RETCODES, UNKNOWN, Message, Record, Status, TableRow, label
from k8s_core.model.runs.result import Outcome, Result, Tag
from k8s_core.model.util import clock

SUCCESSES = ("new serving", "defragmented")  # results of a row
WITHOUT_ROW = ("room", "migrate")  # steps that are about the data, and change no component
NO_RESPONSE = "The minion did not respond. Start salt-minion there if it is not running. The next rollout resumes from here."
NO_REASON = "No reason was reported. Check Salt's log on that machine."
TRACEBACK = "Traceback (most recent call last):"
STATUSES: dict[Outcome, Status] = {Outcome.OK: "ok", Outcome.STOPPED: "stopped", Outcome.PAUSED: "paused"}
MAX_ROWS, MAX_NAMES, MAX_FACT_CHARS = 1000, 500, 300
MAX_EVENTS, MAX_EVENT_CHARS = 5000, 1000  # a rotation of all CAs has 800 events
# By step: the text to show for an event that has none, and the prefix for an event's own text.
ACTIVITIES = {"turn": "acquiring the restart lock", "gate": "waiting until it is ready", "remember": "keeping this generation"}
PREFIXES = {
    "rehearse": "generation ",
    "promote": "switching to generation ",
    "gate": "not ready yet: ",
    "settle": "waiting for load balancers, ",
}


class Recorder:
    """Accumulates the record of one run in ``record``."""

    def __init__(self, jid: str, what: str, test: bool, now: float) -> None:
        self.record: Record = {
            "jid": jid, "what": what, "pids": [os.getpid()], "test": test, "started": clock.timestamp(now), "seconds": 0.0,
            "result": "running", "retcode": 1, "rows": [], "steps": [], "failures": [], "not_started": [], "nodes": [],
            "unknown": [], "others": [], "progress": [], "warnings": [],
        }  # fmt: skip
        self._machines: set[str] = set()
        self._switched: set[tuple[str, str]] = set()  # components that one step stopped, and another one starts

    def add_machines(self, machines: Iterable[str]) -> None:
        new = [machine for machine in dict.fromkeys(machines) if machine not in self._machines]
        self._machines.update(new)
        self.record["nodes"] += new

    def progress(self, machine: str, event: Mapping[str, Any], now: float) -> bool:
        """Add a minion's progress event to the record. Return False, and add nothing, if it is not about a component."""
        component, step = event.get("component"), word(event.get("step"))
        if not isinstance(component, str) or not set(component.split(", ")) <= {*ORDER}:
            return False
        if step not in WITHOUT_ROW:
            row = self._row(machine, component, next_change="result" not in event)
            row |= {key: _fact(key, event[key]) for key in FACTS if event.get(key) is not None}
            if "result" in event and (machine, component) in self._switched:  # the event covers only a part of the outage
                self._switched.discard((machine, component))
                row["away_s"] = None
        if len(self.record["progress"]) < MAX_EVENTS:
            self.record["progress"].append({
                "after_s": self._after(now), "node": machine, "component": component, "step": step,
                "said": str(event.get("said") or "")[:MAX_EVENT_CHARS],
                "ok": event["result"] in SUCCESSES if "result" in event else True if "seconds" in event else None,
            })  # fmt: skip
        return True

    def step(self, title: str, part: str, result: Result, began: float, now: float) -> None:
        """Add the result of a finished step to the record."""
        record, machines = self.record, result.affected_minions
        record["steps"].append({
            "name": title, "seconds": round(now - began, 1), "result": result.salt_result, "nodes": sorted(machines),
            "after_s": self._after(began),
        })  # fmt: skip
        self.add_machines([*result.responses, *(row["node"] for row in result.rows)])
        record["rows"] += [{**dict.fromkeys(FACTS), "changes": {}, **row} for row in result.rows]
        message: Message = {"node": "master", "state": title, "part": part or record["what"], "said": result.message.strip()}
        for machine, response in result.responses.items():
            self._response({**message, "node": machine}, response, machine in machines)
        if result.outcome is Outcome.UNCONFIRMED:
            record["failures"].append({**message, "kind": "question"})
        elif result.outcome is Outcome.FAILED and not result.responses:
            record["failures"].append({**message, "node": result.concerns, "said": message["said"] or NO_REASON})
        elif result.outcome is Outcome.UNKNOWN:
            self._row("master", "all")["result"] = UNKNOWN
            _add(record["unknown"], message)
        elif result.changes:
            _add(record["others"], {**message, "names": _some(result.names)} if result.names else message)
        for warning in [result.message] if result.outcome is Outcome.PAUSED else result.warnings:
            _add(record["warnings"], warning.strip())
        record.update(cast(Record, result.fields))
        if result.summary:
            record["summary"] = result.summary
        if result.pending and record.get("what") == "rollout":
            record.pop("summary", None)  # that the controllers are healthy, which would pass for the verdict on the cluster
        if result.pending:
            record["pending"] = result.pending
        if result.unrenewed:
            record["unrenewed"] = sorted({*record.get("unrenewed", ()), *result.unrenewed})

    def end(self, outcome: Outcome, now: float) -> None:
        status = "failed" if self.record["failures"] else STATUSES.get(outcome, "failed")
        self.record.update({"result": status, "retcode": RETCODES[status], "seconds": self._after(now), "awaits": ""})

    def _response(self, step: Message, response: object, affected: bool) -> None:
        """Add a minion's response to a state run to the record."""
        machine, failures = step["node"], self.record["failures"]
        if response is None:
            failures.append({**step, "said": NO_RESPONSE, "kind": "silence"})
        elif not responses.states(response) and responses.failed(response):  # errors of rendering, or of Salt itself
            text = "\n".join(map(str, response)) if isinstance(response, list) else str(response)
            failures.append({**step, "said": _without_traceback(text)})
        for key, state in sorted(responses.states(response).items(), key=lambda item: as_number(item[1].get("__run_num__"))):
            tag = Tag.parse(key)
            is_component = tag.module == "k8s_component" and tag.name in ORDER
            part = tag.name if is_component else part_of(state.get("__sls__")) or word(tag.id)
            comment = str(state.get("comment") or "").strip()
            message: Message = {"node": machine, "state": word(tag.id), "part": part, "said": comment}
            if state.get("result") is False and state.get("__state_ran__") is False:  # a requisite failed
                continue
            for warning in state.get("warnings") or () if tag.module == "k8s_rehearsal" else ():
                _add(self.record["warnings"], str(warning))
            if state.get("edited") or state.get("stays"):
                _add(self.record["warnings"], f"{machine}: {comment}")
            if "workloads" in state:
                with suppress(KeyError, TypeError):
                    self.record["workloads"] = impact.merge(self.record.get("workloads", state["workloads"]), state["workloads"])
            if is_component and affected:
                self._component(machine, tag, state)
            if state.get("result") is False:
                failures.append({**message, "said": _without_traceback(comment)})
            elif state.get("changes") and not is_component:
                # The dry-run comments of Salt's own states are too long to show.
                is_salts = state.get("result") is None and not tag.module.startswith("k8s_")
                _add(self.record["others"], {**message, "said": f"{word(tag.name)} would change."} if is_salts else message)
            elif state.get("result") is None and not state.get("changes") and (is_component or state.get("unknown")):
                _add(self.record["unknown"], message)
                if is_component:
                    self._row(machine, tag.name)["result"] = UNKNOWN

    def _component(self, machine: str, tag: Tag, state: Mapping[str, Any]) -> None:
        """Complete a component's row with the facts from its state result that its progress events lacked."""
        changes = state["changes"] if isinstance(state.get("changes"), dict) else {}
        if tag.function == "switched":
            self._switched |= {(machine, tag.name)} if changes else set()
        elif changes or any((row["node"], row["component"]) == (machine, tag.name) for row in self.record["rows"]):
            row = self._row(machine, tag.name)
            row["changes"] = row["changes"] or changes
            if not row["result"]:
                row["process"] = row["process"] or changes.get("process") and word(changes["process"])
                action = row["process"] or "change"
                done, would = ("removed", "be removed") if tag.function == "removed" else ("new serving", action)
                row["result"] = {True: done, None: f"would {would}"}.get(state.get("result"), "failed")

    def _row(self, machine: str, component: str, next_change: bool = False) -> TableRow:
        """
        Return a component's last row, creating one if needed.

        With ``next_change``, start a new row if the last has a result.
        """
        rows = self.record["rows"]
        last = next((row for row in reversed(rows) if (row["node"], row["component"]) == (machine, component)), None)
        if last and not (next_change and last["result"]):
            return last
        row: TableRow = {"node": machine, "component": component, **dict.fromkeys(FACTS), "changes": {}}
        if len(rows) < MAX_ROWS:
            rows.append(row)
        return row

    def _after(self, now: float) -> float:
        return round(max(0.0, now - clock.epoch(self.record["started"])), 1)


def describe(step: str, text: str) -> tuple[str, str]:
    """Return the step name and the text to display for a progress event."""
    action, _, reason = text.partition(" ")
    if step == "take_up" and action in ("start", "reload", "restart"):  # a reload must not look like a restart
        return action, reason.removeprefix("(").removesuffix(")")
    return label(step), PREFIXES.get(step, "") + text if text else ACTIVITIES.get(step, "")


def part_of(sls: object) -> str:
    """Return the subject of an SLS, for use in a heading; "" if there is no SLS."""
    name = str(sls or "").rpartition(".")[2]
    return "control plane" if name == "kubernetes_controller" else word(name.replace("_", " "))


def word(text: object) -> str:
    """Collapse a value that a minion reported into one line of limited length."""
    return " ".join(str(text).split())[:MAX_FACT_CHARS]


def as_number(value: object) -> float:
    """Return a number that a minion reported; 0 for any other value."""
    return value if isinstance(value, (int, float)) else 0


def _add(items: list[Any], item: object) -> None:
    if item not in items:
        items.append(item)


def _some(names: Sequence[str]) -> list[str]:
    more = [f"and {len(names) - MAX_NAMES} more"] if len(names) > MAX_NAMES else []
    return [*map(word, names[:MAX_NAMES]), *more]


def _fact(key: str, value: object) -> object:
    if key in ("from", "to"):
        names = ("release", "generation")
        return {name: word(value[name]) for name in names if value.get(name)} if isinstance(value, dict) else None
    if key in ("seconds", "away_s"):
        return value if isinstance(value, (int, float)) else None
    return word(value)


def _without_traceback(text: str) -> str:
    """Keep what precedes a traceback, and the exception at its end. The minion's log has the rest."""
    before, marker, frames = text.partition(TRACEBACK)
    exception = [line for line in frames.splitlines() if line.strip() and not line.startswith(" ")][-1:]
    return (f"{before.strip()} {' '.join(exception)} (traceback in the minion's log)" if marker else text).strip() or NO_REASON

"""Reports the progress of a run to the terminal, the log and the record."""

import concurrent.futures
import contextlib
import os
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, cast

from k8s_core.errors import suppress
from k8s_core.master.engine.step import Report, Run, Step
from k8s_core.master.pki import shares
from k8s_core.master.report import store, summary, terminal
from k8s_core.master.report.record import Recorder, describe, word
from k8s_core.model.config.node_schema import is_runtime_file
from k8s_core.model.runs.record import Record, label
from k8s_core.model.runs.request import Request
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.system import files
from k8s_core.system.pki import expiry, tree

Printer = Callable[[str], None]
QUIET_S = 15  # after this long without output, a line says what the run is waiting for
MAX_LINE_CHARS = 2000
# Each save rewrites the whole record. A record with this many steps or events is therefore saved less often, so that each line of
# the log causes about BYTES_PER_LINE of writing.
MANY_STEPS, MANY_EVENTS, BYTES_PER_LINE = 200, 1000, 4096
# After STALE_S, the next line saves the record in any case, so that `last` shows where a long run waits. A record that would
# then cause more than BYTES_PER_S of writing waits longer.
STALE_S, BYTES_PER_S = 60, 4096
STOPPING = "the current step finishes, and no other step starts"


class Observer:
    """Receives the progress of the loop, and ignores it. ``Reporter`` prints and records it."""

    def planning(self, title: str) -> None: ...
    def started(self, step: Step) -> None: ...
    def ended(self, step: Step, result: Result) -> None: ...
    def skipped(self, titles: Iterable[str]) -> None: ...
    def advise(self, warnings: Sequence[str]) -> None: ...


class Reporter(Observer):
    """
    Prints the progress of a run, and writes its log and record.

    ``show`` prints an ordinary line, and ``alert`` a line that explains a wait. Steps with nothing to do go only to the log.
    """

    def __init__(self, jid: str, what: str, request: Request, show: Printer, alert: Printer) -> None:
        self._recorder, self._show, self._alert = Recorder(jid, what, request.test, time.time()), show, alert
        self._printer = concurrent.futures.ThreadPoolExecutor(max_workers=1)  # a terminal that hangs holds up no step
        cluster = f" of {request.cluster}" if request.cluster else ""
        self._heading = f"{what} {jid}{cluster}, all times UTC. Ctrl-C stops it after the current step."
        self._path: str | None = None  # of record and log, without the suffix
        self._step, self._began, self._spoke = Step(""), 0.0, time.monotonic()
        self._doing: dict[str, str] = {}  # by minion: the component and step that it last reported
        self._waited = self._stopping = False
        self._size, self._saved_at, self._lines = 0, time.monotonic(), 0  # of the last save, and the lines since
        self.results: list[tuple[Step, Result, float]] = []  # with the seconds that each took
        self.location = ""  # for the operator: where the record is, or why there is none

    @property
    def record(self) -> Record:
        return self._recorder.record

    @property
    def description(self) -> str:
        return f"the {summary.noun(self.record)} started at {self.record['started']}"

    @contextlib.contextmanager
    def recording(self, directory: str | None) -> Iterator[None]:
        """Write the record and the log to ``directory``, unless it is None. On exit, wait until all lines are printed."""
        self.record["turn"] = "" if self.record["test"] else "another run"
        if directory is None:
            with self._printer:
                yield
            return
        try:
            self._path = store.create(directory, self.record["started"])
            self.location = f"Record: {self._path}.json (and .log)"
        except OSError as exc:
            self._cannot_record(directory, exc)
        with self._printer:
            self._write(self._heading)
            yield
        with suppress(OSError):
            store.prune(directory)

    def waits_for_lock(self, holder: str) -> None:
        if not self._waited or holder != self.record["turn"]:
            self._waited, self.record["turn"] = True, holder
            self._warn(f"waiting for {holder} to end. Ctrl-C cancels.")

    def has_lock(self) -> bool:
        """Record that the run may begin, and return whether it had to wait for the run lock."""
        self.record["turn"] = ""
        self._save()
        return self._waited

    def refused(self, step: Report) -> None:
        """End a run that could not begin."""
        self.started(step)
        self.ended(step, step.result)
        self._recorder.end(Outcome.FAILED, time.time())
        self._save()

    def planning(self, title: str) -> None:
        """Report the waits between two steps under the title of their phase."""
        self._step, self._began, self._doing = Step(title), time.time(), {}

    def started(self, step: Step) -> None:
        self._step, self._began, self._doing = step, time.time(), {}
        self.record["awaits"] = f"{step.title} (since {terminal.time_of_day(self._began)})"
        if step.changes_machines and not self.record["test"]:  # all that the history learns of the step if the run is killed
            part = step.subject or self.record["what"]
            self.record["changing"] = {"node": "master", "state": step.title, "part": part, "said": ""}
        minions = step.minions
        self._recorder.add_machines(minions)
        if step.listed:
            self._line(
                f"{step.title}: starts" + (f" on {', '.join(minions)}" if len(minions) > 1 else ""), shown=step.changes_machines
            )

    def ended(self, step: Step, result: Result) -> None:
        self.record.pop("changing", None)
        if not step.listed and result.passed:
            self.record.update(cast(Record, result.fields))
            return
        now, part = time.time(), step.subject
        self._recorder.step(step.title, part, result, self._began, now)
        self.results.append((step, result, now - self._began))
        is_note = isinstance(step, Report) and step.prominent
        text, took = _ending(result), "" if is_note else f" ({now - self._began:.1f} s)"
        shown = step.changes_machines or bool(result.changes) or is_note
        detail = result.message if result.passed and text not in (result.message, result.message.partition("\n")[0]) else ""
        self._line(f"{step.title}: {text}{took}", shown=shown, detail=detail)

    def skipped(self, titles: Iterable[str]) -> None:
        self.record["not_started"] = [*dict.fromkeys(titles)]

    def advise(self, warnings: Sequence[str]) -> None:
        """Add advice on unfinished operations to the record's warnings, unless a failure already contains it."""
        if warnings:
            self.record["unfinished"] = True
        self.record["warnings"] += [
            text for text in warnings if all(text not in failure["said"] for failure in self.record["failures"])
        ]

    def progress(self, minion: str, event: Mapping[str, Any]) -> None:
        """Record and print a minion's progress event."""
        self._recorder.add_machines([minion])
        if self._recorder.progress(minion, event, time.time()):
            step, text = word(event.get("step")), " ".join(str(event.get("said") or "").split())[:MAX_LINE_CHARS]
            (name, text), component, detail = describe(step, text), event["component"], ""
            if step in ("go_back", "failed") or event.get("result") == "failed":  # the summary has the reason
                text, detail = label(word(event.get("result") or "returning to the last good generation")), text
            self._doing[minion] = "" if "result" in event or "seconds" in event else f" ({component}: {name})"
            self._line(f"{component:<23}  {name:<9}  {text}".rstrip(), minion, detail=detail)

    def note(self, text: str) -> None:
        self._line(text)

    def waiting(self, minions: Sequence[str], activity: str, stopping: bool, outage: bool = False) -> None:
        """Acknowledge a request to stop, or print what the run is waiting for if it has been quiet for a while."""
        if stopping and not self._stopping:
            self._stopping = True
            self._warn(f"stopping: {'the API servers are started first' if outage else STOPPING}")
        elif minions and time.monotonic() - self._spoke > QUIET_S:
            doing, title = [self._doing.get(minion, "") for minion in minions], self._step.title
            awaited = ", ".join(map("".join, zip(minions, doing, strict=True)))
            awaited += "" if any(doing) else f" to {activity or self._step.activity}"
            self.record["awaits"] = f"{title} (since {terminal.time_of_day(self._began)}); waiting for {awaited}"
            self._line(f"{title}: after {time.time() - self._began:.0f} s, waiting for {awaited}")

    def finish(self, outcome: Outcome, run: Run) -> None:
        """Complete the record with the outcome, certificate expiry dates and any API outage, and save it."""
        record = self.record
        surveyed = run.cluster.controllers or run.cluster.unsynced or run.cluster.errors
        record["nodes"] = [*dict.fromkeys([*(run.config["controllers"] if surveyed else ()), *record["nodes"]])]
        record["certificates"] = {minion: expiry.judged(health["certificates"]) for minion, health in run.health.items()}
        with suppress(OSError, ValueError):
            record["certificates"]["master"] = master_certificates(run.config["pki"]["directory"])
        self._recorder.end(outcome, time.time())
        if record["result"] in ("failed", "stopped") and outcome is not Outcome.UNCONFIRMED and not run.test:
            serving = {minion: run.health[minion]["serving"] for minion in record["nodes"] if minion in run.health}
            record["api_down"] = [] if True in serving.values() else [minion for minion in serving if serving[minion] is False]
        self._save()

    def append_to_log(self, text: str) -> None:
        if self._path:
            with suppress(OSError), open(f"{self._path}.log", "a", encoding="utf-8", opener=files.private) as file:
                file.write(f"{terminal.printable(text)}\n")

    def _warn(self, text: str) -> None:
        self._printer.submit(self._alert, terminal.line("master", text))
        self._line(text, shown=False)

    def _line(self, text: str, source: str = "master", shown: bool = True, detail: str = "") -> None:
        self._write(terminal.line(source, text), shown, " ".join(detail.splitlines()))

    def _write(self, text: str, shown: bool = True, detail: str = "") -> None:
        """Log a line, print it if ``shown``, and save the record if that is due. ``detail`` goes only to the log."""
        if shown:
            self._spoke = time.monotonic()
            self._printer.submit(self._show, text)
        self.append_to_log(f"{text}: {detail}" if detail else text)
        self._lines += 1
        is_short = len(self.record["steps"]) < MANY_STEPS and len(self.record["progress"]) < MANY_EVENTS
        is_stale = time.monotonic() - self._saved_at >= max(STALE_S, self._size / BYTES_PER_S)
        if is_short or is_stale or self._lines * BYTES_PER_LINE >= self._size:
            self._save()

    def _save(self) -> None:
        try:
            if self._path:
                self._size, self._saved_at, self._lines = store.save(self._path, self.record), time.monotonic(), 0
        except OSError as exc:
            self._cannot_record(os.path.dirname(str(self._path)), exc)

    def _cannot_record(self, directory: str, error: OSError) -> None:
        """Stop recording, and remember why. The run continues, because a full disk on the master must not prevent a repair."""
        self._path = None
        self.location = f"This run has no record in kubernetes_controller:rollout:record_dir. {files.explain(error, directory)}"


def _ending(result: Result) -> str:
    """
    Return the text for the line that ends a step.

    Failures, questions, warnings and summaries get only a word here, because they are printed in full at the end of the run.
    """
    if not result.passed:
        return result.outcome.name.lower()
    if result.responses:
        return "would change" if result.outcome is Outcome.PLANNED else "changed" if result.affected_minions else "ok"
    if result.summary or result.message in result.warnings:
        return "would change" if result.outcome is Outcome.PLANNED else "done"
    return result.message.partition("\n")[0] if result.outcome is Outcome.PLANNED else result.message


def master_certificates(root: str) -> dict[str, Any]:
    """Return when the CAs, the admin's certificates and the nodes' certificates expire, by directory below ``root``."""
    node_directories = [os.path.relpath(path, root) for path in tree.host_files(root, shares.KEY)]
    parts = {part: expiry.ends(f"{root}/{part}") for part in ("authorities", "admin", *node_directories)}
    for directory in node_directories:  # no renewal replaces the CA of a registry
        parts[directory] = {name: end for name, end in parts[directory].items() if not is_runtime_file(name)}
    parts["admin"].pop("emergency", None)  # meant to expire, so it would hide the next one that matters
    return {part: certificates for part, certificates in parts.items() if certificates}

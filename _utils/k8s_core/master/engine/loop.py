"""Executes all workflows in one loop, which handles the run lock, cancellation, progress and the record."""

import collections
import contextlib
import os
import signal
import threading
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import salt.utils.msgpack
from salt.exceptions import CommandExecutionError, SaltException

from k8s_core.errors import FormulaError, origin, suppress
from k8s_core.master.engine import basis, health, operations
from k8s_core.master.engine.reporter import Observer, Reporter
from k8s_core.master.engine.step import Phase, Phases, Run, Step, When, refusal, warning
from k8s_core.master.minions import sealing
from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.minions.transport import Transport
from k8s_core.master.state import restoring
from k8s_core.master.state.lock import run_lock
from k8s_core.model.config import pillar_copy
from k8s_core.model.runs import needs
from k8s_core.model.runs.request import READ_ONLY, Request, Workflow
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.model.util import messages
from k8s_core.system import files

VALID_PILLAR, PLANNING = "Validate the pillar", "Plan the next step"
Queue = collections.deque[Phase | When | Step]


def run(workflow: Phases, request: Request, declaration: Declaration, reporter: Reporter) -> None:
    """Run a workflow, and leave its result in ``reporter``."""
    try:
        if needs.uses_pillar(request) or not (request.workflow is Workflow.RENEW or declaration.deployed(request.cluster)):
            declaration.declared(request.cluster)
        directory = declaration.record_dir(request.cluster)
    except FormulaError as exc:  # the cluster is unknown, so there is no directory for the record
        reporter.refused(refusal(VALID_PILLAR, str(exc)))
        return
    with (
        reporter.recording(None if request.workflow in READ_ONLY else directory),
        stop_signals() as stop,
        contextlib.ExitStack() as stack,
    ):

        def stop_requested() -> bool:
            return stop.is_set() or _is_soft_killed(declaration.opts, reporter.record["jid"])

        def keep_waiting(holder: str) -> bool:
            reporter.waits_for_lock(holder)
            return not stop_requested()

        if not request.test and not stack.enter_context(run_lock(directory, reporter.description, keep_waiting)):
            reporter.refused(refusal("Acquire the run lock", "Another run is still changing this cluster. Nothing was started."))
            return
        if reporter.has_lock():  # True if the run had to wait, so the pillar may have changed
            declaration = declaration.reload()
        transport = Transport(declaration.opts, request.saltenv, request.pillarenv, on_progress=reporter.progress)
        stack.callback(transport.close)
        try:
            declaration, config, chosen = basis.choose(request, declaration, transport)
        except FormulaError as exc:
            reporter.refused(refusal(VALID_PILLAR, str(exc)))
            return
        if not request.test and request.workflow not in READ_ONLY:
            with suppress(SaltException, OSError):  # that must not keep certificates from being renewed; the status reports it
                sealing.ensure(declaration.formula, config["pki"], transport)
        context = Run(request, config, declaration, transport, stop_requested, reporter.note, lambda: flush(config), chosen)
        transport.on_wait = lambda minions, activity: reporter.waiting(minions, activity, stop_requested(), bool(context.outage))
        stack.enter_context(context.cleanup)
        outcome = perform(workflow, context, reporter)
        with suppress(CommandExecutionError, OSError):  # an error here must not hide the result of the run
            health.complete(context)
        reporter.finish(outcome, context)
        if not request.test and request.workflow not in READ_ONLY:
            with suppress(OSError):  # each step has flushed its own changes
                flush(config)


def flush(config: Mapping[str, Any]) -> None:
    """Flush the master's directories of keys, backups and records to disk. ``config`` may lack some of them."""
    keys = (("pki", "directory"), ("backups", "sets"), ("rollout", "record_dir"))
    files.flush(path for section, key in keys if (path := config.get(section, {}).get(key)))


def perform(workflow: Phases, run: Run, observer: Observer) -> Outcome:
    """Execute a workflow unless an unfinished operation blocks it, and update the record of operations."""
    is_refused = False

    def admit(_: Run) -> Iterator[Step]:
        nonlocal is_refused
        unfinished = [] if run.request.workflow in READ_ONLY else operations.unfinished(run)
        if error := operations.refusal(run, unfinished):
            is_refused = run.skips_rest = True
            yield refusal("Check for unfinished operations", error)
        if not run.test:
            with suppress(OSError):  # delete the files that an expired restore preview has staged
                restoring.clear(run.config["backups"]["sets"])
        if text := operations.introduction(run, unfinished):
            yield warning("Resume the unfinished operation", text)
        if keys := ", ".join(map(pillar_copy.name, run.basis.taken)):
            yield warning("Take keys from the pillar", f"This command takes these edits from the pillar, and no others: {keys}.")
        basis.introduce(run)

    outcome = execute([Phase("Check for unfinished operations", admit), *workflow], run, observer)
    # Many errors advise another value of a setting. Whoever follows that advice must learn why it has no effect.
    if outcome is Outcome.FAILED and not is_refused and (unused := basis.unused_settings(run)):
        keys = messages.some([*map(pillar_copy.name, unused)], pillar_copy.MAX_NAMES)
        text = f"This command has not used the pending edits of {keys}. If it needs them, deploy first, or pass them in pillar=."
        _execute_step(warning("Name the pending settings", text), run, observer)
    try:
        warnings = [] if is_refused else operations.conclude(run, outcome in (Outcome.OK, Outcome.PAUSED))
    except (CommandExecutionError, OSError) as exc:
        warnings = [f"Cannot update the record of unfinished operations: {files.explain(exc)}"] if run.operation else []
    observer.advise(warnings)
    return outcome


def execute(workflow: Phases, run: Run, observer: Observer) -> Outcome:
    """
    Execute the steps of a workflow, one at a time. After a failure, a pause or a request to stop, no later step begins.

    The failures that were left for later are reported in any case.
    """
    queue = collections.deque(workflow)
    try:
        outcome = _execute_queue(queue, run, observer)
        run.is_complete = outcome is Outcome.OK
        not_started = [] if run.is_complete else _remaining(queue, run)
        _execute_remedies(run.fallback if outcome is Outcome.FAILED else (), run, observer)
        if not _report_late_failures(run, observer) and run.is_complete:
            outcome = Outcome.FAILED
    except BaseException:  # the observer has failed, so recover and undo without reporting to it
        if run.outage:
            run.outage.attempt(run)
        for step in _undo_steps(run):
            step.attempt(run)
        raise
    if run.outage and not run.is_complete:
        _execute_step(run.outage, run, observer)
    run.outage = None
    for step in () if outcome is Outcome.OK else _undo_steps(run):
        _execute_step(step, run, observer)
    observer.skipped(not_started)
    return outcome


def _undo_steps(run: Run) -> Iterator[Step]:
    """Take the entries out of ``run.undo``, the latest first, and yield their steps."""
    while run.undo:
        entry = run.undo.pop()
        yield from [entry] if isinstance(entry, Step) else entry.steps(run)


def _report_late_failures(run: Run, observer: Observer) -> bool:
    """Report what was passed to ``Run.fail_later``, and return whether nothing has failed."""
    run.skips_rest = False
    results = [_execute_step(step, run, observer) for step in _pull(collections.deque(run.late_failures), run, observer)]
    return all(result.passed for result in results)


def _execute_remedies(phases: Phases, run: Run, observer: Observer) -> None:
    """Execute what follows a failure, until a request to stop."""
    upcoming = run.upcoming
    for step in _pull(collections.deque(phases), run, observer):
        if run.stop_requested():
            break
        _execute_step(step, run, observer)
        upcoming = [title for title in upcoming if title != step.title]
    run.upcoming = upcoming


def _execute_queue(queue: Queue, run: Run, observer: Observer) -> Outcome:
    for step in _pull(queue, run, observer):
        if run.stop_requested():
            run.upcoming = [*_titles([step], run), *run.upcoming]
            return Outcome.STOPPED
        if not (result := _execute_step(step, run, observer)).passed:
            _execute_remedies(step.on_failure, run, observer)
            return result.outcome
        # Only a phase that may be the end of the run is resumed after a request to stop, to find out whether it is.
        if run.stop_requested() and _remaining(queue, run):
            return Outcome.STOPPED
    return Outcome.STOPPED if queue and not run.skips_rest else Outcome.OK


def _pull(queue: Queue, run: Run, observer: Observer) -> Iterator[Step]:
    """
    Take phases from the queue, and yield their steps. After a request to stop, the next phase with a title stays in the queue.

    An error in a phase or in its condition becomes a step that fails.
    """
    while queue and not run.skips_rest:
        entry, title, run.upcoming = queue[0], queue[0].title or PLANNING, []
        if isinstance(entry, Phase) and entry.title and run.stop_requested():
            return
        queue.popleft()
        try:
            if isinstance(entry, Step):
                yield entry
            elif isinstance(entry, When):
                queue.extendleft(reversed(entry.phases) if entry.condition(run) else ())
            else:
                observer.planning(title)
                steps = entry.steps(run)
                for step in run.announce(steps) if isinstance(steps, list) else steps:
                    yield step
                    if not isinstance(steps, list) and not run.results[-1].passed:  # only the fallback goes on after that
                        break
                    observer.planning(title)
        except (CommandExecutionError, OSError) as exc:
            yield refusal(title, Step(title).explain(exc, run))
        except Exception as exc:  # noqa: BLE001 (the run has to end in order, with its record)
            yield refusal(title, _internal_error(exc))


def _remaining(queue: Queue, run: Run) -> list[str]:
    """Return the titles of the steps and phases that have not started, as far as they are known by now."""
    return [*run.upcoming, *_titles(() if run.skips_rest else queue, run)]


def _titles(phases: Iterable[Phase | When | Step], run: Run) -> Iterator[str]:
    for entry in phases:
        with suppress(Exception):  # a later phase may need what an earlier one would have found
            if isinstance(entry, Step):
                yield from [entry.title] if entry.listed else ()
            elif isinstance(entry, When):
                if entry.condition(run):
                    yield from [entry.title] if entry.title else _titles(entry.phases, run)
            elif entry.title:
                steps = entry.steps(run)  # a generator runs none of its code for this
                yield from _titles(steps, run) if isinstance(steps, list) else [entry.title]


def _execute_step(step: Step, run: Run, observer: Observer) -> Result:
    run.upcoming = [title for title in run.upcoming if title != step.title]
    observer.started(step)
    if step.changes_machines and not run.test:
        run.has_reached_machines = True
        run.health.clear()
    try:
        result = step.attempt(run)
    except Exception as exc:  # noqa: BLE001 (as above)
        result = Result(_internal_error(exc), Outcome.FAILED)
    run.results.append(result)
    if not run.test and (result.changes or result.rows or result.affected_minions):
        run.up_to_date.clear()
    if result.passed and (result.changes or result.affected_minions):
        operations.note_step(run, step.title)
    observer.ended(step, result)
    return result


def _internal_error(error: Exception) -> str:
    return f"Internal error of the formula: {origin(error)}. Please report it, with the output of `-l debug`."


def _is_soft_killed(opts: Mapping[str, Any], jid: str) -> bool:
    """
    Tell whether ``salt-run state.soft_kill JID`` was called, which stops a run of a schedule, a reactor or salt-api.

    This reads Salt's file directly. Salt itself checks it only between two states, and ``state.get_pauses`` deletes the requests
    for jobs that no minion runs.
    """
    path = os.path.join(opts["cachedir"], "state_pause", jid)
    if os.path.exists(path):
        with suppress(OSError, ValueError), open(path, "rb") as file:  # it may be half written
            return any("kill" in request for request in salt.utils.msgpack.loads(file.read(), raw=False).values())
    return False


class _Stop(threading.Event):
    """Acts as a signal handler that records a request to stop."""

    def __call__(self, *_: object) -> None:
        self.set()


@contextlib.contextmanager
def stop_signals() -> Iterator[threading.Event]:
    """
    Turn SIGINT and SIGTERM into a request to stop, and ignore SIGHUP: a closed terminal does not end a run.

    Where Salt runs a workflow in a thread, as the reactor does, it handles the signals itself.
    """
    outer = signal.getsignal(signal.SIGTERM)  # in a command with several runs, a request to stop applies to all
    stop, previous = outer if isinstance(outer, _Stop) else _Stop(), {}
    if threading.current_thread() is threading.main_thread():
        previous = {number: signal.signal(number, stop) for number in (signal.SIGINT, signal.SIGTERM)}
        previous[signal.SIGHUP] = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        yield stop
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)

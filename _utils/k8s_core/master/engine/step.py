"""
This module defines what a workflow is made of, and the run in which the engine executes it.

A workflow is a list of phases. A phase is a generator of immutable steps, which the engine resumes after each step has passed. So
its code sees what that step has left in the ``Run``, and ends with the first step that does not pass. A step that needs no
decision can stand in the list as a phase of its own.
"""

import contextlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, ClassVar, TypeVar, cast

from salt.exceptions import CommandExecutionError, SaltInvocationError

from k8s_core.errors import FormulaError
from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.minions.deployment import Basis
from k8s_core.master.minions.transport import Transport
from k8s_core.master.pki import links
from k8s_core.model.backups.backup import Contents
from k8s_core.model.config.parse import clusters
from k8s_core.model.config.types import Config
from k8s_core.model.controllers.status import ClusterStatus, Health
from k8s_core.model.nodes.inventory import Inventory
from k8s_core.model.runs.call import Call
from k8s_core.model.runs.operation import Operation
from k8s_core.model.runs.record import RollRecord, WaveRecord
from k8s_core.model.runs.request import Request
from k8s_core.model.runs.result import SEE_WARNING, Outcome, Result
from k8s_core.system import files
from k8s_core.system.waiting import Deadline

CONFIRM = "To do it, run this again with confirm=True."
STOPPED = "Stopped, as requested."
IN_BACKUP_DIRECTORY = ("backup", "drill", "extraction", "restore")  # the parts that stream files into backups:sets
Response = TypeVar("Response")
Kept = TypeVar("Kept")


class Stopped(FormulaError):
    """Signals that a long step has ended early at the operator's request."""


@dataclass
class Run:
    """Holds the inputs of a run, and the state that its steps pass on to later steps."""

    request: Request
    config: Config
    declaration: Declaration
    transport: Transport
    interrupted: Callable[[], bool] = lambda: False  # the operator has asked this run to stop
    say: Callable[[str], None] = lambda text: None  # prints the progress of a long step
    flush: Callable[[], None] = lambda: None  # writes the master's changes to disk
    basis: Basis = field(default_factory=Basis)  # where ``config`` comes from
    warnings: list[str] = field(default_factory=list)  # for the result of the present step, however it ends
    cleanup: contextlib.ExitStack = field(default_factory=contextlib.ExitStack)  # closed when the run ends
    backup: Contents | None = None  # the backup that is being restored
    cluster: ClusterStatus = field(default_factory=ClusterStatus)  # as of the last survey
    nodes: Inventory = field(default_factory=Inventory)  # as of the last survey of the nodes
    stranded: dict[str, str] = field(default_factory=dict)  # why running kubelets could not be connected to the cluster again
    unrenewed: dict[str, str] = field(default_factory=dict)  # why nodes did not get their certificates; they are not tried again
    set_aside: dict[str, str] = field(default_factory=dict)  # why nodes did not get a change that was due
    unprepared: set[str] = field(default_factory=set)  # those of them that could not get their programs
    drained: set[str] = field(default_factory=set)  # the nodes that this run has taken pods from
    rolls: list[RollRecord] = field(default_factory=list)
    waves: list[WaveRecord] = field(default_factory=list)
    health: dict[str, Health] = field(default_factory=dict)  # of the controllers that are unchanged since their report
    undo: list["Step | Phase"] = field(default_factory=list)  # executed if the run does not succeed
    fallback: "Phases" = ()  # tried before ``undo`` if the run fails
    late_failures: list["Phase"] = field(default_factory=list)  # see ``fail_later``
    is_complete: bool = False  # the workflow has reached its end, so only late failures can still fail the run
    defers_stop: Callable[[], bool] = lambda: False  # a roll has yet to keep or roll back a change, or to report a harm
    outage: "Step | None" = None  # set while this run has all API servers stopped: the step that starts them after a failure
    operation: Operation | None = None  # the operation that this run has begun or resumed
    has_reached_machines: bool = False  # a step that may change a machine has begun
    results: list[Result] = field(default_factory=list)  # of the steps so far
    upcoming: list[str] = field(default_factory=list)  # the titles of the steps that the present phase is known to have left
    skips_rest: bool = False  # the present phase is the last one
    overrides: dict[str, Any] = field(default_factory=dict)  # keys of ``rollout`` for the controllers in the closing rollout
    backed_up: bool = False  # this run has taken a backup before its changes, or has tried to
    planned_paths: set[str] = field(default_factory=set)  # in a dry run: the files that the master would have created by now
    planned_files: dict[str, Any] = field(default_factory=dict)  # in a dry run: what controllers are told about those files
    up_to_date: set[type] = field(default_factory=set)  # kinds of kept values; emptied by each step that changes something
    _kept: dict[type, Any] = field(default_factory=dict)

    def keep(self, value: Kept) -> Kept:
        """Keep a decision for later phases, which ask for it by its type, and return it."""
        self._kept[type(value)] = value
        return value

    def kept(self, kind: type[Kept]) -> Kept:
        return cast(Kept, self._kept[kind])

    def has(self, kind: type) -> bool:
        """Tell whether an earlier phase has kept a value of this type."""
        return kind in self._kept

    def fail_later(self, report: Callable[["Run"], Iterable["Step"]]) -> None:
        """
        Let the run go on in spite of a failure, and have ``report`` called once when the run ends, however it ends.

        ``report`` yields a ``LateFailure`` for what is still wrong by then, and changes nothing. Call this before the step that
        may go wrong, because a phase is not resumed after a request to stop.
        """
        if Phase("", report) not in self.late_failures:
            self.late_failures.append(Phase("", report))

    def announce(self, steps: Iterable["Step"]) -> list["Step"]:
        """Return steps that are all known beforehand, and note them for the record in case the run ends among them."""
        steps = [*steps]
        self.upcoming = [step.title for step in steps if step.listed]
        return steps

    def stop_requested(self) -> bool:
        """Tell whether the run should stop now. A request to stop waits for the end of an outage, or of a node's gate."""
        return self.interrupted() and not (self.outage or self.defers_stop())

    def stop_if_requested(self) -> None:
        if self.stop_requested():
            raise Stopped

    def deadline(self, timeout_s: float) -> Deadline:
        """Return a deadline that a request to stop ends, too."""
        return Deadline(timeout_s, self.stop_requested)

    @property
    def test(self) -> bool:
        return self.request.test

    @property
    def changed(self) -> Outcome:
        """Return the outcome for a step that has something to change: PLANNED in a dry run, otherwise OK."""
        return Outcome.PLANNED if self.test else Outcome.OK

    def foreign(self, minions: Iterable[str]) -> list[str]:
        """Return the minions that another cluster of this master declares, or hands files to."""
        declared = clusters.foreign_machines(self.declaration.stored, self.request.cluster) if self.request.cluster else ()
        return [minion for minion in minions if minion in declared or links.other_cluster(self.config["pki"], minion)]

    def call(self, minion: str, call: Call[Response], activity: str = "") -> Response:
        """Run a function on one minion, and return its result. Raises FormulaError."""
        return self.transport.ask([minion], call, activity).required()[minion]


@dataclass(frozen=True)
class Step:
    """Represents one action of a workflow. In a dry run, a step changes nothing and reports what it would change."""

    title: str  # what it does, in the imperative
    on_failure: "Phases" = field(default=(), kw_only=True)  # executed before the run ends
    about: str = field(default="", kw_only=True)  # replaces ``part`` in the heading, for a step that serves several parts
    part: ClassVar[str] = ""  # what a failure is about, for its heading
    activity: ClassVar[str] = "respond"  # completes "waiting for MINION to"
    expected_errors: ClassVar[tuple[type[Exception], ...]] = ()  # beside FormulaError and OSError
    changes_machines: ClassVar[bool] = False  # if True, the start of the step is printed, too
    listed: ClassVar[bool] = True  # False for bookkeeping that tells the operator nothing

    @property
    def minions(self) -> Sequence[str]:
        """Return the minions on which this step runs states."""
        return ()

    @property
    def subject(self) -> str:
        """Return the heading under which a failure of this step is reported."""
        return self.about or self.part

    @property
    def concerns(self) -> str:
        """Return the machines that an error of this step is about."""
        return "master"

    def execute(self, run: Run) -> Result:
        """Do the step's work. To fail with only a message, raise FormulaError or OSError."""
        raise NotImplementedError

    def attempt(self, run: Run) -> Result:
        """Execute the step, flush its changes to disk, and turn an expected error into a failed result."""
        try:
            result = self.execute(run)
            if result.changes and not run.test:
                run.flush()
        except Stopped:
            result = Result(STOPPED, Outcome.STOPPED)
        except (CommandExecutionError, SaltInvocationError, OSError, *self.expected_errors) as exc:
            result = Result(self.explain(exc, run), Outcome.FAILED, concerns=self.concerns)
        warnings, run.warnings = run.warnings, []
        return replace(result, warnings=[*result.warnings, *warnings]) if warnings else result

    def explain(self, error: Exception, run: Run) -> str:
        """Return the message that the operator gets for an error in this step."""
        config: Mapping[str, Any] = run.config  # when a single Salt state runs the step, either section may be missing
        if self.part in IN_BACKUP_DIRECTORY and not getattr(error, "filename", None):
            return files.explain(error, config.get("backups", {}).get("sets", ""))
        pki_directory = config.get("pki", {}).get("directory", "")
        return files.explain(error, pki_directory if isinstance(error, PermissionError) else "")


@dataclass(frozen=True)
class Report(Step):
    """Reports a result that its phase already knows: a note, a refusal or a question."""

    result: Result
    prominent: bool = False  # printed at once

    def execute(self, run: Run) -> Result:
        return self.result


@dataclass(frozen=True)
class LateFailure(Report):
    """Reports a failure that has held up no other step. See ``Run.fail_later``."""


@dataclass(frozen=True)
class Bookkeeping(Step):
    """Calls a function that updates the master's files. The step is not listed in the output."""

    write: Callable[[Run], None]

    listed = False

    def execute(self, run: Run) -> Result:
        self.write(run)
        return Result()


def refusal(title: str, message: str) -> Report:
    return Report(title, Result(message, Outcome.FAILED))


def warning(title: str, *texts: str, pending: str = "") -> Report:
    return Report(title, Result(SEE_WARNING, warnings=texts, pending=pending))


def answer(title: str, message: str) -> Report:
    """Return a step whose message is printed as the command's final summary."""
    return Report(title, Result(message, summary=message))


def question(title: str, message: str) -> Report:
    """Return a step that ends the run and asks the operator to repeat it with ``confirm=True``."""
    return Report(title, Result(f"{message}\n{CONFIRM}", Outcome.UNCONFIRMED))


Condition = Callable[[Run], object]


@dataclass(frozen=True)
class Phase:
    """
    Is a named part of a workflow.

    If its steps follow from the ``Run`` alone, without a job or a change, ``steps`` may return them as a list. The record can
    then name each of them that was not started.
    """

    title: str  # for the record, and for an error or a wait between its steps; "" for bookkeeping that takes no time
    steps: Callable[[Run], Iterable[Step]]


@dataclass(frozen=True)
class When:
    """Holds phases that are left out unless a condition is true when the run reaches them. A condition changes nothing."""

    condition: Condition
    title: str = ""  # stands for all of these phases in the record, if the run ends before them
    phases: "Phases" = ()

    def then(self, *phases: "Phase | When | Step") -> "When":
        return replace(self, phases=phases)


Phases = Sequence[Phase | When | Step]


def phase(title: str, when: Condition = lambda run: True) -> Callable[[Callable[[Run], Iterable[Step]]], When]:
    """Return a decorator that makes a function a phase."""
    return lambda steps: When(when).then(Phase(title, steps))


def set_fallback(*phases: Phase | When | Step) -> Phase:
    """Return a phase after which a failure is followed by these phases. A failure in one of them holds up no other."""

    def steps(run: Run) -> Iterable[Step]:
        run.fallback = phases
        return ()

    return Phase("", steps)

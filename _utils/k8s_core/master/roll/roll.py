"""
This module applies every disruptive action to nodes: an update, new credentials, new labels, a patch, a reboot or a removal.

After a preflight, the roll repeats three things until no node is left. It looks back at the nodes that it has changed, chooses
the next wave from live data, and takes that wave through the action. A node with trouble of its own is set aside. A node that
the change has made worse stops the roll, and also stops later runs.
"""

from collections.abc import Generator, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from k8s_core.master.engine.step import Report, Run, Step, refusal, warning
from k8s_core.master.nodes import aside, jobs
from k8s_core.master.nodes.wording import FORBIDDEN, by_reason, ignores, leave_out, override, some
from k8s_core.master.roll import conditions, drain, gate, lookback, progress, recheck
from k8s_core.master.roll.action import Action, Members, NodeTask
from k8s_core.master.roll.course import Course, Limits
from k8s_core.master.roll.lookback import LookBack
from k8s_core.master.roll.wave import Wave
from k8s_core.model.config.derive import workers
from k8s_core.model.nodes.inventory import Node, NodeKind
from k8s_core.model.nodes.waves import Forecast
from k8s_core.model.runs.record import WaveRecord
from k8s_core.model.runs.request import command
from k8s_core.model.runs.result import Result
from k8s_core.model.util import grouping

PREFLIGHT = "Run the preflight of the nodes"
Errors = list[tuple[str, str]]  # node and reason


def refuse(run: Run, errors: Errors, ending: str = "No kubelet was changed.") -> Step:
    """Return the step that fails the run with these preflight errors. Leaving nodes out helps only if they are few."""
    names = [*dict.fromkeys(name for name, _ in errors)]
    is_exception = 2 * len(names) <= len(aside.workers(run)) and len(names) < aside.MANY
    return refusal(
        PREFLIGHT, "\n".join([*by_reason(errors), f"{ending} {leave_out(run, names) if is_exception else ''}".rstrip()])
    )


class Screening(NamedTuple):
    """Holds the result of a roll's preflight."""

    errors: Errors  # which refuse the whole roll
    troubles: Errors  # which only keep single nodes out of it

    @property
    def all(self) -> Errors:
        return [*self.errors, *self.troubles]


@dataclass
class Roll:
    """Takes nodes through one action, wave by wave."""

    action: Action
    tasks: Sequence[NodeTask]
    is_required: bool = True  # False: the command has another purpose, so what cannot be rolled is left out with a warning
    must_finish: bool = False  # what follows needs every working node, so none of them can be set aside
    at_once: bool = False  # only for nodes that run no pod yet, or whose keys were stolen
    batch_size: int | str = 0  # instead of the command's and the pillar's
    _screening: Screening | None = None

    def steps(self, run: Run) -> Iterator[Step]:
        """Yield the steps of the roll, or its refusal."""
        errors, troubles = self.screen(run)
        if errors and self.is_required:
            yield refuse(run, errors)
        course = self._course(run)
        course.set_aside(run, joined([*errors, *troubles]))
        if harms := {task.name: self.action.without_drain(task) for task in course.queue.values() if _is_undrained(run, task)}:
            yield warning(PREFLIGHT, *by_reason({name: f"not drained, as requested, so {harm}." for name, harm in harms.items()}))
        if any(task.drains or task.may_drain for task in course.queue.values()):  # the drained pods need the room
            held = [
                node for node in run.nodes if node.cordon == "formula" and not (self.action.removes and node.name in course.tasks)
            ]
            yield from recheck.briefly(run, held, but=self.action.name)
        yield from self._preview(run, course) if run.test else self._waves(run, course)
        run.upcoming = []
        if lines := by_reason((name, f"not checked: {text}.") for name, text in course.unchecked):
            yield warning("Name what the gate has not checked", "\n".join(lines))
        if course.aside and not (self.is_required and aside.is_listed(run)):
            lines = [f"{line.rstrip('.')}. Its {self.action.name} was left out." for line in by_reason(course.aside)]
            yield warning(aside.TITLE, *lines, pending=f"has not completed the {self.action.name} of {some(course.aside)}")

    def forecast(self, run: Run, batch_size: int | str = 0) -> Forecast:
        """Return the waves that the roll would have now, with its own size or with another."""
        course, troubled = self._course(run), {name for name, _ in self.screen(run).troubles}
        course.queue = {name: task for name, task in course.queue.items() if name not in troubled}
        return course.look(run, workers.wave_limits(run.config, batch_size) if batch_size else None)["forecast"]

    def screen(self, run: Run) -> Screening:
        """Return the result of the preflight, which runs only on the first call."""
        if self._screening is None:
            self._screening = self._screen(run)
        return self._screening

    def _screen(self, run: Run) -> Screening:
        action, down = self.action, {task.name for task in self.tasks if task.was_down}
        errors = [(task.name, error) for task in self.tasks for error in action.errors(run, task)]
        troubles = [(task.name, error) for task in self.tasks for error in action.troubles(run, task)]
        if not (run.test or run.request.overrule_test):
            troubles += [(task.name, FORBIDDEN) for task in self.tasks if task.node.machine and task.node.machine["test"]]
        if self.must_finish or aside.are_many(run, (run.nodes[name] for name, _ in troubles)):
            errors, troubles = [*errors, *troubles], []
        troubles += [error for error in errors if error[0] in down]
        errors = [error for error in errors if error[0] not in down]
        if run.nodes.listing_error and not (run.request.is_preview or self.at_once):
            errors += [(task.name, f"its Node cannot be read: {run.nodes.listing_error}") for task in self.tasks]
        else:
            errors += self._cluster_errors(run)
        return Screening(errors, troubles)

    def _cluster_errors(self, run: Run) -> Iterator[tuple[str, str]]:
        """Yield what in the cluster keeps the roll from being safe."""
        course = self._course(run)
        for node in self._suspects(run, course) if any(task.is_in_service for task in self.tasks) else ():
            if node.error:
                advice = override(run, "node-gate", [node.name])
                yield (
                    node.name,
                    f"has not responded since it got this change. Bring it back, or remove it by a deploy. {advice}",
                )
        tested = [task for task in self.tasks if (task.is_in_service and task.node.serves) or self.action.starts_nodes]
        if (
            self.action.has_test_pod
            and self.is_required
            and any(not task.was_down for task in tested)
            and (error := gate.test_pod_error(run))
        ):
            yield from ((task.name, error) for task in tested)
        if self.must_finish and any(task.drains for task in self.tasks):
            yield from course.blocked(run, course.look(run)["forecast"]).items()

    def _course(self, run: Run) -> Course:
        tasks = {task.name: task for task in self.tasks}
        return Course(
            self.action, tasks, self._limits(run), self.is_required, not (self.at_once or self.action.removes), dict(tasks)
        )

    def _limits(self, run: Run) -> Limits:
        if size := 1 if self.action.removes else jobs.CHUNK if self.at_once or self.action.starts_nodes else 0:
            return dict.fromkeys(("", *run.config["pools"]), (size, size))
        return workers.wave_limits(run.config, self.batch_size or run.request.batch_size) if self.tasks else {}

    def _suspects(self, run: Run, course: Course) -> list[Node]:
        """Return the nodes that hold up all others. A silent one does only if this action can have taken it down."""
        members = [node for node in run.nodes if node.trial and course.is_suspect(node) and not (self.at_once or node.is_skipped)]
        return [
            node
            for node in members
            if (node.minion and not node.error)
            or (
                node.error
                and self.action.affects_pods
                and node.kind is not NodeKind.LEAVING
                and not ignores(run, "node-gate", node)
            )
        ]

    def _preview(self, run: Run, course: Course) -> Iterator[Step]:
        yield from recheck.steps(run, [node for node in self._suspects(run, course) if node.name not in course.tasks], 0)
        if course.queue:
            forecast = course.look(run)["forecast"]
            yield self._announce(forecast)
            course.set_aside(run, course.blocked(run, forecast))
            for names in forecast["waves"]:
                yield from Wave(course, Members([course.queue.pop(name) for name in names]), forecast).steps(run)

    def _waves(self, run: Run, course: Course) -> Iterator[Step]:
        """Yield the steps of one wave after another."""
        action, records = self.action, list[WaveRecord]()
        course.passed = [turns] if (turns := lookback.inherited(run, course)) else []
        while True:
            if not (yield from self._verify(run, course, but=[*course.queue])):
                return
            if action.judges_workloads and any(task.is_in_service for task in course.queue.values()):
                yield from conditions.steps(run, LookBack.after_failure(course))
            outlook = course.look(run)
            if doubts := lookback.doubts(run, course, outlook):
                yield LookBack(lookback.TITLE, course, doubts)
                outlook = course.look(run)
            forecast = outlook["forecast"]
            if course.queue and not course.is_announced:
                course.is_announced = True
                yield self._announce(forecast)
            if not forecast["waves"]:
                break
            if not any(course.is_suspect(course.tasks[name].node) for name in forecast["waves"][0]) and not (
                yield from self._verify(run, course, but=())  # a suspect that cannot be drained still has to pass first
            ):
                return
            members = Members([course.queue.pop(name) for name in forecast["waves"][0]])
            later = [f"Continue the {action.name} with {names[0]}" for names in forecast["waves"][1:2]]
            run.upcoming = [f"Finish the {action.name} of {some(forecast['waves'][0])}", *later]
            with progress.of_wave(run, action.name, records, forecast):
                yield from Wave(course, members, forecast).steps(run)
            run.upcoming = later
            yield from self._check_troubles(run, course)
        yield from self._end(run, course, forecast)

    def _announce(self, forecast: Forecast) -> Step:
        is_notable = any(task.is_in_service or task.drains for task in self.tasks)
        return progress.AnnounceWaves(f"Plan the waves of the {self.action.name}", self.action.name, forecast, is_notable)

    def _verify(self, run: Run, course: Course, but: Sequence[str]) -> Generator[Step, None, bool]:
        """Check the nodes that have this change and have not passed with it, and return whether the roll may go on."""
        members = [node for node in self._suspects(run, course) if node.name not in but and node.api]
        yield from recheck.steps(run, members, self.action.timeout_s(run), self.is_required, course)
        if not (failed := [node.name for node in members if node.trial]) or not course.queue:
            return True
        names, advice = some(course.queue), f"Next: `{command(run.request, 'status')}`"
        text = f"{names}: left out, as the {self.action.name} of {some(failed)} has not passed its gate. {advice}"
        title = f"Stop the {self.action.name}"
        yield refusal(title, text) if self.is_required else warning(title, text, pending=f"has left out {names}")
        return False

    def _check_troubles(self, run: Run, course: Course) -> Iterator[Step]:
        """Yield the step that stops the roll if the nodes that were just set aside make it pointless to go on."""
        names, title = course.aside_in_row, f"Stop the {self.action.name}"
        needed = {
            name: reason for name, reason in course.aside.items() if name in course.tasks and not course.tasks[name].was_down
        }
        if needed and self.must_finish and self.is_required:
            yield refusal(title, "\n".join([*by_reason(needed), "Fix that, and run this again."]))
        elif len(names) >= aside.MANY and course.queue and self.is_required:
            lines = [] if aside.is_listed(run) else by_reason(course.aside)
            advice = f"{len(names)} in a row were set aside, so the cause is hardly their own. No other node is changed."
            yield refusal(title, "\n".join([*lines, f"{advice} {leave_out(run, names)}".rstrip()]))

    def _end(self, run: Run, course: Course, forecast: Forecast) -> Iterator[Step]:
        """Set aside the nodes that are still blocked, and stop looking back."""
        blocked = course.blocked(run, forecast)
        course.set_aside(run, blocked, is_in_row=True)
        if names := [name for name in blocked if run.nodes[name].cordon == "formula" and not run.nodes[name].is_held]:
            yield drain.uncordon(names)
        yield from self._verify(run, course, but=())
        yield from self._check_troubles(run, course)
        if turns := [*course.changed.values()]:
            for turn in turns:
                turn.forget(run)
            yield Report(lookback.TITLE, Result("They work as before."), prominent=True)


def joined(errors: Errors) -> dict[str, str]:
    """Return all reasons of each node as one text."""
    return {name: " ".join(dict.fromkeys(reasons)) for name, reasons in grouping.by_key(errors).items()}


def _is_undrained(run: Run, task: NodeTask) -> bool:
    return bool(task.drains and task.node.api) and ignores(run, "drain", task.node)

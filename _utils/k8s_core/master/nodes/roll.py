"""
This module applies every disruptive action to nodes: an update, new credentials, a patch, a reboot or a removal.

All nodes first pass a preflight. Then one node of each pool, the canary, is changed alone, and the others follow in batches. For
each batch, the roll takes a baseline, drains, applies the action, runs the gate, and waits for the drained workloads. The first
node that works worse than before stops the roll, and also stops later runs.
"""

import collections
import functools
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.engine.step import Report, Run, Step, refusal, warning
from k8s_core.master.nodes import drain, gate, inventory, jobs
from k8s_core.master.nodes.action import Action, Batch, NodeTask, outcome
from k8s_core.master.nodes.wording import by_reason, override, some
from k8s_core.model.config.derive import workers
from k8s_core.model.config.derive.workers import CONTROL_PLANE_TAINT
from k8s_core.model.nodes import node_health
from k8s_core.model.nodes.inventory import Node, NodeKind
from k8s_core.model.nodes.node_reports import Update
from k8s_core.model.runs.request import command
from k8s_core.model.runs.result import SEE_WARNING, Outcome, Result

PREFLIGHT = "Run the preflight of the nodes"
FORBIDDEN = "Salt's setting `test: True` allows no change there. Remove it, or add test=False to this command."
MAX_CANARIES = 3  # the most nodes of a pool that are changed alone while none of them could be tried with a test pod
JOURNAL = "salt {} cmd.run 'journalctl -n 50 -u kubelet -u kube-proxy -u containerd'"
Errors = list[tuple[str, str]]  # node and reason


def refuse(errors: Errors, ending: str = "No kubelet was changed.") -> Step:
    """Return the step that fails the run with these preflight errors."""
    return refusal(PREFLIGHT, "\n".join([*by_reason(errors), ending]))


@dataclass
class Roll:
    """Takes nodes through one action, batch by batch."""

    action: Action
    tasks: Sequence[NodeTask]
    is_required: bool = True  # False: the command has another purpose, so what cannot be rolled is left out with a warning
    at_once: bool = False  # only for nodes that run no pod yet, or whose keys were stolen
    batch_size: int = 0  # instead of ``worker:batch_size``
    # By pool, how many more nodes are changed alone.
    canaries: dict[str, int] = field(default_factory=lambda: collections.defaultdict(lambda: MAX_CANARIES))
    unchecked: Errors = field(default_factory=list)
    suspects: list[Node] = field(default_factory=list)  # the result of ``_suspects`` when the roll began
    # The nodes that an earlier gate has cordoned, and that have not been checked again yet.
    cordoned: list[Node] = field(default_factory=list)
    # The nodes that took pods when the roll began. The open trial of another action does not keep them cordoned after a drain.
    schedulable: set[str] = field(default_factory=set)
    _errors: Errors | None = None

    def steps(self, run: Run) -> Iterator[Step]:
        """Yield the steps of the roll, or its refusal. Each batch is chosen after the previous batch has ended."""
        self.suspects = self._suspects(run)
        self.cordoned = [
            node for node in run.nodes if node.cordon == "formula" and node.trials and node.name not in self._leaving
        ]
        self.schedulable = {node.name for node in run.nodes if not node.cordon}
        errors, optional = self.errors(run), {task.name for task in self.tasks if task.is_optional}
        if self.is_required and (fatal := [error for error in errors if error[0] not in optional]):
            yield refuse(fatal)
        if errors:
            yield warning(PREFLIGHT, *(f"{line} Its {self.action.name} was left out." for line in by_reason(errors)))
        if "drain" in run.config["rollout"]["ignore"] and (
            harms := {task.name: self.action.without_drain(task) for task in self.tasks if task.drains and task.node.api}
        ):
            yield warning(PREFLIGHT, *by_reason({name: f"not drained, as requested, so {harm}." for name, harm in harms.items()}))
        refused, due = {name for name, _ in errors}, {task.name for task in self.tasks}
        tasks = sorted((task for task in self.tasks if task.name not in refused), key=self._position)
        firsts = {task.node.pool: task for task in reversed(tasks)}
        queue = collections.deque(sorted(tasks, key=lambda task: self._position(task, firsts[task.node.pool] is task)))
        if unverified := [node for node in self.suspects if node.name not in due and node.api and node.minion and not node.error]:
            yield from recheck(run, self.action.name, unverified, self.action.timeout_s(run), self.is_required)
        while queue:
            if left_out := self._leave_out(run, queue):
                yield left_out
                return
            if queue[0].drains and not run.test:
                yield from self._make_room(run, queue[0].node)
            batch = self._take(run, queue)
            later = [f"Continue the {self.action.name} with {queue[0].name}"] if queue else []
            run.upcoming = [f"Finish the {self.action.name} of {some(task.name for task in batch)}", *later]
            yield from self.action.skip(run, batch) or self._change(run, batch, queue)
            run.upcoming = later
        if lines := by_reason((name, f"not checked: {text}.") for name, text in self.unchecked):
            yield warning("Name what the gate has not checked", "\n".join(lines))

    def errors(self, run: Run) -> Errors:
        """Return the errors of the preflight, which runs only on the first call."""
        if self._errors is None:
            self._errors = self._preflight(run)
        return self._errors

    def _preflight(self, run: Run) -> Errors:
        errors = [(task.name, error) for task in self.tasks for error in self.action.errors(run, task)]
        if not (run.test or run.request.overrule_test):
            errors += [(task.name, FORBIDDEN) for task in self.tasks if task.node.machine and task.node.machine["test"]]
        if run.nodes.listing_error and not (run.request.is_preview or self.at_once):
            return [*errors, *((task.name, f"its Node cannot be read: {run.nodes.listing_error}") for task in self.tasks)]
        if any(task.is_in_service for task in self.tasks) and not gate.is_ignored(run):
            advice = f"Bring it back, or remove it from the pillar. {override(run, 'node-gate')}"
            errors += [
                (node.name, f"has not responded since it got this change. {advice}") for node in self._suspects(run) if node.error
            ]
        if (tested := [task for task in self.tasks if self._gets_test_pod(task)]) and (error := gate.test_pod_error(run)):
            errors += [(task.name, error) for task in tested]
        if draining := [task.node for task in self.tasks if task.drains]:
            recovering = {node.name for node in run.nodes if self._is_recovering(node)}
            errors += [
                (node.name, error)
                for node in draining
                if (error := drain.last_worker_error(run, node, self._leaving, recovering))
            ]
        return [*errors, *drain.obstacles(run, draining).items()]

    def _gets_test_pod(self, task: NodeTask) -> bool:
        """Tell whether a test pod is the proof of a task. A node that is down can be repaired without one."""
        is_watched = task.is_in_service and task.node.serves
        return self.action.affects_pods and not task.is_optional and (is_watched or self.action.starts_nodes)

    def _suspects(self, run: Run) -> list[Node]:
        """Return the nodes that have got this change and have not passed the gate with it."""
        name = self.action.name
        members = [node for node in run.nodes if name in node.trials]
        # A silent node counts only if this action can have taken it down, and if it is still wanted.
        members = [
            node
            for node in members
            if (node.minion and not node.error) or (self.action.affects_pods and node.error and node.kind is not NodeKind.LEAVING)
        ]
        return [node for node in members if node.trials[name]["change"] == self.action.change(node) and not self.at_once]

    def _is_recovering(self, node: Node) -> bool:
        """Tell whether this run is expected to return a node to service, so that the node can take drained pods."""
        is_mended = self.action.name == inventory.UPDATE and node.target and not node.works and node.cordon != "operator"
        if is_mended and node.machine and node_health.impact_after_deploy(node.failures) < node_health.Impact.UNFIT:
            return True
        return not node.error and (self.action.name in node.trials or (node.works and node.cordon == "formula"))

    @functools.cached_property
    def needs_test_pod(self) -> bool:
        return self.action.affects_pods and any(task.is_in_service for task in self.tasks)

    @functools.cached_property
    def _leaving(self) -> set[str]:
        return {task.name for task in self.tasks} if self.action.removes else set()

    def _position(self, task: NodeTask, is_first_of_pool: bool = False) -> tuple[bool, ...]:
        """
        Return the sort key of a task.

        The node at which an earlier run stopped comes first. A node that does not work comes last, because it proves nothing
        about the change.
        """
        node = task.node
        if self.action.is_sequential:
            return (self.action.name not in node.trials,)
        has_failed = bool(self.action.can_roll_back and node.machine and node.target and node.target.failure(node.machine))
        is_controller = bool(node.target and node.target.node.is_controller)
        return (
            self.action.name not in node.trials,
            not has_failed,
            node.cordon != "formula",
            not (node.works and task.is_in_service),
            is_controller,
            not is_first_of_pool,
            bool(node.machine and node.machine["problems"]),
        )

    def _take(self, run: Run, queue: collections.deque[NodeTask]) -> list[NodeTask]:
        """
        Remove the next batch from the queue, and return it.

        A controller that is in service gets a batch of its own. A batch grows only while a node outside it can take the drained
        pods.
        """
        goes_alone = self.canaries[queue[0].node.pool] or self.action.is_sequential
        size = 1 if goes_alone else self.batch_size or workers.batch_size(run.config)
        batch = [queue.popleft()]
        while queue and len(batch) < (jobs.CHUNK if self.at_once else size):
            if self.canaries[queue[0].node.pool] and not self.at_once:
                break
            larger = [*batch, queue[0]]
            names = {task.name for task in larger}
            if any(task.is_in_service and task.node.minion in run.config["controllers"] for task in larger):
                break
            if any(task.drains and task.node.serves and not any(drain.spares(run, task.node, names)) for task in larger):
                break
            batch.append(queue.popleft())
        return batch

    def _leave_out(self, run: Run, queue: Sequence[NodeTask]) -> Step | None:
        """Return the warning that ends an optional roll, if a node has not passed its gate with this change."""
        name = self.action.name
        failed = [node.name for node in self.suspects if name in node.trials and not gate.is_ignored(run)]
        if self.is_required or not failed or queue[0].name in failed:
            return None
        names, advice = some(task.name for task in queue), f"Next: `{command(run.request, 'status')}`"
        text = f"{names}: left out, as the {name} of {some(failed)} has not passed its gate. {advice}"
        return warning(f"Stop the {name}", text, pending=f"has left out {names}")

    def _make_room(self, run: Run, drained: Node) -> Iterator[Step]:
        """Return the nodes that an earlier gate has cordoned to service, and find out which nodes can take the drained pods."""
        others = [node for node in self.cordoned if node is not drained]
        self.cordoned = [node for node in self.cordoned if node is drained]
        yield from recheck_all(run, others, but=self.action.name)
        if CONTROL_PLANE_TAINT not in drained.dedication:
            drain.refresh_spares(run, drained, self._leaving)

    def _change(self, run: Run, batch: Batch, waiting: Iterable[NodeTask]) -> Iterator[Step]:
        """Yield the steps that take a baseline, drain a batch, apply the action, run the gate, and return it to service."""
        action, members = self.action, [task.node for task in batch if task.is_in_service and task.node.api and not run.test]
        if members:
            yield RecordBaseline(f"Check what works on {some(node.name for node in members)}", self, members)
        if steps := [*action.prepare(run, batch)]:
            yield from (*self._begin(members), *steps)
        draining = [node for node in action.draining(run, batch) if node.api]
        names = [node.name for node in draining]
        if errors := [
            (node.name, error)
            for node in draining
            if not run.test and (error := drain.last_worker_error(run, node, self._leaving))
        ]:
            yield refuse(errors, "It was not drained.")
        alone = [node.name for node in draining if not any(drain.spares(run, node, self._leaving))]
        if names and not run.test:
            later = [task.name for task in waiting] if action.removes else []
            yield _drain(action, [task for task in batch if task.name in names], later)
        if action.removes:
            if members and not alone:
                yield gate.AwaitWorkloads(f"Wait for the workloads of {some(names)}", action.name, members)
            yield from action.disturb(run, batch)
            return
        yield from self._begin(members, () if "drain" in run.config["rollout"]["ignore"] else names)
        yield from action.disturb(run, batch)
        if members or action.title(batch):
            yield PassGate(
                action.title(batch) or f"Check that {some(node.name for node in members)} works as before", self, batch, alone
            )
        yield from _release(action.name, members, schedulable=self.schedulable)
        yield from action.finish(run, batch)

    def _begin(self, members: Sequence[Node], drained: Collection[str] = ()) -> Iterator[Step]:
        if members:
            yield Bookkeeping("Record the trial", lambda run: gate.begin_trials(run, self.action.name, members, drained))


def _drain(action: Action, tasks: Batch, waiting: Sequence[str] = ()) -> Step:
    names, harms = [task.name for task in tasks], dict.fromkeys(map(action.without_drain, tasks))
    return drain.Drain(f"Drain {some(names)}", names, ", or ".join(harms), waiting)


def recheck(run: Run, action: str, members: Sequence[Node], timeout_s: float, is_required: bool = True) -> Iterator[Step]:
    """Yield the steps that run the gate again on nodes whose trials an earlier run has left open."""
    names = some(node.name for node in members)
    title = f"Check that {names} works as before its {action}"
    if run.test:
        yield Report(title, Result(f"{names} would be checked after its {action}.", Outcome.PLANNED, {names: "checked"}))
    else:
        yield Recheck(title, action, members, timeout_s, is_required)
        yield from _release(action, members, is_required)


def recheck_all(run: Run, candidates: Iterable[Node], but: str = "") -> Iterator[Step]:
    """Yield the steps that close the trials of nodes that work again, except for trials of the action ``but``."""
    groups: dict[str, list[Node]] = {}
    for node in (node for node in candidates if node.api and node.minion and not node.error):
        for action in sorted(node.trials.keys() - {but}):
            groups.setdefault(action, []).append(node)
    for action, members in groups.items():
        yield from recheck(run, action, members, min(gate.TEST_POD_S, run.config["worker"]["ready_timeout_s"]), is_required=False)


def _release(action: str, members: Sequence[Node], is_required: bool = True, schedulable: Collection[str] = ()) -> Iterator[Step]:
    """
    Yield the steps that uncordon the nodes that have passed, wait for their drained workloads, and close their trials.

    A node that also has a trial of another action stays cordoned, unless it was ``schedulable`` before this action.
    """
    passed = _passed(action, members)
    cordoned = [node for node in passed if node.cordon == "formula"]
    if names := [node.name for node in cordoned if len(node.trials) == 1 or node.name in schedulable]:
        yield drain.uncordon(names)
    if drained := [node for node in passed if node.trials[action]["is_drained"]]:
        yield gate.AwaitWorkloads(
            f"Wait for the workloads of {some(node.name for node in drained)}", action, drained, is_required
        )
    if members:
        yield Bookkeeping("Record the end of the trial", lambda run: gate.close_trials(run, action, _passed(action, passed)))


def _passed(action: str, members: Iterable[Node]) -> list[Node]:
    return [node for node in members if action in node.trials and not node.trials[action]["error"]]


def _halt(run: Run, errors: Mapping[str, str], can_override: bool) -> str:
    """Return the message with which a failed gate stops the roll."""
    minion = run.nodes[next(iter(errors))].minion
    next_command = command(run.request, "status") if minion in run.transport.silent else JOURNAL.format(minion)
    advice = f"No other node is changed. {override(run, 'node-gate') if can_override else ''}".rstrip()
    return "\n".join([*by_reason(errors), advice, f"  Next: {next_command}"])


@dataclass(frozen=True)
class Bookkeeping(Step):
    """Calls a function that updates the master's files. The step is not listed in the output."""

    write: Callable[[Run], None]
    part, listed = "nodes", False

    def execute(self, run: Run) -> Result:
        self.write(run)
        return Result()


@dataclass(frozen=True)
class RecordBaseline(Step):
    """Records what works on the nodes of a batch before they are changed."""

    roll: Roll
    members: Sequence[Node]
    part = "nodes"

    def execute(self, run: Run) -> Result:
        action = self.roll.action
        unchecked = gate.open_trials(
            run, action.name, {node.name: action.change(node) for node in self.members}, action.affects_pods
        )
        self.roll.unchecked += unchecked
        return Result("; ".join(by_reason((name, f"not checked: {text}") for name, text in unchecked)) or "Recorded.")


@dataclass(frozen=True)
class PassGate(Step):
    """Applies an action, waits until the nodes work as before, and rolls back those that do not."""

    roll: Roll
    batch: Batch
    alone: Sequence[str] = ()  # drained nodes whose pods have nowhere else to go
    part, activity, changes_machines = "nodes", "pass the gate", True

    def execute(self, run: Run) -> Result:
        roll, action, began = self.roll, self.roll.action, time.monotonic()
        pool = self.batch[0].node.pool
        if run.test:
            roll.canaries[pool] = 0
            return action.report(run, self.batch, {})
        outcomes = action.apply(run, self.batch)
        applied = [task.node for task in self.batch if not outcomes[task.name]["error"] and task.is_in_service]
        drain.keep_cordoned(run)
        if names := [node.name for node in applied if node.name in self.alone]:  # the node's DaemonSets may need a drained pod
            with suppress(FormulaError):  # the gate still has to decide
                drain.uncordon(names).execute(run)
        changed = time.monotonic()
        verdicts = gate.wait(run, action.name, applied, action.timeout_s(run), may_stop=not action.can_roll_back)
        if roll.canaries[pool]:
            gate.watch(run, action.name, verdicts, changed, action.timeout_s(run))
        outcomes |= self._conclude(run, {name: verdict.error for name, verdict in verdicts.items()})
        gate.forget_killed(run, action.name, verdicts)
        errors = self._recover(run, outcomes, verdicts)
        is_proven = not roll.needs_test_pod or any(verdict.has_started_pod for verdict in verdicts.values())
        roll.canaries[pool] = 0 if is_proven and not errors else max(roll.canaries[pool] - 1, 0)
        result = action.report(
            run, self.batch, {name: update | {"seconds": time.monotonic() - began} for name, update in outcomes.items()}
        )
        sound = [task.node for task in self.batch if self._can_return(task.node)]
        drain.keep_cordoned(run, but=[node.name for node in sound if node.cordon == "formula"])
        if not (fatal := {task.name: errors[task.name] for task in self.batch if task.name in errors and self._halts(run, task)}):
            if errors:
                gate.close_trials(run, action.name, [run.nodes[name] for name in errors if run.nodes[name] not in roll.suspects])
                return replace(
                    result, warnings=by_reason(errors), pending=f"has not completed the {action.name} of {some(errors)}"
                )
            return result
        gate.close_trials(
            run, action.name, [node for node in _passed(action.name, sound) if not node.trials[action.name]["is_drained"]]
        )
        return replace(
            result, message=_halt(run, fatal, any(verdict.losses for verdict in verdicts.values())), outcome=Outcome.FAILED
        )

    def _conclude(self, run: Run, errors: Mapping[str, str]) -> dict[str, Update]:
        """Keep or roll back the change. A node that has got its pods back for the gate is drained again for its rollback."""
        action = self.roll.action
        refilled = [task for task in self.batch if action.can_roll_back and errors.get(task.name) and task.name in self.alone]
        if refilled and not (result := _drain(action, refilled).attempt(run)).passed:
            reason = f"It was not rolled back, as that needs a drain: {result.message}"
            kept = {task.name: outcome(f"{errors[task.name].rstrip('.')}. {reason}") for task in refilled}
            return kept | action.conclude(run, {name: error for name, error in errors.items() if name not in kept})
        outcomes = action.conclude(run, errors)
        if refilled:
            with suppress(FormulaError):  # the gate still has to decide
                drain.uncordon([task.name for task in refilled]).execute(run)
        return outcomes

    def _can_return(self, node: Node) -> bool:
        """Tell whether a node may take pods again even if the run ends here."""
        failures = {action for action, trial in node.trials.items() if trial["error"]}
        if node.name in self.roll.schedulable:
            return self.roll.action.name not in failures
        return not failures

    def _halts(self, run: Run, task: NodeTask) -> bool:
        """Tell whether a node's failure fails the run. A certificate that could not be delivered has harmed nothing."""
        roll = self.roll
        if task.is_optional or (task.node in roll.suspects and not roll.is_required):
            return False
        return roll.action.affects_pods or (roll.action.name in task.node.trials and task.node.minion not in run.transport.silent)

    def _recover(self, run: Run, outcomes: dict[str, Update], verdicts: Mapping[str, gate.GateVerdict]) -> dict[str, str]:
        """Check which failed nodes work again, and cordon those that cannot run pods. Return the error of each failed node."""
        action = self.roll.action
        errors = {name: f"{update['error'].rstrip('.')}." for name, update in outcomes.items() if update["error"]}
        gate.fail_trials(run, action.name, errors)
        rolled_back = [run.nodes[name] for name in errors if outcomes[name]["result"] == "old serving"]
        unjudged = [run.nodes[name] for name in errors if name not in verdicts and outcomes[name]["result"] != "old serving"]
        later = gate.wait(run, action.name, rolled_back, action.timeout_s(run), may_stop=False)
        later |= gate.wait(run, action.name, unjudged, 0, may_stop=False)
        for node in rolled_back:
            has_killed = node.name in verdicts and bool(verdicts[node.name].killed)
            node.notes["rollback"] = {"change": action.change(node), "error": errors[node.name], "has_killed": has_killed}
            error = later.get(node.name, gate.GateVerdict()).error
            errors[node.name] += f" It was rolled back, but {error}." if error else " It was rolled back."
            if action.rollback_advice and not error:
                errors[node.name] += f" {action.rollback_advice}"
        gate.forget_killed(run, action.name, later)
        gate.fail_trials(run, action.name, errors)
        # Without a rollback, a node may still have the change, so it keeps its trial.
        recovered = [*rolled_back, *(() if action.can_roll_back else unjudged)]
        gate.close_trials(run, action.name, [node for node in recovered if node.name in later and not later[node.name].losses])
        if unfit := [name for name, verdict in {**verdicts, **later}.items() if verdict.is_unfit and action.affects_pods]:
            with suppress(FormulaError):
                jobs.ask(run, "cordon", unfit)
                errors |= {name: f"{errors[name]} It stays cordoned." for name in unfit}
        return errors


@dataclass(frozen=True)
class Recheck(Step):
    """
    Runs the gate again on nodes that did not pass it in an earlier run.

    A node that passes is told to keep its change. Otherwise a later run would roll it back, when the node has its pods again.
    """

    action: str
    members: Sequence[Node]
    timeout_s: float
    is_required: bool
    part, activity, changes_machines = "nodes", "pass the gate", True

    def execute(self, run: Run) -> Result:
        verdicts = gate.wait(run, self.action, self.members, self.timeout_s)
        gate.forget_killed(run, self.action, verdicts)
        reasons, action = {name: verdict.error for name, verdict in verdicts.items()}, Action.by_name.get(self.action, Action)
        if kept := {name: "" for name, reason in reasons.items() if not reason and action.is_provisional(run.nodes[name])}:
            reasons |= {name: update["error"] for name, update in action.conclude(run, kept).items()}
        gate.fail_trials(run, self.action, reasons)
        if not (errors := {name: f"since its {self.action}, {reason}." for name, reason in reasons.items() if reason}):
            return Result("It works as before.", changes=dict.fromkeys(verdicts, "checked"))
        if self.is_required:
            return Result(_halt(run, errors, can_override=True), Outcome.FAILED)
        text = "\n".join([*by_reason(errors), f"Fix that, and run this again. {override(run, 'node-gate')}"])
        return Result(SEE_WARNING, warnings=[text], pending=f"has not brought {some(errors)} back")

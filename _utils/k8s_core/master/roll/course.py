"""This module holds the state of a roll while it runs, and asks the API what that state means for the next wave."""

import collections
import time
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Literal

from k8s_core.errors import FormulaError
from k8s_core.master.engine.step import Run
from k8s_core.master.minions import remote
from k8s_core.master.nodes import aside, jobs
from k8s_core.master.nodes.wording import ignores
from k8s_core.master.roll import gate, progress
from k8s_core.master.roll.action import Action, NodeTask
from k8s_core.master.roll.trials import Turn
from k8s_core.model.config.derive import workers
from k8s_core.model.config.sections import Override
from k8s_core.model.nodes import node_health, outlook
from k8s_core.model.nodes.census import Census
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.node_health import Impact
from k8s_core.model.nodes.outlook import Outlook
from k8s_core.model.nodes.waves import Candidate, Forecast, WaveOrder

MAX_CANARIES = 3  # the most nodes of a pool that go alone while none of them has proved anything
CONTROLLERS = ":controllers"  # stands for their pool, as a controller proves nothing about workers
DRAIN_OVERRIDES: tuple[Override, ...] = ("drain", "unmanaged-pods", "last-worker")
Limits = Mapping[str, tuple[int, int]]  # as ``workers.wave_limits`` returns them


@dataclass
class Course:
    """Holds which nodes of a roll are waiting, which have passed, and which were set aside."""

    action: Action
    tasks: dict[str, NodeTask]
    limits: Limits
    is_required: bool
    has_canaries: bool
    queue: dict[str, NodeTask] = field(default_factory=dict)
    passed: list[list[Turn]] = field(default_factory=list)  # by wave; the roll looks back at these
    aside: dict[str, str] = field(default_factory=dict)
    aside_in_row: list[str] = field(default_factory=list)  # the nodes that worked, and were set aside since a node last passed
    retried: set[str] = field(default_factory=set)  # the nodes that get the change once more, as it was not to blame
    excused: set[str] = field(default_factory=set)  # the owners of the pods whose failure was taken for chance
    is_announced: bool = False
    has_excuse: bool = False  # a node was retried, and none has passed at its first attempt since
    canaries: dict[str, int] = field(default_factory=lambda: collections.defaultdict(lambda: MAX_CANARIES))  # left, by pool
    unchecked: list[tuple[str, str]] = field(default_factory=list)

    def set_aside(self, run: Run, reasons: Mapping[str, str], is_in_row: bool = False) -> None:
        self.aside |= reasons
        self.aside_in_row += [name for name in reasons if is_in_row and name in self.tasks and not self.tasks[name].was_down]
        self.queue = {name: task for name, task in self.queue.items() if name not in reasons}
        if self.is_required and aside.is_listed(run):
            aside.add(run, reasons)

    @property
    def changed(self) -> dict[str, Turn]:
        return {turn.name: turn for wave in self.passed for turn in wave if turn.trial["stage"] == "passed"}

    def is_suspect(self, node: Node) -> bool:
        """Tell whether a node that worked has got this change, and has not passed the gate with it."""
        return node.is_on_trial(self.action.name, self.action.change(node))

    def pool(self, run: Run, node: Node) -> str:
        return CONTROLLERS if node.minion in run.config["controllers"] else node.pool

    def needs_canary(self, run: Run, node: Node) -> bool:
        return self.has_canaries and bool(self.canaries[self.pool(run, node)])

    def look(self, run: Run, limits: Limits | None = None, also: Collection[str] = ()) -> Outlook:
        """
        Ask the API for the next waves and the state of the changed nodes, and update the inventory. Raises FormulaError.

        The nodes in ``also`` count as changed.
        """
        order, changed = self._order(run, limits or self.limits), [*dict.fromkeys([*self.changed, *also])]
        if changed or any(task.node.api and (task.drains or task.is_in_service) for task in self.queue.values()):
            try:
                result = jobs.ask(run, remote.api.outlook(order, changed, None))
            except FormulaError as exc:
                if not run.request.is_preview:
                    raise
                run.warnings.append(f"The preview knows nothing of the workloads: {exc or 'the controllers lack this version'}")
            else:
                gone = [node.name for node in run.nodes if node.api and node.name not in result["nodes"]]
                for node in (node for node in run.nodes if node.api):
                    entry = result["nodes"].get(node.name)
                    node.api = entry | {"probes": node.api["probes"]} if entry and node.api else None
                if gone := [
                    name for name in gone if name in self.queue and self.queue[name].is_in_service and not self.action.removes
                ]:
                    self.set_aside(run, dict.fromkeys(gone, gate.GONE))
                    return self.look(run, limits, also)
                return result
        return outlook.of_census(Census((), (), (), (), time.time()), order, ())

    def blocked(self, run: Run, forecast: Forecast) -> dict[str, str]:
        """Return why the nodes that are in no wave cannot be drained."""
        return {
            name: progress.reason(run, blockers, self.action.without_drain(self.tasks[name]))
            for name, blockers in progress.blocked(forecast).items()
        }

    def _order(self, run: Run, limits: Limits) -> WaveOrder:
        tasks = sorted(self.queue.values(), key=lambda task: bool(task.node.machine and task.node.machine["problems"]))
        tasks = [*self.queue.values()] if self.action.removes else tasks
        pools = {self.pool(run, task.node) for task in tasks if self.needs_canary(run, task.node)}
        returning = [node.name for node in run.nodes if run.request.is_preview and _returns(run, node)]
        return {
            "candidates": [self._candidate(run, task, limits) for task in tasks],
            "unproven": sorted(pools - {CONTROLLERS}),
            "unfit": [node.name for node in run.nodes if node.api and _is_unfit(node)],
            "leaving": [name for name in self.tasks if self.action.removes and name not in self.aside],
            "returning": returning,
            "reads_pods": True,
        }

    def _candidate(self, run: Run, task: NodeTask, limits: Limits) -> Candidate:
        node, pool = task.node, self.pool(run, task.node)
        wave_limit, pool_limit = (1, 1) if pool == CONTROLLERS and task.is_in_service else limits[node.pool]
        ignored: list[str] = [check for check in DRAIN_OVERRIDES if ignores(run, check, node)]
        if not node.serves or workers.CONTROL_PLANE_TAINT in node.dedication:
            ignored.append("last-worker")
        drain: Literal["no", "maybe", "yes"] = "yes" if task.drains else "maybe" if task.may_drain else "no"
        return {
            "name": node.name, "pool": pool, "rank": self._rank(task, pool), "wave_limit": wave_limit, "pool_limit": pool_limit,
            "drain": "no" if node.is_broken else drain, "ignored": ignored,
        }  # fmt: skip

    def _rank(self, task: NodeTask, pool: str) -> int:
        """
        Return when a node has its turn.

        A node at which this change has stopped comes first, so that no second node gets a bad change. A node that does not work
        comes last, because it proves nothing.
        """
        node, action = task.node, self.action
        if action.removes or self.is_suspect(node) or (action.has_rolled_back(node) and not task.was_down):
            return 0
        if pool == CONTROLLERS and action.begins_with_controllers:
            return 1
        if node.api and not node.works:
            return 5
        if node.cordon == "formula":
            return 2
        return 4 if pool == CONTROLLERS and task.is_in_service else 3


def _is_unfit(node: Node) -> bool:
    """Tell whether a node can take no pods for a reason that its Node does not show."""
    errors = {check: error for check, error in node.failures.items() if check not in node_health.OF_OBJECT}
    return node_health.impact(errors) >= Impact.UNFIT


def _returns(run: Run, node: Node) -> bool:
    """Tell whether the real run is expected to bring a node back into service before it drains another."""
    if node.error or node.cordon == "operator" or (node.works and not node.cordon):
        return False
    is_mended = run.test and node.target and node.machine and node_health.impact_after_deploy(node.failures) < Impact.UNFIT
    return bool(node.works or is_mended)

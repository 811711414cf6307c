"""This module defines what a roll is given: a task for each node that is due, and the action that is done to these nodes."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import ClassVar

from k8s_core.master.engine.step import Run, Step
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.node_reports import Update
from k8s_core.model.runs.result import Result

CONTAINERS_KILLED = "all containers on the node are killed, whatever their budgets"


@dataclass(frozen=True)
class NodeTask:
    """Holds one node of a roll, and how the roll has to treat that node."""

    node: Node
    drains: bool = False
    is_in_service: bool = True  # False: the node is new or cut off, so the gate has no baseline to compare with
    may_drain: bool = False  # whether it needs a drain shows only during its wave
    was_down: bool = field(init=False)  # it did not work when the task was made, so its failure holds up no other node

    def __post_init__(self) -> None:
        object.__setattr__(self, "was_down", self.node.is_down_by_itself)

    @property
    def name(self) -> str:
        return self.node.name


Batch = Sequence[NodeTask]


@dataclass
class Members:
    """Holds the nodes of a wave, and what has befallen them before the gate."""

    tasks: list[NodeTask]
    troubles: dict[str, str] = field(default_factory=dict)  # of the nodes that have left the wave, and are set aside
    failures: dict[str, str] = field(default_factory=dict)  # of the nodes that the action has taken down

    def drop(self, troubles: Mapping[str, str]) -> None:
        self.troubles |= troubles
        self.tasks = [task for task in self.tasks if task.name not in troubles]


def outcome(error: str = "") -> Update:
    """Return the outcome for a node that was not rolled back: it serves, or it has failed with ``error``."""
    return {"result": "not serving" if error else "new serving", "error": error, "seconds": 0}


class Action:
    """
    Describes one kind of disruptive change to nodes, such as an update or a reboot.

    The roll calls these methods in the order of their definition, for one wave after another.
    """

    name: ClassVar[str]  # a noun; trials are stored under it
    affects_pods: ClassVar[bool] = True  # False: the gate judges no pods, and a failure holds up no other node
    has_test_pod: ClassVar[bool] = True
    can_roll_back: ClassVar[bool] = False  # at its gate
    can_revert: ClassVar[bool] = False  # and after it
    rollback_advice: ClassVar[str] = ""  # a sentence that says what to do after a rollback has helped
    removes: ClassVar[bool] = False  # the nodes go one at a time and do not return, so only their workloads are judged
    begins_with_controllers: ClassVar[bool] = False
    starts_nodes: ClassVar[bool] = False  # the nodes are new, and take pods once they have started a test pod
    by_name: ClassVar[dict[str, type["Action"]]] = {}  # so that any run can conclude the trial of another

    def __init_subclass__(cls) -> None:
        Action.by_name[cls.name] = cls

    @property
    def judges_workloads(self) -> bool:
        return self.affects_pods or self.removes

    def change(self, node: Node) -> str:
        """
        Return an identifier of the change that a node gets.

        While one node has got this change and has not passed the gate, no other node gets the same change.
        """
        return self.name

    def has_rolled_back(self, node: Node) -> bool:
        """Tell whether a node has rolled this change back, so that it is the first to try it again."""
        return False

    def errors(self, run: Run, task: NodeTask) -> Iterable[str]:
        """Return what is wrong with the change of a node. That refuses the whole roll."""
        return ()

    def troubles(self, run: Run, task: NodeTask) -> Iterable[str]:
        """Return what is wrong with the node itself, which is then set aside."""
        return ()

    def without_drain(self, task: NodeTask) -> str:
        """Return what happens to the pods of a node that needs a drain and gets none. It completes "Without a drain,"."""
        return CONTAINERS_KILLED

    def has_preparation(self, run: Run) -> bool:
        return False

    def prepare(self, run: Run, members: Members) -> Iterable[Step]:
        """Return the steps that disturb the nodes while they still have their pods."""
        return ()

    def draining(self, run: Run, members: Members) -> Batch:
        """Return the nodes of the wave that have to be drained."""
        return [task for task in members.tasks if task.drains]

    def disturb(self, run: Run, members: Members) -> Iterable[Step]:
        """Return the steps between the drain and the gate."""
        return ()

    def title(self, batch: Batch) -> str:
        """Return the title of the step that calls ``apply`` and runs the gate; "" if it has nothing to apply."""
        return ""

    def apply(self, run: Run, batch: Batch) -> dict[str, Update]:
        """Change the nodes. Unlike after ``disturb``, no request to stop can come between this and the gate."""
        return {task.name: outcome() for task in batch}

    def timeout_s(self, run: Run) -> float:
        """Return how long the gate waits for a node to work as before."""
        return run.config["worker"]["ready_timeout_s"]

    def conclude(self, run: Run, errors: Mapping[str, str]) -> dict[str, Update]:
        """Keep the change on the nodes whose gate has no error, and roll it back on the others."""
        return {name: outcome(error) for name, error in errors.items()}

    def revert(self, run: Run, errors: Mapping[str, str]) -> dict[str, Update]:
        """Roll back a change that ``conclude`` has kept."""
        return {name: outcome(error) for name, error in errors.items()}

    @classmethod
    def keep(cls, run: Run, members: Sequence[Node]) -> dict[str, Update]:
        """Keep the change on those of the nodes that still wait for the ``conclude`` of an earlier run."""
        return {}

    def report(self, run: Run, batch: Batch, outcomes: Mapping[str, Update]) -> Result:
        """Describe what was done. A test run has no outcomes."""
        return Result(f"{'They work' if len(batch) > 1 else 'It works'} as before.")

    def finish(self, run: Run, batch: Batch) -> Iterable[Step]:
        """Return the steps after these nodes have passed."""
        return ()

"""This module defines what a roll is given: a task for each node that is due, and the action that is done to these nodes."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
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
    is_optional: bool = False  # a failure is only a warning, because the node did not work before

    @property
    def name(self) -> str:
        return self.node.name


Batch = Sequence[NodeTask]


def outcome(error: str = "") -> Update:
    """Return the outcome for a node that was not rolled back: it serves, or it has failed with ``error``."""
    return {"result": "not serving" if error else "new serving", "error": error, "seconds": 0}


class Action:
    """
    Describes one kind of disruptive change to nodes, such as an update or a reboot.

    The roll calls these methods in the order of their definition, for one batch after another.
    """

    name: ClassVar[str]  # a noun; trials are stored under it
    affects_pods: ClassVar[bool] = True  # False: nothing restarts, so the gate needs no test pod
    can_roll_back: ClassVar[bool] = False
    rollback_advice: ClassVar[str] = ""  # a sentence that says what to do after a rollback has helped
    removes: ClassVar[bool] = False  # the nodes do not return, so only their workloads are judged
    is_sequential: ClassVar[bool] = False  # one node at a time, in the order of the tasks
    starts_nodes: ClassVar[bool] = False  # the nodes are new, and take pods once they have started a test pod
    by_name: ClassVar[dict[str, type["Action"]]] = {}  # so that any run can conclude the trial of another

    def __init_subclass__(cls) -> None:
        Action.by_name[cls.name] = cls

    def change(self, node: Node) -> str:
        """
        Return an identifier of the change that a node gets.

        While one node has got this change and has not passed the gate, no other node gets the same change.
        """
        return self.name

    def errors(self, run: Run, task: NodeTask) -> Iterable[str]:
        """Return the preflight errors that forbid this action on a node."""
        return ()

    def without_drain(self, task: NodeTask) -> str:
        """Return what happens to the pods of a node that needs a drain and gets none. It completes "Without a drain,"."""
        return CONTAINERS_KILLED

    def skip(self, run: Run, batch: Batch) -> list[Step]:
        """Return the steps that replace all others if the batch turns out to need nothing."""
        return []

    def prepare(self, run: Run, batch: Batch) -> Iterable[Step]:
        """Return the steps that disturb the nodes while they still have their pods."""
        return ()

    def draining(self, run: Run, batch: Batch) -> list[Node]:
        """Return the nodes of the batch that have to be drained."""
        return [task.node for task in batch if task.drains]

    def disturb(self, run: Run, batch: Batch) -> Iterable[Step]:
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

    @classmethod
    def is_provisional(cls, node: Node) -> bool:
        """Tell whether a node waits for ``conclude``, as far as the survey shows."""
        return False

    @classmethod
    def conclude(cls, run: Run, errors: Mapping[str, str]) -> dict[str, Update]:
        """Keep the change on the nodes whose gate has no error, and roll it back on the others."""
        return {name: outcome(error) for name, error in errors.items()}

    def report(self, run: Run, batch: Batch, outcomes: Mapping[str, Update]) -> Result:
        """Describe what was done. A test run has no outcomes."""
        return Result("It works as before.")

    def finish(self, run: Run, batch: Batch) -> Iterable[Step]:
        """Return the steps after the batch has passed."""
        return ()

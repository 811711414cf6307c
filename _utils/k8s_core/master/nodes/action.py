"""What the roll needs to know of a disturbance: the nodes that are due, and what is done to them."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import ClassVar

from k8s_core.master.engine.step import Run, Step
from k8s_core.model.inventory import Node
from k8s_core.model.nodes import Update
from k8s_core.model.result import Result


@dataclass(frozen=True)
class Task:
    node: Node
    drains: bool = False
    is_in_service: bool = True  # False: it is new or cut off, so there is nothing to compare with
    is_optional: bool = False  # its failure is only a warning, because it did not work before

    @property
    def name(self) -> str:
        return self.node.name


Batch = Sequence[Task]


def outcome(error: str = "") -> Update:
    return {"result": "not serving" if error else "new serving", "error": error, "seconds": 0}


class Action:
    """One kind of disturbance. The roll calls these methods in their order here, for one batch after another."""

    name: ClassVar[str]  # a noun; trials are stored under it
    affects_pods: ClassVar[bool] = True  # False: nothing restarts, so the gate needs no test pod
    can_roll_back: ClassVar[bool] = False
    removes: ClassVar[bool] = False  # the nodes do not return, so only their workloads are judged
    is_sequential: ClassVar[bool] = False  # one node at a time, in the order of the tasks

    def change(self, node: Node) -> str:
        """Identify what a node gets. While one has not passed the gate with this change, no other node gets it."""
        return self.name

    def errors(self, run: Run, task: Task) -> Iterable[str]:
        """Return what speaks against disturbing a node."""
        return ()

    def skip(self, run: Run, batch: Batch) -> list[Step]:
        """Return the steps that replace all others if the batch turns out to need nothing."""
        return []

    def prepare(self, run: Run, batch: Batch) -> Iterable[Step]:
        """Return the steps that disturb the nodes while they still have their pods."""
        return ()

    def draining(self, run: Run, batch: Batch) -> list[Node]:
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
        return run.config["worker"]["ready_timeout_s"]

    def conclude(self, run: Run, errors: Mapping[str, str]) -> dict[str, Update]:
        """Keep the change on the nodes whose gate has no error, and roll it back on the others."""
        return {name: outcome(error) for name, error in errors.items()}

    def report(self, run: Run, batch: Batch, outcomes: Mapping[str, Update]) -> Result:
        """Describe what was done. A test run has no outcomes."""
        return Result("It works as before.")

    def finish(self, run: Run, batch: Batch) -> Iterable[Step]:
        """Return the steps after the batch has passed."""
        return ()

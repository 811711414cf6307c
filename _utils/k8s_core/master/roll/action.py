"""This module defines an action: one kind of change to nodes, with the stages through which a roll takes them for it."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import ClassVar

from k8s_core.master.engine.step import Run, Step
from k8s_core.master.nodes.wording import some
from k8s_core.model.config.node_schema import Marks
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.node_reports import Update
from k8s_core.model.nodes.progress import NodeProgress, Wave, outcome
from k8s_core.model.runs.result import Result

CONTAINERS_KILLED = "all containers on the node are killed, whatever their budgets"

# A stage yields the steps that do one thing to the nodes of a wave. The steps leave their findings in each node's record.
WaveStage = Callable[[Run, "Action", Wave], Iterable[Step]]


class Action:
    """Describes one kind of disruptive change to nodes, such as an update or a reboot."""

    name: ClassVar[str]  # a noun; trials are stored under it
    stages: ClassVar[Sequence[WaveStage]]
    has_test_pod: ClassVar[bool] = True
    can_roll_back: ClassVar[bool] = False  # at its gate
    can_revert: ClassVar[bool] = False  # and after it
    rollback_advice: ClassVar[str] = ""  # a sentence that says what to do after a rollback has helped
    begins_with_controllers: ClassVar[bool] = False
    by_name: ClassVar[dict[str, type["Action"]]] = {}  # so that any run can conclude the trial of another

    def __init_subclass__(cls) -> None:
        Action.by_name[cls.name] = cls

    def change(self, node: Node) -> str:
        """
        Return an identifier of the change that a node gets.

        While one node has got this change and has not passed the gate, no other node gets the same change.
        """
        return self.name

    def has_rolled_back(self, node: Node) -> bool:
        """Tell whether a node has rolled this change back, so that it is the first to try it again."""
        return False

    def outdated(self) -> Wave:
        """Return the nodes that wait for their wave with an older version of the change. The new one may cure their pods."""
        return ()

    def can_hurt_pods(self, member: NodeProgress) -> bool:
        """Tell whether the change may take running pods down, so that it has to wait for the site's conditions."""
        return member.is_in_service or member.drain != "no"

    def is_proof(self, member: NodeProgress) -> bool:
        """Tell whether a node that is done has shown that the change works, so that it counts as a canary."""
        return member.has_trial and not member.retry

    def errors(self, run: Run, member: NodeProgress) -> Iterable[str]:
        """Return what is wrong with the change of a node. That refuses the whole roll."""
        return ()

    def troubles(self, run: Run, member: NodeProgress) -> Iterable[str]:
        """Return what is wrong with the node itself, which is then set aside."""
        return ()

    def marks(self, run: Run, node: Node) -> Marks | None:
        """Return all labels and taints that a Node has after the change; None if they stay."""
        return None

    def without_drain(self, node: Node) -> str:
        """Return what happens to the pods of a node that needs a drain and gets none. It completes "Without a drain,"."""
        return CONTAINERS_KILLED

    def preview(self, run: Run, wave: Wave) -> Iterable[Step]:
        """Return the steps that say in a dry run what a wave would get."""
        raise NotImplementedError

    def title(self, wave: Wave) -> str:
        """Return the title of the step that changes these nodes."""
        raise NotImplementedError

    def apply(self, run: Run, wave: Wave) -> dict[str, Update]:
        """Change the nodes."""
        raise NotImplementedError

    def timeout_s(self, run: Run, wave: Wave) -> float:
        """Return how long the gate waits for these nodes to work as before."""
        return run.config["worker"]["ready_timeout_s"]

    def conclude(self, run: Run, errors: Mapping[str, str]) -> dict[str, Update]:
        """Keep the change on the nodes whose gate has no error, and roll it back on the others."""
        return {name: outcome(error) for name, error in errors.items()}

    def revert(self, run: Run, errors: Mapping[str, str]) -> dict[str, Update]:
        """Roll back a change that ``conclude`` has kept."""
        return self.conclude(run, errors)

    @classmethod
    def keep(cls, run: Run, members: Sequence[Node]) -> dict[str, Update]:
        """Keep the change on those of the nodes that still wait for the ``conclude`` of an earlier run."""
        return {}

    def report(self, run: Run, wave: Wave) -> Result:
        """Record how the change of these nodes has ended, as their ``update`` says, and describe that."""
        return Result("Recorded.")


def names(wave: Wave) -> str:
    """Join the names of a wave's nodes for a message."""
    return some(member.name for member in wave)


@dataclass(frozen=True)
class WaveStep(Step):
    """Is the base class of the steps that do something to the nodes of a wave."""

    action: Action
    wave: Wave
    part = "nodes"

    @property
    def concerns(self) -> str:
        return names(self.wave)

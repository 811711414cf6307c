"""This module holds the state of a roll: its action, and one record for each of its nodes."""

import collections
import enum
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from k8s_core.master.engine.step import Run
from k8s_core.master.nodes import aside
from k8s_core.master.roll.action import Action
from k8s_core.model.nodes.check import Failed
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.progress import NodeProgress, NodeState
from k8s_core.model.runs.record import WaveRecord

MAX_CANARIES = 3  # the most nodes of a pool that go alone while none of them has proved anything
Errors = list[tuple[str, str]]  # node and reason


class Importance(enum.Enum):
    """Says what it means for a command if a node does not get its change."""

    OPTIONAL = enum.auto()  # the command has another purpose, and warns
    REQUIRED = enum.auto()  # the command goes on, and fails at its end
    ESSENTIAL = enum.auto()  # what follows needs every working node, so the command stops


class Screening(NamedTuple):
    """Holds the result of a roll's preflight."""

    errors: Errors  # which refuse the whole roll
    troubles: Errors  # which only keep single nodes out of it

    @property
    def all(self) -> Errors:
        return [*self.errors, *self.troubles]


@dataclass
class Roll:
    """Holds the passage of some nodes through one action."""

    action: Action
    members: list[NodeProgress]
    importance: Importance = Importance.REQUIRED
    batch_size: int | str = 0  # instead of the command's and the pillar's
    screening: Screening | None = None  # once the preflight has run
    canaries: dict[str, int] = field(default_factory=lambda: collections.defaultdict(lambda: MAX_CANARIES))  # left, by pool
    planned: list[list[str]] | None = None  # the waves as they were announced
    waves: list[WaveRecord] = field(default_factory=list)  # those that have begun

    @property
    def is_required(self) -> bool:
        return self.importance is not Importance.OPTIONAL

    def having(self, state: NodeState) -> list[NodeProgress]:
        return [member for member in self.members if member.state is state]

    def passed(self) -> list[NodeProgress]:
        """Return the nodes that have passed the gate with the change. One that an earlier run has changed may be due again."""
        inherited = [member for member in self.having(NodeState.WAITING) if member.trial is member.node.notes["trial"]]
        return [member for member in (*self.having(NodeState.DONE), *inherited) if member.trial["stage"] == "passed"]

    def is_deciding(self) -> bool:
        """Tell whether a stop would now leave a change neither kept nor rolled back, or a failure unreported."""
        has_failure = any(member.failure and member.state is not NodeState.SET_ASIDE for member in self.members)
        return has_failure or (self.action.can_roll_back and any(member.is_undecided for member in self.members))

    def is_suspect(self, node: Node) -> bool:
        """Tell whether a node that worked has got this change, and has not passed the gate with it."""
        return bool(node.trial) and node.is_on_trial(self.action.name, self.action.change(node))

    def set_aside(self, run: Run, members: Iterable[NodeProgress], reasons: Mapping[str, str]) -> None:
        """Go on without those of these nodes that have a reason."""
        for member in (member for member in members if member.name in reasons):
            member.state, member.trouble = NodeState.SET_ASIDE, Failed(reasons[member.name])
            aside.remember(run, member.node, self.action.name, reasons[member.name])
        if self.is_required and aside.is_listed(run):
            aside.add(run, reasons)

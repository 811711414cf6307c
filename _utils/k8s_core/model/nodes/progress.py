"""This module defines the one record that a roll keeps for each node."""

import enum
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Literal

from k8s_core.model.nodes import node_gate, trial
from k8s_core.model.nodes.check import Failed
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.node_reports import Update
from k8s_core.model.nodes.trial import Trial
from k8s_core.model.nodes.verdict import GateVerdict

DrainNeed = Literal["no", "maybe", "yes"]  # with "maybe", that shows only during the node's wave


class NodeState(enum.Enum):
    """Says where a node is in a roll."""

    WAITING = enum.auto()  # for its wave
    ACTIVE = enum.auto()  # it is in the present wave, or is being checked again
    DONE = enum.auto()  # it has the change, and works as before
    SET_ASIDE = enum.auto()  # it has trouble of its own
    HARMED = enum.auto()  # it worked before the change, and has failed with it


class Moment(enum.Enum):
    """Says when a failure has shown."""

    GATE = enum.auto()
    LATE = enum.auto()  # after the node had passed its gate
    EXPECTED = enum.auto()  # not yet, but another node has proved that it comes


class RollbackState(enum.Enum):
    DUE = enum.auto()
    DONE = enum.auto()
    IMPOSSIBLE = enum.auto()  # the action has none, or it has failed


@dataclass
class Failure:
    """Holds the evidence on a node that has failed with its change."""

    reason: str
    moment: Moment
    rollback: RollbackState
    verdict: GateVerdict = field(default_factory=GateVerdict)  # with the change; empty if the node was rolled back before that
    after_rollback: GateVerdict = field(default_factory=GateVerdict)
    is_reported_by_node: bool = False  # and not found by the gate, so no override of the gate helps
    delay_s: float = 0  # from the gate to a late failure
    subjects: set[str] = field(default_factory=set)  # the checks and workloads, without those that also fail on unchanged nodes
    works_elsewhere: bool = False  # one of these workloads does so on unchanged nodes


@dataclass(frozen=True)
class Retry:
    """Says why a node gets the change a second time."""

    subjects: frozenset[str]  # as in its first failure
    delay_s: float  # of a late failure that the rollback has cured; 0 if the first failure did not point at the change
    wave: int  # the number of waves that had begun by then


def outcome(error: str = "") -> Update:
    """Return the update of a node that was not rolled back: it serves, or it has failed with ``error``."""
    return {"result": "not serving" if error else "new serving", "error": error, "seconds": 0}


@dataclass(eq=False)
class NodeProgress:
    """Follows one node through one roll."""

    node: Node
    drain: DrainNeed = "no"
    is_in_service: bool = True  # False: it is new or cut off, so the gate has no baseline to compare with
    state: NodeState = NodeState.WAITING
    rank: int = 0  # lower ranks go first
    retry: Retry | None = None
    had_node: bool = field(init=False)
    was_down: bool = field(init=False)  # it did not work before, so its failure holds up no other node

    # The rest belongs to its latest attempt.
    wave: int = 0  # the number of its wave
    is_canary: bool = False
    placeless: Sequence[str] = ()  # the workloads whose pods the operator lets go, although they have no place
    trial: Trial = field(default_factory=lambda: trial.new({}, node_gate.expecting(), 0))  # by which the gate judges it
    unchecked: Sequence[str] = ()  # what the gate cannot check, and why
    is_drained: bool = False
    changed_at: float = 0  # by the monotonic clock
    update: Update = field(default_factory=outcome)  # what the node has reported of its change or rollback
    verdict: GateVerdict = field(default_factory=GateVerdict)
    is_watched: bool = False  # it has passed a second attempt, and the roll waits whether its late failure returns
    trouble: Failed | None = None  # what has kept the change from it
    failure: Failure | None = None

    def __post_init__(self) -> None:
        self.had_node, self.was_down = bool(self.node.api), self.node.is_down_by_itself

    @classmethod
    def of_earlier_run(cls, node: Node, stored: Trial, state: NodeState) -> "NodeProgress":
        """Return the record of a node to which an earlier run has brought the change."""
        progress = cls(node, "yes" if stored["needs_drain"] else "no", state=state, trial=stored)
        progress.was_down = False
        return progress

    @property
    def name(self) -> str:
        return self.node.name

    @property
    def has_trial(self) -> bool:
        """Tell whether the node has a baseline, and so has to pass the gate."""
        return bool(self.trial["changes"])

    @property
    def is_undecided(self) -> bool:
        """Tell whether the node has got the change in this attempt, and has neither passed nor failed with it."""
        return self.state is NodeState.ACTIVE and bool(self.changed_at) and self.trial["stage"] == "open"

    def begin(self, wave: int) -> None:
        """Begin an attempt in the wave with this number."""
        self.state, self.wave, self.changed_at = NodeState.ACTIVE, wave, 0
        self.is_drained, self.update, self.verdict, self.trouble, self.failure = False, outcome(), GateVerdict(), None, None

    def report(self, update: Update) -> None:
        """Take note of how the node's change has ended. An error fails a node at once if no gate follows."""
        self.update = update
        if update["error"] and not self.has_trial:
            self.failure = Failure(update["error"], Moment.GATE, RollbackState.IMPOSSIBLE, is_reported_by_node=True)


Wave = Sequence[NodeProgress]

"""This module describes how a step of a workflow ended, and reads the results of Salt's state runs."""

import enum
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

SEE_WARNING = "See the warning."  # the message of a step whose warnings say it all


class Outcome(enum.Enum):
    OK = enum.auto()
    PLANNED = enum.auto()  # a test run: a real one would change something
    UNKNOWN = enum.auto()  # a test run cannot tell
    FAILED = enum.auto()
    UNCONFIRMED = enum.auto()  # the message is a question for the operator
    PAUSED = enum.auto()
    STOPPED = enum.auto()


@dataclass(frozen=True)
class Result:
    """Holds the outcome of a step, and what the step adds to the record of the run."""

    message: str = ""
    outcome: Outcome = Outcome.OK
    changes: Mapping[str, Any] = field(default_factory=dict)  # on the master, as a state reports them
    warnings: Sequence[str] = ()
    responses: Mapping[str, Any] = field(default_factory=dict)  # of a state run, by minion; None for one that did not respond
    summary: str = ""  # the answer to the command
    fields: Mapping[str, Any] = field(default_factory=dict)  # for the record
    names: Sequence[str] = ()  # for the history: what has changed, if the message only counts it
    rows: Sequence[Mapping[str, Any]] = ()  # for the record's table: the changes of kubelets, which run no state
    pending: str = ""  # what is left to do although nothing failed, as a phrase that follows the command's name
    unrenewed: Sequence[str] = ()  # the working machines that still lack a renewed certificate
    concerns: str = "master"  # the machines that a failure without responses is about, for its heading

    @property
    def passed(self) -> bool:
        return self.outcome in (Outcome.OK, Outcome.PLANNED, Outcome.UNKNOWN)

    @property
    def salt_result(self) -> bool | None:
        """Return the outcome as the ``result`` of a Salt state: None if a test run would change something, or cannot tell."""
        if self.outcome is Outcome.OK:
            return True
        return None if self.passed else False

    @property
    def affected_minions(self) -> list[str]:
        """Return the machines whose state run failed or changed something."""
        return [minion for minion, response in self.responses.items() if failed(response) or changed(response)]

    def as_state(self, name: str) -> dict[str, Any]:
        """Return the result in the form of a Salt state. The machines' changes are nested as ``salt.state`` nests them."""
        responses = {minion: self.responses[minion] or False for minion in self.affected_minions}
        changes = {"out": "highstate", "ret": responses} if responses else dict(self.changes)
        optional = {"warnings": list(self.warnings), "pending": self.pending}
        required = {"name": name, "result": self.salt_result, "changes": changes, "comment": self.message}
        return required | {key: value for key, value in optional.items() if value}


class Tag(NamedTuple):
    """Holds the parts of the key that identifies a state in the result of a state run."""

    module: str
    id: str
    name: str
    function: str

    @classmethod
    def parse(cls, key: str) -> "Tag":
        parts = str(key).split("_|-")
        return cls(*parts) if len(parts) == len(cls._fields) else cls("", str(key), "", "")


def states(response: object) -> dict[str, dict[str, Any]]:
    """Return the states in a machine's response to a state run, by Salt's tags; {} if the SLS could not be rendered."""
    return {tag: state for tag, state in response.items() if isinstance(state, dict)} if isinstance(response, dict) else {}


def failed(response: object) -> bool:
    return not isinstance(response, dict) or any(
        not isinstance(state, dict) or state.get("result") is False for state in response.values()
    )


def changed(response: object) -> bool:
    return any(state.get("changes") for state in states(response).values())

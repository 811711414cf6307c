"""What is known of the members of etcd, as types."""

import enum
from collections.abc import Collection, Mapping, Sequence
from typing import Any, Literal, NamedTuple, TypedDict

from k8s_core.model.config.sections import Override


class State(str, enum.Enum):
    """How a member reacts to a request. The value is for the operator."""

    ANSWERS = "answers"
    REFUSES = "refuses"  # the machine responds, and the port is closed
    SILENT = "is silent"  # the machine does not respond
    WAITS = "waits for the others"  # it listens and is not ready, as during a bootstrap
    STRANGER = "does not know this node"  # one of them does not trust the other's certificate
    MUTE = "does not answer"  # although it trusts the certificate

    __str__ = str.__str__


class Answer(TypedDict, total=False):
    """The status of a member. One that does not respond has only ``state`` and ``reason``."""

    state: State
    reason: str  # why there is no response, or why it is not healthy
    errors: list[str]  # etcd's own, such as alarms
    cluster: str  # hex
    member: str  # hex
    leads: bool
    healthy: bool
    learner: bool
    revision: int  # of the data
    applied: int  # index in the log
    hash: str | None
    compacted: bool  # beyond what another member has
    apart: bool  # it lists other members than most controllers do


class Position(TypedDict):
    member: str
    revision: int
    applied: int


Answers = dict[str, Answer]  # by URL
Look = dict[str, Position]  # of the voting members, by URL


class Member(TypedDict):
    """A member as etcd lists it."""

    id: str  # hex
    name: str
    peer_urls: list[str]
    client_urls: list[str]
    learner: bool
    started: bool


class Asked(TypedDict):
    members: list[Member] | None  # None if no member could be asked
    asked: Answers  # of each declared controller, and of each member


class Survey(Asked, total=False):
    """What ``survey`` found."""

    looks: list[Look]  # one after another, while the data were compared


class Me(TypedDict):
    """What decides how this node's member may start."""

    id: str  # of the minion
    address: str
    name: str  # of the member
    controllers: dict[str, str]  # addresses, by minion
    initial_cluster: str
    data_dir: str | None
    peers: list[str]  # its peer URLs
    known: Mapping[str, Collection[str]]  # see ``transition.Known``
    blank: bool  # no member was ever good here
    replace: list[str]  # minions whose data the operator declared lost
    ignore: list[Override]


class FirstStart(NamedTuple):
    """How a member without data may start: a refusal, or its state and members, and the changes that must come ``before``."""

    refusal: str | None = None
    state: Literal["new", "existing"] | None = None
    initial_cluster: str = ""
    before: Sequence[Any] = ()  # of ``transition.Change``
    transient: bool = False  # the refusal may pass by itself

"""What is known of the members of etcd, as types."""

import enum
from collections.abc import Collection, Mapping, Sequence
from typing import Any, Literal, NamedTuple, TypedDict

from k8s_core.model.config.sections import Override


class State(str, enum.Enum):
    """How a member takes a question. Its text is for the operator."""

    ANSWERS = "answers"
    REFUSES = "refuses"  # the machine answers, and the port is closed
    SILENT = "is silent"  # the machine does not answer
    WAITS = "waits for the others"  # it listens and is not ready, as members are that wait for the others to found a cluster
    STRANGER = "does not know this node"  # one of them does not believe the other's certificate
    MUTE = "does not answer"  # it believes it, and tells nothing

    __str__ = str.__str__


Answers = dict[str, dict[str, Any]]  # by URL: what a member says of itself, or why it says nothing (see ``survey``)
Look = dict[str, dict[str, Any]]  # by URL: where a voting member stood


class Member(TypedDict):
    """A member as etcd lists it."""

    id: str  # hex
    name: str
    peer_urls: list[str]
    client_urls: list[str]
    learner: bool
    started: bool


class Asked(TypedDict):
    """What was heard of the members."""

    members: list[Member] | None
    asked: Answers


class Survey(Asked, total=False):
    """What ``survey`` found, which describes each key."""

    looks: list[Look]


class Me(TypedDict):
    """What decides how this node's member may start; ``membership.first_start`` describes it."""

    id: str
    address: str
    name: str
    controllers: dict[str, str]
    initial_cluster: str
    data_dir: str | None
    peers: list[str]
    known: Mapping[str, Collection[str]]
    blank: bool
    replace: list[str]
    ignore: list[Override]


class FirstStart(NamedTuple):
    """How a member without data may start: why not, or ``new`` or ``existing`` with which members, after which changes."""

    refusal: str | None = None
    state: Literal["new", "existing"] | None = None
    initial_cluster: str = ""
    before: Sequence[Any] = ()  # of ``transition.Change``
    passing: bool = False  # the refusal may pass by itself

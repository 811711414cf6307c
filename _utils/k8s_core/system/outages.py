"""The services that a diagnosis has found dead. While it lasts, clients fail at once instead of waiting for them again."""

import contextlib
import contextvars
import enum
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from k8s_core.errors import suppress
from k8s_core.model.util import net

Place = tuple[str | None, int | None]  # host and port


class OutageKind(enum.Enum):
    UNREACHABLE = enum.auto()  # its machine does not respond
    HANGING = enum.auto()  # it accepts connections, and serves none
    DOWN = enum.auto()
    LEADERLESS = enum.auto()  # a member of etcd that serves only what needs no quorum


class Outage(NamedTuple):
    kind: OutageKind
    reason: str


_OUTAGES = contextvars.ContextVar[Mapping[Place, Outage]]("outages")


@contextlib.contextmanager
def known(outages: Mapping[Place, Outage]) -> Iterator[None]:
    """Let the clients in this block know these outages. The block must neither start a service nor wait for one."""
    token = _OUTAGES.set(outages)
    try:
        yield
    finally:
        _OUTAGES.reset(token)


def at(place: Place, needs_quorum: bool = False) -> Outage | None:
    """Return the known outage for which a request to ``place`` would fail."""
    outage = _OUTAGES.get({}).get(place)
    return outage if outage and (needs_quorum or outage.kind is not OutageKind.LEADERLESS) else None


def at_url(url: str, needs_quorum: bool = False) -> Outage | None:
    """Return what ``at`` does, for a URL. One that is invalid is left to its client."""
    with suppress(ValueError):
        return at(net.place(url), needs_quorum)
    return None

"""This module defines a call from the master to a minion. ``system.calls`` and ``master.minions.remote`` are its two ends."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Generic, TypedDict, TypeVar

Value_co = TypeVar("Value_co", covariant=True)


@dataclass(frozen=True)
class Call(Generic[Value_co]):
    """Names a function in one of the formula's execution modules, with its arguments. ``Value_co`` is the type of its result."""

    module: str
    function: str
    args: Sequence[object]
    kwargs: Mapping[str, object]


class CallOptions(TypedDict, total=False):
    """Holds what a job has beside the function's name. Salt passes nested values on as they are, and parses no text in them."""

    args: Sequence[Any]
    kwargs: Mapping[str, Any]
    saltenv: str
    pillarenv: str

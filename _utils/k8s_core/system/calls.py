"""
This is a minion's end of the master's calls. An execution module marks the functions that it offers, and its ``run`` serves them.

To mypy, an offered function takes the same arguments, and returns the ``Call`` that the master sends. Arguments and results are
plain data, such as TypedDicts. A tuple arrives as a list.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Concatenate, ParamSpec, TypeVar, cast

from k8s_core.errors import FormulaError
from k8s_core.model.runs.call import Call, CallOptions
from k8s_core.model.util.job import Job
from k8s_core.system import salt_minion

Parameters = ParamSpec("Parameters")
First = TypeVar("First")
Value = TypeVar("Value")


@dataclass(frozen=True)
class Offered:
    """Holds a function that the master may call. Salt's loader ignores it, because it is no function itself."""

    function: Callable[..., object]
    first: Callable[[], object] | None = None  # returns the first argument, which the master does not send


def offer(function: Callable[Parameters, Value]) -> Callable[Parameters, Call[Value]]:
    """Offer a function to the master, under the name that the result gets in its execution module."""
    return cast(Callable[Parameters, Call[Value]], Offered(function))


def offer_with(
    first: Callable[[], First], function: Callable[Concatenate[First, Parameters], Value]
) -> Callable[Parameters, Call[Value]]:
    """Offer a function whose first argument comes from this machine, such as its API server."""
    return cast(Callable[Parameters, Call[Value]], Offered(function, first))


def serve(job: Job, module: Mapping[str, object], function: str, options: CallOptions) -> dict[str, object]:
    """Call a function that a module offers, and return its result as ``value``. Salt returns an error as plain text."""
    if not isinstance(offered := module.get(function), Offered):
        raise FormulaError(f"'{function}' is not available.")  # Salt's words for a function that a minion lacks
    with salt_minion.environment(job, options.get("saltenv"), options.get("pillarenv")):
        first = [offered.first()] if offered.first else []
        return {"value": offered.function(*first, *options.get("args", ()), **options.get("kwargs", {}))}

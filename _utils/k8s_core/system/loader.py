"""
What Salt's loader passes to an entry point. Only those, and ``pillar_files`` for the renderers, import this module: the rest of
the core gets ``JOB`` from a state, and ``CALL`` from an execution function.

The names are Salt's usual ones. They mean the loader that has called the entry point, and nothing outside of a call by Salt.
"""

import functools
import inspect
from collections.abc import Callable, Mapping
from typing import Any

from salt.exceptions import CommandExecutionError
from salt.loader.dunder import loader_context

from k8s_core.errors import describe
from k8s_core.model.util.job import Job

# Not Salt's own objects: outside of a call, as in a new thread, those can be empty, and a dry run would look like a real one.
__context__ = loader_context.named_context("__context__")
__grains__ = loader_context.named_context("__grains__")
__opts__ = loader_context.named_context("__opts__")
__pillar__ = loader_context.named_context("__pillar__")
__salt__ = loader_context.named_context("__salt__")
__all__ = ["CALL", "JOB", "Outcome", "__context__", "__grains__", "__opts__", "__pillar__", "__salt__", "state"]

JOB = Job(__opts__, __pillar__, __grains__, __context__, __salt__)
CALL = Job(__opts__, __pillar__, __grains__, __context__, __salt__, is_function=True)
BOUND = ("component", "components", "api", "row", "rows")  # arguments of states that hold components or downloads
Outcome = Mapping[str, Any]  # a state's ``comment``, and what else differs from a success without changes


def state(subject: str = "") -> Callable[[Callable[..., Outcome]], Callable[..., Outcome]]:
    """
    Decorate a machine's state: give the job to its components, and complete its outcome. In a test run, changes make the
    result None. An error fails the state, with a comment that begins with ``subject``, in which ``{name}`` is the state's.
    """

    def decorate(function: Callable[..., Outcome]) -> Callable[..., Outcome]:
        @functools.wraps(function)
        def run(*args: Any, **kwargs: Any) -> Outcome:
            given = inspect.signature(function).bind(*args, **kwargs).arguments
            try:
                outcome = function(**{key: JOB.bind(value) if key in BOUND else value for key, value in given.items()})
            except (CommandExecutionError, OSError) as exc:
                prefix = f"{subject}: ".format(**given) if subject else ""
                outcome = {"result": False, "comment": prefix + describe(exc)}
            result = None if JOB.test and outcome.get("changes") else True
            return {"name": given["name"], "result": result, "changes": {}, **outcome}

        run.__signature__ = inspect.signature(function)  # type: ignore[attr-defined]  # by which Salt passes arguments
        return run

    return decorate

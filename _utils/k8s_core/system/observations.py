"""
Observe each fact once in a run that changes nothing.

Within ``once``, a probe that is asked again gets its first result. Code that waits for a fact to change must do so with
``waiting``, which forgets them all. Outside of ``once``, nothing is kept.
"""

import concurrent.futures
import contextlib
import contextvars
import copy
import functools
from collections.abc import Callable, Hashable, Iterable, Iterator
from typing import Any, ParamSpec, TypeVar, cast

P = ParamSpec("P")
K = TypeVar("K")
T = TypeVar("T")
_FACTS = contextvars.ContextVar[dict[Hashable, Any]]("facts")


@contextlib.contextmanager
def once() -> Iterator[None]:
    """Keep observations within this block or decorated function. An inner block shares the facts of the outer one."""
    token = _FACTS.set(facts())
    try:
        yield
    finally:
        _FACTS.reset(token)


def facts() -> dict[Hashable, Any]:
    return _FACTS.get({})


def observed(probe: Callable[P, T]) -> Callable[P, T]:
    """Decorate a function with hashable arguments. Its exception is a result, too: a timeout is the costliest fact."""

    @functools.wraps(probe)
    def cached(*args: P.args, **kwargs: P.kwargs) -> T:
        mine = concurrent.futures.Future[T]()
        future = facts().setdefault((probe, args, *kwargs.items()), mine)
        if future is mine:
            try:
                mine.set_result(probe(*args, **kwargs))
            except BaseException as exc:  # noqa: BLE001 (raised below, and in each thread that waits for it)
                mine.set_exception(exc)
        return cast(T, copy.deepcopy(future.result()))

    return cached


def forget() -> None:
    facts().clear()


def parallel(probe: Callable[[K], T], subjects: Iterable[K], at_once: int = 8) -> dict[K, T]:
    """Return the result for each subject. A machine that is gone then costs one timeout, however many there are."""
    with concurrent.futures.ThreadPoolExecutor(at_once) as pool:
        futures = {subject: pool.submit(contextvars.copy_context().run, probe, subject) for subject in dict.fromkeys(subjects)}
        return {subject: future.result() for subject, future in futures.items()}

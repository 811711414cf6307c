"""Send many requests to the API server over a few connections at once."""

import concurrent.futures
import contextvars
import itertools
from collections.abc import Callable, Sequence
from typing import TypeVar

from k8s_core.machine.clients.apiserver import Client
from k8s_core.system.waiting import Deadline

Item = TypeVar("Item")


def each(clients: Sequence[Client], work: Callable[[Client, Item], None], items: Sequence[Item], deadline: Deadline) -> int:
    """
    Call ``work`` for the items in their order, with a thread for each client, and return for how many it was called.

    After the deadline no further item begins, but the first one always does. An exception ends all threads, and is raised.
    """
    numbers, done, failures = itertools.count(), list[int](), list[Exception]()

    def serve(client: Client) -> None:
        while not failures and not (done and deadline.is_over()) and (number := next(numbers)) < len(items):
            try:
                work(client, items[number])
            except Exception as exc:  # noqa: BLE001 (raised below)
                failures.append(exc)
            done.append(number)

    with concurrent.futures.ThreadPoolExecutor(len(clients)) as pool:
        for client in clients[: len(items)]:
            pool.submit(contextvars.copy_context().run, serve, client)
    if failures:
        raise failures[0]
    return len(done)

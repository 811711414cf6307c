"""This module runs a function for several clusters, each in a process of its own."""

import io
import math
import multiprocessing
import multiprocessing.connection
import os
import signal
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from multiprocessing.connection import Connection
from multiprocessing.process import BaseProcess
from typing import Generic, TextIO, TypeVar

T = TypeVar("T")
POLL_S = 0.5


@dataclass
class _Child:
    name: str
    process: BaseProcess
    started: float


class Processes(Generic[T]):
    """
    Starts child processes, and collects their results.

    If a process ends without a result, ``on_death`` makes the result from the name and the reason. A process is asked to stop
    after ``timeout_s``, and is killed ``grace_s`` later.
    """

    def __init__(self, on_death: Callable[[str, str], T], timeout_s: float = math.inf, grace_s: float = 0) -> None:
        self._on_death, self._timeout_s, self._grace_s = on_death, timeout_s, grace_s
        self._children: dict[Connection, _Child] = {}

    def __len__(self) -> int:
        return len(self._children)

    def youngest_s(self) -> float:
        """Return for how long the newest process has run; infinity if none runs."""
        return min((time.monotonic() - child.started for child in self._children.values()), default=math.inf)

    def start(self, name: str, function: Callable[[str], T], prefix: str | None = None) -> None:
        """Call ``function(name)`` in a new process. Each line of its output gets the ``prefix``; with None, it is not shown."""
        fork = multiprocessing.get_context("fork")
        reader, writer = fork.Pipe(duplex=False)
        sys.stdout.flush()
        process = fork.Process(target=_main, args=(writer, name, function, prefix))
        process.start()
        writer.close()
        self._children[reader] = _Child(name, process, time.monotonic())

    def collect(self, stop: bool) -> dict[str, T]:
        """Wait for a moment, and return the results of the processes that have ended. With ``stop``, all are asked to stop."""
        for child in self._children.values():
            overdue_s = time.monotonic() - child.started - self._timeout_s
            if overdue_s > self._grace_s:
                child.process.kill()
            elif stop or overdue_s > 0:
                child.process.terminate()
        multiprocessing.connection.wait(list(self._children), POLL_S)
        ended = [reader for reader, child in self._children.items() if reader.poll() or not child.process.is_alive()]
        return {self._children[reader].name: self._result(reader) for reader in ended}

    def _result(self, reader: Connection) -> T:
        child = self._children.pop(reader)
        with reader:
            try:
                results: list[T] = [reader.recv()] if reader.poll() else []
            except EOFError:
                results = []
        child.process.join(self._grace_s or None)
        child.process.kill()  # a thread that hangs would keep it alive
        if results:
            return results[0]
        if child.process.exitcode == -signal.SIGKILL and time.monotonic() - child.started > self._timeout_s:
            return self._on_death(child.name, f"its process was killed, as it did not end within {self._timeout_s:g} s")
        return self._on_death(child.name, f"its process ended without a result (status {child.process.exitcode})")


class _Prefixed(io.TextIOBase):
    """Writes whole lines with a prefix, so that the output of several processes stays apart."""

    def __init__(self, stream: TextIO, prefix: str) -> None:
        self._stream, self._prefix, self._rest = stream, prefix, ""

    def write(self, text: str) -> int:
        *lines, self._rest = (self._rest + text).split("\n")
        self._stream.write("".join(f"{self._prefix}{line}\n" for line in lines))
        self._stream.flush()
        return len(text)


def _main(writer: Connection, name: str, function: Callable[[str], object], prefix: str | None) -> None:
    if prefix is None:
        nowhere = os.open(os.devnull, os.O_RDWR)
        for descriptor in range(3):
            os.dup2(nowhere, descriptor)
        sys.stdout = sys.stderr = os.fdopen(nowhere, "w")
    elif prefix:
        sys.stdout, sys.stderr = _Prefixed(sys.stdout, prefix), _Prefixed(sys.stderr, prefix)
    writer.send(function(name))

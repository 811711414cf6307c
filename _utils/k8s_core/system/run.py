"""
Run another program: with a time limit, an environment of its own, and all that it says read as it comes, up to a bound.
"""

import collections
import os
import select
import selectors
import signal
import subprocess
import threading
import time
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from k8s_core.errors import FormulaError, log_ignored, suppress

TIMEOUT_S = 120
MOST_MIB, MIB = 16, 1 << 20
PIECE = 1 << 16  # bytes that are read at once
NOT_STARTED = (126, 127)  # how setpriv ends then
PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
LITTLE = 20  # of processor time and disk, where system.slice has 100
FIRST_TO_GO = 900  # the kernel's oom_score_adj; whatever serves has 0 or less

Command = Sequence[str | bytes]


class Account(NamedTuple):
    """Whose rights a program has: numbers of a user and a group."""

    user: int
    group: int


NOBODY = Account(65533, 65533)  # of no account, so nobody's files can be written and nobody's processes be reached


class Failed(FormulaError):
    """A program did not do its work; ``reason`` is why, without the name of the program."""

    def __init__(self, command: Command, reason: str) -> None:
        words = " ".join(map(os.fsdecode, command[:4]))
        super().__init__(f"{words}{' …' if len(command) > 4 else ''}: {reason}")
        self.reason = reason


class CutOff(Failed):
    """A program was ended before it could do its work: its time was up, or by a signal."""


class Killed(CutOff):
    """Somebody else sent it SIGKILL, as the kernel does when memory runs out."""


def program(
    command: Command,
    env: Mapping[str, str] | None = None,
    timeout_s: float = TIMEOUT_S,
    most_mib: int = MOST_MIB,
    within: str | None = None,
    account: Account | None = None,
    directory: str | None = None,
    told: str = "",
) -> subprocess.CompletedProcess[str]:
    """
    Run a program and return how it ended and what it said: ``returncode``, ``stdout`` and ``stderr``.

    command
        The program and its arguments.
    env
        Its environment (default: only this process' PATH, which it always has).
    timeout_s
        Seconds after which it is killed, with all that it started (default 120).
    most_mib
        MiB that it may say before it is killed (default 16).
    within
        For a program that reads or writes all of the data: the systemd slice in which it loses against what serves, with little
        weight, and the first to go if memory runs out. It ends with this process.
    account
        Whose rights it has, for what was fetched (default: those of this process).
    directory
        Where it starts (default: where this process is). It need not be able to pass what lies above.
    told
        What it reads from its standard input, less than the 64 KiB that a pipe takes at once (default: nothing).

    Raises Failed if it cannot be started, does not end in time or says too much. Its status is for the caller to judge, see
    ``output``.
    """
    begun = [*(_low_priority(within) if within else []), *(as_account(account) if account else []), *command]
    try:
        process = subprocess.Popen(
            begun,
            env=_environment(env),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,
            cwd=directory,
        )
    except OSError as exc:
        raise Failed(command, exc.strerror or str(exc)) from exc
    assert process.stdin
    with suppress(BrokenPipeError), process.stdin as words:  # it may have ended
        words.write(told.encode())
    answer = finish(process, command, timeout_s, most_mib)
    if account and answer.returncode in NOT_STARTED and answer.stderr.startswith("setpriv: failed to execute "):
        raise Failed(command, answer.stderr.strip().rpartition(": ")[2])
    return answer


def as_account(account: Account, end: str = "KILL") -> list[str]:
    """
    Return the words to put before a command so that it has the rights of an account and cannot gain others.

    end
        The signal that it gets when the thread that started it ends.
    """
    whose = [f"--reuid={account.user}", f"--regid={account.group}", "--clear-groups"]
    return ["setpriv", *whose, "--no-new-privs", "--pdeathsig", end, "--"]


def output(answer: subprocess.CompletedProcess[str]) -> str:
    """
    Return what a program printed that had to succeed.

    answer
        What ``program`` returned.

    Raises Failed with the last line that it said if its status is not 0, and CutOff if a signal ended it.
    """
    if answer.returncode == -signal.SIGKILL:
        raise Killed(answer.args, "it was ended by SIGKILL (is there no memory left on this node?)")
    if answer.returncode < 0:
        raise CutOff(answer.args, f"it was ended by {signal.Signals(-answer.returncode).name}")
    if answer.returncode:
        raise Failed(answer.args, last_line(answer.stderr) or last_line(answer.stdout) or f"status {answer.returncode}")
    return answer.stdout


def last_line(text: str) -> str:
    """Return the last line of ``text`` that is not empty, at most 300 characters; "" if there is none."""
    lines = [line.strip() for line in text.splitlines() if line.strip()]
    return lines[-1][:300] if lines else ""


def finish(
    process: subprocess.Popen[bytes], command: Command, timeout_s: float, most_mib: int
) -> subprocess.CompletedProcess[str]:
    """
    Read what a process says until it ends; then, or if it does not, kill what is left of its process group.

    process
        A process that leads a group of its own, with pipes as its streams.
    command, timeout_s, most_mib
        See ``program``, which also tells what is returned and raised.
    """
    output = {pipe: bytearray() for pipe in (process.stdout, process.stderr) if pipe}
    deadline = time.monotonic() + timeout_s
    try:
        with selectors.DefaultSelector() as selector:
            for pipe in output:
                selector.register(pipe, selectors.EVENT_READ, output[pipe])
            while selector.get_map():
                left = deadline - time.monotonic()
                if left <= 0 or not (ready := selector.select(left)):
                    raise subprocess.TimeoutExpired(process.args, timeout_s)
                for key, _ in ready:
                    part = os.read(key.fd, PIECE)
                    key.data.extend(part)
                    if not part:
                        selector.unregister(key.fileobj)
                if sum(map(len, output.values())) > most_mib * MIB:
                    raise Failed(command, f"killed: output exceeded {most_mib} MiB")
        process.wait(max(0, deadline - time.monotonic()))
    except subprocess.TimeoutExpired as exc:
        raise CutOff(command, f"it did not end within {timeout_s:g} s") from exc
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        for pipe in output:
            pipe.close()
        process.wait()
    texts = [output[pipe].decode(errors="replace") if pipe else "" for pipe in (process.stdout, process.stderr)]
    return subprocess.CompletedProcess(command, process.returncode, *texts)


class Companion:
    """A program that goes on beside this process, and ends with it at the latest."""

    def __init__(self, command: Command, env: Mapping[str, str] | None = None, account: Account = NOBODY) -> None:
        """Start it, see ``program``. Raises Failed."""
        tied = [*as_account(account, end="TERM"), *command]
        try:
            self._process = subprocess.Popen(
                tied, env=_environment(env), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE
            )
        except OSError as exc:
            raise Failed(command, exc.strerror or str(exc)) from exc
        self.pid = self._process.pid
        self._complaints: collections.deque[bytes] = collections.deque(maxlen=16)
        self._reader = threading.Thread(target=self._read_complaints, daemon=True)  # a full pipe would stop the program
        self._reader.start()

    def line(self, timeout_s: float) -> str | None:
        """Return the next line that it prints; None if none comes in time, "" if it has closed its output."""
        assert self._process.stdout
        ready, _, _ = select.select([self._process.stdout], [], [], timeout_s)
        return self._process.stdout.readline().decode(errors="replace") if ready else None

    def runs(self) -> bool:
        """Tell whether it has not ended yet."""
        return self._process.poll() is None

    def end(self) -> str:
        """End it, if it has not ended by itself, and return the last line of its complaints ("" without any)."""
        self._process.terminate()
        try:
            self._process.wait(5)
        except subprocess.TimeoutExpired as exc:
            log_ignored(exc)
            self._process.kill()
            self._process.wait()
        self._reader.join(1)
        return last_line(b"".join(self._complaints).decode(errors="replace"))

    def _read_complaints(self) -> None:
        assert self._process.stderr
        while part := os.read(self._process.stderr.fileno(), PIECE):
            self._complaints.append(part)


def _environment(env: Mapping[str, str] | None) -> dict[str, str]:
    return {"PATH": os.environ.get("PATH", PATH), **(env or {})}


def _low_priority(within: str) -> list[str]:
    """Return the words to put before a command so that it gets less priority than what serves, and ends with this process."""
    weights = [f"--property={name}={LITTLE}" for name in ("CPUWeight", "IOWeight")]
    scope = ["systemd-run", "--scope", "--quiet", "--collect", f"--slice={within}", *weights]
    return ["setpriv", "--pdeathsig", "KILL", *scope, "--", "choom", "-n", str(FIRST_TO_GO), "--"]

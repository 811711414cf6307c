"""Run another program with a timeout, an environment of its own, and a limit on its output."""

import collections
import os
import select
import selectors
import shutil
import signal
import subprocess
import threading
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from k8s_core.errors import FormulaError, suppress
from k8s_core.model.util.units import MIB
from k8s_core.system import files
from k8s_core.system.waiting import Deadline

TIMEOUT_S = 120
MOST_MIB = 16
PIECE = 1 << 16  # bytes that are read at once
NOT_STARTED = (126, 127)  # setpriv's exit statuses for that
PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
LITTLE = 20  # of processor time and disk, where system.slice has 100
FIRST_TO_GO = 900  # the kernel's oom_score_adj; whatever serves has 0 or less

Command = Sequence[str | bytes]


class Credentials(NamedTuple):
    """Whose rights a program has: numbers of a user and a group."""

    user: int
    group: int


ROOT = Credentials(0, 0)
NOBODY = Credentials(65533, 65533)  # of no account, so nobody's files can be written and nobody's processes be reached


class ProgramError(FormulaError):
    """A program failed. ``reason`` is without its name."""

    def __init__(self, command: Command, reason: str) -> None:
        beginning = " ".join(map(os.fsdecode, command[:4]))
        super().__init__(f"{beginning}{' …' if len(command) > 4 else ''}: {reason}")
        self.reason = reason


class CutOff(ProgramError):
    """A program timed out, or was killed by a signal."""


class Killed(CutOff):
    """Somebody else sent it SIGKILL, as the kernel does when memory runs out."""


def program(
    command: Command,
    env: Mapping[str, str] | None = None,
    timeout_s: float = TIMEOUT_S,
    most_mib: int = MOST_MIB,
    within: str | None = None,
    account: Credentials | None = None,
    directory: str | None = None,
    stdin: str = "",
) -> subprocess.CompletedProcess[str]:
    """
    Run a program and return its status, which is for the caller to judge (see ``output``), and its output.

    Its environment has only ``env`` and PATH. After ``timeout_s``, or ``most_mib`` of output, it is killed with its children.
    That raises ProgramError, as does a failure to start. It has the rights of ``account``, and starts in ``directory`` even if it
    cannot pass the parents. ``stdin`` must be less than the 64 KiB that a pipe buffers.

    A program that reads or writes all of the data runs ``within`` a systemd slice, with a low weight, as the first victim if
    memory runs out, and exits with this process.
    """
    prefix = [*(_low_priority(within) if within else []), *(as_account(account) if account else [])]
    process = _start(prefix, command, env, account, stdin=subprocess.PIPE, start_new_session=True, cwd=directory)
    assert process.stdin
    with suppress(BrokenPipeError), process.stdin as pipe:  # it may have exited
        pipe.write(stdin.encode())
    result = finish(process, command, timeout_s, most_mib)
    if account and result.returncode in NOT_STARTED and result.stderr.startswith("setpriv: failed to execute "):
        raise ProgramError(command, result.stderr.strip().rpartition(": ")[2])
    return result


def as_account(account: Credentials, end: str = "KILL") -> list[str]:
    """
    Return the prefix that runs a command as an account, without new privileges. It gets signal ``end`` when this thread exits.
    """
    ids = [f"--reuid={account.user}", f"--regid={account.group}", "--clear-groups"]
    return ["setpriv", *ids, "--no-new-privs", "--pdeathsig", end, "--"]


def output(result: subprocess.CompletedProcess[str]) -> str:
    """Return the output of a program that had to succeed. Raises ProgramError with its last line, or CutOff after a signal."""
    if result.returncode == -signal.SIGKILL:
        raise Killed(result.args, "it was killed by SIGKILL (is this machine out of memory?)")
    if result.returncode < 0:
        raise CutOff(result.args, f"it was killed by {signal.Signals(-result.returncode).name}")
    if result.returncode:
        raise ProgramError(result.args, last_line(result.stderr) or last_line(result.stdout) or f"status {result.returncode}")
    return result.stdout


def last_line(text: str) -> str:
    """Return the last line of ``text`` that is not empty, at most 300 characters; "" if there is none."""
    lines = [line.strip() for line in text.splitlines() if line.strip()]
    return lines[-1][:300] if lines else ""


def finish(
    process: subprocess.Popen[bytes], command: Command, timeout_s: float, most_mib: int
) -> subprocess.CompletedProcess[str]:
    """
    Read a process' output until it exits or times out, as in ``program``. Then kill what is left of the group that it leads.
    """
    output = {pipe: bytearray() for pipe in (process.stdout, process.stderr) if pipe}
    deadline = Deadline(timeout_s)
    try:
        with selectors.DefaultSelector() as selector:
            for pipe in output:
                selector.register(pipe, selectors.EVENT_READ, output[pipe])
            while selector.get_map():
                if deadline.is_over() or not (ready := selector.select(deadline.left_s)):
                    raise subprocess.TimeoutExpired(process.args, timeout_s)
                for key, _ in ready:
                    part = os.read(key.fd, PIECE)
                    key.data.extend(part)
                    if not part:
                        selector.unregister(key.fileobj)
                if sum(map(len, output.values())) > most_mib * MIB:
                    raise ProgramError(command, f"killed: output exceeded {most_mib} MiB")
        process.wait(deadline.left_s)
    except subprocess.TimeoutExpired as exc:
        raise CutOff(command, f"timed out after {timeout_s:g} s") from exc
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

    def __init__(self, command: Command, env: Mapping[str, str] | None = None, account: Credentials = NOBODY) -> None:
        """Start it, see ``program``. Raises ProgramError."""
        self._process = _start(as_account(account, end="TERM"), command, env, account, stdin=subprocess.DEVNULL)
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
        return self._process.poll() is None

    def end(self) -> str:
        """Terminate it, and return the last line of its standard error."""
        self._process.terminate()
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(5)
        self._process.kill()  # does nothing if it has exited
        self._process.wait()
        self._reader.join(1)
        return last_line(b"".join(self._complaints).decode(errors="replace"))

    def _read_complaints(self) -> None:
        assert self._process.stderr
        while part := os.read(self._process.stderr.fileno(), PIECE):
            self._complaints.append(part)


def _start(
    prefix: list[str], command: Command, env: Mapping[str, str] | None, account: Credentials | None, **options: Any
) -> subprocess.Popen[bytes]:
    """Start a program. Raises ProgramError if that fails, or if it runs as root and another account could have replaced it."""
    environment = {"PATH": os.environ.get("PATH", PATH), **(env or {})}
    is_root = (account.user if account else os.geteuid()) == ROOT.user
    path = shutil.which(os.fsdecode(command[0]), path=environment["PATH"]) if is_root else None
    if path and (error := files.untrusted(os.path.abspath(path))):
        raise ProgramError(command, error)
    try:
        return subprocess.Popen([*prefix, *command], env=environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE, **options)
    except OSError as exc:
        raise ProgramError(command, exc.strerror or str(exc)) from exc


def _low_priority(within: str) -> list[str]:
    """Return the prefix that gives a command less priority than the components, and makes it exit with this process."""
    weights = [f"--property={name}={LITTLE}" for name in ("CPUWeight", "IOWeight")]
    scope = ["systemd-run", "--scope", "--quiet", "--collect", f"--slice={within}", *weights]
    return ["setpriv", "--pdeathsig", "KILL", *scope, "--", "choom", "-n", str(FIRST_TO_GO), "--"]

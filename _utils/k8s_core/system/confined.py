"""
Run a program that must reach and change nothing: no network, a read-only file system, no privileges, bounded resources.

It calls the C library, as no program does the same: `mount` of util-linux 2.38 (Debian 12) takes `ro=recursive` without a
complaint and leaves all writable, and `setpriv` and `unshare` hide no sockets. Python can enter a namespace since 3.12 only.
"""

import concurrent.futures
import contextlib
import contextvars
import ctypes
import errno
import fcntl
import functools
import os
import resource
import signal
import socket
import stat
import struct
import subprocess
from collections.abc import Callable
from typing import ParamSpec, TypedDict, TypeVar

from k8s_core.errors import FormulaError, suppress
from k8s_core.system.run import FIRST_TO_GO, NOBODY, PATH, Credentials, CutOff, ProgramError, finish

TIMEOUT_S = 90  # 0.2 s of a processor's time are enough, which it has to get on a busy machine
MOST_MIB = 4  # that it may say; the longest --help has 150 KB
NICE = 10  # a tenth of the weight of what serves; with 19 a question starved beside six busy processes
LIMITS = {resource.RLIMIT_CORE: 0, resource.RLIMIT_FSIZE: 64 << 20}  # bytes
# Errors of a busy machine, which say nothing of the file.
PASSING = (errno.EAGAIN, errno.ENOMEM, errno.EMFILE, errno.ENFILE, errno.ETXTBSY)
# TEST-NET-1: an address that no host has.
NOWHERE = "192.0.2.1"
CLONE_NEWNET, CLONE_NEWNS, SIOCSIFFLAGS, IFF_UP = 0x40000000, 0x00020000, 0x8914, 0x1
PR_SET_PDEATHSIG, PR_SET_NO_NEW_PRIVS = 1, 38
MOUNT_SETATTR, AT_FDCWD, AT_RECURSIVE, MS_BIND, MS_PRIVATE = 442, -100, 0x8000, 1 << 12, 1 << 18
READ_ONLY, NO_DEVICES = 1, 4
DEVICES = ("/dev/null", "/dev/zero", "/dev/random", "/dev/urandom")  # which carry nothing out of the process
COMMANDS = ("/run/systemd", "/run/dbus")  # where sockets and pipes take commands
LIBC = ctypes.CDLL(None, use_errno=True)
P = ParamSpec("P")
T = TypeVar("T")


class ConfinedResult(TypedDict):
    status: int
    output: str  # both streams


class Damaged(FormulaError):
    """The fault lies in the file of the binary."""


def is_a(path: str, *kinds: Callable[[int], bool]) -> bool:
    """Tell whether there is something of one of these ``kinds`` (functions of ``stat``), as links lead to it."""
    with suppress(OSError, ValueError):
        mode = os.stat(path).st_mode
        return any(kind(mode) for kind in kinds)
    return False


def run(command: list[str], writable: str | None = None, account: Credentials = NOBODY) -> ConfinedResult:
    """
    Run a command as an account for at most TIMEOUT_S. It can reach and bind nothing, and write only to ``writable``.

    Raises subprocess.SubprocessError if no namespace can be created. ``--help`` and ``--version``, which start nothing, then run
    without one.
    """
    is_question = command[-1] in ("--help", "--version")
    try:
        try:
            process = _popen(command, functools.partial(_alone, writable, _sockets(), account))
        except subprocess.SubprocessError:
            if not is_question:
                raise
            process = _popen(command, functools.partial(_step_back, account))
    except OSError as exc:
        if exc.errno in PASSING:
            raise _unasked(command, str(exc.strerror)) from exc
        raise Damaged(f"{command[0]} cannot be run ({exc.strerror}): is it damaged?") from exc
    try:
        output = finish(process, command, TIMEOUT_S, MOST_MIB).stdout
    except CutOff as exc:
        raise _unasked(command, exc.reason) from exc
    except ProgramError as exc:
        raise FormulaError(f"{_asked(command)}: {exc.reason}.") from exc
    if process.returncode == -signal.SIGKILL:
        raise _unasked(command, "it was killed by SIGKILL")
    if process.returncode < 0:
        error = f"{_asked(command)} was killed by {signal.Signals(-process.returncode).name}"
        raise Damaged(f"{error}: is it damaged?") if is_question else FormulaError(f"{error}.")
    return {"status": process.returncode, "output": output}


def in_network(namespace: str, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Call a function in the network namespace at a path, and return its result."""

    def call() -> T:
        with open(namespace, "rb") as handle:
            _checked(LIBC.setns(handle.fileno(), CLONE_NEWNET), "setns")
        return function(*args, **kwargs)

    # A thread has a network namespace of its own; Salt's loader needs the context of the one that called.
    with concurrent.futures.ThreadPoolExecutor(1) as executor:
        return executor.submit(contextvars.copy_context().run, call).result()


class MountAttributes(ctypes.Structure):
    _fields_ = [(name, ctypes.c_uint64) for name in ("set", "clear", "propagation", "user_namespace")]


def _popen(command: list[str], before: Callable[[], None]) -> subprocess.Popen[bytes]:
    environment = {"PATH": PATH, "HOME": "/nonexistent"}
    return subprocess.Popen(
        command, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        cwd="/", start_new_session=True, preexec_fn=before,  # noqa: PLW1509
    )  # fmt: skip


def _unasked(command: list[str], reason: str) -> FormulaError:
    return FormulaError(f"{_asked(command)} did not finish: {reason} (is the machine busy, or out of memory?). Run this again.")


def _asked(command: list[str]) -> str:
    arguments = command[-1] if command[-1] in ("--help", "--version") else "with its flags"
    return f"{command[0]} {arguments}"


def _step_back(account: Credentials | None = None) -> None:
    """
    Give this process, between fork and exec, the rights of the account, and less of processors, memory and disks than what
    serves. Nothing may be logged from here on: the log would become part of the program's output.
    """
    for name, value in {"oom_score_adj": FIRST_TO_GO, "autogroup": NICE}.items():
        with contextlib.suppress(OSError), open(f"/proc/self/{name}", "w", encoding="ascii") as handle:
            handle.write(str(value))
    os.nice(NICE)
    for kind, most in LIMITS.items():
        resource.setrlimit(kind, (most, most))
    if account:
        _give_up_root(account)


def _give_up_root(account: Credentials) -> None:
    os.setgroups([])
    os.setresgid(*[account.group] * 3)
    os.setresuid(*[account.user] * 3)
    LIBC.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    LIBC.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)  # another account takes it away


def _sockets() -> set[str]:
    """Return the paths (set) of the Unix sockets of this machine."""
    with open("/proc/net/unix", encoding="utf-8", errors="surrogateescape") as handle:
        fields = [line.rstrip("\n").split(maxsplit=7) for line in handle]
    return {field[7] for field in fields if len(field) == 8 and field[7].startswith("/") and is_a(field[7], stat.S_ISSOCK)}


def _alone(writable: str | None, sockets: set[str], account: Credentials) -> None:
    """
    Move this process, between fork and exec, to namespaces of its own, and give it the rights of ``account``.

    Its network has only a loopback. Its files are those of this machine, without devices and without the ``sockets`` (paths).
    They are read-only, except for the directory ``writable`` (None for none).

    While the loopback is down, Linux lets a process bind any address. So it is brought up, and a bind is tried: a component
    that could bind would go on and start.
    """
    _step_back()
    _checked(LIBC.unshare(CLONE_NEWNET | CLONE_NEWNS), "unshare")
    _set_mounts("/", MountAttributes(set=READ_ONLY | NO_DEVICES, propagation=MS_PRIVATE))
    for path in filter(os.path.exists, DEVICES):
        _bind(path, path)
        _set_mounts(path, MountAttributes(clear=NO_DEVICES))
    for path in filter(os.path.isdir, COMMANDS):
        _checked(LIBC.mount(b"none", os.fsencode(path), b"tmpfs", READ_ONLY, None), "mount")
    for path in sockets:
        with contextlib.suppress(FileNotFoundError):  # covered already, or gone
            _bind("/dev/null", path)
    if writable:
        _bind(writable, writable)
        _set_mounts(writable, MountAttributes(clear=READ_ONLY))
    _without_network()
    _give_up_root(account)


def _set_mounts(path: str, attributes: MountAttributes) -> None:
    where, size = (AT_FDCWD, os.fsencode(path), AT_RECURSIVE), ctypes.sizeof(attributes)
    _checked(LIBC.syscall(MOUNT_SETATTR, *where, ctypes.byref(attributes), size), "mount_setattr")


def _bind(source: str, target: str) -> None:
    _checked(LIBC.mount(os.fsencode(source), os.fsencode(target), None, MS_BIND, None), "mount")


def _checked(failed: int, call: str) -> None:
    if failed:
        raise OSError(ctypes.get_errno(), call)


def _without_network() -> None:
    with socket.socket() as probe:
        fcntl.ioctl(probe, SIOCSIFFLAGS, struct.pack("16sH14x", b"lo", IFF_UP))
        try:
            probe.bind((NOWHERE, 0))
        except OSError:
            return
    raise OSError("an unassigned address can be bound")

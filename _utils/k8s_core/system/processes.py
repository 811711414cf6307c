"""Ask systemd and /proc about a process, and let systemd restart one."""

import ipaddress
import os
import pwd
import re
import sys
import time
from typing import NamedTuple

from k8s_core.errors import FormulaError, suppress
from k8s_core.model.util import net
from k8s_core.system import files, observations, run

PROPERTIES = "LoadState,ActiveState,MainPID,NRestarts,ExecMainStartTimestampMonotonic,FragmentPath,UnitFileState,User,DropInPaths"
# What a component says when it gives up, and what else may tell why.
VERDICT = re.compile(r"command failed|^Error: |^error: |^panic: |cannot bind socket")
TELLING = re.compile(r"fatal|unknown flag|not defined|No such file|Permission denied|^F\d{4} ")
ERROR = re.compile(r'^E\d{4} |"level":"error"')
STEADY_S, RECENT_S = 10, 60

# Time and process of a line, which differ on each controller: in the words of Kubernetes and of etcd.
CHANGING = re.compile(r'^[IWEF]\d{4} [\d:.]+ +\d+ |(?<=[{,])"ts":"[^"]*",')


class Process(NamedTuple):
    """What systemd knows of a unit."""

    state: str = "unknown"  # active, activating, inactive, failed …
    pid: int = 0  # 0 without a process
    started: float | None = None  # in seconds of ``time.monotonic``
    restarts: int = 0
    binary: str | None = None  # path of the running executable
    unit: str = ""  # path of the unit file
    user: str = ""  # that a start would have; "" for root
    enabled: bool = False
    masked: bool = False
    drop_ins: tuple[str, ...] = ()

    @property
    def age_s(self) -> float:
        return time.monotonic() - self.started if self.started else 0


class Listener(NamedTuple):
    """Who listens on a port."""

    pid: int = 0  # 0: nobody knows
    binary: str | None = "unknown"


@observations.observed
def of_unit(name: str) -> Process:
    """Return what systemd knows of a unit. ``name`` is without ``.service``."""
    shown = properties(systemctl("show", f"{name}.service", "-p", PROPERTIES))
    pid, since = int(shown.get("MainPID", 0)), int(shown.get("ExecMainStartTimestampMonotonic", 0) or 0)
    return Process(
        state=shown.get("ActiveState", "unknown"),
        pid=pid,
        started=since / 1e6 if pid and since else None,
        restarts=int(shown.get("NRestarts", 0)),
        binary=executable(pid) if pid else None,
        unit=shown.get("FragmentPath", ""),
        user=shown.get("User", ""),
        enabled=shown.get("UnitFileState") == "enabled",
        masked=shown.get("LoadState") == "masked",
        drop_ins=tuple(shown.get("DropInPaths", "").split()),
    )


def is_of_unit(pid: int, name: str) -> bool:
    """Tell whether a process belongs to a unit. Its cgroup counts, too: the unit may have restarted since it was observed."""
    cgroups = files.text(f"/proc/{pid}/cgroup").splitlines()
    return pid == of_unit(name).pid or any(cgroup.endswith(f"/{name}.service") for cgroup in cgroups)


def properties(shown: str) -> dict[str, str]:
    """Parse the output of ``systemctl show`` for one unit."""
    return dict(line.split("=", 1) for line in shown.splitlines() if "=" in line)


def listener(port: int, address: str | None = None) -> Listener | None:
    """
    Return the process that listens on a TCP port, or None when nothing does.

    One that listens on all addresses counts for each ``address``. Without one, or for a wildcard, any address counts.
    """
    inodes = _listening(port, address)
    if not inodes:
        return None
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError):
            for handle in os.scandir(f"/proc/{pid}/fd"):
                if os.readlink(handle.path) in inodes:
                    return Listener(int(pid), executable(int(pid)))
    return Listener()


def of_another_account(process: Process) -> bool:
    """
    Tell whether a process runs as another account than its unit would start it as now: a run that rolled back to the previous
    account was interrupted before its restart.
    """
    if not process.pid or process.state != "active":  # while it starts it is root's for a moment
        return False
    with suppress(OSError, KeyError):  # it exited meanwhile, or the unit names its account by number
        return os.stat(f"/proc/{process.pid}").st_uid != pwd.getpwnam(process.user or "root").pw_uid
    return False


def restart(*names: str, verb: str = "restart") -> None:
    """Let systemd restart units, even if they have reached its start limit. The gate, not this, waits until they are ready."""
    units = [f"{name}.service" for name in names]
    systemctl("reset-failed", *units, check=False)
    systemctl(verb, "--no-block", *units)


def start(*names: str) -> None:
    restart(*names, verb="start")


def epoch(moment: float) -> float:
    """Convert a moment of ``time.monotonic`` to seconds since the epoch."""
    return time.time() - (time.monotonic() - moment)


def journal(name: str, since: float | None = None, pattern: str = "") -> list[str]:
    """
    Return the last lines that a unit logged, from ``since`` on (in seconds of ``time.monotonic``).

    With ``pattern``, only lines that match it count, so a flood of others cannot displace them. It then raises FormulaError if
    the journal cannot be read, because the caller concludes something from their absence.
    """
    # Without --reverse, --since makes -n count from the oldest line.
    command = ["journalctl", "--no-pager", "--reverse", "-o", "cat", "-n", "300", "-u", f"{name}.service"]
    if since:
        command.append(f"--since=@{epoch(since):.6f}")
    result = run.program([*command, f"--grep={pattern}"] if pattern else command)
    # A power cut leaves damaged files, which journalctl skips with a warning until they are rotated away.
    errors = [line for line in result.stderr.splitlines() if line.strip() and not line.endswith(", ignoring file.")]
    if pattern and (result.returncode != 1 or errors):  # 1 alone: no line matches
        run.output(result)
    return [line for line in reversed(result.stdout.splitlines()) if line[:1].strip()]  # help texts are indented


def complaint(name: str, since: float | None = None) -> str:
    """
    Return the last line of the unit's journal that tells why it failed, or "". ``since`` is as for ``journal``.

    By default, what earlier processes logged does not count once the present one has run for a while.
    """
    if not since and (process := of_unit(name)).age_s > STEADY_S:
        since = process.started
    lines = journal(name, since)
    for pattern in (VERDICT, TELLING):
        if matches := [line for line in lines if pattern.search(line)]:
            return _quote(matches[-1])
    return ""


def last_error(name: str) -> str:
    """Return the last error that the running process logged in the last minute, or ""."""
    since = max(of_unit(name).started or 0, time.monotonic() - RECENT_S)
    return next((_quote(line) for line in reversed(journal(name, since)) if ERROR.search(line)), "")


def _quote(line: str) -> str:
    return CHANGING.sub("", line).partition(',"stacktrace":')[0][:500]  # etcd's own


def needs_reload(unit: str) -> bool:
    return systemctl("show", "--property=NeedDaemonReload", "--value", unit, check=False).strip() == "yes"


def is_scheduled(timer: str) -> bool:
    """Tell whether a timer runs, and starts at boot."""
    return {*systemctl("show", "--property=ActiveState,UnitFileState", "--value", timer).split()} == {"active", "enabled"}


def systemctl(*arguments: str, check: bool = True) -> str:
    result = run.program(["systemctl", *arguments])
    if check and result.returncode:  # its last line often says only where to look
        raise FormulaError(f"systemctl {' '.join(arguments)}: {(result.stderr or result.stdout).strip()}")
    return result.stdout


def available_mib() -> int | None:
    """Return the kernel's estimate of how many MiB of memory can be had without swapping, or None."""
    match = re.search(r"^MemAvailable:\s*(\d+)", files.text("/proc/meminfo"), re.M)
    return int(match[1]) // 1024 if match else None


def executable(pid: int) -> str | None:
    with suppress(OSError):
        return os.readlink(f"/proc/{pid}/exe")
    return None


def _listening(port: int, address: str | None = None) -> set[str]:
    """Return the ``socket:[inode]`` names of the sockets that listen on ``port`` (state 0A in /proc/net/tcp)."""
    wanted, inodes = net.parse_ip(address), set()
    for table in ("/proc/net/tcp", "/proc/net/tcp6"):
        for line in files.text(table).splitlines()[1:]:
            fields = line.split()
            host, _, number = fields[1].rpartition(":")
            if fields[3] != "0A" or int(number, 16) != port:
                continue
            if wanted is None or wanted.is_unspecified or _bound(host) in (wanted, None):
                inodes.add(f"socket:[{fields[9]}]")
    return inodes


def _bound(digits: str) -> net.IPAddress | None:
    """Return the address that stands in a table of /proc/net, words in the order of this machine; None for all of them."""
    words = (digits[start : start + 8] for start in range(0, len(digits), 8))
    address = ipaddress.ip_address(b"".join(int(word, 16).to_bytes(4, sys.byteorder) for word in words))
    address = getattr(address, "ipv4_mapped", None) or address
    return None if address.is_unspecified else address

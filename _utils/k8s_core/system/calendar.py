"""Let systemd evaluate calendar events (systemd.time(7)) in this machine's time zone."""

import os
import re
import shutil

from k8s_core.errors import FormulaError
from k8s_core.model.controllers import tasks
from k8s_core.model.util import clock
from k8s_core.system import run

PROGRAM = "systemd-analyze"
# The second line is printed only where the local zone is another one.
ELAPSE = re.compile(r"^ *(?:Next elapse|Iter\w*\.? #\d+|\(in UTC\)): \w+ (\S+) (\S+) UTC$", re.M)


def is_available() -> bool:
    return bool(shutil.which(PROGRAM))


def occurrences(schedule: str, after: float, count: int = 1) -> list[float]:
    """
    Return the next times of a schedule in seconds since the epoch; fewer than ``count`` if it ends before.

    Raises FormulaError with systemd's reason if it is no calendar event.
    """
    command = [PROGRAM, "calendar", f"--base-time=@{int(after)}", f"--iterations={count}", "--", schedule]
    process = run.program(command, {"TZ": os.environ["TZ"]} if "TZ" in os.environ else {}, timeout_s=20)
    if process.returncode:
        raise FormulaError(process.stderr.strip().partition("\n")[0] or f"{PROGRAM} cannot read {schedule!r}")
    return sorted({clock.epoch(f"{day}T{time}Z") for day, time in ELAPSE.findall(process.stdout)})


def deadline(schedule: str, since: float) -> float:
    """Return when a task with this schedule is overdue, unless it succeeds after ``since``."""
    return tasks.deadline(since, occurrences(schedule, since, 2))

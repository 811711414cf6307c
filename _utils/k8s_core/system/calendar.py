"""Let systemd evaluate calendar events (systemd.time(7)) in this machine's time zone."""

import datetime
import itertools
import os
import re
import shutil
import time
from collections.abc import Iterator

from k8s_core.errors import FormulaError
from k8s_core.model.controllers import tasks
from k8s_core.model.util import clock
from k8s_core.system import run

PROGRAM = "systemd-analyze"
# A line in UTC follows the local time unless the zone equals UTC all year, whatever its name is: Ghana's is GMT.
ELAPSE = re.compile(r"^ *(?:Next elapse|Iter\w*\.? #\d+)(?:: .*\n *\(in UTC\))?: \w+ (\S+) (\S+) \S+$", re.M)
TIME_OF_DAY = re.compile(r"([01][0-9]|2[0-3]):[0-5][0-9]")


class Rejected(FormulaError):
    """systemd does not take a text for a calendar event."""


def is_available() -> bool:
    return bool(shutil.which(PROGRAM))


def occurrences(schedule: str, after: float, count: int = 1) -> list[float]:
    """
    Return the next times of a schedule in seconds since the epoch; fewer than ``count`` if it ends before.

    Raises ``Rejected`` with systemd's reason if it is no calendar event, and FormulaError if systemd cannot be asked.
    """
    if TIME_OF_DAY.fullmatch(schedule):  # as all defaults are, which each status asks for
        return [*itertools.islice(_daily(datetime.time.fromisoformat(schedule), after), count)]
    command = [PROGRAM, "calendar", f"--base-time=@{int(after)}", f"--iterations={count}", "--", schedule]
    process = run.program(command, {"TZ": os.environ["TZ"]} if "TZ" in os.environ else {}, timeout_s=20)
    if process.returncode:
        reason = process.stderr.strip().partition("\n")[0] or f"{PROGRAM} cannot read {schedule!r}"
        raise (Rejected if reason.startswith("Failed to parse calendar") else FormulaError)(reason)
    return sorted({clock.epoch(f"{day}T{hour}Z") for day, hour in ELAPSE.findall(process.stdout)})


def _daily(time_of_day: datetime.time, after: float) -> Iterator[float]:
    """Yield when the local clock first shows a time on each day. Like systemd, skip a day on which summer time leaves it out."""
    time.tzset()  # the zone may have changed since Salt started
    now = datetime.datetime.fromtimestamp(after)
    for days in itertools.count():
        local = datetime.datetime.combine(now.date() + datetime.timedelta(days), time_of_day)
        if local > now and datetime.datetime.fromtimestamp(local.timestamp()) == local:
            yield local.timestamp()


def deadline(schedule: str, since: float) -> float:
    """Return when a task with this schedule is overdue, unless it succeeds after ``since``."""
    return tasks.deadline(since, occurrences(schedule, since, 2))

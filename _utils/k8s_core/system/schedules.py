"""Let systemd judge a schedule. A machine without systemd leaves that to the controllers."""

import functools
import itertools
import time

from k8s_core.errors import FormulaError, log_ignored
from k8s_core.model.config.derive.schedule import UNIT
from k8s_core.model.config.grammar import oncalendar
from k8s_core.model.config.grammar.kinds import Invalid
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.config.sections import Shared
from k8s_core.system import calendar, files

RUNS = 1000  # that are searched for gaps: more than a week of quarter hours


@functools.cache  # one command resolves its configuration several times
def _rejection(schedule: str) -> str:
    try:
        if calendar.is_available() and not calendar.occurrences(schedule, time.time()):
            return "is in the past, or on a day that no calendar has, so it would never run"
    except calendar.Rejected as exc:
        return f"systemd rejects it ({exc}). Write {oncalendar.EXPECTED}. A time zone is UTC, or a name such as Europe/Berlin"
    except FormulaError as exc:  # such as a timeout, which says nothing about the schedule
        log_ignored(exc)
    return ""


def check(value: object) -> str:
    """Check a schedule as ``oncalendar.check`` does, and ask systemd. Raises Invalid, a ValueError."""
    if reason := _rejection(schedule := oncalendar.check(value)):
        raise Invalid(reason)
    return schedule


def errors(cfg: Shared) -> list[str]:
    """Return the error that systemd has for the schedule of the backups, unless this machine's timer already runs by it."""
    schedule = cfg["backups"]["schedule"]
    if not schedule or f"OnCalendar={schedule}\n" in files.text(f"{UNIT}.timer") or not (reason := _rejection(schedule)):
        return []
    return [f"{PILLAR}:backups:schedule: {reason}."]


def longest_gap_h(schedule: str) -> int:
    """Return the longest time between two of the next runs, in whole hours; 0 for a single run, or without systemd."""
    times = calendar.occurrences(schedule, time.time(), RUNS) if calendar.is_available() else []
    return int(max((later - earlier for earlier, later in itertools.pairwise(times)), default=0) // 3600)

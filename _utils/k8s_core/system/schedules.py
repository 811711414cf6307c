"""Check a schedule with what this machine knows: the date, the time zones, and systemd if it is installed."""

import datetime
import time
import zoneinfo

from k8s_core.errors import FormulaError, log_ignored, suppress
from k8s_core.model.config.grammar import oncalendar
from k8s_core.model.config.grammar.kinds import Invalid
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.config.sections import Shared
from k8s_core.model.util import messages
from k8s_core.system import calendar


def check(value: object) -> str:
    """Check a schedule as ``oncalendar.check`` does, and with this machine's knowledge. Raises Invalid, a ValueError."""
    now = time.time()
    yesterday = datetime.datetime.fromtimestamp(now, datetime.timezone.utc).date() - datetime.timedelta(1)  # in any zone
    schedule = oncalendar.check(value, yesterday)
    zone = oncalendar.parse(schedule).zone
    if zone.upper() not in ("", "UTC") and zone not in time.tzname and not _exists(zone):
        zones = zoneinfo.available_timezones()
        if zones:  # otherwise this machine has no database of them
            raise Invalid(f"no such time zone as {zone}{messages.hint(zone, zones)}. Write UTC, or a name such as Europe/Berlin")
    try:
        is_over = calendar.is_available() and not calendar.occurrences(schedule, now)
    except FormulaError as exc:
        if "Failed to parse calendar" in str(exc):
            raise Invalid(f"systemd rejects it ({exc})") from None
        log_ignored(exc)  # an old or broken systemd-analyze says nothing about the schedule
        return schedule
    if is_over:
        raise Invalid(oncalendar.PAST)
    return schedule


def errors(cfg: Shared) -> list[str]:
    """Return the errors of the configuration's schedule that ``resolve`` cannot see."""
    try:
        if cfg["backups"]["schedule"]:
            check(cfg["backups"]["schedule"])
    except Invalid as exc:
        return [f"{PILLAR}:backups:schedule: {exc}."]
    return []


def _exists(zone: str) -> bool:
    with suppress(zoneinfo.ZoneInfoNotFoundError, ValueError, OSError):
        return bool(zoneinfo.ZoneInfo(zone))
    return False

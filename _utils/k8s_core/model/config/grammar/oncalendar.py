"""
This module checks schedules in the syntax of systemd's ``OnCalendar`` (systemd.time(7)), without running systemd.

The available time zones depend on the machine, so ``system.schedules`` checks those.
"""

import calendar
import datetime
import itertools
import re
from collections.abc import Iterator
from typing import Any, NamedTuple

from k8s_core.model.config.grammar.kinds import Invalid, outline

EXPECTED = 'a time as systemd\'s OnCalendar has it, such as "02:00", daily or "*-*-* 00/6:00"'
PAST = "is in the past, so it would never run again. Write * for the year"
DAILY = "02:30"  # of backups, by default: after the master's own backup, and before its drill
LONGEST = 500
WEEKDAYS = ("Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun")
SHORTHANDS = {
    "minutely": "*:*",
    "hourly": "*:00",
    "daily": "00:00",
    "weekly": "Mon",
    "monthly": "*-01",
    "quarterly": "*-01/3-01",
    "semi-?annually|bi-?annually": "*-01/6-01",
    "yearly|ann?ually": "*-01-01",
}
BOUNDS = {"year": (1970, 2199), "month": (1, 12), "day": (1, 31), "hour": (0, 23), "minute": (0, 59), "second": (0, 59)}
DAY = "(?:(?:Mon|Tues|Wednes|Thurs|Fri|Satur|Sun)day|Mon|Tue|Wed|Thu|Fri|Sat|Sun)"
DAYS = rf"{DAY}(?:(?:-|\.\.){DAY})?"
FIELD = r"[0-9*][0-9,./]*"
EVENT = re.compile(
    rf"(?:(?P<weekdays>{DAYS}(?:,{DAYS})*),?(?: +|$))?(?:@(?P<epoch>[0-9]{{1,10}})|"
    rf"(?:(?:(?P<year>{FIELD})-)?(?P<month>{FIELD})(?P<direction>[-~])(?P<day>{FIELD})(?: +|$))?"
    rf"(?:(?P<hour>{FIELD}):(?P<minute>{FIELD})(?::(?P<second>{FIELD}))?)?)",
    re.I,
)
ZONE = re.compile(rf"(.+) ((?i:UTC)|[A-Za-z_]+/[\w/+-]+|(?![AP]M$|\w+ly$|(?i:{DAY})$)[A-Z][A-Za-z0-9+-]*)", re.ASCII)
TIME = r"[0-9]{1,2}:[0-9]{2}"


class Event(NamedTuple):
    """Holds the values that each field of a schedule matches."""

    weekdays: set[int]  # 0 is Monday
    years: set[int]
    months: set[int]
    days: set[int]
    from_end: bool  # day 1 is the last of its month
    hours: set[int]
    minutes: set[int]
    seconds: set[int]
    zone: str

    def dates(self, first: datetime.date = datetime.date.min) -> Iterator[datetime.date]:
        """Yield the matching dates in order, from ``first`` on."""
        for year, month in ((year, month) for year in sorted(self.years) if year >= first.year for month in sorted(self.months)):
            length = calendar.monthrange(year, month)[1]
            for day in sorted(length + 1 - day if self.from_end else day for day in self.days if day <= length):
                if (date := datetime.date(year, month, day)) >= first and date.weekday() in self.weekdays:
                    yield date


def check(value: Any, today: datetime.date = datetime.date.min) -> str:
    """
    Validate a schedule, and return it in the form that a systemd timer accepts.

    Raises Invalid, a ValueError whose message follows the name of the setting, if systemd would reject the schedule, would read
    it otherwise than people do, or would never start it from ``today`` on.
    """
    if type(value) is int:
        raise Invalid(f'expected a string, found {value}, which is how YAML reads a time of day. Quote it, as in "22:30"')
    if not isinstance(value, str) or not 0 < len(value.strip()) <= LONGEST:
        raise Invalid(f"{outline(value)} is not {EXPECTED}")
    schedule = re.sub(r"^@+(?=[a-z]+$)", "", value.strip())  # cron's @daily
    event = parse(schedule)
    if not any(event.dates()):
        raise Invalid("names a day that no calendar has, so it would never run")
    if not any(event.dates(today)):
        raise Invalid(PAST)
    return schedule


def check_unless_off(value: Any) -> str:
    """Return "" for a schedule that is turned off, and otherwise ``check`` it. YAML reads an unquoted `off` as false."""
    is_off = value is False or isinstance(value, str) and value.strip().lower() in ("", "off")
    return "" if is_off else check(DAILY if value is None else value)


def parse(schedule: str) -> Event:
    """Return the Event that a schedule describes, or raise Invalid."""
    text, zone = match.groups() if (match := ZONE.fullmatch(schedule)) else (schedule, "")
    if re.fullmatch(r"(?i)(UTC|GMT)?[+-](?!0$)[0-9:]+", schedule.rpartition(" ")[2]):
        raise Invalid("has an offset, which systemd does not take. Write UTC, or a time zone such as Europe/Berlin")
    _refuse_other_notations(text)
    text = next((event for words, event in SHORTHANDS.items() if re.fullmatch(words, text, re.I)), text)
    if not (fields := EVENT.fullmatch(text)):
        raise Invalid(f"{outline(schedule)} is not {EXPECTED}")
    if fields["epoch"]:
        return parse(f"{datetime.datetime.fromtimestamp(int(fields['epoch']), datetime.timezone.utc):%Y-%m-%d %H:%M:%S} UTC")
    from_end = fields["direction"] == "~"
    years, months = (_values(fields[unit] or "*", unit) for unit in ("year", "month"))
    days = _values(fields["day"] or "*", "day", from_end)
    hours, minutes, seconds = (_values(fields[unit] or "0", unit) for unit in ("hour", "minute", "second"))
    return Event(_weekdays(fields["weekdays"] or "Mon..Sun"), years, months, days, from_end, hours, minutes, seconds, zone)


def _refuse_other_notations(text: str) -> None:
    """Refuse cron's lines, and lists and ranges as people write them. systemd takes some of these, and means something else."""
    if re.fullmatch(r"([0-9*,/-]+\s+){3}[\w*,/?-]+\s+[\w*,/?-]+", text):
        minute, hour, *days = (field.replace("*/", "0/").replace("-", "..") for field in text.split())
        own = f'. This one is "*-*-* {hour}:{minute}"' if days == ["*"] * 3 else ""
        raise Invalid(f'is a line of cron, expected systemd\'s OnCalendar, such as "02:00" or "Mon *-*-* 00/6:00"{own}')
    if match := re.search(rf"(?:^| )({TIME}(?:(?:, ?|\.\.|-|/| ){TIME})+)$", text):
        hours, minutes = zip(*(time.split(":") for time in re.findall(TIME, match[1])), strict=True)
        if max(map(int, hours)) <= 24:  # "02:00,30:00" can only be about minutes
            is_possible = len({*minutes}) == 1
            joined = re.sub(r":[0-9]{2}", "", match[1]).replace("-", "..").replace(", ", ",").replace(" ", ",")
            advice = f'Write "{joined}:{minutes[0]}"' if is_possible else 'Choose the same minute for all, as in "02,14:30"'
            raise Invalid(f'systemd does not read "{match[1]}" as several times: it lists hours and minutes separately. {advice}')
    if (match := re.search(r"(?:^| )([0-9]{1,2})-([0-9]{1,2})(?: |$)", text)) and int(match[1]) < int(match[2]):
        first, last = match.groups()
        raise Invalid(
            f'systemd reads "{first}-{last}" as a month and a day, once a year. Write "*-*-{first}..{last}" for days, '
            f'"{first}..{last}:00" for hours, or "*-{first}-{last}" for that date'
        )


def _weekdays(text: str) -> set[int]:
    weekdays: set[int] = set()
    for part in text.split(","):
        numbers = [WEEKDAYS.index(name[:3].title()) for name in re.findall(r"\w+", part)]
        first, last = numbers[0], numbers[-1]
        if first > last:
            names = ",".join(WEEKDAYS[first:] + WEEKDAYS[: last + 1])
            raise Invalid(f'systemd\'s weeks end on Sunday. For "{part}", write "{names}"')
        weekdays.update(range(first, last + 1))
    return weekdays


def _values(field: str, unit: str, from_end: bool = False) -> set[int]:
    """Return what a field matches: ``*``, or a list of ``FIRST[..LAST][/STEP]``."""
    least, most = BOUNDS[unit]
    if field == "*":
        return {*range(least, most + 1)}
    most = 28 if from_end else most  # systemd counts back only as far as every month goes
    number = r"([0-9]{1,9})"
    if unit == "second":
        number += r"(?:\.[0-9]+)?"
    values: set[int] = set()
    for part in field.split(","):
        if not (match := re.fullmatch(rf"{number}(?:\.\.{number})?(?:/{number})?", part)):
            hint = f'. Write "{least}{part[1:]}"' if re.fullmatch(r"\*/[0-9]+", part) else ""
            raise Invalid(f'"{part}" is not a number, a range such as 1..5, or a repetition such as 0/6{hint}')
        first, last, step = (None if digits is None else int(digits) for digits in match.groups())
        assert first is not None
        if unit == "year":
            first, last = _year(first), None if last is None else _year(last)
        if last is None:
            matches = range(first, least - 1, -(step or 1)) if from_end else range(first, most + 1, step or 1)
            matches = matches if step else range(first, first + 1)
        else:
            matches = range(first, last + 1, step or 1)
        if not matches or step == 0 or not (least <= matches[0] <= most and least <= matches[-1] <= most):
            raise Invalid(f'"{part}" does not fit: in OnCalendar, the {unit} goes from {least} up to {most}')
        if step and last is None and len(matches) == 1:
            raise Invalid(f'"{part}" never repeats: in OnCalendar, the {unit} starts again after {most}')
        values.update(matches)
    return values


def _year(year: int) -> int:
    return year + (2000 if year < 70 else 1900 if year < 100 else 0)


def remarks(schedule: str) -> Iterator[str]:
    """Yield what is valid in a schedule, but seldom intended."""
    event = parse(schedule)
    if match := re.fullmatch(r"Etc/GMT([+-])([1-9][0-9]?)", event.zone):
        sign = "-" if match[1] == "+" else "+"
        yield f"{event.zone} is UTC{sign}{match[2]}. Write a time zone such as Europe/Berlin"
    if len(event.seconds) > 1:
        yield "runs several times a minute: its third number is the second"
    elif len(event.hours) == 1 and len(event.minutes) > 1:
        yield f'runs {len(event.minutes)} times in the hour {min(event.hours):02}, and in no other. List hours as "02,14:00"'
    if max(event.years) < BOUNDS["year"][1] and len(event.years) < 20:
        yield f"never runs after {max(event.years)}. Write * for the year"
    elif not event.from_end and min(event.days) > 28:
        yield f'leaves out months that have no day {min(event.days)}. The last day of each month is "*-*~1"'
    elif len(event.weekdays) < len(WEEKDAYS) and len(event.days) < len(WEEKDAYS):
        yield "runs only if both the day of the week and the date match, which may take months"


def longest_gap_h(schedule: str) -> float:
    """Return the longest time between two runs within a few years, without regard to daylight saving time; 0 for a single run."""
    event = parse(schedule)
    minutes = sorted(hour * 60 + minute for hour in event.hours for minute in event.minutes)
    days = [date.toordinal() for date in itertools.islice(event.dates(), 1500)]
    gaps = [later - earlier for earlier, later in itertools.pairwise(minutes)]
    gaps += [(later - earlier) * 24 * 60 + minutes[0] - minutes[-1] for earlier, later in itertools.pairwise(days)]
    return max(gaps, default=0) / 60

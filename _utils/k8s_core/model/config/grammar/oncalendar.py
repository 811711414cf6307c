"""
This module finds the schedules that people write in another notation than systemd's ``OnCalendar`` (systemd.time(7)).

Whether a schedule is valid is for systemd to say, which ``system.schedules`` asks.
"""

import re
from collections.abc import Iterator
from typing import Any

from k8s_core.model.config.grammar.kinds import Invalid, outline

EXPECTED = 'a time as systemd\'s OnCalendar has it, such as "02:00", daily or "*-*-* 00/6:00"'
DAILY = "02:30"  # of backups, by default: after the master's own backup, and before its drill
CHARACTERS = re.compile(r"[\w *,.:~/@+-]{1,500}", re.ASCII)  # none of these has a meaning in a unit
TIME = r"[0-9]{1,2}:[0-9]{2}"


def check(value: Any) -> str:
    """
    Return a schedule in the form that a systemd timer takes.

    Raises Invalid, a ValueError whose message follows the name of the setting, if it is in another notation.
    """
    if type(value) is int:
        raise Invalid(f'expected a string, found {value}, which is how YAML reads a time of day. Quote it, as in "22:30"')
    if not isinstance(value, str) or not CHARACTERS.fullmatch(value.strip()):
        raise Invalid(f"{outline(value)} is not {EXPECTED}")
    schedule = re.sub(r"^@+(?=[a-z]+$)", "", value.strip())  # cron's @daily
    _refuse_other_notations(schedule)
    return schedule


def check_unless_off(value: Any) -> str:
    """Return "" for a schedule that is turned off, and otherwise ``check`` it. YAML reads an unquoted `off` as false."""
    is_off = value is False or isinstance(value, str) and value.strip().lower() in ("", "off")
    return "" if is_off else check(DAILY if value is None else value)


def _refuse_other_notations(text: str) -> None:
    """Refuse cron's lines, and lists and ranges as people write them. systemd takes some of these, and means something else."""
    if re.fullmatch(r"([0-9*,/-]+\s+){3}[\w*,/?-]+\s+[\w*,/?-]+", text):
        minute, hour, *days = (field.replace("*/", "0/").replace("-", "..") for field in text.split())
        own = f'. This one is "*-*-* {hour}:{minute}"' if days == ["*"] * 3 else ""
        raise Invalid(f'is a line of cron, expected systemd\'s OnCalendar, such as "02:00" or "Mon *-*-* 00/6:00"{own}')
    if match := re.search(rf"(?:^| )({TIME}(?:(?:, ?|\.\.|-|/| ){TIME})+)(?: [A-Za-z]\S*)?$", text):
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


def remarks(schedule: str) -> Iterator[str]:
    """Yield what systemd takes in a schedule, but reads otherwise than people do."""
    if match := re.search(r"Etc/GMT([+-])([1-9][0-9]?)$", schedule):
        sign = "-" if match[1] == "+" else "+"
        yield f"{match[0]} is UTC{sign}{match[2]}. Write a time zone such as Europe/Berlin"
    if re.search(r":\S*:[0-9]*(?:[*,/]|\.\.)", schedule):
        yield "runs several times a minute: its third number is the second"
    elif match := re.search(r"(?:^| )([0-9]+):[0-9]*[*,/.]", schedule):
        yield f'runs several times in the hour {match[1]}, and in no other. List hours as "02,14:00"'

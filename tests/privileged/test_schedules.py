"""A schedule means what was typed, or is refused."""

import datetime
import itertools
import time

import pytest

from k8s_core.model.config.grammar import oncalendar
from k8s_core.system import calendar, schedules

VALID = [
    *("02:00", "2:00", "02,14:00", "daily", "Weekly UTC", "semi-annually", "*-*-* 00/6:00", "*:0/15", "*:00,30:00", "*:*:0/20"),
    *("Mon..Fri 22:30", "Mon-Fri 9..17:00", "sat,SUN", "Fri..Sun,Mon 02:00", "Sun *-*-1..7 03:00", "*-*~1 23:00", "*-02-29"),
    *("Mon *-*~7/1", "01-01", "2099-01-01", "02:00 Europe/Berlin", "02:00:30.5", "02:00,30:00", "@4000000000", "Mon, 02:00"),
]


@pytest.fixture(params=["with systemd", "without systemd"])
def machine(request, monkeypatch):
    if request.param == "without systemd":
        monkeypatch.setattr(calendar, "is_available", lambda: False)


@pytest.mark.parametrize("schedule", VALID)
def test_valid_schedule_stays_as_it_is(machine, schedule):
    assert schedules.check(schedule) == schedule


@pytest.mark.parametrize(
    ("schedule", "advice"),
    [
        *((times, '"02,14:00"') for times in ("02:00,14:00", "02:00, 14:00", "Mon 02:00 14:00", "02:00,14:00 UTC")),
        ("6:30,12:30,18:30", '"6,12,18:30"'),
        ("02:00,14:30", "same minute"),
        *((times, '"08..18:00"') for times in ("08:00..18:00", "08:00-18:00")),
        ("02:00/6:00", '"02/6:00"'),
        ("*/6:00", '"0/6"'),
        ("9-17", '"9..17:00"'),
        ("Sun 1-7 02:00", '"*-*-1..7"'),
        ("Fri..Mon 02:00", '"Fri,Sat,Sun,Mon"'),
        *((f"02:00 {zone}", "offset") for zone in ("UTC+2", "GMT-05:00", "+02:00")),
        *((event, "does not fit") for event in ("24:00", "2:60", "2:00:60", "22..02:00", "*-13-01", "*-*-0", "*-*~29", "0/0:00")),
        *((event, "never repeats") for event in ("*:0/90", "0/24:00")),
        *((event, "never run") for event in ("*-02-30", "*-04,06-31 02:00", "Mon 2099-01-01", "2020-01-01", "@1700000000")),
        *((event, "OnCalendar") for event in ("2:00 PM", "daily 02:00", "Mon02:00", "02:00 Mon", "@reboot", "02.00", "", None)),
    ],
)
def test_schedule_is_refused_without_asking_the_machine(schedule, advice):
    with pytest.raises(ValueError, match=advice.replace("*", r"\*")):
        oncalendar.check(schedule, datetime.date(2026, 1, 1))


@pytest.mark.parametrize(
    ("schedule", "advice"),
    [("02:00 Europe/Berln", "nearest: Europe/Berlin"), ("02:00 Berlin", "time zone"), ("2020-*-*", "past")],
)
def test_schedule_is_refused_by_the_machine(machine, schedule, advice):
    with pytest.raises(ValueError, match=advice):
        schedules.check(schedule)


@pytest.mark.parametrize(
    ("schedule", "words"),
    [
        ("02:00,14", "in the hour 02"),
        ("02:*", "in the hour 02"),
        ("*:*:*", "several times a minute"),
        ("02:00 Etc/GMT+2", "is UTC-2"),
        ("2099-01-01", "never runs after 2099"),
        ("*-*-31", "leaves out months"),
        ("Sun *-*-1", "both"),
    ],
)
def test_surprising_schedule_gets_a_remark(schedule, words):
    (remark,) = oncalendar.remarks(schedule)
    assert words in remark


@pytest.mark.parametrize("schedule", [schedule for schedule in VALID if not oncalendar.parse(schedule).zone])
def test_days_are_those_of_systemd(schedule):
    start = datetime.datetime(2027, 1, 1, tzinfo=datetime.timezone.utc)
    (first,) = calendar.occurrences(f"{schedule} UTC", start.timestamp() - 1)
    (date,) = itertools.islice(oncalendar.parse(schedule).dates(start.date()), 1)
    assert time.gmtime(first)[:3] == date.timetuple()[:3]

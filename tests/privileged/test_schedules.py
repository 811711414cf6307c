"""A schedule means what was typed, or is refused."""

import time

import pytest

from k8s_core.model.config.grammar import oncalendar
from k8s_core.model.util import clock
from k8s_core.system import calendar, run, schedules

VALID = [
    *("02:00", "2:00", "02,14:00", "daily", "Weekly UTC", "semi-annually", "*-*-* 00/6:00", "*:0/15", "*:00,30:00", "*:*:0/20"),
    *("Mon..Fri 22:30", "Mon-Fri 9..17:00", "sat,SUN", "Fri..Sun,Mon 02:00", "Sun *-*-1..7 03:00", "*-*~1 23:00", "*-02-29"),
    *("Mon *-*~7/1", "01-01", "2099-01-01", "02:00 Europe/Berlin", "02:00:30.5", "02:00,30:00", "@4000000000", "Mon, 02:00"),
]


@pytest.mark.parametrize("schedule", VALID)
def test_valid_schedule_stays_as_it_is(schedule):
    assert schedules.check(schedule) == schedule


@pytest.mark.parametrize(
    ("schedule", "advice"),
    [
        *((times, '"02,14:00"') for times in ("02:00,14:00", "02:00, 14:00", "Mon 02:00 14:00", "02:00,14:00 UTC")),
        ("6:30,12:30,18:30", '"6,12,18:30"'),
        ("02:00,14:30", "same minute"),
        *((times, '"08..18:00"') for times in ("08:00..18:00", "08:00-18:00")),
        ("02:00/6:00", '"02/6:00"'),
        ("9-17", '"9..17:00"'),
        ("Sun 1-7 02:00", '"*-*-1..7"'),
        *((line, "cron") for line in ("0 2 * * *", "*/5 * * * *")),
        *((event, "never run") for event in ("*-02-30", "*-04,06-31 02:00", "Mon 2099-01-01", "2020-01-01", "@1700000000")),
        *((event, "systemd rejects") for event in ("*/6:00", "Fri..Mon 02:00", "24:00", "2:60", "22..02:00", "*-13-01")),
        *((event, "systemd rejects") for event in ("*:0/90", "2:00 PM", "daily 02:00", "every day", "6h", "@reboot", "02.00")),
        *((f"02:00 {zone}", "time zone") for zone in ("UTC+2", "GMT-05:00", "+02:00", "Europe/Berln", "Berlin")),
        *((event, "is not a time") for event in ("", None, "02:00\nUnit=other", "%H")),
    ],
)
def test_schedule_is_refused(schedule, advice):
    with pytest.raises(ValueError, match=advice.replace("*", r"\*")):
        schedules.check(schedule)


@pytest.mark.parametrize(
    ("schedule", "words"),
    [
        ("02:00,14", "in the hour 02"),
        ("02:*", "in the hour 02"),
        ("*:*:*", "several times a minute"),
        ("02:00 Etc/GMT+2", "is UTC-2"),
    ],
)
def test_surprising_schedule_gets_a_remark(schedule, words):
    (remark,) = oncalendar.remarks(schedule)
    assert words in remark


@pytest.mark.parametrize("schedule", ["02:00", "02,14:00", "*-*-* 00/6:00:00", "*:0/15", "Mon-Fri 9..17:00", "02:00:30.5"])
def test_usual_schedule_gets_no_remark(schedule):
    assert not [*oncalendar.remarks(schedule)]


@pytest.mark.parametrize(("schedule", "hours"), [("weekly UTC", 168), ("Mon..Fri 02,14:00 UTC", 60), ("2099-01-01", 0)])
def test_longest_gap(schedule, hours):
    assert schedules.longest_gap_h(schedule) == hours


@pytest.mark.parametrize("zone", ["UTC", "Etc/GMT", "Africa/Accra", "Europe/London", "Asia/Kathmandu", "Etc/GMT+12"])
def test_systemd_is_understood_in_any_time_zone(zone, monkeypatch):
    monkeypatch.setenv("TZ", zone)
    times = calendar.occurrences("Mon 02:00 UTC", clock.epoch("2027-01-01T00:00:00Z"), 2)
    assert times == [clock.epoch("2027-01-04T02:00:00Z"), clock.epoch("2027-01-11T02:00:00Z")]


@pytest.mark.parametrize("zone", ["UTC", "Europe/Berlin"])
@pytest.mark.parametrize("start", ["2027-01-01T02:30:00Z", "2027-03-26T12:00:00Z", "2027-11-01T00:00:00Z"])
def test_time_of_day_is_that_of_systemd_and_starts_no_program(zone, start, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setenv("TZ", zone)
        expected = calendar.occurrences("*-*-* 02:30", clock.epoch(start), 4)
        patch.delattr(run, "program")
        times = calendar.occurrences("02:30", clock.epoch(start), 4)
    time.tzset()
    assert times == expected


def test_systemd_is_not_asked_about_the_schedule_of_the_installed_timer(tmp_path, monkeypatch):
    monkeypatch.setattr(schedules, "UNIT", f"{tmp_path}/backup")
    cfg = {"backups": {"schedule": "2020-01-01"}}
    assert "backups:schedule: " in "".join(schedules.errors(cfg))
    (tmp_path / "backup.timer").write_text("[Timer]\nOnCalendar=2020-01-01\n")
    assert schedules.errors(cfg) == []


def test_systemd_that_cannot_judge_rejects_no_schedule(monkeypatch):
    monkeypatch.setattr(calendar, "PROGRAM", "false")
    assert schedules.check("Tue 04:17") == "Tue 04:17"

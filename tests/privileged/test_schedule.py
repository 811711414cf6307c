"""The schedule of backups is refused exactly if systemd cannot read it."""

import subprocess

import pytest

from k8s_core.model.config.grammar import values
from k8s_core.model.config.grammar.kinds import Place

SCHEDULES = [
    *("02:00", "2:00", "*-*-* 00/6:00:00", "*:0/15", "*:*:0/20", "daily", "Daily", "hourly", "weekly UTC", "semiannually"),
    *("Mon", "mon..fri 22:30", "Mon-Fri 22:30", "Sat,Sun *-*-* 04:00", "Monday, 03:00", "*-*~01", "*-12-24", "2030-1-1 0:0:0.5"),
    *("02:00 UTC", "02:00 utc", "02:00 Europe/Berlin", "*-*-1..7 1,13:00", "*-02~03/2", "@1893456000"),
    *("0 2 * * *", "*/5 * * * *", "0 0 2 * * ?", "every day", "6h", "2am", "25:00", "02:61", "02.00", "nightly", "daily 02:00"),
    *("*/6:00", "02:00 PM", "0,12,25:00", "Mon Daily", "Sunset", "00/12:00/30"),
]


@pytest.mark.parametrize("schedule", SCHEDULES)
def test_formula_and_systemd_agree(schedule):
    place = Place()
    values.calendar.read(schedule, place)
    process = subprocess.run(["systemd-analyze", "calendar", schedule], capture_output=True, check=False)
    assert bool(place.errors) is bool(process.returncode)

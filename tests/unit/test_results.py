"""The rota of the long tests gives each file its turn, and keeps to its budget."""

import json
import math
from dataclasses import replace

import pytest

from tests.support import results
from tests.support.results import DAY_S, EXPIRY_DAYS, UNKNOWN_S, File, Result

NOW = 1000 * DAY_S
PASSED = Result("a.py::one", "", "code", "product", NOW - DAY_S, True, 10)


@pytest.fixture(autouse=True)
def _digests(monkeypatch):
    monkeypatch.setattr(results, "code_of", lambda _: "code")
    monkeypatch.setattr(results, "system", lambda: "")


def names(files):
    return [file.name for file in files]


def night(files, budget_s):
    """Return the files that one lane runs, if each takes as long as it did before."""
    queue, ran = results.queue(files, budget_s), []
    for file in queue:
        if results.may_start(file, queue, budget_s):
            ran.append(file)
            budget_s -= file.seconds
    return ran


@pytest.mark.parametrize(
    ("change", "passed"),
    [({}, True), ({"passed": False}, False), ({"code": "edited"}, False), ({"at": NOW - EXPIRY_DAYS * DAY_S}, False)],
)
def test_file_has_passed_only_if_each_result_holds(change, passed):
    known = {PASSED.id: PASSED, "a.py::two": replace(PASSED, id="a.py::two", **change)}
    assert results.files_of(known, known, NOW) == [File("a.py", passed, PASSED.at, 20)]


def test_new_test_and_new_file_have_not_passed():
    files = results.files_of([PASSED.id, "a.py::new", "b.py::new"], {PASSED.id: PASSED}, NOW)
    assert files == [File("a.py", False, PASSED.at, 10), File("b.py", False, 0, UNKNOWN_S)]


def test_last_whole_line_of_this_system_counts(tmp_path):
    lines = [replace(PASSED, passed=False), PASSED, replace(PASSED, system="trixie"), replace(PASSED, at=NOW + 1)]
    text = "\n".join([*(json.dumps(vars(line)) for line in lines), '{"id": "a.py::one"}', '{"id": "a.p'])
    (tmp_path / "results").write_text(text)
    assert results.read(tmp_path / "results", NOW) == {PASSED.id: PASSED}
    assert results.read(tmp_path / "missing", NOW) == {}


FILES = [File("recent", True, 3, 10), File("old", True, 2, 50), File("failed", False, 4, 30), File("new", False, 0, 20)]


@pytest.mark.parametrize(
    ("budget_s", "expected"),
    [
        (110, ["new", "failed", "old", "recent"]),
        (100, ["new", "failed", "old"]),
        (99, ["new", "failed", "recent"]),
        (1, ["new"]),
        (math.inf, ["failed", "new"]),
    ],
)
def test_oldest_results_that_fit_are_renewed(budget_s, expected):
    assert names(night(FILES, budget_s)) == expected


def test_no_file_starves_behind_those_that_always_fail():
    seconds = {"broken-1": 60, "broken-2": 40, "short": 10, "longer than the budget": 500}
    known, last = {}, {}
    for day in range(1000, 1100):
        for file in night(results.files_of(seconds, known, day * DAY_S), 100):
            passed = not file.name.startswith("broken")
            known[file.name] = replace(PASSED, id=file.name, at=day * DAY_S, passed=passed, seconds=seconds[file.name])
            last[file.name] = day
        assert all(day - last.get(name, 1000) <= EXPIRY_DAYS + len(seconds) for name in seconds)


def test_file_that_needs_a_fresh_lab_goes_first_only_in_its_turn():
    assert names(results.with_fresh_lab_first(FILES, "failed", 90)) == ["failed", "recent", "old", "new"]
    assert results.with_fresh_lab_first(FILES, "failed", 89) == FILES

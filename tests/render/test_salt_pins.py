"""The docs name the releases of Salt that the tests use, and every part of Salt that the formula imports."""

import re

from tests.support import ROOT, salt_pins


def test_each_supported_series_has_one_pin_and_the_manual_names_it():
    (row,) = re.findall(r"^\| Salt \|.*", (ROOT / "docs/compatibility.md").read_text(), re.MULTILINE)
    supported, tested = row.split("|", 3)[2:]
    pins = sorted(salt_pins.pinned())
    assert [release[:4] for release in pins] == sorted(set(re.findall(r"(\d{4})\.\d+", supported)))
    assert pins == sorted(re.findall(r"\d{4}\.\d+", tested))
    assert set(re.findall(r"\b30\d\d\.\d+", (ROOT / "lab/README.md").read_text())) <= set(pins)


def test_stale_pin_and_new_series_are_named():
    pins = {"3007.17": ["a"], "3008.9": ["b", "c"]}
    assert salt_pins.stale(pins, ["3009.0rc1", "3008.9", "3007.17", "3007.9", "3005.5"]) == []
    assert salt_pins.stale(pins, ["3009.0", "3008.10", "3008.9", "3007.17"]) == [
        "b, c: Salt 3008.9 is pinned, but the newest of its series is 3008.10.",
        "Salt 3009.0 is of a series that nothing tests.",
    ]


def test_contributing_lists_each_module_of_salt_that_the_formula_imports():
    parts = ("_utils", "_modules", "_states", "_pillar", "_runners", "tools")
    sources = [path for part in parts for path in (ROOT / part).rglob("*.py")]
    pattern = re.compile(r"^\s*(?:import|from) (salt\b[\w.]*)", re.MULTILINE)
    imported = {name for path in sources for name in pattern.findall(path.read_text())}
    section = (ROOT / "CONTRIBUTING.md").read_text().partition("## Salt's internals")[2].partition("\n## ")[0]
    assert imported == set(re.findall(r"`(salt\.[\w.]+)`", section))

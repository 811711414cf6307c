"""CI runs what tests/scenarios.txt lists, fails on a skip or a wrong id, and the docs claim no more than that."""

import re
import shutil
import subprocess
import sys

import pytest

from tests.support import ROOT, scenarios


def test_ids_may_have_spaces_and_durations():
    parsed = scenarios.parse("# A promise.\n\na.py  # 30 s\nb.py::test[one node, down]  # why\nc.py::test\n")
    default = scenarios.DEFAULT_SECONDS
    assert [(scenario.id, scenario.seconds) for scenario in parsed] == [
        ("a.py", 30),
        ("b.py::test[one node, down]", default),
        ("c.py::test", default),
    ]


def test_id_matches_whole_names_only():
    nodeids = ["a.py::test", "a.py::test[case]", "a.py::test_more", "b.py::test"]
    assert list(filter(scenarios.Scenario("a.py::test", 1).matches, nodeids)) == nodeids[:2]
    assert list(filter(scenarios.Scenario("a.py", 1).matches, nodeids)) == nodeids[:3]


def test_lanes_are_balanced_by_file():
    parsed = scenarios.parse("a.py  # 10 s\nb.py::one  # 30 s\nc.py  # 40 s\nb.py::two  # 20 s")
    assert scenarios.assign_lanes(parsed, 2) == {"b.py": 0, "c.py": 1, "a.py": 1}
    assert scenarios.assign_lanes(parsed, 2, together={"b.py", "c.py"}) == {"b.py": 0, "c.py": 0, "a.py": 1}


SAMPLE = """
import pytest
def test_passes(): pass
def test_fails(): assert False
def test_skips(): pytest.skip("too slow")
@pytest.mark.xfail
def test_xfails(): assert False
"""


@pytest.mark.parametrize(
    ("test", "status", "output"),
    [
        ("test_passes", pytest.ExitCode.OK, "not run: 3 long tests"),
        ("test_skips", pytest.ExitCode.TESTS_FAILED, "too slow"),
        ("test_xfails", pytest.ExitCode.TESTS_FAILED, "1 failed"),
        ("test_gone", pytest.ExitCode.USAGE_ERROR, "test_sample.py::test_gone"),
    ],
)
def test_scenario_must_exist_and_pass(tmp_path, test, status, output):
    system = tmp_path / "tests/system"
    system.mkdir(parents=True)
    shutil.copy(ROOT / "tests/system/conftest.py", system)
    shutil.copytree(ROOT / "tests/support", tmp_path / "tests/support")
    for name in ("_utils", "lab", "pyproject.toml"):
        (tmp_path / name).symlink_to(ROOT / name)
    (system / "test_sample.py").write_text(SAMPLE)
    (tmp_path / "tests/scenarios.txt").write_text(f"tests/system/test_sample.py::{test}\n")
    command = [sys.executable, "-m", "pytest", "tests/system", "--scenarios", "--disable-plugin-autoload", "-p", "xdist"]
    command.append("--import-mode=append")  # the usual mode needs tests/conftest.py, which removes an import hook of Salt
    result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert result.returncode == status, result.stdout + result.stderr
    assert output in result.stdout + result.stderr


@pytest.fixture(scope="module")
def collected():
    """The ids of all tests on nodes, as pytest collects them."""
    command = [sys.executable, "-m", "pytest", "tests/system", "--collect-only", "-q"]
    output = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout
    return [line for line in output.splitlines() if line.startswith("tests/system/")]


def test_every_scenario_is_collected(collected):
    assert [scenario.id for scenario in scenarios.load() if not any(map(scenario.matches, collected))] == []


def test_runbook_table_names_real_tests_and_what_ci_runs(collected):
    rows = re.findall(r"^\| (.+?) \| `(test_\w+)::(test_\w+)` \| (\w+) \|$", (ROOT / "tests/README.md").read_text(), re.M)
    runbook = "".join(page.read_text() for page in ROOT.glob("docs/runbook-*.md"))
    assert {row[0] for row in rows} == set(re.findall(r"^## (.+)$", runbook, re.M))
    listed, documented, actual = scenarios.load(), {}, {}
    for entry, file, test, in_ci in rows:
        cases = filter(scenarios.Scenario(f"tests/system/{file}.py::{test}", 0).matches, collected)
        selected = {bool(scenarios.find(listed, case)) for case in cases}
        documented[entry, test] = in_ci
        actual[entry, test] = "partly" if len(selected) == 2 else "yes" if True in selected else "no" if selected else "missing"
    assert documented == actual

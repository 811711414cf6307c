"""A machine that lacks something for the selected tests gets one message."""

import shutil
import subprocess
import sys

from tests.support import ROOT, needs


def test_missing_program_ends_the_run_with_one_line(tmp_path):
    command = [sys.executable, "-m", "pytest", "--disable-plugin-autoload", "tests/unit/model/util/test_globs.py"]
    process = subprocess.run(command, cwd=ROOT, env={"PATH": str(tmp_path)}, capture_output=True, text=True, check=False)
    (line,) = (process.stdout + process.stderr).strip().splitlines()
    assert process.returncode and "not in PATH: openssl." in line


def test_only_the_selected_tests_count(monkeypatch):
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    monkeypatch.setattr("shutil.which", lambda program: program != "promtool")
    assert not needs.error([ROOT / "tests/unit", ROOT / "tests/render/test_layers.py"])
    assert "promtool" in needs.error([ROOT / "tests/render"])
    assert "tests/salted need root" in needs.error([ROOT / "tests/salted/test_gitfs.py"])


def test_quick_tests_find_no_program_that_only_the_full_run_installs(tmp_path):
    installed = {program for programs in needs.PROGRAMS.values() for program in programs} - {"openssl"}
    path = needs.fresh_path(tmp_path)
    assert [program for program in installed if shutil.which(program, path=path)] == []

"""Checks before a run that the machine has what the selected tests need, so that a gap is one message and not many failures."""

import os
import shutil
from pathlib import Path

from tests.support import ROOT

PROGRAMS = {
    "unit": ["openssl"],
    "render": ["git"],
    "render/test_alerts.py": ["promtool"],
    "render/test_sls.py": ["systemd-analyze"],
    "contract": ["git"],
    "privileged": ["age", "age-keygen", "rclone", "ip", "ps", "systemd-analyze"],
    "functional": ["ip"],
    "salted": ["git", "ip"],
    "system": ["curl", "git", "openssl"],
    "system/test_bare_monitoring.py": ["prometheus", "prometheus-node-exporter"],
}
AS_ROOT = ["privileged", "functional", "salted", "system", "kernel"]


def error(paths: list[Path]) -> str:
    """Return what the tests in these files and directories lack on this machine, or an empty string."""

    def is_selected(name: str) -> bool:
        tests = ROOT / "tests" / name
        return any(path.is_relative_to(tests) or tests.is_relative_to(path) for path in paths)

    if os.geteuid() and (directories := [f"tests/{name}" for name in AS_ROOT if is_selected(name)]):
        return f"The tests in {', '.join(directories)} need root. Use sudo, or run `tests/run --quick`."
    programs = {program for name in filter(is_selected, PROGRAMS) for program in PROGRAMS[name]}
    if missing := sorted(program for program in programs if not shutil.which(program)):
        return f"These tests need programs that are not in PATH: {', '.join(missing)}. `sudo tests/run ARGUMENTS` provides them."
    return ""

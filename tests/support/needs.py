"""
Checks before a run that the machine has what the selected tests need, so that a gap is one message and not many failures.

It also keeps all other programs from the tests that must work on a fresh machine. `python -m tests.support.needs DIRECTORY`
prints their PATH, and without an argument their files.
"""

import os
import shutil
import sys
from pathlib import Path

from tests.support import ROOT

QUICK = [
    "unit",
    "contract/test_contract.py",
    *(f"render/test_{name}.py" for name in ("documentation", "documents", "manual_claims", "manual_index", "recipes")),
    *(f"render/test_{name}.py" for name in ("imports", "layers")),
]
# Programs of the packages that every Debian and Ubuntu has. openssl comes with python3-venv, by way of ca-certificates.
BASIC = """
    [ awk base64 basename bash cat chgrp chmod choom chown cmp cp cut date dd df diff dirname du echo env false find flock
    getent grep gzip head hostname id ionice ldconfig ln ls mkdir mkfifo mktemp mv nice nproc nsenter openssl printf prlimit
    readlink realpath rm rmdir sed seq setpriv setsid sh sha256sum sha512sum sleep sort stat sync tail tar tee test timeout
    touch tr true uname uniq unshare wc xargs yes
"""
PROGRAMS = {
    "unit": ["openssl"],
    "render/test_alerts.py": ["promtool"],
    "render/test_sls.py": ["systemd-analyze"],
    "contract/test_generations.py": ["git"],
    "contract/test_links.py": ["git"],
    "contract/test_newest_release.py": ["git"],
    "privileged": ["age", "age-keygen", "rclone", "ip", "ps", "systemd-analyze"],
    "functional": ["ip"],
    "salted": ["age", "git", "ip"],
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


def is_quick(path: Path) -> bool:
    """Tell whether a file has tests that must work on a fresh machine."""
    return any(path.is_relative_to(ROOT / "tests" / name) for name in QUICK)


def fresh_path(directory: Path) -> str:
    """Return a PATH with only the Python environment and the ``BASIC`` programs, which are linked into ``directory``."""
    directory.mkdir(parents=True, exist_ok=True)
    directory.chmod(0o755)
    for link in directory.iterdir():
        link.unlink()
    for name in BASIC.split():
        if program := shutil.which(name, path=f"{os.defpath}:/usr/sbin:/sbin") or shutil.which(name):
            (directory / name).symlink_to(program)
    return f"{Path(sys.executable).parent}:{directory}"


if __name__ == "__main__":
    print(fresh_path(Path(sys.argv[1])) if sys.argv[1:] else "\n".join(f"tests/{name}" for name in QUICK))

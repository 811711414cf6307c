"""
Install the program of scheduled backups: a copy of the machine's core, run by Salt's Python.

A copy, because a sync or a cleared cache of the minion must not change or break what runs at night.
"""

import glob
import io
import os
import shlex
import sys
import tempfile
import zipfile
from pathlib import Path

from k8s_core.errors import FormulaError
from k8s_core.model.config.derive import schedule
from k8s_core.system import age, files, run
from k8s_core.system.destination import KEY
from k8s_core.system.rclone import Rclone

CORE = Path(__file__).parents[2]
PACKAGES = ("model", "system", "machine")
MAIN = """\
import os
import sys

# After every run, systemd calls this with --ended and the result. The other results have recorded themselves.
was_killed = os.environ.get("EXIT_STATUS") in ("KILL", "SEGV", "ABRT", "BUS")
if "--ended" in sys.argv and not was_killed:
    sys.exit(0)

from k8s_core.machine.backup import timer

conf_dir = os.path.dirname(sys.argv[0])
if "--ended" in sys.argv:
    timer.record_kill(conf_dir, os.environ["SERVICE_RESULT"])
elif "--check" not in sys.argv:
    sys.exit(timer.main(conf_dir, "--masterless" in sys.argv))
"""


def outdated(conf_dir: str, masterless: bool) -> dict[str, bytes]:
    """Return the content of the files that differ, by path."""
    program = os.path.join(conf_dir, schedule.PROGRAM)
    options = ["--masterless"] if masterless else []
    launcher = (
        "#!/bin/sh\n# Takes a scheduled backup. Written by the formula kubernetes_controller.\n"
        f'exec {shlex.join([_python(), "-B", program, *options])} "$@"\n'
    )
    contents = {program: _archive(), os.path.join(conf_dir, schedule.LAUNCHER): launcher.encode()}
    return {path: data for path, data in contents.items() if not os.path.isfile(path) or Path(path).read_bytes() != data}


def install(conf_dir: str, contents: dict[str, bytes]) -> None:
    """Write the files. Raises FormulaError, and leaves the launcher out, if the program does not start."""
    launcher = os.path.join(conf_dir, schedule.LAUNCHER)
    for path, data in contents.items():
        files.write(path, data.decode(errors="surrogateescape"))
    try:
        run.output(run.program(["/bin/sh", launcher, "--check"]))
    except run.ProgramError:
        os.unlink(launcher)
        raise


def check_tools(recipients: list[str], destination: str, rclone_config: str, masterless: bool) -> None:
    """Raise FormulaError for what would otherwise fail at night: a recipient whose plugin is missing, or an old rclone."""
    if masterless and destination and not recipients:
        raise FormulaError(f"{KEY}: needs kubernetes_controller:backups:recipients, because no master provides an identity.")
    if not masterless and not age.is_installed():
        raise FormulaError(age.MISSING)
    if recipients:
        try:
            with tempfile.TemporaryFile() as target, age.encrypting(recipients, target):
                pass
        except FormulaError as exc:
            raise FormulaError(f"kubernetes_controller:backups:recipients: {exc}") from exc
    if destination:
        try:
            Rclone(destination, rclone_config).check()
        except FormulaError as exc:
            raise FormulaError(f"{KEY}: {exc}") from exc


def _python() -> str:
    """Return the path of Salt's Python, without its minor release if possible: an update of Salt may bring another."""
    lasting = os.path.join(os.path.dirname(sys.executable), "python3")
    return lasting if os.path.exists(lasting) and os.path.samefile(lasting, sys.executable) else sys.executable


def _archive() -> bytes:
    """Return the zipped core. The same code gives the same bytes."""
    patterns = ["*.py", *(f"{package}/**/*.py" for package in PACKAGES)]
    names = [name for pattern in patterns for name in glob.glob(pattern, root_dir=CORE, recursive=True)]
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w") as archive:
        archive.writestr(zipfile.ZipInfo("__main__.py"), MAIN)
        for name in sorted(names):
            with open(f"{CORE}/{name}", "rb") as file:
                archive.writestr(zipfile.ZipInfo(f"{CORE.name}/{name}"), file.read())
    return buffer.getvalue()

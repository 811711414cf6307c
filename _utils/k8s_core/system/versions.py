"""Collect the versions of what the formula runs on, for a bug report."""

import platform

import salt.version

from k8s_core.errors import suppress
from k8s_core.model.config.schema import VERSION
from k8s_core.system import run


def of_machine() -> dict[str, str]:
    versions = {"formula": VERSION, "salt": str(salt.version.__version__), "python": platform.python_version()}
    versions |= {"kernel": platform.release(), "architecture": platform.machine(), "os": "unknown", "systemd": "unknown"}
    with suppress(OSError):
        versions["os"] = platform.freedesktop_os_release()["PRETTY_NAME"]
    with suppress(run.ProgramError):
        versions["systemd"] = run.output(run.program(["systemctl", "--version"], timeout_s=5)).partition("\n")[0]
    return versions

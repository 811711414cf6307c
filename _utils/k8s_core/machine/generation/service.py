"""Compare a component's systemd unit and process with its live generation."""

import os

from salt.exceptions import CommandExecutionError

from k8s_core.errors import suppress
from k8s_core.machine.generation import disk
from k8s_core.model.config.types import Instance
from k8s_core.system import checksums, files, processes

UNITS = "/etc/systemd/system"
UNIT_MODE = 0o600  # nothing in it is secret, but the CIS benchmark wants it so (1.1.1 to 1.1.8)


def unit_differs(component: Instance) -> bool:
    """Tell whether systemd's unit file differs from the live generation's."""
    return copy_differs(component["name"], f"{component['home']}/live/unit")


def copy_differs(unit: str, original: str) -> bool:
    return files.text(f"{UNITS}/{unit}.service") != files.text(original)


def unit_exposed(component: Instance) -> bool:
    """Tell whether others than root may read the unit file that systemd has."""
    with suppress(OSError):
        return bool(os.stat(f"{UNITS}/{component['name']}.service").st_mode & 0o177)
    return False


def replaced(component: Instance, pid: int) -> bool:
    """
    Tell whether process ``pid`` was started from another binary than the live generation's: the file was replaced, the
    process started from that, and the right one was put back since. Read only if the file of the process is gone.
    """
    if not pid or not (processes.executable(pid) or "").endswith(" (deleted)"):
        return False
    binary = disk.binary(component["home"])
    with suppress(CommandExecutionError, OSError):  # it exited meanwhile
        return binary is not None and checksums.checksum(f"/proc/{pid}/exe") != binary.sha256
    return False


def install_unit(component: Instance) -> None:
    """Copy the live generation's unit to systemd's directory, for root's eyes only, and see that it is loaded and enabled."""
    unit = f"{component['name']}.service"
    if is_new := unit_differs(component):
        text = files.text(f"{component['home']}/live/unit")
        files.write(f"{UNITS}/{unit}", text, mode=f"{UNIT_MODE:o}", user="root", group="root")
    os.chmod(f"{UNITS}/{unit}", UNIT_MODE)
    if not processes.of_unit(component["name"]).enabled:
        processes.systemctl("enable", "--quiet", unit)  # which reloads systemd, too
    elif is_new or processes.needs_reload(unit):  # the latter after an interrupted run
        processes.systemctl("daemon-reload")
    files.flush([UNITS])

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
    """Copy the live generation's unit to systemd's directory, for root's eyes only, reload systemd, and enable the unit."""
    path = f"{UNITS}/{component['name']}.service"
    if unit_differs(component):
        files.write(path, files.text(f"{component['home']}/live/unit"), mode=f"{UNIT_MODE:o}", user="root", group="root")
        if processes.of_unit(component["name"]).enabled:
            processes.systemctl("daemon-reload")
            return
    os.chmod(path, UNIT_MODE)
    processes.systemctl("enable", "--quiet", f"{component['name']}.service")  # which reloads systemd, too
    files.flush([UNITS])

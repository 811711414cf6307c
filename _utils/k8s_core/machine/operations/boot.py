"""This module tells whether a machine needs a reboot or is in one, and lets systemd reboot it."""

import fcntl
import glob
import os
import re
import shutil
import time

from k8s_core.errors import log_ignored, suppress
from k8s_core.model.nodes.node_reports import BootStatus
from k8s_core.system import files, processes, run

BOOT_ID = "/proc/sys/kernel/random/boot_id"
REQUIRED = "/run/reboot-required"
KERNELS, CONTAINER = "/boot/vmlinu[xz]-*", "/run/systemd/container"
UNIT = "kubernetes-reboot"
DRAINING = f"/run/{UNIT}.lock"  # locked by the job that drains this controller, which outlives a master that is killed
UP = ("initializing", "starting", "running", "degraded", "maintenance")  # late in a shutdown, systemd does not respond
DELAY_S = 2  # in which the job's response reaches the master


def status() -> BootStatus:
    # In the order in which a reboot passes through them, so that it cannot slip between two looks.
    pending = (
        _is_draining()
        or "active" in processes.systemctl("is-active", f"{UNIT}.timer", f"{UNIT}.service", check=False).split()
        or processes.systemctl("is-system-running", check=False).strip() not in UP
    )
    return {"boot_id": files.text(BOOT_ID).strip(), "pending": pending}


def is_required() -> bool:
    """
    Tell whether the operating system asks for a reboot. Ubuntu leaves a file, Debian only with unattended-upgrades. Red Hat's and
    SUSE's tool answers with its exit status.
    """
    if os.path.exists(REQUIRED):
        return True
    if shutil.which("needs-restarting"):
        return bool(run.program(["needs-restarting", "-r"]).returncode)
    return not os.path.exists(CONTAINER) and _has_newer_kernel()


def _has_newer_kernel() -> bool:
    """Tell whether the running flavour has a newer kernel. Debian also updates a kernel under the same name."""
    running, booted = os.uname().release, time.time() - time.clock_gettime(time.CLOCK_BOOTTIME)
    images = {os.path.basename(path).partition("-")[2]: path for path in glob.glob(KERNELS) if os.path.isfile(path)}
    flavour, version = _kernel(running)
    is_superseded = any(other[0] == flavour and other[1] > version for other in map(_kernel, images))
    return is_superseded or running in images and os.stat(images[running]).st_ctime > booted


def _kernel(release: str) -> tuple[str, list[list[int]]]:
    """Return flavour and sortable version of a release such as 6.1.0-37-cloud-amd64 or 6.12.48+deb13-amd64."""
    version, *flavour = re.split(r"-(?!rc\d)(?=[a-z])", release, maxsplit=1)
    return "".join(flavour), [[*map(int, re.findall(r"\d+", part))] for part in re.split(r"[a-z]+", version)]


def reboot_worker(boot_id: str) -> None:
    """Reboot a worker whose pods the master has evicted. A repeated call does nothing."""
    if status() == {"boot_id": boot_id, "pending": False}:
        schedule([])


def _is_draining() -> bool:
    with suppress(FileNotFoundError), open(DRAINING, encoding="ascii") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError as exc:
            log_ignored(exc)
            return True
    return False


def schedule(units: list[str]) -> None:
    """The service remains after its exit, as logind may delay the shutdown for a program that inhibits it."""
    script = "systemctl reboot"
    if units:
        script += f" || {{ systemctl start --no-block {' '.join(units)}; exit 1; }}"
    timer = [f"--on-active={DELAY_S}", "--timer-property=AccuracySec=100ms"]
    run.output(run.program(["systemd-run", f"--unit={UNIT}", "--collect", "--remain-after-exit", *timer, "sh", "-c", script]))

"""Take a controller out of service without disturbing clients, and reboot it."""

import contextlib
import fcntl
import glob
import os
import re
import shutil
import time
from collections.abc import Mapping
from typing import Any

from k8s_core.errors import FormulaError, log_ignored, suppress
from k8s_core.machine.etcd import hold, leader, restart_lock
from k8s_core.machine.probe import redundancy, vip
from k8s_core.model.config.schema import API
from k8s_core.model.config.types import Component, Components, ControllerConfig
from k8s_core.model.controllers.status import BootStatus
from k8s_core.model.util.job import Job
from k8s_core.system import files, https, pillar, processes, run, waiting

BOOT_ID = "/proc/sys/kernel/random/boot_id"
REQUIRED = "/run/reboot-required"
KERNELS, CONTAINER = "/boot/vmlinu[xz]-*", "/run/systemd/container"
UNIT = "kubernetes-reboot"
DRAINING = f"/run/{UNIT}.lock"  # locked by the job that drains this node, which outlives a master that is killed
UP = ("initializing", "starting", "running", "degraded", "maintenance")  # late in a shutdown, systemd does not respond
DELAY_S = 2  # in which the job's response reaches the master
HANDOVER_S = 15


def status() -> BootStatus:
    # In the order in which a reboot passes through them, so that it cannot slip between two looks.
    pending = (
        _is_draining()
        or "active" in processes.systemctl("is-active", f"{UNIT}.timer", f"{UNIT}.service", check=False).split()
        or processes.systemctl("is-system-running", check=False).strip() not in UP
    )
    return {"boot_id": files.text(BOOT_ID).strip(), "pending": pending}


def is_required() -> bool:
    """Ubuntu leaves a file, Debian only with unattended-upgrades. Red Hat's and SUSE's tool answers with its exit status."""
    if os.path.exists(REQUIRED):
        return True
    if shutil.which("needs-restarting"):
        return bool(run.program(["needs-restarting", "-r"]).returncode)
    return not os.path.exists(CONTAINER) and _has_newer_kernel()


def _has_newer_kernel() -> bool:
    """Only the running flavour counts. Debian also updates a kernel under the same name."""
    running, booted = os.uname().release, time.time() - time.clock_gettime(time.CLOCK_BOOTTIME)
    images = {os.path.basename(path).partition("-")[2]: path for path in glob.glob(KERNELS) if os.path.isfile(path)}
    flavour, version = _kernel(running)
    is_superseded = any(other[0] == flavour and other[1] > version for other in map(_kernel, images))
    return is_superseded or running in images and os.stat(images[running]).st_ctime > booted


def _kernel(release: str) -> tuple[str, list[list[int]]]:
    """Return flavour and sortable version of a release such as 6.1.0-37-cloud-amd64 or 6.12.48+deb13-amd64."""
    version, *flavour = re.split(r"-(?!rc\d)(?=[a-z])", release, maxsplit=1)
    return "".join(flavour), [[*map(int, re.findall(r"\d+", part))] for part in re.split(r"[a-z]+", version)]


def reboot(job: Job, boot_id: str, overrides: Mapping[str, Any]) -> None:
    """Drain this node, and let systemd reboot it in a moment. A repeated call does nothing. Raises FormulaError."""
    if status() != {"boot_id": boot_id, "pending": False}:
        return
    with open(DRAINING, "w", encoding="ascii", opener=files.private) as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        config = pillar.valid(job, pillar={**pillar.present_pillar(job), **overrides})
        hold.refuse_if_held(config["components"])  # systemd starts etcd at boot
        components = [config["components"][name] for name in ("etcd", API) if name in config["components"]]
        has_peers = components and components[0]["neighbours"]
        with restart_lock.held(components[0]) if has_peers else contextlib.nullcontext() as holder:
            for component in components:
                redundancy.wait(component)
            if holder:
                holder.confirm()
            try:
                _drain(config)
                _schedule(_units(config))
            except Exception as exc:
                start(config)
                raise FormulaError(f"{str(exc).rstrip('.')}. The components were started again.") from exc


def reboot_worker(boot_id: str) -> None:
    """The master has evicted its pods. A repeated call does nothing."""
    if status() == {"boot_id": boot_id, "pending": False}:
        _schedule([])


def start(config: ControllerConfig) -> None:
    """Start what a drain stops, and wait for none of it."""
    hold.refuse_if_held(config["components"])
    processes.start(*_units(config))


def _units(config: ControllerConfig) -> list[str]:
    return [*config["components"], *(vip.UNITS if config["endpoint"]["managed"] else ())]


def _is_draining() -> bool:
    with suppress(FileNotFoundError), open(DRAINING, encoding="ascii") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError as exc:
            log_ignored(exc)
            return True
    return False


def _drain(config: ControllerConfig) -> None:
    components = config["components"]
    if "etcd" in components:
        leader.hand_over(components["etcd"])
    if config["endpoint"]["managed"]:
        _release_address(config["endpoint"], components[API])
    _stop(components)


def _stop(components: Components) -> None:
    """Each stops while what it needs still serves. The API server's shutdown delay lets load balancers turn away from it."""
    for name in ("kube-scheduler", "kube-controller-manager", API, "etcd"):
        if name in components:
            processes.systemctl("stop", f"{name}.service")


def _release_address(endpoint: vip.Address, api: Component) -> None:
    haproxy, keepalived = vip.UNITS
    processes.systemctl("stop", f"{keepalived}.service")
    if api["neighbours"] and not waiting.until(lambda: _is_served_elsewhere(endpoint, api), HANDOVER_S, 0.2):
        advice = f"see `journalctl -u {keepalived}` there"
        raise FormulaError(f"no other controller responds at {endpoint['address']} after {HANDOVER_S} s: {advice}")
    # This closes the connections that are left. A client that only listens, as a watch does, would not notice that they are dead.
    processes.systemctl("stop", f"{haproxy}.service")


def _is_served_elsewhere(endpoint: vip.Address, api: Component) -> bool:
    if not vip.is_here(endpoint["address"]):
        with suppress(https.NoAnswer):
            authority = os.path.join(api["home"], "live", "ca.crt")
            return https.request(endpoint["address"], endpoint["port"], "/readyz", authority)["status"] < 500
    return False


def _schedule(units: list[str]) -> None:
    """The service remains after its exit, as logind may delay the shutdown for a program that inhibits it."""
    script = "systemctl reboot"
    if units:
        script += f" || {{ systemctl start --no-block {' '.join(units)}; exit 1; }}"
    timer = [f"--on-active={DELAY_S}", "--timer-property=AccuracySec=100ms"]
    run.output(run.program(["systemd-run", f"--unit={UNIT}", "--collect", "--remain-after-exit", *timer, "sh", "-c", script]))

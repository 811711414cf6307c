"""Take a controller out of service without disturbing clients, and reboot it."""

import contextlib
import fcntl
import os
from collections.abc import Mapping
from typing import Any

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.etcd import hold, leader, restart_lock
from k8s_core.machine.operations import boot
from k8s_core.machine.probe import redundancy, vip
from k8s_core.model.config.schema import API
from k8s_core.model.config.types import Component, ControllerConfig
from k8s_core.model.util.job import Job
from k8s_core.system import files, https, pillar, processes, salt_minion, waiting

HANDOVER_S = 15


def reboot(job: Job, boot_id: str, overrides: Mapping[str, Any]) -> None:
    """Drain this controller, and let systemd reboot it in a moment. A repeated call does nothing. Raises FormulaError."""
    if boot.status() != {"boot_id": boot_id, "pending": False}:
        return
    with open(boot.DRAINING, "w", encoding="ascii", opener=files.private) as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        config = pillar.valid(job, pillar={**salt_minion.present_pillar(job), **overrides})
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
                boot.schedule(_units(config))
            except Exception as exc:
                start(config)
                raise FormulaError(f"{str(exc).rstrip('.')}. The components were started again.") from exc


def start(config: ControllerConfig) -> None:
    """Start what a drain stops, and wait for none of it."""
    hold.refuse_if_held(config["components"])
    processes.start(*_units(config))


def _units(config: ControllerConfig) -> list[str]:
    return [*config["components"], *(vip.UNITS if config["endpoint"]["managed"] else ())]


def _drain(config: ControllerConfig) -> None:
    components = config["components"]
    if "etcd" in components:
        leader.hand_over(components["etcd"])
    if config["endpoint"]["managed"]:
        _release_address(config["endpoint"], components[API])
    # Each stops while what it needs still serves. The API server's shutdown delay lets load balancers turn away.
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

"""Check what only the machine can tell of its kubelet, container runtime and kube-proxy, whoever has installed them."""

import os
import re
import shutil
import socket
from collections.abc import Mapping, Sequence
from typing import Any

from k8s_core.errors import FormulaError, describe, suppress
from k8s_core.machine.kubelet import (
    bridge,
    containerd,
    flannel,
    kube_router,
    layout,
    links,
    pod_rules,
    proxy,
    registration,
    surroundings,
)
from k8s_core.machine.probe import installer
from k8s_core.model.config import node_schema
from k8s_core.model.config.node_schema import FLANNEL, KUBELET, PROXY, ROUTER, ROUTER_GUARD
from k8s_core.model.nodes import node_health
from k8s_core.model.nodes.node_health import BRIDGE, POD_RULES, POLICIES, RUNTIME
from k8s_core.model.nodes.node_reports import Host, Vitals
from k8s_core.model.util.job import Job
from k8s_core.system import files, processes, run

SANDBOX_IMAGE = re.compile(r"""^[ #]*(?:sandbox|sandbox_image|pause_image) = ["']([^"']+)""", re.M)
STEADY_S = 30  # for which a unit has to run until its restarts no longer count


def report(job: Job) -> Vitals:
    ranges = sorted({text for own in bridge.ranges().values() for text in own})
    facts = surroundings.facts(job)
    exits = {name: processes.of_unit(name).restarts for name in node_health.UNITS}
    return {
        "boot_id": boot_id(),
        "checks": {name: str(error) for name, error in checks(facts).items()},
        "sandbox_image": _sandbox_image(),
        "pod_ranges": ranges,
        "exits": exits,
        "traffic": None,
    }


def boot_id() -> str:
    return files.text("/proc/sys/kernel/random/boot_id").strip()


def checks(facts: Host) -> dict[str, str]:
    """Return an error or "" for each check that a machine makes itself."""
    results = {KUBELET: _unit_error(KUBELET), RUNTIME: _runtime_error(), **node_health.of_host(facts)}
    sandboxes = [*pod_rules.sandboxes()]
    with suppress(FormulaError):  # a program that lists the rules hangs
        results[POD_RULES] = pod_rules.error(sandboxes)
    results |= _of_network(layout.read("live"), sandboxes)
    unit = processes.of_unit(PROXY)
    has_unit = unit.enabled or unit.pid or os.path.exists(f"{layout.HOME}/live/{PROXY}.service")
    error = (_unit_error(PROXY) or proxy.error(unit.pid)) if has_unit else proxy.error(0)
    return results if error is None else results | {PROXY: error}


def _of_network(live: Mapping[str, str], sandboxes: Sequence[Mapping[str, Any]]) -> dict[str, str]:
    """Return the results of the checks of the formula's pod network, as far as this node has it."""
    results = {}
    if flannel.of(live):
        results[FLANNEL] = _unit_error(FLANNEL) or flannel.error()
        with suppress(ValueError, LookupError, TypeError):  # a generation may have an edited net-conf
            if not results[FLANNEL] and flannel.backend(live) == "vxlan":
                results[FLANNEL] = links.route_error(layout.manifest(live)["name"])
        with suppress(FormulaError):  # the program that lists the routes hangs
            results[BRIDGE] = links.bridge_error(sandboxes)
    if own := kube_router.of(live):
        results |= {unit: _unit_error(unit) for unit in (ROUTER, ROUTER_GUARD)}
        with suppress(FormulaError):  # a program that lists the rules hangs
            results[ROUTER], results[POLICIES] = (results[ROUTER], "") if results[ROUTER] else kube_router.errors(own)
    return results


def _unit_error(name: str) -> str:
    unit = processes.of_unit(name)
    if unit.state == "inactive":
        return node_health.stopped(name)
    if unit.restarts >= registration.MAX_RESTARTS and unit.age_s < STEADY_S:
        return registration.with_log(f"{name} keeps exiting", name)
    return "" if unit.state == "active" else registration.with_log(f"{name} is {unit.state}", name)


def _endpoint() -> str:
    if declared := layout.manifest(layout.read("live")).get("socket"):
        return str(declared)
    flag = installer.kubelet_flags().get("container-runtime-endpoint")
    return str(flag or installer.kubelet_settings().get("containerRuntimeEndpoint") or node_schema.CONTAINERD)


def _runtime_error() -> str:
    path = _endpoint().removeprefix("unix://")
    try:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(proxy.TIMEOUT_S)
            connection.connect(path)
    except OSError as exc:
        if containerd.UNIT in path and (unit := processes.of_unit(containerd.UNIT)).unit and unit.state == "inactive":
            return node_health.stopped(containerd.UNIT)
        return f"the container runtime does not listen on {path}: {describe(exc)}"
    return ""


def _sandbox_image() -> str:
    endpoint = _endpoint()
    commands = {"containerd": [containerd.program(layout.read("live")), "config", "dump"], "crio": ["crio", "config"]}
    for name, command in commands.items():
        if name in endpoint and shutil.which(command[0]):
            with suppress(FormulaError):
                return next(iter(SANDBOX_IMAGE.findall(run.program(command).stdout)), "")
    return ""

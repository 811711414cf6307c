"""What a node reports of itself. The master decides what speaks against a change."""

import glob
import json
import os
import re
import shutil
from collections.abc import Mapping
from typing import cast

from k8s_core.errors import FormulaError, suppress
from k8s_core.model import net, node_files, nodes
from k8s_core.model.config import election
from k8s_core.model.config.types import Download
from k8s_core.model.job import Job
from k8s_core.model.nodes import KUBELET, PROXY, Machine, Question, Runtime
from k8s_core.node.generation import binaries, disk, store
from k8s_core.node.kubelet import layout, vitals
from k8s_core.node.probe import installer
from k8s_core.system import files, https, observations, pillar, processes, run

CGROUP_V2 = "/sys/fs/cgroup/cgroup.controllers"
# What runtime.sls sets up.
HOST_FILES = ("/etc/modules-load.d/kubernetes.conf", "/etc/sysctl.d/90-kubernetes.conf")
SYSCTLS = ("net/ipv4/ip_forward", "net/bridge/bridge-nf-call-iptables")
IPV6_SYSCTLS = ("net/ipv6/conf/all/forwarding", "net/bridge/bridge-nf-call-ip6tables")
PLUGIN = "/opt/cni/bin/loopback"
OWN_FLAGS = ("bootstrap-kubeconfig", "config", "kubeconfig", "hostname-override", "node-ip", "pod-infra-container-image")
RTF_ADDRCONF = 0x40000


@observations.once()
def survey(job: Job, question: Question, downloads: Mapping[str, list[Download]]) -> Machine:
    """``downloads`` is by architecture. No pillar is compiled, so a survey of many nodes costs the master little."""
    live, links, own = layout.read("live"), disk.links(layout.HOME), runtime(question["socket"])
    arch = pillar.architecture(job)
    manifests = [layout.manifest(texts) for texts in (live, layout.read("good"))]
    units = [*["containerd"] * (nodes.RUNTIME_CONFIG in live), *layout.units(live)]
    installed = bool(live) or layout.has_kubelet_files()
    foreign = "" if installed else processes.of_unit(KUBELET).unit
    credentials = {} if layout.has_new_authorities() else layout.in_place(nodes.CREDENTIALS)
    server, texts = nodes.server_of(files.text(layout.KUBECONFIG)) or layout.server(), layout.in_place(live)
    return {
        "test": job.forbids_changes,
        "arch": arch,
        "is_debian": job.grains.get("os_family") == "Debian",
        "addresses": pillar.addresses(job),
        "swap": [line.split()[0] for line in files.text("/proc/swaps").splitlines()[1:]],
        "cgroup_v1": not os.path.exists(CGROUP_V2),
        "advertised": _advertised() if question["ipv6"] else [],
        "runtime": own,
        "server_error": question["server"] and _server_error(question["server"]),
        "server": server,
        "is_server_gone": bool(server and question["server"] not in ("", server) and _server_error(server)),
        "problems": {check: error for check, error in vitals.checks().items() if error} if installed else {},
        "container_settings": nodes.container_settings(live, True),
        "tolerated": _tolerated(),
        "untrusted": _untrusted(own, downloads.get(arch, [])),
        "foreign": foreign,
        "foreign_settings": _foreign_settings() if foreign else {},
        "static_pods": sorted(glob.glob(f"{installer.manifests()}/*")) if foreign else [],
        "unprepared": _unprepared(own, question["ipv6"]),
        "downloads": [row["name"] for row in downloads.get(arch, []) if _needs_fetch(row)],
        "releases": [manifest["release"] for manifest in manifests if manifest],
        "installed": installed,
        "unfinished": links["live"] != links["good"],
        "files": nodes.fingerprints(texts, True),
        "stopped": [
            unit for unit in units if os.path.exists(layout.ACTIVATING) or not _runs(unit, manifests[0].get("directory"))
        ],
        "credentials": nodes.fingerprints(credentials, True),
        "failures": store.failures(layout.HOME),
    }


def _tolerated() -> list[str]:
    """Return what a restarted kubelet would put up with. The cgroup version cannot have changed under one that runs."""
    pid = processes.of_unit(KUBELET).pid
    command = files.text(layout.place(f"{KUBELET}.service")) + files.text(f"/proc/{pid}/cmdline")
    return [
        *nodes.tolerated(election.parsed(files.text(layout.place("kubelet.yaml"))), command),
        *(["failCgroupV1"] if pid else []),
    ]


def _untrusted(own: Runtime, downloads: list[Download]) -> str:
    """Return an error if another account could replace the units, programs or CNI plugins that root runs."""
    errors = [files.untrusted(layout.HOME), *map(binaries.untrusted, downloads), untrusted_plugins() if own["managed"] else ""]
    return next(filter(None, errors), "")


def _needs_fetch(download: Download) -> bool:
    """Tell whether ``lifecycle.fetch`` would download, correct or refuse anything."""
    return bool(binaries.missing(download, False) or binaries.wrong_permissions(download) or binaries.untrusted(download))


def _foreign_settings() -> dict[str, str]:
    """kubeadm writes every field, most of them with a zero value."""

    def without_zeros(value: object) -> object:
        if not isinstance(value, dict):
            return value
        parts = {key: without_zeros(part) for key, part in value.items()}
        return {key: part for key, part in parts.items() if part is False or part not in (None, 0, "", "0", "0s", {}, [])}

    flags = {f"--{flag}": value for flag, value in installer.kubelet_flags().items() if flag not in OWN_FLAGS}
    settings = {key: without_zeros(value) for key, value in installer.kubelet_settings().items()}
    return {
        key: node_files.HIDDEN if node_files.is_private(key) else json.dumps(value, sort_keys=True, default=str)
        for key, value in cast(dict[str, object], without_zeros(flags | settings)).items()
    }


def runtime(socket: str) -> Runtime:
    program, is_default = shutil.which("containerd"), socket == nodes.CONTAINERD
    is_listening = os.path.exists(socket.removeprefix("unix://"))
    is_present = bool(program or shutil.which("crio") or is_listening or not is_default)
    managed, version, error = os.path.exists(layout.OWN_RUNTIME) or not is_present, "", ""
    if program and is_default:
        with suppress(FormulaError):
            version = "".join(re.findall(r" v?(\d+\.\d+\.\d+)", run.program([program, "--version"]).stdout)[:1])
    if not managed and not is_listening:
        error = f"nothing listens on {socket}. Start it, or set containerRuntimeEndpoint in worker:files:kubelet.yaml"
    elif (
        not managed and is_default and re.search(r"^\s*disabled_plugins\s*=[^\]]*cri\b", files.text(layout.RUNTIME_CONFIG), re.M)
    ):
        error = f"{layout.RUNTIME_CONFIG} has cri in disabled_plugins. Remove it there, and restart containerd"
    return {"managed": managed, "version": version, "error": error}


def untrusted_plugins() -> str:
    """Return an error if another account could replace the CNI plugins, which containerd runs as root."""
    return files.untrusted(os.path.dirname(PLUGIN))


def _unprepared(own: Runtime, ipv6: bool) -> list[str]:
    sysctls = [*SYSCTLS, *(IPV6_SYSCTLS if ipv6 else ())]
    checks = {
        "containerd": not own["managed"] or bool(own["version"]),
        "CNI plugins": not own["managed"] or (os.path.exists(PLUGIN) and not untrusted_plugins()),
        "files that only root can read": not layout.exposed(),
        "nftables": bool(shutil.which("nft")),
        "kernel settings": all(map(os.path.exists, HOST_FILES))
        and all(files.text(f"/proc/sys/{name}").strip() == "1" for name in sysctls),
    }
    return [name for name, is_done in checks.items() if not is_done]


def _advertised() -> list[str]:
    """A kernel that forwards drops the routes that it has learned from routers, unless ``accept_ra`` is 2."""
    routes = [line.split() for line in files.text("/proc/net/ipv6_route").splitlines()]
    interfaces = {route[9] for route in routes if route[1] == "00" and int(route[8], 16) & RTF_ADDRCONF}
    return sorted(name for name in interfaces if files.text(f"/proc/sys/net/ipv6/conf/{name}/accept_ra").strip() == "1")


def _runs(unit: str, directory: str | None) -> bool:
    """A binary that was replaced under the same name shows as deleted."""
    process = processes.of_unit(unit)
    is_current = unit not in (KUBELET, PROXY) or not directory or process.binary == os.path.realpath(f"{directory}/{unit}")
    return process.state == "active" and process.enabled and is_current


def _server_error(url: str) -> str:
    """Any response counts: the node may have no CA yet."""
    host, port = net.place(url)
    try:
        https.request(str(host), port or 443, "/livez", None)
    except https.NoAnswer as exc:
        return str(exc)
    return ""

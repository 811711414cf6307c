"""Build a node's report of itself. The master decides what speaks against a change."""

import glob
import os
import re
import shutil
from collections.abc import Mapping
from typing import TypedDict

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.generation import binaries, disk, store
from k8s_core.machine.kubelet import (
    containerd,
    flannel,
    incumbent,
    kernel,
    kube_router,
    layout,
    plugins,
    resolvers,
    surroundings,
    vitals,
)
from k8s_core.machine.probe import installer
from k8s_core.model.config import node_schema
from k8s_core.model.config.node_schema import FLANNEL, KUBELET, PROXY, ROUTER, ROUTER_GUARD
from k8s_core.model.config.types import Download
from k8s_core.model.formats import systemd
from k8s_core.model.nodes import handlers, node_health, node_reports
from k8s_core.model.nodes.node_reports import Machine, Runtime, SurveyRequest
from k8s_core.model.util import net
from k8s_core.model.util.job import Job
from k8s_core.system import files, https, observations, processes, run, salt_minion

EXEMPTION = "/etc/needrestart/conf.d/kubernetes_node.conf"
RTF_ADDRCONF = 0x40000
CRI_DISABLED = re.compile(r"^\s*disabled_plugins\s*=[^\]]*cri\b", re.M)


class Needs(TypedDict):
    containerd: bool  # the distribution's package
    plugins: bool
    packages: list[str]  # others, which it lacks
    modules: list[str]
    sysctls: dict[str, int]
    needrestart: str  # the text that exempts the units; "" without needrestart
    exposed: list[str]  # files that may have a password, and that others than root can read
    error: str  # why root must not run its CNI plugins


@observations.once()
def survey(job: Job, question: SurveyRequest, downloads: Mapping[str, list[Download]]) -> Machine:
    """Describe this machine, without a pillar, which would cost the master much. ``downloads`` is by architecture."""
    live, links = layout.read("live"), disk.links(layout.HOME)
    own = runtime(question["socket"], question["adopts_runtime"])
    arch, lacking = salt_minion.architecture(job), needs(job, question)
    unmanaged = () if own["managed"] else node_schema.RUNTIME_PROGRAMS
    wanted = [download for download in downloads.get(arch, []) if download["name"] not in unmanaged]
    good, facts, unprepared = layout.read("good"), surroundings.facts(job), _unprepared(own, lacking, question["ipv6"])
    manifests = [layout.manifest(texts) for texts in (live, good)]
    runtime_units = ["containerd"] if node_schema.RUNTIME_CONFIG in live else []
    units = [*runtime_units, *layout.units(live)]
    installed = bool(live) or layout.has_kubelet_files()
    directories = dict.fromkeys((KUBELET, PROXY), manifests[0].get("directory")) | containerd.downloaded(live)
    directories |= {FLANNEL: flannel.of(live).get("directory"), ROUTER: kube_router.of(live).get("directory")}
    binary = processes.of_unit(containerd.UNIT).binary if node_schema.RUNTIME_UNIT in live else None
    running = {node_schema.RUNTIME_UNIT: binary} if binary else {}
    other = "" if installed else processes.of_unit(KUBELET).unit
    credentials = {} if layout.has_new_authorities() else layout.in_place(node_schema.CREDENTIALS)
    server, texts = node_schema.server_of(files.text(layout.KUBECONFIG)) or layout.server(), layout.in_place(live)
    problems = node_health.failures(vitals.checks(facts)) if installed else {}
    return {
        **facts,
        "boot_id": vitals.boot_id(),
        "test": job.forbids_changes,
        "arch": arch,
        "is_debian": job.grains.get("os_family") == "Debian",
        "advertised": _advertised() if question["ipv6"] else [],
        "runtime": own,
        "server_error": question["server"] and _server_error(question["server"]),
        "server": server,
        "is_server_gone": bool(server and question["server"] not in ("", server) and _server_error(server)),
        "problems": {name: str(error) for name, error in problems.items()},
        "stuck": node_health.stuck(problems),
        "container_settings": node_reports.container_settings(live | texts | running, True),
        "good_container_settings": node_reports.container_settings(good or live, True),
        "handlers": containerd.handlers(),
        "default_handler": handlers.default(files.text(layout.RUNTIME_CONFIG)),
        "stacks_profiles": kernel.stacks_profiles(),
        "package_lock": surroundings.package_lock() if unprepared else "",
        "untrusted": next(filter(None, [files.untrusted(layout.HOME), *map(binaries.untrusted, wanted), lacking["error"]]), ""),
        "foreign": other,
        "foreign_settings": incumbent.settings() if other else {},
        "foreign_server": incumbent.server() if other else "",
        "foreign_options": incumbent.options() if other else {},
        "resolvers": resolvers.report(),
        "static_pods": sorted(glob.glob(f"{installer.manifests()}/*")) if other else [],
        "unprepared": unprepared,
        "transport": flannel.of(good).get("transport", ""),
        "enforces": bool(kube_router.of(good)),
        "other_network": flannel.other_network(),
        "rival_list": rival if (rival := flannel.rival_list()) and processes.of_unit(FLANNEL).pid else "",
        "has_plugin_update": plugins.has_update(),
        "downloads": [download["name"] for download in wanted if _needs_fetch(download)],
        "checksums": {download["program"]: binaries.fetched(download) for download in wanted},
        "releases": [manifest["release"] for manifest in manifests if manifest],
        "installed": installed,
        "unfinished": links["live"] != links["good"],
        "files": node_reports.fingerprints(texts, True),
        "stopped": [unit for unit in units if os.path.exists(layout.ACTIVATING) or not _runs(unit, directories.get(unit))],
        "credentials": node_reports.fingerprints(credentials, True),
        "failures": store.failures(layout.HOME),
        "traffic": None,
    }


def _needs_fetch(download: Download) -> bool:
    """Tell whether ``lifecycle.fetch`` would download, correct or refuse anything."""
    return bool(binaries.missing(download, False) or binaries.wrong_permissions(download) or binaries.untrusted(download))


def installs_runtime(socket: str) -> bool:
    """Tell whether the formula has installed containerd here, or this machine has no runtime for ``socket``."""
    is_present = shutil.which("containerd") or shutil.which("crio") or os.path.exists(socket.removeprefix("unix://"))
    return os.path.exists(layout.OWN_RUNTIME) or (socket == node_schema.CONTAINERD and not is_present)


def runtime(socket: str, adopts: bool = False) -> Runtime:
    program, is_default = shutil.which("containerd"), socket == node_schema.CONTAINERD
    is_listening = os.path.exists(socket.removeprefix("unix://"))
    managed, version, error = installs_runtime(socket) or bool(adopts and program and is_default), "", ""
    if program and is_default:
        with suppress(FormulaError):
            version = "".join(re.findall(r" v?(\d+\.\d+\.\d+)", run.program([program, "--version"]).stdout)[:1])
    if not managed and not is_listening:
        error = f"nothing listens on {socket}. Start it, or set containerRuntimeEndpoint in worker:files:kubelet.yaml"
    elif not managed and is_default and CRI_DISABLED.search(files.text(layout.RUNTIME_CONFIG)):
        error = f"{layout.RUNTIME_CONFIG} has cri in disabled_plugins. Remove it there, and restart containerd"
    return {"managed": managed, "version": version, "error": error}


def needs(job: Job, question: SurveyRequest) -> Needs:
    """Return what runtime.sls has to ensure on this machine."""
    is_debian, is_own = job.grains.get("os_family") == "Debian", installs_runtime(question["socket"])
    is_left_alone = layout.has_kubelet_files() and plugins.untrusted()  # a node that works with another account's plugins
    has_plugins = is_debian and (is_own or (plugins.is_due() and not is_left_alone))
    tools = {"nftables": "nft"} | ({"curl": "curl"} if is_own or question.get("adopts_runtime") else {})  # by package
    units = [KUBELET, PROXY, containerd.UNIT]
    if question.get("flanneld"):  # it exits without iptables, even if it writes its rules with nft
        tools, units = tools | {"iproute2": "ip", "iptables": "iptables"}, [*units, FLANNEL]
    if question.get("kube_router"):
        tools, units = tools | {"ipset": "ipset", "curl": "curl"}, [*units, ROUTER, ROUTER_GUARD]
    return {
        "containerd": is_own,
        "plugins": has_plugins,
        "packages": [package for package, tool in tools.items() if not shutil.which(tool)],
        "modules": [*kernel.NEEDED_MODULES],
        "sysctls": kernel.wanted(question["ipv6"]),
        "needrestart": systemd.needrestart(units, "nodes") if os.path.isdir(os.path.dirname(os.path.dirname(EXEMPTION))) else "",
        "exposed": layout.exposed(),
        "error": plugins.untrusted() if has_plugins else "",
    }


def _unprepared(own: Runtime, lacking: Needs, ipv6: bool) -> list[str]:
    checks = {
        "containerd": not lacking["containerd"] or bool(own["version"]),
        "CNI plugins": not lacking["plugins"] or not (plugins.is_due() or lacking["error"]),
        "files that only root can read": not lacking["exposed"],
        **dict.fromkeys(lacking["packages"], False),
        "kernel settings": kernel.is_prepared(ipv6),
        "an exemption from needrestart": not lacking["needrestart"] or files.text(EXEMPTION) == lacking["needrestart"],
    }
    return [name for name, is_done in checks.items() if not is_done]


def _advertised() -> list[str]:
    """Return the interfaces that would lose their routes from routers: forwarding drops them unless ``accept_ra`` is 2."""
    routes = [line.split() for line in files.text("/proc/net/ipv6_route").splitlines()]
    interfaces = {route[9] for route in routes if route[1] == "00" and int(route[8], 16) & RTF_ADDRCONF}
    return sorted(name for name in interfaces if files.text(f"/proc/sys/net/ipv6/conf/{name}/accept_ra").strip() == "1")


def _runs(unit: str, directory: str | None) -> bool:
    """Tell whether a unit runs the binary in ``directory``. One that was replaced under its name shows as deleted."""
    process = processes.of_unit(unit)
    is_current = not directory or process.binary == os.path.realpath(f"{directory}/{unit}")
    return process.state == "active" and process.enabled and is_current


def _server_error(url: str) -> str:
    """Return why an API server does not respond. Any response counts, because the node may have no CA yet."""
    host, port = net.place(url)
    try:
        https.request(str(host), port or 443, "/livez", None)
    except https.NoAnswer as exc:
        return str(exc)
    return ""

"""Read the settings and the disks of a machine on which its kubelet depends. ``model.nodes.node_health`` judges them."""

import os
import re

from k8s_core.errors import suppress
from k8s_core.machine.kubelet import kernel, layout
from k8s_core.machine.probe import installer
from k8s_core.model.config.derive import election
from k8s_core.model.config.node_schema import KUBELET
from k8s_core.model.nodes import node_reports
from k8s_core.model.nodes.node_reports import Host
from k8s_core.model.util import net
from k8s_core.model.util.job import Job
from k8s_core.system import files, processes, salt_minion

CGROUP_V2 = "/sys/fs/cgroup/cgroup.controllers"
# Far below the thresholds of a kubelet, which may be turned off, and which do not cover the disk of the logs.
LEAST_BYTES, LEAST_INODES = 8 * 2**20, 64
RUNTIME_ROOT = re.compile(r"""^"?root"? *= *["']([^"']+)""", re.M)
APT_LOCKS = ("/var/lib/dpkg/lock-frontend", "/var/lib/apt/lists/lock", "/var/cache/apt/archives/lock")


def facts(job: Job) -> Host:
    """Return what the checks of a machine need to know."""
    live, flags = layout.read("live"), installer.kubelet_flags()
    manifest, (edited, deleted) = layout.manifest(live), layout.tampered()
    parsed = map(net.parse_ip, str(flags.get("node-ip") or "").split(","))
    addresses = [str(address) for address in parsed if address and not address.is_unspecified]
    return {
        "addresses": salt_minion.addresses(job),
        "kubelet_addresses": addresses,
        "swap": [line.split()[0] for line in files.text("/proc/swaps").splitlines()[1:]],
        "cgroup_v1": not os.path.exists(CGROUP_V2),
        "tolerated": _tolerated(),
        "disabled": kernel.disabled(bool(manifest.get("ipv6")), addresses),
        "overridden": kernel.overridden(bool(manifest.get("ipv6"))),
        "unwritable": _unwritable(str(flags.get("root-dir") or layout.STATE)),
        "edited": edited,
        "deleted": deleted,
    }


def _tolerated() -> list[str]:
    """Return what a restarted kubelet would put up with. The cgroup version cannot have changed under one that runs."""
    pid, path = processes.of_unit(KUBELET).pid, layout.place("kubelet.yaml")
    command = files.text(layout.place(f"{KUBELET}.service")) + files.text(f"/proc/{pid}/cmdline")
    settings = election.parsed(files.text(path)) if layout.has_kubelet_files() else installer.kubelet_settings()
    return [*node_reports.tolerated(settings, command), *(["failCgroupV1"] if pid else [])]


def _unwritable(state: str) -> dict[str, str]:
    """Return why nothing can be written to the directories of kubelet, containerd and pod logs, once for each disk."""
    root = next(iter(RUNTIME_ROOT.findall(files.text(layout.RUNTIME_CONFIG))), "/var/lib/containerd")
    disks: dict[int, tuple[str, str]] = {}
    for path in (state, root, "/var/log/pods"):
        with suppress(FileNotFoundError):
            disks.setdefault(os.stat(path).st_dev, (path, _shortage(os.statvfs(path))))
    return {path: reason for path, reason in disks.values() if reason}


def _shortage(disk: os.statvfs_result) -> str:
    if disk.f_flag & os.ST_RDONLY:
        return "read-only"
    if disk.f_blocks and disk.f_bavail * disk.f_frsize < LEAST_BYTES:
        return "no space left"
    return "no inodes left" if disk.f_files and disk.f_favail < LEAST_INODES else ""


def package_lock() -> str:
    """Return the process that holds a lock of apt; "" if there is none."""
    holders = re.findall(r"^\d+: \w+ +\w+ +WRITE (\d+) \w+:\w+:(\d+) ", files.text("/proc/locks"), re.M)
    locks = {inode: pid for pid, inode in holders}
    for path in filter(os.path.exists, APT_LOCKS):
        if pid := locks.get(str(os.stat(path).st_ino)):
            return f"{files.text(f'/proc/{pid}/comm').strip()} (process {pid})"
    return ""

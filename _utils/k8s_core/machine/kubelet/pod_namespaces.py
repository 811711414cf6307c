"""Find the network namespaces of this node's pods through their processes, so that any runtime and pod network will do."""

import contextlib
import glob
import os
import re
from typing import NamedTuple

from k8s_core.errors import suppress
from k8s_core.system import files, lookup, namespaces

POD = re.compile(r"kubepods.*?pod([0-9a-f]{8}(?:[-_][0-9a-f]{4}){3}[-_][0-9a-f]{12})")  # in a cgroup's path
LOGS = "/var/log/pods"  # the default podLogsDir, with a directory NAMESPACE_NAME_UID for each pod
START_TIME = 19  # among the fields of /proc/PID/stat that follow the command
TAP = re.compile(r"^\s*(tap|tun(?!l\d)|wg)\w*:", re.M)  # of a virtual machine or a VPN. With IPIP, every pod has an idle tunl0


class RunningPod(NamedTuple):
    """Describes a pod that has a network namespace of its own."""

    namespace: str  # in Kubernetes; "" if it is not known
    pids: list[int]  # the oldest first, which holds the sandbox

    @property
    def network(self) -> str:
        return f"/proc/{self.pids[0]}/ns/net"

    @property
    def is_plain(self) -> bool:
        """Tell whether this kernel handles the pod's traffic as that of any other pod. gVisor takes the routes away."""
        routes = files.text(f"/proc/{self.pids[0]}/net/route").splitlines()[1:]
        routes += [line for line in files.text(f"/proc/{self.pids[0]}/net/ipv6_route").splitlines() if line.startswith("0" * 32)]
        has_route = any(not line.endswith(" lo") for line in routes)
        return has_route and not TAP.search(files.text(f"/proc/{self.pids[0]}/net/dev"))

    def resolver(self) -> lookup.ResolverSettings:
        """Return the settings that the kubelet gave the pod. Its containers may have put anything in the file's place."""
        for pid in self.pids[:5]:
            with suppress(OSError):
                if (settings := lookup.settings(_resolv_conf(pid))).servers:
                    return settings
        return lookup.ResolverSettings([], [])


def _resolv_conf(pid: int) -> str:
    """Read that file of a container. A link would lead to the node's files, and a pipe or a device might block."""
    with contextlib.ExitStack() as stack:
        descriptor = None
        for name, flags in ((f"/proc/{pid}/root/etc", os.O_DIRECTORY), ("resolv.conf", 0)):
            descriptor = os.open(name, os.O_PATH | os.O_NOFOLLOW | flags, dir_fd=descriptor)
            stack.callback(os.close, descriptor)
        if not os.path.isfile(path := f"/proc/self/fd/{descriptor}"):
            return ""
        with open(path, encoding="ascii", errors="replace") as file:
            return file.read(4096)


def running() -> dict[str, RunningPod]:
    """Return by UID the pods that do not use the node's own network, the youngest first."""
    processes: dict[str, list[tuple[int, int]]] = {}
    for path in glob.glob("/proc/[0-9]*"):
        if match := POD.search(files.text(f"{path}/cgroup")):
            with suppress(IndexError):  # it has just ended
                started = int(files.text(f"{path}/stat").rpartition(")")[2].split()[START_TIME])
                processes.setdefault(match[1].replace("_", "-"), []).append((started, int(os.path.basename(path))))
    names = [os.path.basename(path).split("_") for path in glob.glob(f"{LOGS}/*_*_*")]
    owners, pods = {name[-1]: name[0] for name in names}, {}
    for uid, own in sorted(processes.items(), key=lambda item: min(item[1]), reverse=True):
        if pids := [pid for _, pid in sorted(own) if _has_own_network(pid)]:  # CRI-O's monitor has the node's
            pods[uid] = RunningPod(owners.get(uid, ""), pids)
    return pods


def _has_own_network(pid: int) -> bool:
    return os.path.exists(path := f"/proc/{pid}/ns/net") and not namespaces.is_same(path, "/proc/self/ns/net")

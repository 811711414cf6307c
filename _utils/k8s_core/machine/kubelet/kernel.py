"""Check the kernel settings that a kubelet needs, which runtime.sls makes."""

import glob
import os
import re
from collections.abc import Sequence

from k8s_core.machine.kubelet import bridge
from k8s_core.system import files

MODULES, SETTINGS = "/etc/modules-load.d/kubernetes.conf", "/etc/sysctl.d/90-kubernetes.conf"
# kube-proxy sets the limits of nf_conntrack before it writes the first rule, which would load that module.
NEEDED_MODULES = ("overlay", "br_netfilter", "nf_conntrack")
STACKING = "kernel.apparmor_restrict_unprivileged_unconfined"
FORWARDING = ("net.ipv4.ip_forward", "net.bridge.bridge-nf-call-iptables")
IPV6_FORWARDING = ("net.ipv6.conf.all.forwarding", "net.bridge.bridge-nf-call-ip6tables")
# With cgroup v2, containerd holds one of root's for each container, so the kernel's 128 last for about 55 pods.
INOTIFY, INSTANCES = "fs.inotify.max_user_instances", 8192
DIRECTORIES = ("/usr/lib/sysctl.d", "/usr/local/lib/sysctl.d", "/run/sysctl.d", "/etc/sysctl.d")  # a later one hides a name
ASSIGNMENT = re.compile(r"^[ \t]*-?([\w./-]+)[ \t]*=[ \t]*(\d+)", re.M)


def wanted(ipv6: bool) -> dict[str, int]:
    """Return the settings to make. A higher limit stays, and a container cannot set that of its host."""
    settings = dict.fromkeys([*FORWARDING, *(IPV6_FORWARDING if ipv6 else ())], 1)
    return settings | ({INOTIFY: max(INSTANCES, _value(INOTIFY))} if os.access(_path(INOTIFY), os.W_OK) else {})


def is_prepared(ipv6: bool) -> bool:
    is_set = all(_value(name) == value for name, value in wanted(ipv6).items())
    return is_set and {*NEEDED_MODULES} <= {*files.text(MODULES).split()} and os.path.exists(SETTINGS)


def disabled(ipv6: bool, addresses: Sequence[str]) -> list[str]:
    """
    Return the settings without which pods have no traffic, and which are off. ``addresses`` are those of the kubelet.

    Only a pod network with a bridge needs the bridge's settings.
    """
    is_ipv6_only = bool(addresses) and all(":" in address for address in addresses)
    families = [*([] if is_ipv6_only else [FORWARDING]), *([IPV6_FORWARDING] if ipv6 or is_ipv6_only else [])]
    has_bridge = os.path.exists(f"/sys/class/net/{bridge.BRIDGES[0]}")
    return [name for names in families for name in (names if has_bridge else names[:1]) if not _value(name)]


def stacks_profiles() -> bool:
    """Tell whether AppArmor stacks the profile of a process that joins a running container."""
    return bool(_value(STACKING))


def overridden(ipv6: bool) -> dict[str, str]:
    """Return the files that undo the formula's settings at a boot, by setting."""
    paths = {os.path.basename(path): path for directory in DIRECTORIES for path in glob.glob(f"{directory}/*.conf")}
    least = {name: INSTANCES if name == INOTIFY else value for name, value in wanted(ipv6).items()}
    last = {
        name.replace("/", ".").replace("net.ipv4.conf.all.forwarding", FORWARDING[0]): (int(value), paths[file])
        for file in sorted(paths)
        if file > os.path.basename(SETTINGS)
        for name, value in ASSIGNMENT.findall(files.text(paths[file]))
    }
    return {name: os.path.realpath(path) for name, (value, path) in last.items() if value < least.get(name, 0)}


def _path(name: str) -> str:
    return f"/proc/sys/{name.replace('.', '/')}"


def _value(name: str) -> int:
    return int(files.text(_path(name)).strip() or 0)

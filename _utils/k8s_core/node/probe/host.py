"""What the machine must have: disks that are mounted, can be used and have room, memory for a rehearsal, and free ports."""

import errno
import grp
import os
import socket
import urllib.parse
from collections.abc import Collection

from k8s_core.errors import log_ignored, suppress
from k8s_core.model import messages, net
from k8s_core.model.config.types import Component, Components, Settings
from k8s_core.model.paths import holds
from k8s_core.node.generation import disk
from k8s_core.node.probe import space
from k8s_core.node.rehearsal import steps
from k8s_core.system import files, processes

FOR_DATA = 2  # of each MiB of etcd's data a rehearsal takes 1.1 for the copy, which may have half of what is available


def unfit(components: Components) -> list[str]:
    """
    Return why this node's disks are not fit for the components' files, a sentence each: not mounted, mounted in a way that does
    not serve, or out of the account's reach. Whatever else is asked would fail by the same, and say something else.
    """
    started = {os.path.dirname(path) for component in components.values() for path in (component["binary"], component["etcdctl"])}
    written = {path for component in components.values() for path in (component["home"], *component["directories"])}
    errors = []
    for point, unit in _unmounted().items():
        if lost := sorted(path for path in started | written if holds(point, path)):
            errors.append(
                f"{point}: is not mounted ({unit}), and {', '.join(lost)} belongs there. New files would go to the disk below "
                f"it, and existing ones would not be found. Mount it: `systemctl start {unit}`."
            )
    if errors:
        return errors
    for paths, flag, word, harm in (
        (
            started,
            os.ST_NOEXEC,
            "noexec",
            "nothing could be started from there. Remount it with exec, or choose another directory",
        ),
        (written, os.ST_RDONLY, "read-only", "nothing could be written there. See in `dmesg` whether the disk is damaged"),
    ):
        points: dict[str, list[str]] = {}
        for path in sorted(paths):
            if os.statvfs(space.existing(path)).f_flag & flag:
                points.setdefault(_mount_point(path), []).append(path)
        errors += [f"{', '.join(lost)}: {point} is mounted {word}, so {harm}." for point, lost in points.items()]
    volatile, logs = _in_memory(), {component["log_dir"] for component in components.values()}
    for path in sorted(written):
        point = _mount_point(path)
        if point in volatile and not any(holds(log, path) for log in logs):
            errors.append(f"{path}: {point} is in memory, so its files are lost when the machine restarts. Choose another place.")
    return errors + _out_of_reach(components)


def _out_of_reach(components: Components) -> list[str]:
    """Return a sentence for each directory above the components' files that their accounts may not pass."""
    errors: dict[str, str] = {}
    for component in components.values():
        managed = (
            {component["log_dir"], *_of_release(component["binary"])} if component["binary_managed"] else {component["log_dir"]}
        )
        for path in (component["binary"], component["home"], *component["directories"]):
            above = os.path.dirname(path)
            while above != "/":
                status = os.stat(above) if os.path.isdir(above) and above not in managed else None
                if status and not _may_pass(component, status) and not _has_list(above):
                    errors.setdefault(
                        above,
                        f"{above}: has mode {status.st_mode & 0o7777:04o}, so the account {component['user']} cannot reach "
                        f"{path}. Run `chmod o+x {above}`, or choose another directory.",
                    )
                above = os.path.dirname(above)
    return list(errors.values())


def _of_release(binary: str) -> list[str]:
    """Return the directories that the formula itself opens to all: RELEASE_DIR/RELEASE/bin and those above it."""
    inner = os.path.dirname(binary)
    return [inner, os.path.dirname(inner), os.path.dirname(os.path.dirname(inner))]


def _may_pass(component: Component, status: os.stat_result) -> bool:
    """Tell whether the mode of a directory lets a component's account pass, as its owner, by one of its groups, or as anybody."""
    user, group = files.owner(status)
    needed = 0o100 if user == component["user"] else 0o010 if group in _groups(component) else 0o001
    return bool(status.st_mode & needed)


def _groups(component: Component) -> list[str]:
    """Return the groups of a component's account: the declared one, and if it exists already those that it has beside that."""
    return [component["group"], *(group.gr_name for group in grp.getgrall() if component["user"] in group.gr_mem)]


def _has_list(path: str) -> bool:
    """Tell whether an access list says more than the mode of a directory."""
    with suppress(OSError):
        return "system.posix_acl_access" in os.listxattr(path)
    return False


def _unmounted() -> dict[str, str]:
    """Return the mount points (of fstab, or of units) at which nothing is mounted, each with its unit."""
    shown = processes.systemctl("show", "--property=Id,Where,ActiveState", "*.mount", check=False)
    units = [dict(line.split("=", 1) for line in part.splitlines() if "=" in line) for part in shown.split("\n\n")]
    return {
        unit["Where"]: unit["Id"]
        for unit in units
        if unit.get("Where") and unit.get("ActiveState") in ("inactive", "failed") and not os.path.ismount(unit["Where"])
    }


def _in_memory() -> set[str]:
    """Return the mount points whose files no disk has."""
    mounts = (line.split() for line in files.text("/proc/self/mounts").splitlines())
    return {fields[1] for fields in mounts if fields[2] in ("tmpfs", "ramfs")}


def _mount_point(path: str) -> str:
    path = os.path.realpath(space.existing(path))
    while not os.path.ismount(path):
        path = os.path.dirname(path)
    return path


def free_space(components: Components) -> list[str]:
    """Return a sentence for each file system of the components' directories that has too little free space."""
    selected = components.values()
    directories = [
        path
        for component in selected
        for path in (component["home"], os.path.dirname(component["binary"]), *component["directories"])
    ]
    least = next((component["preflight"]["min_free_mib"] for component in selected), 0)
    return [f"{error} {messages.override({'preflight': {'min_free_mib': 0}})}" for error in space.short(directories, least)]


def memory(components: Components, due: Collection[str]) -> list[str]:
    """
    Return a sentence if less memory is available than a rehearsal takes, or none.

    due
        What is to be rehearsed (``stamps.due``); without any, nothing is needed.
    """
    least = next((component["preflight"]["min_available_memory_mib"] for component in components.values()), 0)
    if not due or not least:
        return []
    data = steps.data_mib(components)
    wanted, available = least + FOR_DATA * data, processes.available_mib()
    if available is None or available >= wanted:
        return []
    return [
        f"memory: {available} MiB are available, expected at least {wanted} for the rehearsal of {', '.join(due)}: {least} "
        f"(kubernetes_controller:rollout:preflight:min_available_memory_mib) and {FOR_DATA} times the {data} MiB of etcd's data. "
        "Free memory on this node. If there is no more, let the copy of the data lie on a disk "
        "(kubernetes_controller:rollout:rehearsal:directory), or rehearse without it (data: empty). "
        f"{messages.override({'preflight': {'min_available_memory_mib': 0}})}"
    ]


def ports(component: Component) -> list[str]:
    """Return a sentence for each address and port that a component will bind and cannot, as another process has it."""
    errors, live = [], _bound(component, disk.flags(component["home"]))
    for address, port, flag in _bound(component, component["settings"]):
        reason = _cannot_bind(address, port)
        if reason is None or (address, port) in [bound[:2] for bound in live] and processes.of_unit(component["name"]).pid:
            continue
        key = f"kubernetes_controller:{component['key']}:settings:{flag}"
        if reason == errno.EADDRINUSE:
            holder = processes.listener(port, address or None) or processes.Listener()
            if holder.pid and holder.pid == processes.of_unit(component["name"]).pid:
                continue
            other = f" by kubernetes_controller:{component['key']}:port" if flag == "secure-port" else ""
            errors.append(
                f"{key}: port {port} of {address or 'all addresses'} is held by process {holder.pid} ({holder.binary}), so "
                f"{component['name']} could not start. Stop that process, or choose another port{other}."
            )
        else:
            errors.append(f"{key}: {component['name']} cannot bind {address}:{port} here ({os.strerror(reason)}).")
    return errors


def _bound(component: Component, flags: Settings) -> list[tuple[str, int, str]]:
    """Return [(address, port, flag)] that a component binds with ``flags``; an address "" is all of them."""
    if component["name"] == "etcd":
        places = []
        for flag in ("listen-client-urls", "listen-peer-urls", "listen-metrics-urls"):
            for url in filter(None, flags.get(flag, "").split(",")):
                with suppress(ValueError):  # nobody is asked at such a URL, and none is declared
                    where = urllib.parse.urlsplit(url)
                    places.append((where.hostname or "", where.port or 0, flag))
        return places
    port = flags.get("secure-port", str(component["port"]))
    address = flags.get("bind-address", "")
    return (
        [("" if address in net.WILDCARDS else address, int(port), "secure-port")]
        if flags and port.isdigit() and int(port)
        else []
    )


def _cannot_bind(address: str, port: int) -> int | None:
    """
    Return why (errno) a TCP address cannot be bound, or None. It is bound for a moment, and never listened at. "" stands for all
    addresses, of IPv4 and of IPv6.
    """
    try:
        candidates = socket.getaddrinfo(
            address or None, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE | socket.AI_NUMERICHOST
        )
    except socket.gaierror as exc:
        log_ignored(exc)
        return None  # a name, or no address at all: the binary says what it thinks of it
    for family, kind, _, _, where in candidates:
        try:
            with socket.socket(family, kind) as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                probe.bind(where)
        except (OSError, OverflowError) as exc:
            reason = getattr(exc, "errno", None) or errno.EINVAL
            if address or reason != errno.EAFNOSUPPORT:  # a kernel may be without IPv6
                return reason
    return None

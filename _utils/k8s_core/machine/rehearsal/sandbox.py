"""
The sandbox of a rehearsal: a network namespace with the controller's addresses and no way out, and a throw-away etcd with a copy
of the data. Units run the prepared generations in it as the real ones run. Everything is below /run; see ``scratch`` for the
data.

Everything in it runs in one slice with bounded memory and a low weight, so what serves comes first. If the machine runs out of
memory, the kernel kills the rehearsal. ``clear`` removes whatever an earlier rehearsal left.
"""

import fcntl
import glob
import json
import os
import shutil
import signal
import threading
import time
from collections.abc import Callable, Iterable
from typing import IO, Any, ParamSpec, TypeVar

from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.clients import etcdctl
from k8s_core.machine.etcd import snapshot as etcd_snapshot
from k8s_core.machine.generation import disk, owners, script
from k8s_core.machine.rehearsal import scratch
from k8s_core.model.config import schema
from k8s_core.model.config.types import Component
from k8s_core.model.config.validate import predictions
from k8s_core.model.formats import systemd
from k8s_core.system import confined, files, processes, run, waiting
from k8s_core.system.pki import issue

PLACE = "/run/kubernetes-rehearsal"
NAMESPACE = "kubernetes-rehearsal"
NETWORK = f"/run/netns/{NAMESPACE}"
UNIT = "kubernetes-rehearsal-{}"
UNITS = "/run/systemd/system"
SLICE = "kubernetes_rehearsal.slice"  # beside system.slice: one with a hyphen would be within another
SPARE_S = 60  # beyond the rehearsal's own deadlines; an abandoned process exits by itself
ETCD_URL = "http://127.0.0.1:12379"
PEER_URL = "http://127.0.0.1:12380"
ADMIN_URL = "https://127.0.0.1:12381"
# What would make a copy behave otherwise than the cluster: calls to what cannot be reached, policies that are not made for
# what a rehearsal writes. (A key has the name of the resource, not of its API group.) The leases of leaders go, too.
LEFT_OUT = (
    "validatingwebhookconfigurations/",
    "mutatingwebhookconfigurations/",
    "validatingadmissionpolicybindings/",
    "mutatingadmissionpolicybindings/",
    "horizontalpodautoscalers/",  # they get no metrics there, and what they scale is no accident
)
# Most of the data are in these, and components keep all of them in memory. They need those of kube-system only.
BULKY = ("configmaps", "secrets")
OUTSIDE_KUBE_SYSTEM = (("/", "/kube-system/"), ("/kube-system0", "0"))  # ranges without their ends; "0" follows "/"
START_S = 50  # until an etcd has opened a large copy
DELETE_S = 60  # one request may delete some 100,000 objects
# Flags of an etcd that nobody keeps. A copy of full data has space for what a rehearsal writes.
THROW_AWAY: dict[str, str | None] = {"unsafe-no-fsync": "true", "quota-backend-bytes": "-1"}
# What the kernel lets an account bind: ports below 1024, addresses that the controller lacks. A new network has the defaults.
BINDING = ("ipv4/ip_unprivileged_port_start", "ipv4/ip_nonlocal_bind", "ipv6/ip_nonlocal_bind")
P = ParamSpec("P")
T = TypeVar("T")


class _State(threading.local):
    """Of one job. A minion's jobs may be threads."""

    def __init__(self) -> None:
        self.lock: IO[bytes] | None = None
        self.killed: list[str] = []  # programs, for lack of memory


_STATE = _State()


def clear() -> None:
    """Remove the sandbox: processes, units, network namespace and the copy of the data. Fine if there is none."""
    names = [os.path.basename(path) for path in glob.glob(f"{UNITS}/{UNIT.format('*')}.service")]
    if names:
        run.program(["systemctl", "kill", "--signal=KILL", *names])
        run.program(["systemctl", "stop", *names])
        run.program(["systemctl", "reset-failed", *names])
        for name in names:
            os.unlink(f"{UNITS}/{name}")
    _STATE.killed = []
    if os.path.exists(f"{UNITS}/{SLICE}"):
        run.program(["systemctl", "kill", "--signal=KILL", SLICE])  # what a killed minion let restore the copy is in it, too
        run.program(["systemctl", "stop", SLICE])
        os.unlink(f"{UNITS}/{SLICE}")
        names.append(SLICE)
    if os.path.exists(NETWORK):
        _checked(["ip", "netns", "delete", NAMESPACE])
    if scratch.clear(UNITS) or names:
        run.program(["systemctl", "daemon-reload"])
    shutil.rmtree(PLACE, ignore_errors=True)


def sweep() -> None:
    """Remove what a killed rehearsal left, if none is under way."""
    with _lock_file() as lock, suppress(BlockingIOError):
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        clear()


def build(addresses: Iterable[str], timeout_s: float, directory: str = "") -> str:
    """
    Create an empty sandbox with ``addresses`` on its loopback. Returns the directory for a snapshot.

    A controller has one sandbox, for which this waits ``timeout_s`` plus ``SPARE_S``. Without ``directory``, the data are in
    memory.
    """
    _lock(timeout_s + SPARE_S)
    clear()
    try:
        os.makedirs(PLACE)
        os.chmod(PLACE, owners.PASSABLE)  # what lies below is for its component alone
        _checked(["ip", "netns", "add", NAMESPACE])
        inside(_write_sysctls, {path: files.text(path) for path in map("/proc/sys/net/{}".format, BINDING)})
        _checked(["ip", "-n", NAMESPACE, "link", "set", "lo", "up"])
        with open(f"{PLACE}/addresses", "w", encoding="ascii") as batch:  # a machine with kube-ipvs0 has thousands
            batch.writelines(f"addr add {address}/{128 if ':' in address else 32} dev lo\n" for address in addresses)
        _checked(["ip", "-n", NAMESPACE, "-batch", f"{PLACE}/addresses"])
        _install(scratch.UNIT, scratch.unit(directory))
        _checked(["systemctl", "start", scratch.UNIT])
    except (OSError, CommandExecutionError):
        leave()
        raise
    return scratch.WHERE


def bound(memory_max_mib: int) -> None:
    """Limit memory, CPU and I/O of everything in the sandbox. What needs more memory is killed; nothing is swapped out."""
    limits = {"CPUWeight": run.LITTLE, "IOWeight": run.LITTLE, "MemoryMax": f"{memory_max_mib}M", "MemorySwapMax": 0}
    _install(SLICE, script.unit_text({"Unit": {"Description": "Rehearsal"}, "Slice": limits}))


def out_of_memory() -> list[str]:
    """Return the units and programs that were killed because the sandbox or the machine ran out of memory."""
    names = [os.path.basename(path) for path in sorted(glob.glob(f"{UNITS}/{UNIT.format('*')}.service"))]
    results = {name: run.program(["systemctl", "show", "--value", "-p", "Result", name]).stdout.strip() for name in names}
    return [*_STATE.killed, *(name for name, result in results.items() if result == "oom-kill")]


def lost_lease(name: str, since: float) -> bool:
    """Tell whether a component has lost its leader lease after ``since`` (``time.monotonic``)."""
    return any("leaderelection lost" in line.lower() for line in processes.journal(UNIT.format(name), since))


def leave() -> None:
    """Remove the sandbox and let another rehearsal of this controller have it."""
    clear()
    if _STATE.lock:
        _STATE.lock.close()
    _STATE.lock = None


def restore(component: Component, snapshot: str | None, member: str, peer_url: str = PEER_URL) -> str:
    """Create the data directory of the rehearsal's etcd, owned by the component's user; empty without a ``snapshot``."""
    account, place = run.Credentials(*owners.ids(owners.Account(component["user"], component["group"]))), f"{scratch.WHERE}/copy"
    os.mkdir(place, mode=0o700)
    os.chown(place, *account)
    if not snapshot:
        return place
    os.chown(snapshot, *account)
    command = [etcd_snapshot.etcdutl(component), "snapshot", "restore", snapshot]
    command += ["--data-dir=data", f"--name={member}", f"--initial-cluster={member}={peer_url}"]
    command.append(f"--initial-advertise-peer-urls={peer_url}")
    with scratch.moved(snapshot, f"{place}/data/member/snap/db"):
        process = run.program(command, within=SLICE, account=account, directory=place)
    if process.returncode == -signal.SIGKILL:  # within the bounds of the sandbox, it had no memory left
        _STATE.killed.append(os.path.basename(command[0]))
    run.output(process)
    os.unlink(snapshot)
    return f"{place}/data"


def leave_out(environment: etcdctl.Access, program: str, prefix: str, leases: list[str]) -> int:
    """
    Remove from the copy admission webhooks and policies, leader ``leases`` (NAMESPACE/NAME), and the alarm of a full etcd.

    Most ConfigMaps and Secrets go too, so that time and memory do not grow with them. ``prefix`` is that of the API server's
    keys. Returns the revision at which they can still be read.
    """
    _etcdctl(program, ["alarm", "disarm"], environment, timeout_s=DELETE_S)
    keys = [f"--prefix '{prefix}/{part}'" for part in (*LEFT_OUT, *(f"leases/{lease}" for lease in leases))]
    result = _delete(program, environment, keys)
    bulk = [f"--range '{prefix}/{kind}{first}' '{prefix}/{kind}{end}'" for kind in BULKY for first, end in OUTSIDE_KUBE_SYSTEM]
    with suppress(etcdctl.EtcdError):  # if a busy machine takes too long, components read more than they need
        _delete(program, environment, bulk)
    deleted = any(response["Response"]["response_delete_range"].get("deleted") for response in result["responses"])
    return int(result["header"]["revision"]) - deleted


def adapt(component: Component, generation: str, changed: dict[str, str | None]) -> Component:
    """Copy a generation into the sandbox with ``changed`` flags (None removes one). Returns the component for ``start``."""
    home = f"{PLACE}/{component['name']}"
    source, target = f"{component['home']}/generations/{generation}", f"{home}/generations/{generation}"
    os.makedirs(f"{home}/generations")
    shutil.copytree(source, target)
    for name, content in component.get("replaced", {}).items():
        files.write(f"{target}/{name}", content, "0640")
    for path in [home, f"{home}/generations", target, *(entry.path for entry in os.scandir(target))]:
        os.chmod(path, 0o750 if os.path.isdir(path) else os.stat(path).st_mode & 0o750)
        shutil.chown(path, "root", component["group"])
    os.symlink(f"generations/{generation}", f"{home}/live")
    start = f"{target}/start"
    with open(start, "r+", encoding="utf-8", newline="") as handle:
        text = disk.with_flags(handle.read(), {**component.get("overridden", {}), **changed})
        handle.seek(0)
        handle.truncate()
        handle.write(text)
    staged: Component = {**component, "home": home, "stands_for": component["home"], "network": NETWORK}
    return {**staged, "unit_name": UNIT.format(component["name"]), "since": time.monotonic() - 1}


def start(component: Component, data: str | None = None, environment: dict[str, str] | None = None) -> None:
    """
    Start a component's own unit with the sandbox's home, log directories and network, and do not wait for it.

    For etcd, ``data`` comes from ``restore``, and ``environment`` has flags that replace those in its unit's environment.
    """
    service = dict(component["unit"]["Service"])

    def values(option: str) -> list[str]:
        return schema.listed(service.get(option, []))

    binds, replaced = [systemd.bind(component["home"], component["stands_for"])], list(component["directories"])
    # systemd would give the live directories to the rehearsed account, and delete a runtime directory when the rehearsal ends.
    for path, option in predictions.systemd_directories(service).items():
        service.pop(option, None)
        if path not in (*replaced, component["stands_for"]):
            replaced.append(path)
    if data:
        data_dir = disk.flags(component["home"])["data-dir"]
        service["BindPaths"] = [*values("BindPaths"), systemd.bind(data, data_dir)]
        replaced = [path for path in replaced if path != data_dir]
    if environment:
        variables = [systemd.literal(f"ETCD_{flag.upper().replace('-', '_')}={value}") for flag, value in environment.items()]
        service["Environment"] = [*values("Environment"), *variables]  # the last of a name counts
        service["EnvironmentFile"] = values("EnvironmentFile")[:-1]  # without that of a first start
    temporary = [systemd.temporary_file_system(path, "mode=1777") for path in replaced]
    service |= {
        "BindReadOnlyPaths": [*values("BindReadOnlyPaths"), *binds],
        "TemporaryFileSystem": [*values("TemporaryFileSystem"), *temporary],
        # To systemd a path that is writable is not one that is replaced, too: what is live would be written to.
        "ReadWritePaths": [path for path in values("ReadWritePaths") if path.lstrip("-+") not in replaced],
        "NetworkNamespacePath": NETWORK,
        "Restart": "no",
        **_low_priority(component),
    }
    service = {key: value for key, value in service.items() if value != []}
    unit = {"Unit": {"Description": f"Rehearsal of {component['name']}"}, "Service": service}
    _start_unit(component["unit_name"], script.unit_text(unit))


def start_plain_etcd(component: Component, data: str) -> None:
    """
    Start a throw-away etcd without TLS as the API server ``component``'s user, for a cluster with an external etcd.

    A snapshot carries etcd's users and whether it authenticates them, and a client without TLS has no user. So authentication is
    disabled in the copy, through a second listener, as the user root, which every etcd with authentication has.
    """
    etcd = os.path.join(os.path.dirname(component["etcdctl"]), "etcd")
    certificate, key = _root_credentials(component["group"])
    flags = {
        "data-dir": data,
        "listen-client-urls": f"{ETCD_URL},{ADMIN_URL}",
        "client-cert-auth": "true",
        "trusted-ca-file": certificate,
        "cert-file": certificate,
        "key-file": key,
        "advertise-client-urls": ETCD_URL,
        "listen-peer-urls": PEER_URL,
        "initial-advertise-peer-urls": PEER_URL,
        "initial-cluster": f"default={PEER_URL}",
        **THROW_AWAY,
    }
    service = {
        "Type": "notify",
        "ExecStart": systemd.command([etcd, *(f"--{flag}={value}" for flag, value in flags.items())]),
        "User": component["user"],
        "Group": component["group"],
        "NetworkNamespacePath": NETWORK,
        "PrivateTmp": True,
        "ProtectSystem": "full",
        "NoNewPrivileges": True,
        **_low_priority(component),
    }
    unit = {"Unit": {"Description": "Rehearsal of an etcd"}, "Service": service}
    _start_unit(UNIT.format("etcd"), script.unit_text(unit))
    access = etcdctl.access_to(ADMIN_URL, None, certificate, key)
    _etcdctl(component["etcdctl"], ["auth", "disable", "--insecure-skip-tls-verify"], access, timeout_s=START_S, dial_s=START_S)


def duration_s(component: Component) -> float:
    """Return how long a rehearsal may take. The components have ``timeout_s``, and so has the check of the workloads."""
    return 2 * component["rehearsal"]["timeout_s"] + component["rehearsal"]["window_s"]


def inside(function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Call a function in the sandbox's network and return what it returns."""
    return confined.in_network(NETWORK, function, *args, **kwargs)


def _root_credentials(group: str) -> tuple[str, str]:
    """Write a throw-away self-signed certificate of etcd's user root, readable by a group. Return its path and its key's."""
    certificate, key = f"{scratch.WHERE}/root.crt", f"{scratch.WHERE}/root.key"
    files.write(key, issue.new_key({"algorithm": "ec", "key_size_bits": 256}), "0640", group=group)
    files.write(certificate, issue.authority_certificate(issue.distinguished_name("root"), 1, issue.read_key(key)), "0644")
    return certificate, key


def _write_sysctls(settings: dict[str, str]) -> None:
    """Write kernel settings (path: value) for the current network namespace, skipping those that it lacks."""
    for path, value in settings.items():
        with suppress(OSError), open(path, "w", encoding="ascii") as handle:
            handle.write(value)


def _low_priority(component: Component) -> dict[str, Any]:
    """Return the settings of a unit that give it less priority than what serves, and a time limit."""
    lifetime_s = duration_s(component) + SPARE_S
    limits = {"TimeoutStartSec": lifetime_s, "RuntimeMaxSec": lifetime_s}  # a start takes longer there than in earnest
    return {"Slice": SLICE, "OOMScoreAdjust": run.FIRST_TO_GO, **limits}


def _lock_file() -> IO[bytes]:
    """Open the file of the lock, which root alone may: whoever can read a file can hold its lock, and all rehearsals with it."""
    handle = os.open(f"{PLACE}.lock", os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
    os.fchmod(handle, 0o600)  # an earlier release left it world-readable
    return os.fdopen(handle, "wb")


def _lock(timeout_s: float) -> None:
    """Wait for the lock; the kernel releases it when its holder dies."""
    if _STATE.lock:
        return
    lock = _lock_file()  # open as long as the sandbox is ours
    for _ in waiting.attempts(timeout_s, 0.3):
        with suppress(BlockingIOError):
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            _STATE.lock = lock
            return
    raise FormulaError(f"another rehearsal of this controller holds {PLACE}.lock")


def _start_unit(name: str, text: str) -> None:
    _install(f"{name}.service", text)
    _checked(["systemctl", "start", "--no-block", f"{name}.service"])


def _install(name: str, text: str) -> None:
    """Write a unit. systemd reads a new one when it is asked for; a reload reads all units of the machine, and takes long."""
    os.makedirs(UNITS, exist_ok=True)
    files.write(f"{UNITS}/{name}", text)
    known = _checked(["systemctl", "show", "-p", "FragmentPath,NeedDaemonReload", name]).split()
    if {*known} != {f"FragmentPath={UNITS}/{name}", "NeedDaemonReload=no"}:
        _checked(["systemctl", "daemon-reload"])


def _checked(command: list[str]) -> str:
    return run.output(run.program(command))


def _delete(program: str, access: etcdctl.Access, keys: list[str]) -> dict[str, Any]:
    """Delete keys, as etcdctl's arguments name them, in one transaction without conditions. Returns the response."""
    script = "\n" + "".join(f"del {key}\n" for key in keys) + "\n\n"
    return dict(json.loads(_etcdctl(program, ["txn", "--write-out=json"], access, timeout_s=DELETE_S, stdin=script)))


def _etcdctl(program: str, arguments: list[str], access: etcdctl.Access, **options: Any) -> str:
    """Run etcdctl in the network and within the bounds of the sandbox. If it is killed there, it had no memory left."""
    try:
        return inside(etcdctl.execute, program, arguments, access, within=SLICE, **options)
    except etcdctl.EtcdError as exc:
        if exc.killed:
            _STATE.killed.append("etcdctl")
        raise

"""
Find the components that another installer runs on this machine, in static pods or in units, and read their files.

Flags, mounts, variables and etcd's directories come from the process. A manifest or unit may be a copy, or may have been edited
since the process started, so it only tells how to stop the component and how to start it again.
"""

import glob
import json
import os
import re
import time
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.etcd import datadir
from k8s_core.machine.generation import live, service
from k8s_core.model.adoption import inspection
from k8s_core.model.adoption.inspection import Predecessor, Source
from k8s_core.model.checks import guarantees
from k8s_core.model.config.grammar import values
from k8s_core.model.config.schema import API, MANAGER, SCHEDULER, listed
from k8s_core.model.config.types import Settings
from k8s_core.model.pki import contents, pem
from k8s_core.model.util import net
from k8s_core.system import files, https, namespaces, processes, run

MANIFESTS = "/etc/kubernetes/manifests"
MAX_FILE_BYTES = 128 << 10  # all of them have to fit into one of Salt's events
AUTHORITY_FLAGS = ("client-ca-file", "requestheader-client-ca-file", "etcd-cafile", "trusted-ca-file", "root-ca-file")
AUTHORITY_KEY = re.compile(r"(^|[-_.])ca[-_.]")  # in a file's name. Loading the keys of all machines would take long
PORTS: dict[str, int] = {API: 6443, MANAGER: 10257, SCHEDULER: 10259}  # without the flag


def running(name: str) -> list[int]:
    """Return the processes of a program in this machine's network. Pods of workloads and rehearsals have their own."""
    network, pids = os.readlink("/proc/self/ns/net"), []
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with suppress(OSError):
            program = os.path.basename(files.text(f"/proc/{pid}/cmdline").partition("\0")[0])
            if program == name and os.readlink(f"/proc/{pid}/ns/net") == network:
                pids.append(pid)
    return pids


def discover(name: str, api: Predecessor | None) -> Predecessor | None:
    """
    Return None if the component does not run. ``api`` tells which of several etcds is the cluster's.

    Raises FormulaError for one that cannot be stopped and started again.
    """
    candidates = {pid: _flags(name, pid) for pid in running(name)}
    if name == "etcd":
        used = {net.place(url)[1] for url in guarantees.split(api["flags"].get("etcd-servers", ""))} if api else set()
        candidates = {pid: flags for pid, flags in candidates.items() if used & _client_ports(flags)}
    else:
        further = _further_pods(name, static_pods()).values()
        candidates = {pid: flags for pid, flags in candidates.items() if _ports(name, flags) not in further}
        candidates = {pid: flags for pid, flags in candidates.items() if PORTS[name] in _ports(name, flags)} or candidates
    if not candidates:
        return None
    if len(candidates) > 1:
        raise FormulaError(
            f"{name} runs more than once (processes {', '.join(map(str, candidates))}). If one is ending, run this again. "
            "Otherwise stop the one that is not to be adopted until the adoption is done."
        )
    ((pid, flags),) = candidates.items()
    predecessor = _of_unit(name, pid) or _of_pod(name, pid, flags)
    if not predecessor:
        raise FormulaError(f"{name} (process {pid}) is neither a static pod nor the main process of a systemd unit.")
    predecessor["mounts"] = mounts = namespaces.host_paths(pid)
    predecessor["environment"] = inspection.own_variables(_environment(pid), files.text(f"/proc/{pid}/cmdline"))
    predecessor["flags"] = {flag: inspection.on_host(mounts, value) for flag, value in flags.items()}
    _require_same_files(name, pid, flags, mounts)
    if name == "etcd":
        predecessor["flags"] = _with_open_directories(pid, predecessor["flags"])
    try:
        predecessor.update(_ask(name, predecessor["flags"]))
    except (OSError, ValueError, KeyError, TypeError) as exc:
        raise FormulaError(f"{name} does not report its release ({exc}). Only a healthy control plane is adopted.") from exc
    return predecessor


def _require_same_files(name: str, pid: int, flags: Settings, mounts: Mapping[str, str]) -> None:
    """Raise FormulaError if a flag names a file whose content on the host is not what the process sees."""
    for flag, value in flags.items():
        for path in inspection.named_paths(flag, value):
            inside, outside = f"/proc/{pid}/root{path}", inspection.on_host(mounts, path)
            if os.path.isfile(inside) and not namespaces.is_same(inside, outside) and files.text(inside) != files.text(outside):
                raise FormulaError(
                    f"{outside} is not the file that {name} (process {pid}) has as --{flag}. Mount that file from the host, "
                    f"and restart {name} with its installer."
                )


def _with_open_directories(pid: int, flags: Settings) -> Settings:
    """Return etcd's flags with the directories that it has open. A link or a configuration file may name others by now."""
    directories, flags = datadir.in_use(pid), dict(flags)
    for flag in ("data-dir", "wal-dir"):
        if flag not in directories:
            raise FormulaError(
                f"etcd (process {pid}) has no data open in a persistent directory of this host. If it is starting, run this "
                "again. Otherwise take a snapshot before it stops, and move its data to such a directory."
            )
        named = flags.get(flag, "") if flag == "data-dir" else datadir.wal_directory(flags)
        if not (os.path.isabs(named) and namespaces.is_same(named, directories[flag])):
            flags[flag] = directories[flag]
    return flags


def next_data_directory(etcd: Predecessor) -> str | None:
    """Return the data directory with which etcd's manifest or unit would start it again, or None if they do not tell."""
    texts = [files.text(path) or source["text"] for path, source in etcd["sources"].items()]
    if etcd["unit"]:
        packaged = processes.of_unit(etcd["unit"]).unit
        directory = datadir.named_by_unit(texts if packaged in etcd["sources"] else [files.text(packaged), *texts])
        return inspection.on_host(etcd["mounts"], directory) if directory else None
    pod = inspection.document(texts[-1]).get("spec") or {}
    for container in pod.get("containers") or []:
        variables = {entry["name"]: str(entry.get("value", "")) for entry in container.get("env") or []}
        directory = inspection.parse_flags(_command(container)).get("data-dir") or variables.get("ETCD_DATA_DIR", "")
        if directory.startswith("/") and "$" not in directory:
            return str(inspection.on_host(inspection.volumes(pod, container), directory))
    return None


def _flags(name: str, pid: int) -> Settings:
    flags = inspection.parse_flags(files.text(f"/proc/{pid}/cmdline").split("\0")[1:])
    if name != "etcd":
        return flags
    return inspection.etcd_flags(flags, _environment(pid), lambda path: files.text(f"/proc/{pid}/root{path}"))


def _environment(pid: int) -> dict[str, str]:
    return dict(entry.partition("=")[::2] for entry in files.text(f"/proc/{pid}/environ").split("\0"))


def _client_ports(flags: Settings) -> set[int | None]:
    return {net.place(url)[1] for url in guarantees.split(flags.get("listen-client-urls", ""))}


def unit_of(pid: int) -> str:
    """Return the unit whose main process this is, without .service; "" for none."""
    units = re.findall(r"/([^/\n]+)\.service$", files.text(f"/proc/{pid}/cgroup"), re.M)
    return next((unit for unit in units if processes.of_unit(unit).pid == pid), "")


def _of_unit(name: str, pid: int) -> Predecessor | None:
    if not (unit := unit_of(pid)):
        return None
    process = processes.of_unit(unit)
    if process.unit.startswith("/run/"):
        raise FormulaError(f"{name} runs in the transient unit {unit}, which could not be started again. Give it a unit file.")
    paths = [path for path in process.drop_ins if os.path.dirname(path) == f"{service.UNITS}/{unit}.service.d"]
    drop_ins = [path for path in process.drop_ins if "/service.d/" not in path]  # those of all services stay in effect
    remarks = []
    if processes.needs_reload(f"{unit}.service"):
        remarks.append(f"{process.unit} has changed since systemd read it. A rollback starts what the file says now.")
    version = run.program([str(process.binary), "--version"], account=run.NOBODY).stdout if name not in (API, "etcd") else ""
    return {
        "unit": unit,
        "enabled": process.enabled,
        "sources": _sources([process.unit, *paths] if process.unit.startswith("/etc/") else paths),
        "unit_files": {path: files.text(path) for path in (process.unit, *drop_ins)},
        "flags": {},
        "mounts": {},
        "environment": {},
        "release": _release(version),
        "members": [],
        "remarks": remarks,
    }


def _of_pod(name: str, pid: int, flags: Settings) -> Predecessor | None:
    """Find all manifests of a process. A kubelet reads every file of its directory, so a copy would start the pod again."""
    documents = static_pods()
    pods, further = {path: document["spec"] for path, document in documents.items()}, _further_pods(name, documents)
    own = {
        path: container
        for path, container in containers(name, documents).items()
        if path not in further and (name != "etcd" or ports(name, container) in (set(), _client_ports(flags)))
    }
    if not own:
        return None

    def likeness(path: str) -> tuple[bool, bool]:
        volumes = inspection.volumes(pods[path], own[path])
        has_mounts = all(namespaces.is_same(f"/proc/{pid}/root{point}", source) for point, source in volumes.items())
        return has_mounts, inspection.parse_flags(_command(own[path])).items() <= flags.items()

    *copies, path = sorted(own, key=likeness)  # among equals the last name wins, as in the kubelet
    container, differing = own[path], [copy for copy in copies if pods[copy] != pods[path]]
    for copy in differing:
        if pod_name(documents[copy]) != pod_name(documents[path]):
            raise FormulaError(
                f"{copy} has a second pod of {name}, which could start instead of the right one in a rollback. Move it out of "
                "that directory."
            )
    if others := ", ".join(str(other.get("name")) for other in pods[path]["containers"] if other is not container):
        raise FormulaError(
            f"{path} has further containers ({others}), which would stop with {name}. Give them a static pod of their own."
        )
    remarks = [f"{copy} differs from {path}, and does not run. Move it out of that directory." for copy in differing]
    remarks += [f"{other} runs another instance, which stays a static pod. Upgrade it yourself." for other in further]
    return {
        "unit": "",
        "enabled": True,
        "sources": _sources([*copies, path]),
        "resolver": files.text(f"/proc/{pid}/root/etc/resolv.conf"),
        "flags": {},
        "mounts": {},
        "environment": {},
        "release": _release(str(container.get("image")).partition("@")[0].rpartition(":")[2]),
        "members": [],
        "remarks": remarks,
    }


def static_pods() -> dict[str, dict[str, Any]]:
    """Return the manifests that the kubelet reads, by path."""
    paths = filter(os.path.isfile, sorted(glob.glob(f"{manifests()}/*")))
    documents = {path: inspection.document(files.text(path)) for path in paths}
    return {path: document for path, document in documents.items() if isinstance(document.get("spec"), dict)}


def containers(name: str, documents: Mapping[str, Any]) -> dict[str, dict[str, Any]]:
    """Return the containers that run a program, by the paths of their manifests."""
    return {
        path: container
        for path, document in documents.items()
        for container in listed(document["spec"].get("containers") or [])
        if isinstance(container, dict) and os.path.basename(str(listed(container.get("command") or "-")[0])) == name
    }


def pod_name(document: Mapping[str, Any]) -> str:
    return str((document.get("metadata") or {}).get("name"))


def ports(name: str, container: Mapping[str, Any]) -> set[int | None]:
    """Return the ports at which a container would serve clients, as far as its flags tell."""
    with suppress(ValueError):  # a variable
        return _ports(name, inspection.parse_flags(_command(container)))
    return set()


def _ports(name: str, flags: Settings) -> set[int | None]:
    return _client_ports(flags) if name == "etcd" else {int(flags.get("secure-port", PORTS[name]))}


def _further_pods(name: str, documents: Mapping[str, Any]) -> dict[str, set[int | None]]:
    """Return the pods that can run beside the one that is named as the component, with their ports on the host, by path."""
    places = {
        path: ports(name, container) if documents[path]["spec"].get("hostNetwork") else set()
        for path, container in containers(name, documents).items()
    }
    own = {path: place for path, place in places.items() if pod_name(documents[path]) == name and name != "etcd"}
    return {path: place for path, place in places.items() if own and place not in own.values()}


def _command(container: Mapping[str, Any]) -> list[str]:
    return [*map(str, [*listed(container["command"])[1:], *listed(container.get("args") or [])])]


def etcds_with_former_authorities() -> Iterator[tuple[int, str]]:
    """Yield each etcd with each file of CAs that was written since its start, the only time at which it reads them."""
    for pid in running("etcd"):
        with suppress(OSError, IndexError, FormulaError):  # it has ended
            ticks = int(files.text(f"/proc/{pid}/stat").rpartition(")")[2].split()[19]) + 1  # its start, rounded up
            age_s, flags = time.clock_gettime(time.CLOCK_BOOTTIME) - ticks / os.sysconf("SC_CLK_TCK"), _flags("etcd", pid)
            for flag in ("trusted-ca-file", "peer-trusted-ca-file"):
                path = f"/proc/{pid}/root{flags.get(flag, '')}"
                if os.path.isfile(path) and 0 <= time.time() - os.path.getmtime(path) < age_s:
                    yield pid, path


def kubelet_flags() -> Settings:
    return next((_flags("kubelet", pid) for pid in running("kubelet")), {})


def kubelet_settings() -> dict[str, Any]:
    """Return the configuration of the kubelet that runs here; {} without one."""
    flags = kubelet_flags()
    settings = inspection.document(files.text(flags.get("config", "")))
    return settings | ({"staticPodPath": flags["pod-manifest-path"]} if flags.get("pod-manifest-path") else {})


def manifests() -> str:
    return str(kubelet_settings().get("staticPodPath") or MANIFESTS)


def _sources(paths: Iterable[str]) -> dict[str, Source]:
    statuses = {path: os.stat(path) for path in filter(os.path.isfile, paths)}
    return {
        path: {
            "text": files.text(path),
            "mode": f"{status.st_mode & 0o777:04o}",
            "owner": [status.st_uid, status.st_gid],
            "link": os.readlink(path) if os.path.islink(path) else "",
        }
        for path, status in statuses.items()
    }


def _release(text: str) -> str:
    return match[0] if (match := re.search(values.RELEASE, text)) else ""


def _ask(name: str, flags: Settings) -> Any:
    """Return the release that a component reports, and etcd's members. An etcd without TLS stays external, so it is not asked."""
    if name == API:
        version = _get(*api_place(flags), "/version", live.client_pair(flags))
        return {"release": version["gitVersion"].removeprefix("v")}
    if name != "etcd" or not flags.get("peer-cert-file"):
        return {}
    host, port = net.place(guarantees.split(flags["listen-peer-urls"])[0])
    address = net.host(flags["initial-advertise-peer-urls"]) if host in net.WILDCARDS else host
    pair = flags["peer-cert-file"], flags["peer-key-file"]
    version, members = (_get(str(address), port or 2380, path, pair) for path in ("/version", "/members"))
    facts = {"release": version["etcdserver"], "members": [member["peerURLs"] for member in members]}
    own = [member for member in members if member.get("name") == flags.get("name", "default")]
    return {**facts, "member": (f"{own[0]['id']:x}", own[0]["peerURLs"])} if len(own) == 1 else facts


def api_place(flags: Settings) -> tuple[str, int]:
    """Return the address and port at which this machine reaches an API server with these flags."""
    address = "127.0.0.1" if flags.get("bind-address", "") in net.WILDCARDS else flags["bind-address"]
    return address, int(flags.get("secure-port", PORTS[API]))


def _get(address: str, port: int, path: str, pair: tuple[str, str] | None) -> Any:
    response = https.request(address, port, path, None, pair)
    if response["status"] != 200:
        raise ValueError(f"{path} returned {response['status']}")
    return json.loads(response["body"])


def read(predecessor: Predecessor) -> dict[str, str]:
    """Return the files that the flags name, those that these name, and the keys of CAs that lie beside them."""
    texts: dict[str, str] = {}

    def visit(path: str) -> None:
        if path not in texts and os.path.isfile(path) and os.path.getsize(path) <= MAX_FILE_BYTES:
            texts[path] = files.stored_text(path)
            inspection.with_files(inspection.document(texts[path]), path, predecessor["mounts"], visit)

    for flag, value in predecessor["flags"].items():
        for path in inspection.named_paths(flag, value):
            visit(path)
    for path in (predecessor["flags"].get(flag, "") for flag in AUTHORITY_FLAGS):
        texts |= dict(_authority_keys(os.path.dirname(path), texts[path])) if path in texts else {}
    return texts


def _authority_keys(directory: str, bundle: str) -> Iterator[tuple[str, str]]:
    for path in glob.glob(f"{glob.escape(directory)}/*"):
        text = files.text(path) if AUTHORITY_KEY.search(os.path.basename(path)) else ""
        if contents.has_private_key(text) and {*pem.public_keys(text)} & {*pem.public_keys(bundle)}:
            yield path, text

"""Find the components that another installer runs on this machine, in static pods or in units, and read their files."""

import glob
import json
import os
import re
import shlex
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from k8s_core.errors import FormulaError, suppress
from k8s_core.model import guarantees, net
from k8s_core.model.adoption import inspection
from k8s_core.model.adoption.inspection import Predecessor, Source
from k8s_core.model.config import values
from k8s_core.model.config.schema import API
from k8s_core.model.config.types import Settings
from k8s_core.model.pki import contents, pem
from k8s_core.node.generation import live, service
from k8s_core.system import files, https, processes, run

MANIFESTS = "/etc/kubernetes/manifests"
MAX_FILE_BYTES = 128 << 10  # all of them have to fit into one of Salt's events
AUTHORITY_FLAGS = ("client-ca-file", "requestheader-client-ca-file", "etcd-cafile", "trusted-ca-file", "root-ca-file")
AUTHORITY_KEY = re.compile(r"(^|[-_.])ca[-_.]")  # in a file's name. Loading the keys of all nodes would take long
# What a unit may need to work. Its account, restarts and sandbox are replaced by the formula's.
UNIT_OPTIONS = re.compile(
    r"^\s*(Requires\w*|BindsTo|PartOf|Condition\w+|Exec(?:StartPre|StartPost|Stop\w*)|Memory(?:Max|High|Low|Min|Limit)|CPU\w+|IO\w+"
    r"|Nice|Slice|SupplementaryGroups|Bind\w*Paths)=",
    re.M,
)
POD_OPTIONS = ("hostAliases", "dnsConfig", "initContainers")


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
    if not candidates:
        return None
    if len(candidates) > 1:
        raise FormulaError(f"{name} runs more than once (processes {', '.join(map(str, candidates))}). Wait until one has ended.")
    ((pid, flags),) = candidates.items()
    predecessor = _of_unit(name, pid) or _of_pod(name, flags)
    if not predecessor:
        raise FormulaError(f"{name} (process {pid}) is neither a static pod nor the main process of a systemd unit.")
    predecessor["flags"] = {flag: inspection.on_host(predecessor["mounts"], value) for flag, value in flags.items()}
    try:
        predecessor.update(_ask(name, predecessor["flags"]))
    except (OSError, ValueError, KeyError, TypeError) as exc:
        raise FormulaError(f"{name} does not tell its release ({exc}). Only a healthy control plane is adopted.") from exc
    return predecessor


def _flags(name: str, pid: int) -> Settings:
    flags = inspection.parse_flags(files.text(f"/proc/{pid}/cmdline").split("\0")[1:])
    if name != "etcd":
        return flags
    return inspection.etcd_flags(flags, _environment(pid), lambda path: files.text(f"/proc/{pid}/root{path}"))


def _environment(pid: int) -> dict[str, str]:
    return dict(entry.partition("=")[::2] for entry in files.text(f"/proc/{pid}/environ").split("\0"))


def _client_ports(flags: Settings) -> set[int | None]:
    return {net.place(url)[1] for url in guarantees.split(flags.get("listen-client-urls", ""))}


def _of_unit(name: str, pid: int) -> Predecessor | None:
    units = re.findall(r"/([^/\n]+)\.service$", files.text(f"/proc/{pid}/cgroup"), re.M)
    if not (unit := next((unit for unit in units if processes.of_unit(unit).pid == pid), "")):
        return None
    process = processes.of_unit(unit)
    if process.unit.startswith("/run/"):
        raise FormulaError(f"{name} runs in the transient unit {unit}, which could not be started again. Give it a unit file.")
    paths = [path for path in process.drop_ins if os.path.dirname(path) == f"{service.UNITS}/{unit}.service.d"]
    remarks = [f"the options of {path} are not carried over, except flags and variables." for path in paths]
    if options := sorted({*UNIT_OPTIONS.findall(files.text(process.unit))}):
        remarks.append(f"{', '.join(options)} of its unit. If you need that, declare it in the component's `unit`.")
    if processes.needs_reload(f"{unit}.service"):
        remarks.append(f"{process.unit} has changed since systemd read it. A rollback starts what the file says now.")
    version = run.program([str(process.binary), "--version"], account=run.NOBODY).stdout if name not in (API, "etcd") else ""
    return {
        "unit": unit,
        "enabled": process.enabled,
        "sources": _sources([*[process.unit] * process.unit.startswith("/etc/"), *paths]),
        "flags": {},
        "mounts": {},
        "environment": _variables(unit, pid),
        "release": _release(version),
        "members": [],
        "remarks": remarks,
    }


def _variables(unit: str, pid: int) -> dict[str, str]:
    """Return those that the unit or its files declare, and not systemd's own."""
    shown = processes.systemctl("show", f"{unit}.service", "-p", "Environment,EnvironmentFiles")
    names = {word.partition("=")[0] for word in shlex.split(processes.properties(shown).get("Environment", ""))}
    for path in re.findall(r"^EnvironmentFiles=(\S+)", shown, re.M):
        names |= {*re.findall(r"^\s*(\w+)=", files.text(path), re.M)}
    arguments = files.text(f"/proc/{pid}/cmdline").replace("\0", " ")
    return {
        name: value
        for name, value in _environment(pid).items()
        if name in names and not name.startswith("ETCD") and not ("--" in value and value.split()[0] in arguments)
    }


def _of_pod(name: str, flags: Settings) -> Predecessor | None:
    """A kubelet reads every file of its directory, so a copy of a manifest would start the pod again."""
    pods = {path: inspection.document(files.text(path)).get("spec") or {} for path in sorted(glob.glob(f"{manifests()}/*"))}
    containers = {
        path: container
        for path, pod in pods.items()
        for container in pod.get("containers") or []
        if os.path.basename((container.get("command") or [""])[0]) == name
        and (name != "etcd" or _client_ports(inspection.parse_flags(_command(container))) in (set(), _client_ports(flags)))
    }
    if not containers:
        return None
    path, container = min(containers.items(), key=lambda entry: len(entry[0]))
    if len(pods[path]["containers"]) > 1:
        raise FormulaError(f"{path} has further containers, which would stop with {name}. Give them a static pod of their own.")
    volumes = {volume["name"]: volume["hostPath"]["path"] for volume in pods[path].get("volumes") or [] if "hostPath" in volume}
    remarks = [f"{option} of its manifest are not carried over." for option in POD_OPTIONS if pods[path].get(option)]
    if (container.get("resources") or {}).get("limits"):
        remarks.append("its resource limits are not carried over. Declare MemoryMax or CPUQuota in its unit.")
    return {
        "unit": "",
        "enabled": True,
        "sources": _sources(containers),
        "flags": {},
        "mounts": {
            mount["mountPath"].rstrip("/"): os.path.join(volumes[mount["name"]], mount.get("subPath", "")).rstrip("/")
            for mount in container.get("volumeMounts") or []
            if mount["name"] in volumes
        },
        "environment": {
            entry["name"]: str(entry.get("value", "")) for entry in container.get("env") or [] if entry["name"][:5] != "ETCD_"
        },
        "release": _release(str(container.get("image")).partition("@")[0].rpartition(":")[2]),
        "members": [],
        "remarks": remarks,
    }


def _command(container: Mapping[str, Any]) -> list[str]:
    return [*container["command"][1:], *(container.get("args") or [])]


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
    return {
        path: {"text": files.text(path), "mode": f"{os.stat(path).st_mode & 0o777:04o}"} for path in filter(os.path.isfile, paths)
    }


def _release(text: str) -> str:
    return match[0] if (match := re.search(values.RELEASE, text)) else ""


def _ask(name: str, flags: Settings) -> Any:
    """Return the release that a component reports, and etcd's members. An etcd without TLS stays external, so it is not asked."""
    if name == API:
        address = "127.0.0.1" if flags.get("bind-address", "") in net.WILDCARDS else flags["bind-address"]
        version = _get(address, int(flags.get("secure-port", 6443)), "/version", live.client_pair(flags))
        return {"release": version["gitVersion"].removeprefix("v")}
    if name != "etcd" or not flags.get("peer-cert-file"):
        return {}
    host, port = net.place(guarantees.split(flags["listen-peer-urls"])[0])
    address = net.host(flags["initial-advertise-peer-urls"]) if host in net.WILDCARDS else host
    pair = flags["peer-cert-file"], flags["peer-key-file"]
    version, members = (_get(str(address), port or 2380, path, pair) for path in ("/version", "/members"))
    return {"release": version["etcdserver"], "members": [member["peerURLs"] for member in members]}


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
            texts[path] = files.text(path)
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

"""This module describes the nodes that the formula manages: their reports and their Node objects."""

import hashlib
import json
import re
import types
from collections.abc import Mapping
from typing import Any, Literal, TypedDict, get_args, get_origin, is_typeddict

from k8s_core.model.config.node_schema import (
    COMMAND,
    CONFIRMED_AUTHORITIES,
    CORDON_MANAGER,
    RUNTIME_CONFIG,
    RUNTIME_UNIT,
    STARTUP_TAINT,
    UNINITIALIZED,
    Marks,
    is_runtime_file,
    runtime_line,
    taint_object,
    taint_text,
)
from k8s_core.model.config.schema import file_fingerprint

NO_NETWORK = "NetworkReady=false"
# After a change of one of these, kubelet or containerd no longer finds or keeps the running containers.
CONTAINER_SETTING = re.compile(
    r'^ *"?(cgroupDriver|cgroupRoot|cgroupsPerQOS|containerRuntimeEndpoint|SystemdCgroup|snapshotter|root|state)"? *[:=] *(\S+)',
    re.M,
)
CONTAINER_FLAG = re.compile(r"--(cgroup-driver|cgroup-root|cgroups-per-qos|container-runtime-endpoint|root-dir)[= ](\S+)")


class SurveyRequest(TypedDict):
    """Holds the declared settings that a node needs to respond to the survey. These fields are in its MANIFEST too."""

    server: str
    socket: str  # of the container runtime
    ipv6: bool  # pods have IPv6 addresses
    adopts_runtime: bool  # the formula also manages a containerd that was there before
    flanneld: bool  # the formula runs it. Without it, the MANIFEST lacks this field
    kube_router: bool  # likewise


class Runtime(TypedDict):
    """Describes the container runtime of a node."""

    managed: bool  # the formula has installed it or taken it over, or would do so
    version: str  # of the containerd that the formula has not downloaded; "" without one
    error: str  # why a kubelet cannot use the runtime, if the formula does not manage it


class Resolvers(TypedDict):
    """Lists the DNS servers of a node."""

    given: list[str] | None  # by the kubelet to pods that do not use the cluster's DNS; None if no kubelet runs
    upstream: list[str]  # those to which a cache on the node forwards, as far as that is known


class Trip(TypedDict):
    """Records one attempt of a pod to reach something."""

    check: str
    namespace: str  # of the pod that has sent
    peer: str  # the node of the pod that was to be reached; "" for a Service
    peer_namespace: str
    error: str
    is_linked: bool | None  # the peer has responded, if only to a ping. None unless the formula's Flannel leads there


class Vitals(TypedDict):
    """Holds the facts that a node itself contributes to its gate."""

    boot_id: str
    checks: dict[str, str]  # an error or "" for each check of ``node_health`` that the machine makes
    sandbox_image: str  # "" if it is not known
    pod_ranges: list[str]  # that its pod network has set up
    exits: dict[str, int]  # by unit, how often systemd has restarted it since it was started
    traffic: list[Trip] | None  # of its running pods; None unless it was asked for


class Host(TypedDict):
    """Holds the settings of a machine on which its kubelet depends."""

    addresses: list[str]
    kubelet_addresses: list[str]  # that its running kubelet was told to use
    swap: list[str]
    cgroup_v1: bool
    tolerated: list[str]  # the checks of the machine that the kubelet's present settings turn off
    disabled: list[str]  # the kernel settings for pod traffic that are off
    overridden: dict[str, str]  # the files that undo a kernel setting of the formula at the next boot, by setting
    unwritable: dict[str, str]  # by directory, why its disk takes no more data
    edited: list[str]  # the paths of the live generation's files that were edited on the machine
    deleted: list[str]  # the paths of those that were deleted there


class Machine(Host):
    """Holds a node's response to the survey."""

    boot_id: str
    test: bool  # Salt's setting forbids changes
    arch: str
    is_debian: bool
    advertised: list[str]  # interfaces that would lose their IPv6 default route when forwarding is enabled
    runtime: Runtime
    problems: dict[str, str]  # the failed checks of ``Vitals``
    stuck: list[str]  # those of them that a restart of their unit cures
    server_error: str  # why it cannot reach the server of the question
    server: str  # the API's URL that its kubelet uses now
    is_server_gone: bool  # ``server`` is not the declared server, and does not respond
    container_settings: list[str]
    good_container_settings: list[str]  # that a rollback would bring back
    handlers: dict[str, str]  # containerd's runtimes, each with the file that defines it
    default_handler: str  # "" unless containerd's file names one
    stacks_profiles: bool  # its kernel gives the processes of `kubectl exec` a stacked AppArmor profile
    package_lock: str  # the process that holds a lock of apt, if the machine is unprepared
    untrusted: str  # an error if another account could replace what root runs
    foreign: str  # the unit of a kubelet that has none of the formula's files
    foreign_settings: dict[str, str]  # that kubelet's flags and configuration fields, each value as JSON
    foreign_server: str  # the API's URL that this foreign kubelet uses
    foreign_options: dict[str, list[str]]  # by file, what its unit sets. Variables are named as $NAME, and no value is shown
    resolvers: Resolvers
    static_pods: list[str]  # the manifests that it runs
    unprepared: list[str]  # what ``runtime.sls`` would change
    transport: str  # what the flanneld of the good generation must share with the other nodes; "" without flanneld
    enforces: bool  # the good generation has kube-router
    other_network: list[str]  # the CNI lists and the bridge of pod networks that are not the formula's
    rival_list: str  # the CNI list that the runtime prefers to that of a running flanneld, or ""
    has_plugin_update: bool  # its copies of the CNI plugins differ from their package, or have not passed their gate
    downloads: list[str]  # programs that are to be fetched
    checksums: dict[str, str]  # by ``Download.program``: the SHA-256 of what it has fetched, or ""
    releases: list[str]  # of the live and the good generation
    installed: bool  # it has a generation, or the files of ``k8s_rollout.worker``
    unfinished: bool  # the live generation has not passed its gate
    files: dict[str, str]  # fingerprints of the live generation's files, as they are in their places
    stopped: list[str]  # programs that do not run as these files say
    credentials: dict[str, str]  # fingerprints of those in use
    failures: dict[str, str]  # reasons, by generation
    traffic: list[Trip] | None  # of its running pods; only in a brief survey


class NodeObject(TypedDict):
    """Summarizes a Node object of the API."""

    ready: bool
    reports: bool  # its kubelet posts the status
    message: str  # of the condition Ready
    release: str
    boot_id: str
    addresses: list[str]
    labels: dict[str, str]
    taints: list[str]
    cordon: Literal["", "operator", "formula"]
    pressure: list[str]  # conditions such as DiskPressure
    network_error: str  # the reason of the condition NetworkUnavailable, if that is true
    probes: dict[str, str]  # an error or "" for the checks that a controller has made through the API
    pod_ranges: list[str]
    volumes: int  # the number of volumes in use
    obstacle: str  # why it keeps the STARTUP_TAINT
    authorities: str  # the value of its annotation CONFIRMED_AUTHORITIES


class Update(TypedDict):
    """Says how the change of a node ended."""

    result: Literal["new serving", "old serving", "not serving"]
    error: str
    seconds: float


class Collected(TypedDict):
    """Holds one machine's contribution to the support archive."""

    versions: dict[str, object]
    journals: dict[str, str]
    missing: list[str]


def has_type(value: object, hint: Any) -> bool:
    """Tell whether a response has one of the types above."""
    origin, arguments = get_origin(hint), get_args(hint)
    if is_typeddict(hint):
        return isinstance(value, dict) and all(has_type(value.get(key), kind) for key, kind in hint.__annotations__.items())
    if origin is types.UnionType:
        return any(has_type(value, argument) for argument in arguments)
    if origin is list:
        return isinstance(value, list) and all(has_type(item, arguments[0]) for item in value)
    if origin is dict:
        return isinstance(value, dict) and all(
            isinstance(key, str) and has_type(item, arguments[1]) for key, item in value.items()
        )
    return value in arguments if origin is Literal else isinstance(value, (int, float) if hint is float else hint)


def generation(fingerprints: Mapping[str, str]) -> str:
    """Return the name of the generation whose files have these fingerprints."""
    return hashlib.sha256(json.dumps(fingerprints, sort_keys=True).encode()).hexdigest()[:16]


def fingerprints(texts: Mapping[str, str], has_own_runtime: bool) -> dict[str, str]:
    """
    Return the fingerprints of the files that a node installs.

    The runtime's files count only with ``has_own_runtime``: a runtime that the formula does not manage keeps its configuration.
    """
    return {name: file_fingerprint(text) for name, text in texts.items() if has_own_runtime or not is_runtime_file(name)}


def container_settings(texts: Mapping[str, str], has_own_runtime: bool) -> list[str]:
    """Return the settings in a node's files whose change needs a drain."""
    text = "\n".join([texts.get("kubelet.yaml", ""), texts.get(RUNTIME_CONFIG, "") if has_own_runtime else ""])
    command = " ".join(COMMAND.findall(texts.get("kubelet.service", "")))
    pairs = [*CONTAINER_SETTING.findall(text), *CONTAINER_FLAG.findall(command)]
    if has_own_runtime and (line := runtime_line(texts.get(RUNTIME_UNIT, ""))):
        pairs.append(("containerd", line))
    return sorted({f"{key}={value}" for key, value in pairs})


def tolerated(settings: object, unit: str = "") -> list[str]:
    """Return which of the checks ``failSwapOn`` and ``failCgroupV1`` a kubelet's settings or flags turn off."""
    flags = {"failSwapOn": "--fail-swap-on=false", "failCgroupV1": "--fail-cgroupv1=false"}
    return [key for key, flag in flags.items() if flag in unit or (isinstance(settings, Mapping) and settings.get(key) is False)]


def summarize(node: Mapping[str, Any]) -> NodeObject:
    metadata, spec, status = node["metadata"], node.get("spec", {}), node.get("status", {})
    conditions: dict[str, Mapping[str, str]] = {entry["type"]: entry for entry in status.get("conditions") or ()}
    ready, network = conditions.get("Ready", {}), conditions.get("NetworkUnavailable", {})
    # The API server records who last set each field, so a node that the operator has uncordoned and cordoned again is theirs.
    owners = [entry["manager"] for entry in metadata.get("managedFields", ()) if _has_cordoned(entry)]
    return {
        "ready": ready.get("status") == "True",
        "reports": ready.get("status") in ("True", "False"),
        "message": ready.get("message", "Its kubelet has never posted a status."),
        "release": status.get("nodeInfo", {}).get("kubeletVersion", "").removeprefix("v"),
        "boot_id": status.get("nodeInfo", {}).get("bootID", ""),
        "addresses": [entry["address"] for entry in status.get("addresses") or () if entry["type"] == "InternalIP"],
        "labels": metadata.get("labels", {}),
        "taints": [*map(taint_text, spec.get("taints") or ())],
        "cordon": "" if not spec.get("unschedulable") else "formula" if owners == [CORDON_MANAGER] else "operator",
        "pressure": [entry["type"] for entry in status.get("conditions") or () if _is_pressure(entry)],
        "network_error": (network.get("message") or "no reason is given") if network.get("status") == "True" else "",
        "probes": {},
        "pod_ranges": spec.get("podCIDRs", []),
        "volumes": len(status.get("volumesInUse") or ()),
        "obstacle": metadata.get("annotations", {}).get(UNINITIALIZED, ""),
        "authorities": metadata.get("annotations", {}).get(CONFIRMED_AUTHORITIES, ""),
    }


def _is_pressure(condition: Mapping[str, str]) -> bool:
    return condition["type"] in ("MemoryPressure", "DiskPressure", "PIDPressure") and condition["status"] == "True"


def _has_cordoned(entry: Mapping[str, Any]) -> bool:
    return "f:unschedulable" in entry.get("fieldsV1", {}).get("f:spec", {})


def lacks_only_network(node: NodeObject) -> bool:
    """
    Tell whether a missing pod network is the only reason why a Node is not Ready.

    A kubelet puts several reasons in brackets, so a message that begins with this reason has no other.
    """
    return node["reports"] and node["message"].startswith("container runtime network not ready") and NO_NETWORK in node["message"]


def can_drain(node: NodeObject) -> bool:
    """Tell whether a node can be drained, which needs a kubelet that can terminate pods."""
    return node["ready"] or lacks_only_network(node)


def dedication(node: NodeObject) -> set[str]:
    """Return the taints that reserve a node for certain pods."""
    transient = ("node.kubernetes.io/", UNINITIALIZED)
    return {taint for taint in node["taints"] if not taint.startswith(transient) and not taint.endswith(":PreferNoSchedule")}


def marks_patch(node: Mapping[str, Any], declared: Marks, previous: Marks, obstacle: str = "") -> dict[str, Any]:
    """
    Return the merge patch that gives a Node its declared labels and taints.

    Other labels and taints are removed only if they are in ``previous``. With an ``obstacle``, the Node keeps or gets the
    STARTUP_TAINT.
    """
    ours = {
        (taint["key"], taint["effect"]) for taint in map(taint_object, [STARTUP_TAINT, *previous["taints"], *declared["taints"]])
    }
    others = [taint for taint in node.get("spec", {}).get("taints") or () if (taint["key"], taint["effect"]) not in ours]
    labels = dict.fromkeys(previous["labels"]) | declared["labels"]
    metadata = {"resourceVersion": node["metadata"]["resourceVersion"], "annotations": {UNINITIALIZED: obstacle or None}}
    taints = [*declared["taints"], STARTUP_TAINT] if obstacle else declared["taints"]
    return {
        "metadata": metadata | ({"labels": labels} if labels else {}),
        "spec": {"taints": [*others, *map(taint_object, taints)]},
    }


def has_marks(node: NodeObject, marks: Marks) -> bool:
    """Tell whether a Node has all of these labels and taints."""
    return marks["labels"].items() <= node["labels"].items() and {*marks["taints"]} <= {*node["taints"]}


class BootStatus(TypedDict):
    boot_id: str
    pending: bool  # it is being drained, or shuts down

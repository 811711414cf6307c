"""
This module reports what a kubelet would lose or gain when the formula takes it over from another installer.

Each setting, flag and unit option is reported, unless the pillar declares the same value or it is known to be harmless.
"""

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any

import yaml

from k8s_core.errors import suppress
from k8s_core.model.adoption import inspection
from k8s_core.model.config.derive import election, workers
from k8s_core.model.config.grammar import flags
from k8s_core.model.config.grammar.kinds import Path
from k8s_core.model.config.node_schema import CONTAINERD, DETECTED_RESOLVER, RESOLVER, UPSTREAM_RESOLVER
from k8s_core.model.config.parse import fields
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.nodes import node_check, node_files
from k8s_core.model.nodes.inventory import Target
from k8s_core.model.nodes.node_reports import CONTAINER_FLAG, CONTAINER_SETTING, Machine
from k8s_core.model.util import net

UNKNOWN = "It does not run, so its settings are unknown, and would be lost. Start it first to have them compared."

# These settings are not compared: the formula has its own credentials and paths, the Node is registered already, and the
# container runtime chooses the sandbox image.
REPLACED = {
    *("apiVersion", "kind", "authentication:x509:clientCAFile", "tlsCertFile", "tlsPrivateKeyFile", "rotateCertificates"),
    *("registerWithTaints", "--bootstrap-kubeconfig", "--config", "--kubeconfig", "--hostname-override", "--node-ip"),
    *("--client-ca-file", "--tls-cert-file", "--tls-private-key-file", "--rotate-certificates", "--register-with-taints"),
    *("--pod-infra-container-image", "--pod-manifest-path", "--cert-dir", DETECTED_RESOLVER),
    *("registerNode", "--register-node", "serverTLSBootstrap", "--rotate-server-certificates"),
}
# The values that a declared kubelet has if its files do not set them: the kubelet's defaults, which installers often spell out,
# and what the formula's unit detects.
IMPLIED: dict[str, tuple[object, ...]] = {
    "address": tuple(net.WILDCARDS),
    "authentication:anonymous:enabled": (False,),
    "authentication:webhook:enabled": (True,),
    "authorization:mode": ("Webhook",),
    "cgroupDriver": ("systemd", "cgroupfs"),
    "cgroupsPerQOS": (True,),
    "--cgroups-per-qos": ("true",),
    "containerLogMaxFiles": (5,),
    "containerLogMaxSize": ("10Mi",),
    "containerRuntimeEndpoint": (CONTAINERD, "unix:///var/run/containerd/containerd.sock"),
    "--container-runtime-endpoint": (CONTAINERD, "unix:///var/run/containerd/containerd.sock"),
    "eventRecordQPS": (50,),
    "failSwapOn": (True,),
    "healthzBindAddress": ("127.0.0.1",),
    "healthzPort": (10248,),
    "imageGCHighThresholdPercent": (85,),
    "imageGCLowThresholdPercent": (80,),
    "logging:options:json:infoBufferSize": ("0",),
    "logging:options:text:infoBufferSize": ("0",),
    "makeIPTablesUtilChains": (True,),
    "maxPods": (110,),
    "nodeStatusUpdateFrequency": ("10s",),
    "podPidsLimit": (-1,),
    "port": (10250,),
    "--root-dir": ("/var/lib/kubelet",),
}
# In these fields, a zero value has a meaning. In all others it stands for the default, and kubeadm writes many such zeros.
MEANINGFUL_ZERO = {
    *("enforceNodeAllocatable", "eventRecordQPS", "evictionHard", "healthzPort", "imageGCHighThresholdPercent"),
    *("imageGCLowThresholdPercent", "kubeAPIQPS", "nodeStatusMaxImages", "oomScoreAdj", "registryPullQPS", "resolvConf"),
}
HARMLESS_OPTION = re.compile(
    r"Description|Documentation|ExecStart|Restart(Sec)?|StartLimit\w+|WantedBy|(CPU|Memory)Accounting|\$PATH"
    r"|(After|Wants|Requires)=(network(-online)?\.target|containerd\.service)"
)


def _running(machine: Machine) -> dict[str, Any]:
    """Return the settings and flags of the running kubelet."""
    settings = {}
    for key, text in machine["foreign_settings"].items():
        with suppress(ValueError, RecursionError):  # a worker is not trusted
            settings[key] = json.loads(text)
    return settings


def _leaves(value: Any, schema: Any, path: Path = ()) -> Iterator[tuple[Path, Any]]:
    """Yield the path and value of each field. A map with arbitrary keys, such as the feature gates, counts as one field."""
    if isinstance(value, dict) and isinstance(schema, dict) and "*" not in schema:
        for key, item in value.items():
            yield from _leaves(item, schema.get(key), (*path, key))
    else:
        yield path, value


def _is_unset(name: str, value: object) -> bool:
    is_zero = value is not False and value in (0, "", "0s", {}, [])
    return value is None or (is_zero and name not in MEANINGFUL_ZERO and not name.startswith("--"))


def _declared(target: Target) -> dict[str, Any]:
    """Return the settings and flags of the declared kubelet."""
    document = election.parsed(target.texts["kubelet.yaml"])
    declared = dict(document) if isinstance(document, Mapping) else {}
    with suppress(ValueError):
        words = node_check.arguments(target.texts["kubelet.service"])
        declared |= {f"--{flag}": value for flag, value in inspection.parse_flags(words[1:]).items()}
    return declared


def differences(target: Target, machine: Machine) -> Iterator[tuple[Path, Any, Any]]:
    """Yield path, running value and declared value of each setting that would change. A flag's path is ``--NAME``."""
    running, declared = _running(machine), _declared(target)
    declared.setdefault("resolvConf", running.get(DETECTED_RESOLVER, RESOLVER))
    for path, value in _leaves(running, fields.schema("kubelet.yaml")):
        name, new = ":".join(path), fields.value_at(declared, *path)
        is_same = (
            value == new
            or (new is None and value in IMPLIED.get(name, ()))
            or (isinstance(value, list) and ",".join(map(str, value)) == new)
        )
        if not (is_same or name in REPLACED or _is_unset(name, value)):
            yield path, value, new


def _gains(target: Target, machine: Machine) -> Iterator[str]:
    """Yield the names of the declared settings that the kubelet leaves at their defaults now."""
    running, declared = _running(machine), _declared(target)
    if running.get(DETECTED_RESOLVER) == UPSTREAM_RESOLVER and "--resolv-conf" not in running:
        declared.setdefault("resolvConf", UPSTREAM_RESOLVER)
    for path, value in _leaves(declared, fields.schema("kubelet.yaml")):
        name = ":".join(map(str, path))
        is_default = _is_unset(name, value) or value in IMPLIED.get(name, ())
        if not is_default and name not in REPLACED and _is_unset(name, fields.value_at(running, *path)):
            yield name


def needs_drain(target: Target, machine: Machine) -> bool:
    """
    Tell whether the takeover changes a setting that running containers depend on.

    A node whose kubelet is stopped is not drained, because that kubelet could not terminate any pod.
    """
    running, declared = _container_settings(_running(machine)), _container_settings(_declared(target))
    if "cgroupdriver" not in declared:  # the formula's unit follows the runtime
        running.pop("cgroupdriver", None)
    return bool(machine["foreign_settings"]) and running != declared


def _container_settings(settings: Mapping[str, Any]) -> dict[str, str]:
    """
    Return the settings that running containers depend on, except those that have an IMPLIED value.

    A field and its flag get the same key, and the flag wins.
    """
    values = {}
    for name in sorted(map(str, settings), key=lambda name: name.startswith("--")):
        if CONTAINER_SETTING.match(f"{name}: _") or CONTAINER_FLAG.match(f"{name}=_"):
            value = settings[name]
            is_implied = value is None or (name != "cgroupDriver" and value in IMPLIED.get(name, ()))
            values[name.replace("-", "").lower()] = "" if is_implied else flags.as_text(value).rstrip("/")
    return {name: value for name, value in values.items() if value}


def _undeclared_addresses(target: Target, machine: Machine) -> list[str]:
    declared = [*map(net.parse_ip, target.node.addresses)]
    addresses = map(net.parse_ip, str(_running(machine).get("--node-ip", "")).split(","))
    return [str(ip) for ip in addresses if ip and not ip.is_unspecified and ip not in declared]


def lost_addresses(target: Target, machine: Machine) -> list[str]:
    """Return the Node's address of the other IP family, if the pillar lacks it."""
    families = {":" in address for address in target.node.addresses}
    return [address for address in _undeclared_addresses(target, machine) if (":" in address) not in families]


def _pool(target: Target, minion: str) -> str:
    """Return the pool of a declared node. That may be the controllers' pool, even if it has no entry in ``pools``."""
    listed = target.config["workers"].get(minion)
    return listed.get("pool", "") if listed else workers.CONTROLLERS


def entry(target: Target, **keys: object) -> dict[str, Any]:
    """Return the pillar with a node's entry in ``workers``, extended by ``keys``."""
    node, listed = target.node, target.config["workers"].get(target.node.minion)
    address = node.addresses if node.addresses[1:] else node.address
    return {"workers": {node.minion: {**(listed or {"pool": workers.CONTROLLERS}), "address": address, **keys}}}


def pasted(pillar: Mapping[str, Any]) -> str:
    """Format a part of the pillar as YAML that the operator can paste."""
    return f"\n\n{yaml.safe_dump({PILLAR: pillar}, sort_keys=False, default_flow_style=False, width=1000)}\n"


def report(target: Target, machine: Machine) -> str:
    """
    Describe what the takeover of a kubelet would change; "" if nothing would.

    The text begins with the pillar that keeps the present settings. The changes that this pillar does not cover follow.
    """
    if not machine["foreign_settings"]:
        return " ".join([UNKNOWN, *_other_changes(target, machine)])
    settings: dict[str, Any] = {}
    replaced, unlisted, changed, uncompared, own = [], [], [], [], dict[str, Any]()
    for path, value, new in differences(target, machine):
        if node_files.is_private(path[0]) or path[0] in ("providerID", "--provider-id", "podCIDR", "--pod-cidr"):
            if new is None:
                unlisted.append(path[0])
            elif node_files.is_private(path[0]):  # the node hides the running value
                uncompared.append(path[0])
            else:
                changed.append(f"{path[0]} from {json.dumps(value)} to {json.dumps(new, default=str)}")
            continue
        if path == ("--node-labels",):
            labels = dict(label.partition("=")[::2] for label in flags.as_text(value).split(",") if label)
            if labels.keys() - target.node.marks["labels"].keys():
                own["labels"] = labels
            continue
        table = settings
        for key in ["flags"] if path[0].startswith("--") else ["files", "kubelet.yaml", *path[:-1]]:
            table = table.setdefault(key, {})
        table[path[-1].removeprefix("--")] = "{address}" if value == target.node.address else value
        if new is not None:
            replaced.append(f"{':'.join(path)} becomes {json.dumps(new, default=str)}")
    pool = _pool(target, target.node.minion)
    pillar = ({"pools": {pool: settings}} if pool else {"worker": settings}) if settings else {}
    if addresses := lost_addresses(target, machine):
        own["address"] = [*target.node.addresses, *addresses]
    if own:
        pillar |= entry(target, **own)
    sentences = [f"Without it, {', '.join(replaced)}."] if replaced else []
    is_shared = settings and sum(pool in ("", _pool(target, minion)) for minion in workers.declared(target.config)) > 1
    if is_shared:
        scope = f"all nodes of the pool {pool}" if pool else "all nodes"
        sentences.append(f"These settings would apply to {scope}. If the others differ, put them into a pool for this one.")
    if gains := ", ".join(_gains(target, machine)):
        sentences.append(f"It would gain {gains}, which it does not set now.")
    if unlisted:
        sentences.append(
            f"It would lose {', '.join(unlisted)}, which may be secret or only for this node. Use a pool to keep that."
        )
    if changed:
        sentences.append(f"The pillar would change {', '.join(changed)}. Use a pool to keep a value that is only for this node.")
    if uncompared:
        sentences.append(f"It would get the declared {', '.join(uncompared)}. Its own value may be secret, and was not compared.")
    if pool == workers.CONTROLLERS and (is_shared or unlisted or changed):
        sentences.append(
            f'A controller in another pool loses its taint, so give that pool `taints: ["{workers.CONTROL_PLANE_TAINT}"]` and '
            f'the label `{workers.NO_LOAD_BALANCER}: ""`.'
        )
    sentences += _other_changes(target, machine)
    return (f"To keep its settings, merge this into the pillar:{pasted(pillar)}" if pillar else "") + " ".join(sentences)


def _other_changes(target: Target, machine: Machine) -> Iterator[str]:
    """Yield a sentence for each change that the printed pillar does not cover."""
    for former in _undeclared_addresses(target, machine):
        for address in (address for address in target.node.addresses if (":" in address) == (":" in former)):
            yield f"Its Node would have the declared address {address}, and no longer {former}."
    if machine["foreign_server"] not in ("", target.question["server"]):
        yield f"It would reach the API at {target.question['server']}, and no longer at {machine['foreign_server']}."
    if options := "; ".join(_lost_options(target, machine)):
        yield f"Its unit would lose {options}. Add what you need to {target.key('files', 'kubelet.service')}."
    if needs_drain(target, machine):
        yield "With the present pillar, it would be drained first, as its containers depend on a setting that changes."


def _lost_options(target: Target, machine: Machine) -> Iterator[str]:
    def is_declared(option: str) -> bool:
        name, _, value = option.lstrip("$").partition("=")
        return not name.startswith("Exec") and bool(
            re.search(rf"\b{re.escape(name)}=.*{re.escape(value)}", target.texts["kubelet.service"])
        )

    for path, options in machine["foreign_options"].items():
        if names := [name for name in dict.fromkeys(options) if not (HARMLESS_OPTION.fullmatch(name) or is_declared(name))]:
            yield f"{', '.join(names)} ({path})"


def loses_balancer(target: Target, machine: Machine) -> bool:
    """
    Tell whether a worker would move from a load balancer to one of several controllers, although ``worker:server`` is not set.
    """
    config, controllers = target.config, target.config["controllers"].values()
    if target.node.is_controller or config["worker"]["server"] or len(controllers) < 2 or not machine["foreign_server"]:
        return False
    with suppress(ValueError):
        return net.host(target.question["server"]) in controllers and net.host(machine["foreign_server"]) not in controllers
    return False

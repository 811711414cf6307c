"""This module lists the nodes that the pillar declares (workers, and controllers with a kubelet), and builds their files."""

import collections
import functools
import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import yaml

from k8s_core.model.config import node_schema
from k8s_core.model.config.derive import election, flannel, kube_router, runtime
from k8s_core.model.config.grammar import flags
from k8s_core.model.config.node_schema import FLANNEL, KUBELET, PROXY, ROUTER, Marks
from k8s_core.model.config.parse import fields, placeholders
from k8s_core.model.config.schema import PILLAR, listed
from k8s_core.model.config.sections import NodeSettings, Shared
from k8s_core.model.config.types import Config
from k8s_core.model.formats import go_yaml, systemd
from k8s_core.model.util import encoding, net

CONTROL_PLANE = "node-role.kubernetes.io/control-plane"
CONTROL_PLANE_TAINT = f"{CONTROL_PLANE}:NoSchedule"
NO_LOAD_BALANCER = "node.kubernetes.io/exclude-from-external-load-balancers"
CONTROLLERS = "controllers"  # the pool of the controllers that take no ordinary pods. It needs no entry in ``pools``
LARGEST_SHARE = 50  # the most nodes in a batch that is given as a percentage; each response repeats the arguments of all
RESERVATION = re.compile(r"(system|kube)-?reserved\b|reserved-?memory", re.I)  # as a field or a flag
RESERVED = {"cpu": "500m", "memory": "1Gi"}  # for the control plane, which runs outside pods and so has no resource requests


class DeclaredNode(NamedTuple):
    """Describes a declared node. ``marks`` has its labels and taints."""

    minion: str
    name: str  # of its Node
    addresses: list[str]  # API servers use the first
    pool: str  # "" unless ``pools`` has it
    marks: Marks
    is_controller: bool

    @property
    def address(self) -> str:
        return self.addresses[0]


def declared(cfg: Shared) -> dict[str, DeclaredNode]:
    """Return the workers in their order, then the controllers, by minion ID."""
    workers, controllers = cfg["workers"], cfg["controllers"]
    minions = [minion for minion in workers if minion not in controllers]
    minions += [minion for minion in controllers if minion in workers or cfg["worker"]["on_controllers"]]
    return {minion: _node(cfg, minion) for minion in minions}


def _node(cfg: Shared, minion: str) -> DeclaredNode:
    entry = cfg["workers"].get(minion) or {"address": cfg["controllers"][minion], "pool": CONTROLLERS}
    pool, is_controller = entry.get("pool", ""), minion in cfg["controllers"]
    group: Mapping[str, Any] = cfg["pools"].get(pool, {})
    labels = {**group.get("labels", {}), **entry.get("labels", {})}
    layers: list[Mapping[str, Any]] = [
        {"labels": {CONTROL_PLANE: ""}} if is_controller else {},
        {"labels": {NO_LOAD_BALANCER: ""}, "taints": [CONTROL_PLANE_TAINT]} if pool == CONTROLLERS else {},
        {"taints": group.get("taints", [])},
        {**entry, "labels": {key: value for key, value in labels.items() if value is not None}},
    ]
    marks = Marks(
        labels={key: value for layer in layers for key, value in layer.get("labels", {}).items()},
        taints=[*{taint_identity(taint): taint for layer in layers for taint in layer.get("taints", ())}.values()],
    )
    name = entry.get("node_name", minion)
    return DeclaredNode(minion, name, entry["address"].split(","), pool if pool in cfg["pools"] else "", marks, is_controller)


def taint_identity(taint: str) -> str:
    """Return key and effect of a taint, which a Node can have only once."""
    return re.sub("=[^:]*", "", taint)


def settings(cfg: Shared, pool: str = "") -> NodeSettings:
    """Return the settings of a pool's nodes, or of the nodes without a pool."""
    return cfg["pools"][pool] if pool else cfg["worker"]


def used_pools(cfg: Shared) -> list[str]:
    """Return the pools that have nodes, with "" for the nodes that are in none."""
    return [*dict.fromkeys(node.pool for node in declared(cfg).values())]


def written_entry(node: DeclaredNode, **keys: object) -> str:
    """Return the entry in ``workers``, as one line of YAML, that sets ``keys`` for a controller and keeps its taint."""
    entry = {"address": node.address, **keys, "pool": CONTROLLERS}
    text = yaml.safe_dump({"workers": {node.minion: entry}}, sort_keys=False, default_flow_style=True, width=10_000)
    return text.strip()[1:-1]


def key(cfg: Shared, pool: str, *path: str) -> str:
    """Return the key of the pillar that gives a pool's nodes the setting at this path."""
    for length in range(len(path), 0, -1):
        own, common = (fields.value_at(settings(cfg, name), *path[:length]) for name in (pool, ""))
        if own is not None or common is not None:
            return ":".join([PILLAR, "worker" if own == common else f"pools:{pool}", *path])
    return f"{PILLAR}:pools:{pool}" if pool else f"{PILLAR}:worker"


def batch_size(size: int | str, count: int) -> int:
    """Return how many of ``count`` workers may change at once, with a percentage converted to a number."""
    return size if isinstance(size, int) else min(max(count * int(size.rstrip("%")) // 100, 1), LARGEST_SHARE)


def wave_limits(cfg: Shared, counts: collections.Counter[str], given: int | str = 0) -> dict[str, tuple[int, int]]:
    """
    Return by pool the most nodes in a wave with a node of that pool, and the most nodes of the pool in it.

    ``counts`` has the number of workers by pool. A size that is ``given`` for one run replaces ``worker:batch_size``, and no
    pool's own size exceeds it.
    """
    size, limits = given or cfg["worker"]["batch_size"], {}
    total = batch_size(size, counts.total())
    for pool in ("", *cfg["pools"]):
        own = batch_size((pool and cfg["pools"][pool].get("batch_size")) or size, counts[pool])
        limits[pool] = (total, min(own, total)) if given else (max(total, own), own)
    return limits


def programs(own: NodeSettings) -> list[str]:
    """Return which of kubelet and kube-proxy have a unit in these settings."""
    return [name for name in (KUBELET, PROXY) if f"{name}.service" in own["files"]]


def socket(own: NodeSettings, kubelet: object) -> str:
    """Return the runtime's endpoint in one spelling. ``kubelet`` is the content of kubelet.yaml."""
    endpoint = own["flags"].get("container-runtime-endpoint") or fields.value_at(kubelet, "containerRuntimeEndpoint")
    return re.sub(r"^(unix://)?(/var)?/run/", "unix:///run/", str(endpoint or node_schema.CONTAINERD))


def server(cfg: Config, name: str) -> str:
    """Return the API URL for a node. Without an endpoint, a controller's kubelet uses the API server on the same machine."""
    if name in cfg["controllers"]:
        host, port = cfg["endpoint"]["host"], cfg["endpoint"]["port"]
        return net.url(host, port) if host else net.url(cfg["controllers"][name], cfg["apiserver"]["port"])
    return default_server(cfg)


def default_server(cfg: Config) -> str:
    return cfg["worker"]["server"] or cfg["admin"]["server"]


def filled(cfg: Shared, value: Any, name: str, address: str, url: str) -> Any:
    """Return a value with a node's placeholders filled in. ``url`` is that of the API."""
    return placeholders.fill(value, {**placeholders.values(cfg, None), "id": name, "address": address, "server": url})


def texts(cfg: Shared, name: str, address: str, url: str) -> dict[str, str]:
    """Return the files of a worker that is set up by hand, by name. Only declared nodes get the formula's flanneld."""
    excluded = node_schema.NETWORK_FILES if cfg["flannel"]["managed"] else ()
    files = {file: content for file, content in cfg["worker"]["files"].items() if file not in excluded}
    return _rendered(*filled(cfg, [files, cfg["worker"]["flags"]], name, address, url))


def _rendered(files: Mapping[str, Any], arguments: Mapping[str, Any]) -> dict[str, str]:
    """Return the text of each file, with ``arguments`` added to the kubelet's unit. Line breaks are normalised for comparison."""
    result = {
        name: encoding.plain(content) if isinstance(content, str) else _render(_Document(name, repr(content), content))
        for name, content in files.items()
    }
    if arguments and "kubelet.service" in result:
        result["kubelet.service"] = _with_flags(result["kubelet.service"], arguments)
    return result


def _with_flags(unit: str, arguments: Mapping[str, Any]) -> str:
    """Return a unit with flags appended to its command. Of two flags with one name, the programs take the last."""
    words = [
        _flag(name, part)
        for name, value in sorted(arguments.items())
        for part in (listed(value) if name in flannel.REPEATED else [value])
    ]
    lines = "".join(f" \\\n  {systemd.command([word])}" for word in words)
    return node_schema.COMMAND.sub(lambda match: match[0].rstrip() + lines, unit)


def _flag(name: str, value: Any) -> str:
    text = flags.as_text(value)
    return f"--{name}={text.replace('=', '<') if name in ('eviction-hard', 'eviction-soft') else text}"


@dataclass(frozen=True)
class _Document:
    file: str
    key: str
    content: object = field(compare=False)


@functools.lru_cache(maxsize=64)  # most files are the same on all nodes, and PyYAML is slow
def _render(document: _Document) -> str:
    return go_yaml.dump(fields.converted(document.content, fields.schema(document.file)), sort_keys=False, compact=True)


def gets_reservation(node: DeclaredNode, own: NodeSettings, kubelet: Mapping[str, Any]) -> bool:
    """Tell whether the formula reserves room for a control plane, because the pillar reserves none."""
    return node.is_controller and not RESERVATION.search(str([*kubelet, *own["flags"], own["files"]["kubelet.service"]]))


def generation(
    cfg: Config, node: DeclaredNode, release: str, secrets: runtime.Secrets, enforces_by_default: bool = False
) -> dict[str, str]:
    """Return the files of a declared node. Its units name the binaries of the release, so a rollback of files covers those."""
    own, url, directory = settings(cfg, node.pool), server(cfg, node.minion), f"{cfg['worker']['release_dir']}/{release}/bin"
    files, arguments = filled(cfg, [own["files"], own["flags"]], node.name, node.address, url)
    files = {name: content for name, content in files.items() if name not in node_schema.CREDENTIALS}
    if isinstance(kubelet := election.parsed(files["kubelet.yaml"]), Mapping):  # the kubelet reports an invalid file
        taints = [node_schema.taint_object(node_schema.STARTUP_TAINT), *listed(kubelet.get("registerWithTaints") or [])]
        files["kubelet.yaml"] = {**kubelet, "registerWithTaints": taints}
        if gets_reservation(node, own, kubelet):
            files["kubelet.yaml"]["systemReserved"] = RESERVED
    enforces = kube_router.is_on(cfg, enforces_by_default)
    if cfg["flannel"]["managed"]:
        files = _with_network(cfg, node, files, enforces)
    result = _rendered(files, arguments | ({"node-ip": node.addresses} if node.addresses[1:] else {}))
    for program in programs(own):
        result[f"{program}.service"] = command(program).sub(f"ExecStart={directory}/{program}", result[f"{program}.service"])
    url = node_schema.server_of(result["bootstrap.kubeconfig"]) or url
    manifest = {
        "release": release,
        "directory": directory,
        "server": url,
        "socket": socket(own, kubelet),
        "ipv6": ":" in cfg["cluster"]["pod_cidr"],
        "name": node.name,
        "runtime": runtime.directories(cfg, own),
        "adopts_runtime": own["runtime"]["adopt"],
    }
    if cfg["flannel"]["managed"]:
        manifest[FLANNEL] = {"directory": flannel.directory(cfg), "transport": flannel.transport(cfg, own)}
    if enforces:
        facts = {"directory": kube_router.directory(cfg), "programs": kube_router.programs(cfg)}
        manifest[node_schema.ROUTER_FIELD] = facts | {"is_default": enforces_by_default}
        result |= kube_router.texts(cfg, url)
    own = own.copy()
    own["containerd"] = filled(cfg, own["containerd"], node.name, node.address, server(cfg, node.minion))
    return {**result, **runtime.texts(cfg, own, secrets, url), node_schema.MANIFEST: json.dumps(manifest) + "\n"}


def _with_network(cfg: Config, node: DeclaredNode, files: Mapping[str, Any], enforces: bool) -> dict[str, Any]:
    """Return a node's files with those of flanneld completed, and those of kube-router completed or left out."""
    result = {name: content for name, content in files.items() if enforces or name not in node_schema.ROUTER_FILES}
    units = {FLANNEL: (flannel.directory(cfg), flannel.arguments(cfg, node.addresses))}
    if enforces:
        units[ROUTER] = kube_router.directory(cfg), kube_router.arguments(cfg)
        result[node_schema.CNI_TEMPLATE] = kube_router.with_own_ipam(election.parsed(files[node_schema.CNI_TEMPLATE]))
    for program, (directory, arguments) in units.items():
        unit = command(program).sub(f"ExecStart={directory}/{program}", files[f"{program}.service"])
        result[f"{program}.service"] = _with_flags(
            unit, filled(cfg, arguments, node.name, node.address, server(cfg, node.minion))
        )
    return result | flannel.texts(cfg, result, node.name)


def command(program: str) -> re.Pattern[str]:
    """Return the pattern of the start of a program's command in its unit."""
    return re.compile(rf"^ExecStart=(\S*/)?{program}(?=\s)", re.M)

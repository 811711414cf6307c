"""The nodes that the pillar declares: workers, and controllers with a kubelet."""

import functools
import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from k8s_core.model import net, nodes, paths
from k8s_core.model.config import election, placeholders, sections, values
from k8s_core.model.config.schema import PILLAR, listed
from k8s_core.model.config.sections import Shared
from k8s_core.model.config.types import Config
from k8s_core.model.formats import go_yaml, toml
from k8s_core.model.nodes import KUBELET, PROXY, Marks

CONTROL_PLANE = "node-role.kubernetes.io/control-plane"
CONTROL_PLANE_TAINT = f"{CONTROL_PLANE}:NoSchedule"
NO_LOAD_BALANCER = "node.kubernetes.io/exclude-from-external-load-balancers"
KUBELET_DIRECTORIES = ("/etc/kubernetes", "/var/lib/kubelet")


class Node(NamedTuple):
    name: str
    address: str
    marks: Marks
    is_controller: bool


def declared(cfg: Shared) -> dict[str, Node]:
    """Return the workers in their order, then the controllers. One that is listed as a worker has only the taints listed."""
    workers, controllers = cfg["workers"], cfg["controllers"]
    names = [name for name in workers if name not in controllers]
    names += [name for name in controllers if name in workers or cfg["worker"]["on_controllers"]]
    return {name: _node(cfg, name) for name in names}


def _node(cfg: Shared, name: str) -> Node:
    if not (entry := cfg["workers"].get(name)):
        marks = Marks(labels={CONTROL_PLANE: "", NO_LOAD_BALANCER: ""}, taints=[CONTROL_PLANE_TAINT])
        return Node(name, cfg["controllers"][name], marks, True)
    is_controller = name in cfg["controllers"]
    labels = ({CONTROL_PLANE: ""} if is_controller else {}) | entry.get("labels", {})
    return Node(name, entry["address"], Marks(labels=labels, taints=entry.get("taints", [])), is_controller)


def programs(cfg: Shared) -> list[str]:
    return [name for name in (KUBELET, PROXY) if f"{name}.service" in cfg["worker"]["files"]]


def kubelet_settings(cfg: Shared) -> Mapping[str, Any]:
    settings = election.parsed(cfg["worker"]["files"].get("kubelet.yaml"))
    return settings if isinstance(settings, Mapping) else {}


def server(cfg: Config, name: str) -> str:
    """Without an endpoint, a controller's kubelet depends on no other controller."""
    if name in cfg["controllers"]:
        host, port = cfg["endpoint"]["host"], cfg["endpoint"]["port"]
        return net.url(host, port) if host else net.url(cfg["controllers"][name], cfg["apiserver"]["port"])
    return default_server(cfg)


def default_server(cfg: Config) -> str:
    return cfg["worker"]["server"] or cfg["admin"]["server"]


def texts(cfg: Shared, name: str, address: str, url: str, files: Mapping[str, Any] | None = None) -> dict[str, str]:
    """Return ``worker:files`` as a node gets them, by name. ``url`` is that of the API."""
    words = {**placeholders.values(cfg, None), "id": name, "address": address, "server": url}
    return {
        file: content if isinstance(content, str) else _render(_Document(repr(content), content))
        for file, content in placeholders.fill(dict(files or cfg["worker"]["files"]), words).items()
    }


@dataclass(frozen=True)
class _Document:
    key: str
    content: object = field(compare=False)


@functools.lru_cache(maxsize=64)  # most files are the same on all nodes, and PyYAML is slow
def _render(document: _Document) -> str:
    return go_yaml.dump(document.content, sort_keys=False, compact=True)


def generation(cfg: Config, node: Node, release: str) -> dict[str, str]:
    """Return the files of a declared node. Its units name the binaries of the release, so a rollback of files covers those."""
    files = {name: content for name, content in cfg["worker"]["files"].items() if name not in nodes.CREDENTIALS}
    if settings := kubelet_settings(cfg):  # the kubelet reports a file that is not YAML
        taints = [nodes.taint_object(nodes.STARTUP_TAINT), *listed(settings.get("registerWithTaints") or [])]
        files["kubelet.yaml"] = {**settings, "registerWithTaints": taints}
    result = texts(cfg, node.name, node.address, server(cfg, node.name), files)
    directory = f"{cfg['worker']['release_dir']}/{release}/bin"
    for program in programs(cfg):
        result[f"{program}.service"] = _command(program).sub(f"ExecStart={directory}/{program}", result[f"{program}.service"])
    runtime = cfg["worker"]["containerd"]
    manifest = {
        "release": release,
        "directory": directory,
        "server": next(iter(nodes.SERVER.findall(result["bootstrap.kubeconfig"])), server(cfg, node.name)),
        "socket": str(settings.get("containerRuntimeEndpoint") or nodes.CONTAINERD),
        "ipv6": ":" in cfg["cluster"]["pod_cidr"],
    }
    return {
        **result,
        nodes.RUNTIME_CONFIG: runtime if isinstance(runtime, str) else toml.dump(runtime),
        nodes.MANIFEST: json.dumps(manifest) + "\n",
    }


def _command(program: str) -> re.Pattern[str]:
    return re.compile(rf"^ExecStart=(\S*/)?{program}(?=\s)", re.M)


def errors(cfg: Shared) -> Iterator[str]:
    """Yield what is wrong with the declared nodes."""
    if not (members := declared(cfg)):
        return
    owners = {address: name for name, address in cfg["controllers"].items()} | {cfg["endpoint"]["address"]: "the endpoint"}
    for name, node in members.items():
        key = f"{PILLAR}:{'workers' if name in cfg['workers'] else 'controllers'}:{name}"
        if not re.fullmatch(values.NODE_NAME, name):
            yield f"{key}: cannot be the name of a Node. Give the minion an ID of lower-case letters, digits, hyphens and dots."
        if node.is_controller and node.address != cfg["controllers"][name]:
            yield f"{key}: {node.address} is not the address of this controller. Write {cfg['controllers'][name]}."
        elif owners.setdefault(node.address, name) != name:
            yield f"{key}: {node.address} belongs to {owners[node.address]} already."
        elif (ip := net.parse_ip(node.address)) and (ip.is_loopback or ip.is_unspecified or ip.is_link_local):
            yield f"{key}: {node.address} is not reachable from other machines. Write its own address."
        taints = [f"{taint['key']}:{taint['effect']}" for taint in map(nodes.taint_object, node.marks["taints"])]
        if repeated := next((taint for taint in taints if taints.count(taint) > 1), ""):
            yield f"{key}:taints: has {repeated} twice, with different values. Keep one."
    yield from _file_errors(cfg)
    if any(node.is_controller for node in members.values()):
        yield from _collisions(cfg)


def _file_errors(cfg: Shared) -> Iterator[str]:
    files, key = cfg["worker"]["files"], f"{PILLAR}:worker:files"
    for name in ("kubelet.service", "kubelet.yaml", "bootstrap.kubeconfig"):
        if name not in files:
            yield f"{key}:{name}: declared nodes need this file. Remove the null."
    for name in (name for name in (nodes.MANIFEST, nodes.RUNTIME_CONFIG) if name in files):
        yield f"{key}:{name}: the formula writes this file. containerd's configuration is {PILLAR}:worker:containerd."
    for program in programs(cfg):
        if not _command(program).search(str(files[f"{program}.service"])):
            yield f"{key}:{program}.service: needs a line that begins with `ExecStart={program}`, where the release's path goes."


def _collisions(cfg: Shared) -> Iterator[str]:
    """`clean` and the pruning of releases must not touch a kubelet's files, nor these a control plane's."""
    for key, directory in (("release_dir", cfg["release_dir"]), ("etcd:release_dir", cfg["etcd"]["release_dir"])):
        if directory == cfg["worker"]["release_dir"]:
            yield f"{PILLAR}:worker:release_dir: {directory} is {PILLAR}:{key} already; each needs its own."
    for component, home in sections.homes(cfg).items():
        if any(paths.holds(home, directory) or paths.holds(f"{directory}/node", home) for directory in KUBELET_DIRECTORIES):
            key = "conf_dir" if component == "apiserver" else f"{component}:conf_dir"
            yield f"{PILLAR}:{key}: a kubelet has its files in {home}. Name another directory, or run no kubelet on controllers."

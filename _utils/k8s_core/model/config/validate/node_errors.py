"""This module finds the errors in the nodes and pools that the pillar declares."""

import re
from collections.abc import Collection, Iterator, Sequence

from k8s_core.model.config import node_schema, sections
from k8s_core.model.config.derive import flannel, kube_router, runtime, workers
from k8s_core.model.config.derive.workers import CONTROLLERS, DeclaredNode
from k8s_core.model.config.grammar import values
from k8s_core.model.config.grammar.kinds import Path
from k8s_core.model.config.parse import fields
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.config.sections import NodeSettings, Shared
from k8s_core.model.config.validate import net_conf
from k8s_core.model.util import messages, net, paths

KUBELET_DIRECTORIES = ("/etc/kubernetes", "/var/lib/kubelet")
LONGEST_NAME = 64 - len("system:node:")  # the limit of a certificate's common name
OWN_FLAGS = {
    "hostname-override": f"Set `node_name` in `workers`. {sections.KEEP_TAINT}",
    "node-ip": f"Set `address` in `workers`. {sections.KEEP_TAINT}",
    "register-with-taints": "Set `taints`, or registerWithTaints in kubelet.yaml",
    **dict.fromkeys(("config", "kubeconfig", "bootstrap-kubeconfig"), "Change the content in `files`"),
}


def errors(cfg: Shared) -> Iterator[str]:
    """Yield each error with its key."""
    members = workers.declared(cfg)
    owners = {address: minion for minion, address in cfg["controllers"].items()} | {cfg["endpoint"]["address"]: "the endpoint"}
    names = {minion: minion for minion in (*cfg["controllers"], *members)}
    for minion, node in members.items():
        section = "workers" if minion in cfg["workers"] else "controllers"
        key = f"{PILLAR}:{section}:{minion}"
        if error := name_error(node.name):
            taken = {*names, *(other.name for other in members.values())}
            yield f"{key}: {error} {_rename_advice(node, minion in cfg['workers'], taken)}"
        if names.setdefault(node.name, minion) != minion:
            yield f"{key}:node_name: {node.name} belongs to {names[node.name]} already."
        yield from (f"{key}: {error}" for error in _addresses(cfg, node, owners))
    for minion, entry in cfg["workers"].items():
        key, pool = f"{PILLAR}:workers:{minion}", entry.get("pool")
        if pool == CONTROLLERS and minion not in cfg["controllers"]:
            yield f"{key}:pool: only controllers can be in the pool {CONTROLLERS}."
        elif pool and pool != CONTROLLERS and pool not in cfg["pools"]:
            yield f"{key}:pool: no such pool{messages.hint(pool, cfg['pools'])}. Declare {PILLAR}:pools:{pool}, if only as {{}}."
        yield from _repeated(key, entry.get("taints", []))
    common = _of_settings(cfg, cfg["worker"], bool(members))
    yield from (f"{workers.key(cfg, '', *path)}: {error}" for path, error in common)
    for pool, own in cfg["pools"].items():  # an error that ``worker`` does not have is the pool's, even at an inherited key
        for path, error in _of_settings(cfg, own, bool(members)):
            if (path, error) not in common:
                yield f"{':'.join((PILLAR, 'pools', pool, *path))}: {error}"
    for pool, content in cfg["pools"].items():
        yield from _repeated(f"{PILLAR}:pools:{pool}", content["taints"])
    if any(node.is_controller for node in members.values()):
        yield from _collisions(cfg)
    yield from kube_router.errors(cfg)
    if cfg["flannel"]["managed"]:
        yield from (*flannel.errors(cfg), *_without_tunnel_address(cfg, members.values()))


def _without_tunnel_address(cfg: Shared, members: Collection[DeclaredNode]) -> Iterator[str]:
    """Yield an error for each node that lacks an address of an IP family of the pods. Flannel carries each in its own."""
    for node in members:
        for version in flannel.ranges(cfg).keys() - flannel.by_version(node.addresses).keys():
            entry = workers.written_entry(node, address=[node.address, "ADDRESS"]) if node.minion not in cfg["workers"] else ""
            advice = f"Write `{entry}`" if entry else f"Write both as a list: [{node.address}, ADDRESS]"
            yield f"{PILLAR}:workers:{node.minion}: Flannel needs its IPv{version} address, as pods have that family. {advice}."


def _of_settings(cfg: Shared, own: NodeSettings, has_nodes: bool) -> list[tuple[Path, str]]:
    result = [*_flags(own), *runtime.errors(own), *(_files(cfg, own) if has_nodes else ()), *_unmerged(cfg["worker"], own)]
    return [*result, *flannel.errors_of_settings(cfg, own), *net_conf.errors(cfg, own)] if cfg["flannel"]["managed"] else result


def _rename_advice(node: DeclaredNode, is_listed: bool, taken: Collection[str]) -> str:
    """Return how to give a Node another name. A controller gets its whole entry, because one without a pool removes its taint."""
    if is_listed:
        return "Give it another `node_name` in `workers`."
    name = re.sub(r"[^a-z0-9]+", "-", node.minion.partition(".")[0].lower()).strip("-")
    entry = workers.written_entry(node, node_name="NAME" if name_error(name) or name in taken else name)
    return f"Give it another name with `{entry}`. Without that pool, it would lose its taint."


def name_error(name: str) -> str:
    """Return why a Node cannot have this name; "" if it can."""
    if not re.fullmatch(values.NODE_NAME, name) or re.search(r"\.[.-]|-\.", name):
        return "cannot be the name of a Node, which has lower-case letters, digits, hyphens and dots."
    if len(name) > LONGEST_NAME:
        return f"is too long for a Node: its certificate has room for {LONGEST_NAME} characters, not {len(name)}."
    return ""


def _addresses(cfg: Shared, node: DeclaredNode, owners: dict[str, str]) -> Iterator[str]:
    if node.is_controller and node.address != cfg["controllers"][node.minion]:
        yield f"{node.address} is not the address of this controller. Write {cfg['controllers'][node.minion]}."
        return
    for address in node.addresses:
        if owners.setdefault(address, node.minion) != node.minion:
            yield f"{address} belongs to {owners[address]} already."
        elif (ip := net.parse_ip(address)) and (ip.is_loopback or ip.is_unspecified or ip.is_link_local):
            yield f"{address} is not reachable from other machines. Write its own address."


def _repeated(key: str, taints: Sequence[str]) -> Iterator[str]:
    identities = [*map(workers.taint_identity, taints)]
    if repeated := next((taint for taint in identities if identities.count(taint) > 1), ""):
        yield f"{key}:taints: has {repeated} twice, with different values. Keep one."


def _flags(own: NodeSettings) -> Iterator[tuple[Path, str]]:
    return ((("flags", flag), f"the formula sets this. {advice}.") for flag, advice in OWN_FLAGS.items() if flag in own["flags"])


def _files(cfg: Shared, own: NodeSettings) -> Iterator[tuple[Path, str]]:
    files = own["files"]
    for name in ("kubelet.service", "kubelet.yaml", "bootstrap.kubeconfig"):
        if name not in files:
            yield ("files", name), "declared nodes need this file. Remove the null."
    for name in (name for name in (node_schema.MANIFEST, node_schema.RUNTIME_CONFIG) if name in files):
        yield ("files", name), f"the formula writes this file. containerd's configuration is {PILLAR}:worker:containerd."
    network = (node_schema.FLANNEL, node_schema.ROUTER) if cfg["flannel"]["managed"] else ()
    for program in [*workers.programs(own), *(name for name in network if f"{name}.service" in files)]:
        if not workers.command(program).search(str(files[f"{program}.service"])):
            error = f"needs a line that begins with `ExecStart={program}`, where the release's path goes."
            yield ("files", f"{program}.service"), error


def _unmerged(common: NodeSettings, own: NodeSettings) -> Iterator[tuple[Path, str]]:
    for path in (("containerd",), *(("files", name) for name in own["files"])):
        if isinstance(fields.value_at(common, *path), str) and isinstance(fields.value_at(own, *path), dict):
            yield path, "cannot be merged over that of `worker`, which is a text. Write both as YAML, or both as texts."


def _collisions(cfg: Shared) -> Iterator[str]:
    """
    Yield an error for each directory that a kubelet would share with the control plane.

    Otherwise, uninstalling one of them, or pruning its releases, would delete the other's files.
    """
    for key, directory in (("release_dir", cfg["release_dir"]), ("etcd:release_dir", cfg["etcd"]["release_dir"])):
        if directory == cfg["worker"]["release_dir"]:
            yield f"{PILLAR}:worker:release_dir: {directory} is {PILLAR}:{key} already; each needs its own."
    for component, home in sections.homes(cfg).items():
        if any(paths.holds(home, directory) or paths.holds(f"{directory}/node", home) for directory in KUBELET_DIRECTORIES):
            key = "conf_dir" if component == "apiserver" else f"{component}:conf_dir"
            yield f"{PILLAR}:{key}: a kubelet has its files in {home}. Name another directory, or run no kubelet on controllers."

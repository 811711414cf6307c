"""This module builds the files of a node's flanneld, and finds the errors in Flannel's settings."""

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from k8s_core.errors import suppress
from k8s_core.model.config import node_schema
from k8s_core.model.config.derive import election
from k8s_core.model.config.grammar import flags
from k8s_core.model.config.grammar.kinds import Path
from k8s_core.model.config.node_schema import CNI_TEMPLATE, FLANNEL, FLANNEL_VARIABLES, NET_CONF
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.config.sections import NodeSettings, Shared
from k8s_core.model.formats import systemd

KEY = f"{PILLAR}:flannel"
VNI, PORT = 1, 8472  # the defaults of Flannel and of Linux
PREFIX = "kube-annotation-prefix"
# The fields of the net-conf that follow from other keys, in lower case.
DERIVED = dict.fromkeys(("network", "ipv6network", "enableipv4", "enableipv6"), "cluster:pod_cidr")
REPEATED = flags.OF_FLANNELD
OWN_FLAGS = ("kube-subnet-mgr", "net-config-path", "subnet-file")
RBAC, ROLE = "rbac.authorization.k8s.io", "kubernetes-controller:flannel"
# Kubelets have these rights already, unless kube-proxy's binding is removed.
OBJECTS = {
    "flannel-role": {
        "apiVersion": f"{RBAC}/v1",
        "kind": "ClusterRole",
        "metadata": {"name": ROLE},
        "rules": [{"apiGroups": [""], "resources": ["nodes"], "verbs": ["get", "list", "watch"]}],
    },
    "flannel-binding": {
        "apiVersion": f"{RBAC}/v1",
        "kind": "ClusterRoleBinding",
        "metadata": {"name": ROLE},
        "roleRef": {"apiGroup": RBAC, "kind": "ClusterRole", "name": ROLE},
        "subjects": [{"apiGroup": RBAC, "kind": "Group", "name": "system:nodes"}],
    },
}


def directory(cfg: Shared) -> str:
    """Return the directory of the declared release of flanneld on a node."""
    return f"{cfg['worker']['release_dir']}/{FLANNEL}/{cfg['flannel']['release']}/bin"


def by_version(addresses: Sequence[str]) -> dict[int, str]:
    """Return addresses or ranges by their IP version."""
    return {6 if ":" in text else 4: text for text in addresses}


def ranges(cfg: Shared) -> dict[int, str]:
    """Return the ranges of pods by their IP version."""
    return by_version(cfg["cluster"]["pod_cidr"].split(","))


def arguments(cfg: Shared, addresses: Sequence[str]) -> dict[str, Any]:
    """Return the flags of flanneld on the node with these addresses, beyond those in its unit."""
    declared = cfg["flannel"]["flags"]
    if any(name.startswith("iface") for name in declared):  # flanneld would take the first that matches
        return declared
    used = [address for version, address in sorted(by_version(addresses).items()) if version in ranges(cfg)]
    return dict(zip(("iface", "public-ipv6"), used, strict=False)) | declared


def texts(cfg: Shared, files: Mapping[str, Any], name: str) -> dict[str, str]:
    """Return the net-conf, the template of the CNI list and the unit's variables, from the ``files`` of a node."""
    networks, document = ranges(cfg), election.parsed(files[NET_CONF])
    derived = {
        "Network": networks.get(4),
        "IPv6Network": networks.get(6),
        "EnableIPv4": 4 in networks,
        "EnableIPv6": 6 in networks,
    }
    net_conf = {
        **{key: value for key, value in derived.items() if value is not None},
        **{key: value for key, value in document.items() if str(key).lower() != "backend"},
        "Backend": {"Type": cfg["flannel"]["backend"], **_field(document, "backend", {})},
    }
    return {
        NET_CONF: json.dumps(net_conf, indent=2, sort_keys=True) + "\n",
        CNI_TEMPLATE: json.dumps(election.parsed(files[CNI_TEMPLATE]), indent=2, sort_keys=True) + "\n",
        FLANNEL_VARIABLES: systemd.environment_file({"NODE_NAME": name, "POD_MTU": str(cfg["flannel"]["mtu"])}),
    }


def _field(document: Any, name: str, default: Any = None) -> Any:
    """Return a field of the net-conf, whose names flanneld reads in any case."""
    items = document.items() if isinstance(document, Mapping) else ()
    return next((value for key, value in items if str(key).lower() == name and value is not None), default)


def transport(cfg: Shared, own: NodeSettings) -> str:
    """Describe the settings that two nodes must share for their pods to reach each other; "" if Flannel is not managed."""
    if not cfg["flannel"]["managed"]:
        return ""
    backend = _field(election.parsed(own["files"].get(NET_CONF)), "backend")
    parts: list[str] = [cfg["flannel"]["backend"]]
    if parts == ["vxlan"]:
        parts += [f"VNI {_field(backend, 'vni', VNI)}", f"port {_field(backend, 'port') or PORT}"]
        parts += ["GBP"] if _field(backend, "gbp") else []
    if prefix := cfg["flannel"]["flags"].get(PREFIX):
        parts.append(f"annotations {prefix}")
    return ", ".join([*parts, " and ".join(f"IPv{version}" for version in sorted(ranges(cfg)))])


def errors(cfg: Shared) -> Iterator[str]:
    """Yield the errors in the keys that all nodes share."""
    for flag in (flag for flag in OWN_FLAGS if flag in cfg["flannel"]["flags"]):
        yield f"{KEY}:flags:{flag}: the formula needs its own value. Remove this flag."
    if cfg["flannel"]["mtu"] and int(cfg["flannel"]["mtu"]) < 1280 and 6 in ranges(cfg):
        yield f"{KEY}:mtu: {cfg['flannel']['mtu']} is too small for IPv6, which needs 1280."
    manager = cfg["controller_manager"]
    if manager["enabled"] and not flags.is_on(manager["settings"].get("allocate-node-cidrs")):
        yield f"{KEY}:managed: Flannel needs {PILLAR}:controller_manager:settings:allocate-node-cidrs to be true."


def errors_of_settings(cfg: Shared, own: NodeSettings) -> Iterator[tuple[Path, str]]:
    """Yield what is wrong with flanneld's files in the settings of some nodes, each with its path below them."""
    files = own["files"]
    for name in (name for name in node_schema.NETWORK_FILES if name not in files):
        yield ("files", name), f"{KEY}:managed needs this file on every node. Remove the null."
    for name in (NET_CONF, CNI_TEMPLATE):
        if name in files and not _is_json_object(election.parsed(files[name])):
            yield ("files", name), "expected a dictionary, or the text of a JSON object."
    for name in (
        name for name in (FLANNEL_VARIABLES, node_schema.ROUTER_KUBECONFIG, node_schema.ROUTER_VARIABLES) if name in files
    ):
        yield ("files", name), "the formula writes this file. Choose another name."
    document = election.parsed(files.get(NET_CONF))
    for field in map(str, document) if isinstance(document, Mapping) else ():
        if key := DERIVED.get(field.lower()):
            yield ("files", NET_CONF, field), f"follows from {PILLAR}:{key}. Remove it here."
    backend = _field(document, "backend", {})
    if not isinstance(backend, Mapping) or _field(backend, "type"):
        yield ("files", NET_CONF, "Backend"), f"expected a dictionary of options without Type, which is {KEY}:backend."
    for field, most in (("VNI", 9999), ("Port", 65535)):  # a longer VNI does not fit into the name flannel-v6.VNI
        if type(value := _field(backend, field.lower(), 1)) is not int or not 0 < value <= most:
            yield ("files", NET_CONF, "Backend", field), f"expected a whole number from 1 to {most}."
    if (present := transport(cfg, own)) != (common := transport(cfg, cfg["worker"])):
        yield ("files", NET_CONF), f"({present}) would cut these nodes off from the others ({common}). Write it below `worker`."


def _is_json_object(document: object) -> bool:
    with suppress(TypeError, ValueError):  # YAML has dates, and keys of mixed types
        return json.dumps(document, sort_keys=True).startswith("{")
    return False

"""This module defines the names of a node's programs, files and taints, which the pillar and the nodes share."""

import re
from collections.abc import Mapping
from typing import Any, TypedDict

KUBELET, PROXY, FLANNEL = "kubelet", "kube-proxy", "flanneld"
NET_CONF, CNI_TEMPLATE, FLANNEL_VARIABLES = "flanneld.json", "flanneld.conflist", "flanneld.env"
FLANNEL_FILES = ("flanneld.service", "flanneld.sh", NET_CONF, CNI_TEMPLATE)  # defaults of ``files`` only with flannel:managed
ROUTER, ROUTER_GUARD, ROUTER_FIELD = "kube-router", "kube-router-guard", "kube_router"  # the last is in the MANIFEST
ROUTER_KUBECONFIG, ROUTER_VARIABLES = "kube-router.kubeconfig", "kube-router.env"
ROUTER_FILES = ("kube-router.service", "kube-router-guard.service", "kube-router.sh")  # on nodes that enforce NetworkPolicies
NETWORK_FILES = (*FLANNEL_FILES, *ROUTER_FILES)
SHARE = "kubernetes_worker"  # the key of the pillar that has a node's files
MANIFEST = "node.json"  # one of a node's files. It names the release, and shows that rollouts manage this node.
# The runtime's other files have an @ in their names, which no file of the pillar has. A registry's are HOST@NAME.
RUNTIME_CONFIG, RUNTIME_UNIT, RUNTIME_PROXY = "containerd.toml", "containerd@unit.conf", "containerd@proxy.env"
RUNTIME_PATHS = {
    RUNTIME_CONFIG: "/etc/containerd/config.toml",
    RUNTIME_UNIT: "/etc/systemd/system/containerd.service.d/10-kubernetes.conf",
    RUNTIME_PROXY: "/etc/containerd/kubernetes.env",
}
EDITED = ".edited"  # the suffix of the copy of a file that was edited on a node, and then replaced
CNI_LISTS = "/etc/cni/net.d"
REGISTRIES = "/etc/containerd/certs.d"
RUNTIME_PROGRAMS = ("containerd", "runc")  # the formula can download these
COMMAND = re.compile(r"^ExecStart=(?=\S)((?:.*\\\n)*.*)", re.M)  # in a unit
AUTHORITIES = ("ca.crt", "client-ca.crt")
PAIR = ("kubelet.key", "kubelet.crt")
ROUTER_PAIR = ("kube-router.key", "kube-router.crt")  # a node keeps it once it has it, as a rollback may need it
CREDENTIALS = (*AUTHORITIES, *PAIR, *ROUTER_PAIR)  # no part of a generation, so a rollback never brings back a CA
CONTAINERD = "unix:///run/containerd/containerd.sock"
RESOLVER, UPSTREAM_RESOLVER = "/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"
DETECTED_RESOLVER = "$RESOLV_CONF"  # an extra key in a kubelet's settings: the resolver that the formula's unit would choose
SERVER = re.compile(r"\bserver: *['\"]?(https://[^\s'\",}]+)")  # in a kubeconfig
CORDON_MANAGER = "kubernetes-controller-drain"
# A kubelet registers with this taint. It is removed once the Node has its declared labels and taints, and has started a pod.
UNINITIALIZED = "kubernetes-controller/uninitialized"  # also the annotation that says why the taint stays
STARTUP_TAINT = f"{UNINITIALIZED}:NoSchedule"
CONFIRMED_AUTHORITIES = "kubernetes-controller/authorities"  # the annotation by which a foreign node confirms new CAs


class Marks(TypedDict):
    """Holds the labels and taints of a Node."""

    labels: dict[str, str]
    taints: list[str]  # as kubectl takes them


def is_runtime_file(name: str) -> bool:
    return name == RUNTIME_CONFIG or "@" in name


def runtime_path(name: str) -> str:
    """Return where a file of the runtime is on a node."""
    return RUNTIME_PATHS.get(name) or f"{REGISTRIES}/{name.replace('@', '/')}"


def runtime_line(text: str) -> str:
    """Return the minor release of the downloaded containerd that a path or a drop-in names; "" for any other."""
    return next(iter(re.findall(r"/containerd/(\d+\.\d+)\.[^/]+/bin/containerd\b", text)), "")


def server_of(kubeconfig: str) -> str:
    return next(iter(SERVER.findall(kubeconfig)), "")


def taint_text(taint: Mapping[str, Any]) -> str:
    value = "=" + taint["value"] if taint.get("value") else ""
    return f"{taint['key']}{value}:{taint['effect']}"


def taint_object(text: str) -> dict[str, str]:
    pair, _, effect = text.rpartition(":")
    key, _, value = pair.partition("=")
    return {"key": key, "value": value, "effect": effect}


class DnsServer(TypedDict):
    """Describes the CoreDNS that the pillar declares."""

    image: str
    corefile: str
    replicas: int  # 0 if others decide
    domain: str
    address: str  # of its Service
    is_dual_stack: bool
    inherited: list[str] | None  # the forwarders that it has from the nodes; None if it does not have them from there


class Dns(TypedDict):
    """Describes the Service at the address that kubelets give to pods as their DNS server."""

    address: str
    namespace: str
    name: str  # "" if there is no such Service
    selector: str  # as kubectl takes it
    ready: int  # the number of its ready endpoints

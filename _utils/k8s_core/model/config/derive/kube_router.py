"""This module builds the files of a node's kube-router, which enforces NetworkPolicies beside the formula's Flannel."""

import shlex
from collections.abc import Iterator
from typing import Any

import yaml

from k8s_core.model.config.derive import flannel
from k8s_core.model.config.derive.flannel import RBAC
from k8s_core.model.config.node_schema import ROUTER, ROUTER_KUBECONFIG, ROUTER_PAIR, ROUTER_VARIABLES
from k8s_core.model.config.sections import Shared

KEY = f"{flannel.KEY}:network_policy"
GROUP = "kubernetes-controller:kube-router"  # of its certificates, and the name of its role
IPAM = "kube-router-ipam"  # the name under which the runtime runs kube-router.sh
OWN_FLAGS = ("enable-cni", "kubeconfig", "run-firewall", "run-router", "run-service-proxy", "use-nftables-for-netpol")
PROGRAMS = {4: "iptables", 6: "ip6tables"}  # by IP version
READ = ["get", "list", "watch"]
OBJECTS = {
    "kube-router-role": {
        "apiVersion": f"{RBAC}/v1",
        "kind": "ClusterRole",
        "metadata": {"name": GROUP},
        "rules": [
            {"apiGroups": [""], "resources": ["namespaces", "nodes", "pods", "services"], "verbs": READ},
            {"apiGroups": ["discovery.k8s.io"], "resources": ["endpointslices"], "verbs": READ},
            {"apiGroups": ["networking.k8s.io"], "resources": ["networkpolicies"], "verbs": READ},
        ],
    },
    "kube-router-binding": {
        "apiVersion": f"{RBAC}/v1",
        "kind": "ClusterRoleBinding",
        "metadata": {"name": GROUP},
        "roleRef": {"apiGroup": RBAC, "kind": "ClusterRole", "name": GROUP},
        "subjects": [{"apiGroup": RBAC, "kind": "Group", "name": GROUP}],
    },
}


def is_on(cfg: Shared, is_default: bool = True) -> bool:
    """Tell whether the nodes run kube-router. ``is_default`` says what ``auto`` means in this cluster."""
    mode = cfg["flannel"]["network_policy"]
    return cfg["flannel"]["managed"] and (mode == "enforce" or (mode == "auto" and is_default))


def directory(cfg: Shared) -> str:
    """Return the directory of the declared release of kube-router on a node."""
    return f"{cfg['worker']['release_dir']}/{ROUTER}/{cfg['flannel']['kube_router']['release']}/bin"


def arguments(cfg: Shared) -> dict[str, Any]:
    """Return the flags of kube-router, beyond those in its unit."""
    versions, services = flannel.ranges(cfg), flannel.by_version(cfg["cluster"]["service_cidr"].split(","))
    derived = {
        "enable-ipv4": 4 in versions,
        "enable-ipv6": 6 in versions,
        "service-cluster-ip-range": ",".join(text for version, text in services.items() if version in versions),
    }
    if ports := cfg["apiserver"]["settings"].get("service-node-port-range"):
        derived["service-node-port-range"] = ports
    return derived | cfg["flannel"]["kube_router"]["flags"]


def programs(cfg: Shared) -> list[str]:
    """Return the programs that show kube-router's rules, one for each IP family of the pods."""
    return [PROGRAMS[version] for version in sorted(flannel.ranges(cfg))]


def texts(cfg: Shared, server: str) -> dict[str, str]:
    """Return the kubeconfig, and the variables of kube-router.sh."""
    key, certificate = (f"/etc/kubernetes/{name}" for name in ROUTER_PAIR)
    kubeconfig = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "kubernetes", "cluster": {"server": server, "certificate-authority": "/etc/kubernetes/ca.crt"}}],
        "users": [{"name": ROUTER, "user": {"client-certificate": certificate, "client-key": key}}],
        "contexts": [{"name": "kubernetes", "context": {"cluster": "kubernetes", "user": ROUTER}}],
        "current-context": "kubernetes",
    }
    variables = {"SERVER": server, "PROGRAMS": " ".join(programs(cfg))}
    return {
        ROUTER_KUBECONFIG: yaml.safe_dump(kubeconfig, sort_keys=False),
        ROUTER_VARIABLES: "".join(f"{name}={shlex.quote(value)}\n" for name, value in variables.items()),
    }


def with_own_ipam(template: Any) -> Any:
    """Return a CNI list in which pods get their addresses through ``IPAM``."""
    if isinstance(template, list):
        return [*map(with_own_ipam, template)]
    if not isinstance(template, dict):
        return template
    if template.get("type") == "host-local":
        return template | {"type": IPAM}
    return {key: with_own_ipam(value) for key, value in template.items()}


def errors(cfg: Shared) -> Iterator[str]:
    """Yield the errors in the keys of kube-router."""
    if cfg["flannel"]["network_policy"] == "enforce" and not cfg["flannel"]["managed"]:
        yield f"{KEY}: enforce has no effect without {flannel.KEY}:managed. Another pod network has to enforce policies itself."
    for flag in (flag for flag in OWN_FLAGS if flag in cfg["flannel"]["kube_router"]["flags"]):
        yield f"{flannel.KEY}:kube_router:flags:{flag}: the formula needs its own value. Remove this flag."

"""Find out how the nodes of another installer reach DNS and the API, from this controller's kubelet and API server."""

import re
import socket
from collections.abc import Callable, Mapping
from typing import Any

from k8s_core.errors import FormulaError, describe, suppress
from k8s_core.machine.clients import apiserver
from k8s_core.machine.generation import live
from k8s_core.machine.probe import installer
from k8s_core.model.adoption import keys
from k8s_core.model.adoption.inspection import Kubelet
from k8s_core.model.checks import guarantees
from k8s_core.model.config.schema import listed
from k8s_core.model.config.types import Settings
from k8s_core.model.util import net
from k8s_core.system import files, observations

Reader = Callable[[str], Mapping[str, Any] | None]  # returns the object at a path of the API, if it can
SAMPLE, TIMEOUT_S = 32, 5  # kubelets that are asked, and for each request


def reader(flags: Settings) -> Reader:
    """Return a reader for a predecessor's API server. Without a front proxy, it has only the rights on kubelets."""

    def read(path: str) -> Mapping[str, Any] | None:
        pair = live.proxy_pair(flags) or live.client_pair(flags)
        with suppress(FormulaError, OSError, ValueError):
            host, port = installer.api_place(flags)
            return apiserver.get(host, port, path, None, pair, headers=apiserver.FORMULA_USER, whole_s=TIMEOUT_S, most_mib=16)
        return None

    return read


def kubelets(read: Reader) -> dict[str, Kubelet]:
    """Return the kubelet of this machine and those of some Nodes, by name."""
    names = [node["metadata"]["name"] for node in (read(f"/api/v1/nodes?limit={SAMPLE}") or {}).get("items") or []]
    responses = observations.parallel(lambda name: read(f"/api/v1/nodes/{name}/proxy/configz"), names, SAMPLE)
    settings = {name: response.get("kubeletconfig") or {} for name, response in responses.items() if response}
    if flags := installer.kubelet_flags():
        overrides = {"clusterDNS": guarantees.split(flags.get("cluster-dns", "")), "clusterDomain": flags.get("cluster-domain")}
        own = installer.kubelet_settings() | {key: value for key, value in overrides.items() if value}
        settings.setdefault(flags.get("hostname-override") or socket.gethostname().lower(), own)
    return {
        name: {
            "dns": [*map(str, listed(own.get("clusterDNS") or []))],
            "domain": str(own.get("clusterDomain") or ""),
            "manifests": str(own.get("staticPodPath") or ""),
        }
        for name, own in settings.items()
    }


def servers(read: Reader) -> dict[str, str]:
    """Return the API's URL for this machine's kubelet, kube-proxy's DaemonSet and joining nodes; "" where it is unknown."""
    return {
        "kubelet": keys.current_context(files.text(installer.kubelet_flags().get("kubeconfig", ""))).get("server", ""),
        "kube-proxy": proxy_server(read),
        "cluster-info": _server(read("/api/v1/namespaces/kube-public/configmaps/cluster-info")),
    }


def proxy_server(read: Reader) -> str:
    """Return the URL at which kube-proxy's DaemonSet looks for the API; "" if there is none."""
    if not read("/apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy"):
        return ""
    return _server(read("/api/v1/namespaces/kube-system/configmaps/kube-proxy"))


def _server(config_map: Mapping[str, Any] | None) -> str:
    text = "\n".join(((config_map or {}).get("data") or {}).values())
    match = re.search(r"""^[^#\n]*\bserver"?: *["']?(https://[\w.:\[\]-]+)""", text, re.M)
    with suppress(ValueError):  # of its port
        return match[1] if match and net.place(match[1])[0] else ""
    return ""


def connection_error(url: str) -> str:
    """Return why this machine cannot connect to a URL; "" if it can."""
    host, port = net.place(url)
    try:
        socket.create_connection((host, port or 443), TIMEOUT_S).close()
    except OSError as exc:
        return describe(exc)
    return ""

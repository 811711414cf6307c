"""This module finds the address ranges that a file's pod network gives to pods, and compares them with ``cluster:pod_cidr``."""

import ipaddress
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from k8s_core.errors import suppress
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.config.sections import ManifestFile
from k8s_core.model.objects import documents
from k8s_core.model.objects.documents import Manifest

VARIABLES = ("CALICO_IPV4POOL_CIDR", "CALICO_IPV6POOL_CIDR", "IPALLOC_RANGE", "POD_CIDR")  # of Calico, Weave Net and Kube-OVN
CALICO_DEFAULT = "192.168.0.0/16"


def notes(manifests: Iterable[Manifest], entries: Mapping[str, ManifestFile], pod_cidr: str) -> dict[str, str]:
    """Return a note for each file whose pod network uses addresses outside the cluster's ranges."""
    declared: list[Any] = [ipaddress.ip_network(text) for text in pod_cidr.split(",")]
    result = dict[str, str]()
    for manifest in manifests:
        for text in re.findall(r"[0-9a-fA-F.:]+/\d+", " ".join(map(str, _ranges(manifest)))):
            with suppress(ValueError):  # the add-on reports that itself
                network = ipaddress.ip_network(text, strict=False)
                if not any(network.version == own.version and network.subnet_of(own) for own in declared):
                    result.setdefault(
                        manifest.entry,
                        f"{documents.subject(manifest.entry, entries[manifest.entry])}, {manifest.place}: {manifest.label} gives "
                        f"pods addresses of {network}, but {PILLAR}:cluster:pod_cidr is {pod_cidr}. kube-proxy then masquerades "
                        "their traffic to Services, and NetworkPolicies no longer recognize the sender. Write that range there.",
                    )
    return result


def _ranges(manifest: Manifest) -> Iterator[object]:
    """Yield the values with which an object sets the ranges of pods."""
    body = manifest.body
    if (manifest.group, manifest.kind) == ("operator.tigera.io", "Installation"):
        pools = value_at(body, "spec", "calicoNetwork", "ipPools")
        if pools is None and value_at(body, "spec", "cni", "type") in (None, "Calico"):
            yield CALICO_DEFAULT
        yield from (pool.get("cidr") for pool in _dictionaries(pools) if _is_for_pods(pool))
    elif manifest.kind == "IPPool" and manifest.group.endswith("projectcalico.org"):
        yield from (pool.get("cidr") for pool in _dictionaries([body.get("spec")]) if _is_for_pods(pool))
    elif manifest.installs_network:
        for container in _dictionaries(value_at(body, "spec", "template", "spec", "containers")):
            yield from (own.get("value") for own in _dictionaries(container.get("env")) if own.get("name") in VARIABLES)
    elif manifest.kind == "ConfigMap" and isinstance(data := body.get("data"), dict):
        if data.get("ipam") == "cluster-pool":  # Cilium
            yield from (data.get(f"cluster-pool-ipv{version}-cidr") for version in "46" if _is_enabled(data, version))
        if "net-conf.json" in data:  # Flannel and Canal
            with suppress(ValueError, TypeError, RecursionError):
                settings = json.loads(data["net-conf.json"])
                yield from (value_at(settings, key) for key in ("Network", "IPv6Network"))


def _is_enabled(cilium: Mapping[str, Any], version: str) -> bool:
    return cilium.get(f"enable-ipv{version}") != "false"


def _is_for_pods(pool: Mapping[str, Any]) -> bool:
    return not pool.get("disabled") and "Workload" in str(pool.get("allowedUses") or "Workload")


def _dictionaries(value: object) -> list[dict[str, Any]]:
    return [item for item in value if isinstance(item, dict)] if isinstance(value, list) else []

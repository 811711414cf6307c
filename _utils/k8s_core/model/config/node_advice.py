"""This module collects the notes on declared nodes, pools, kubelets and runtimes, each under the pillar key that causes it."""

import ipaddress
import re
from collections.abc import Iterator, Mapping
from typing import Any

from k8s_core.model import nodes
from k8s_core.model.config import kubelet_advice, merge, runtime_advice, workers
from k8s_core.model.config.fields import value_at
from k8s_core.model.config.kinds import Path, unquoted
from k8s_core.model.config.kubelet_advice import KUBELET, PROXY
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.config.sections import TABLE, Shared

LIKE_CONTROLLERS = re.compile(r"controll?ers?|control[_-]?planes?|masters?", re.I)


def notes(cfg: Shared, pillar: Mapping[str, Any]) -> list[str]:
    """Return each note with its key. None is an error, because the nodes may have another release or files of their own."""
    result, members = [*_addresses(cfg), *_without_effect(cfg, pillar), *_kept_runc(cfg, pillar)], workers.declared(cfg).values()
    for pool in ("", *cfg["pools"]):
        own, users = workers.settings(cfg, pool), [node for node in members if node.pool == pool]
        if members and not pool and not users:  # the pools may complete what ``worker`` begins
            continue
        written = pillar["pools"][pool] if pool else {}
        entries: dict[Path, str] = {}
        for path, text in (*kubelet_advice.notes(cfg, own, written, users), *runtime_advice.notes(own, written)):
            layers = (written, pillar.get("worker"))
            if value_at(own, *path) != {} or not any(unquoted(value_at(layer, *path)) for layer in layers):  # the merge notes it
                entries.setdefault(path, text)
        result += [f"{workers.key(cfg, pool, *path)}: {text}" for path, text in entries.items()]
    return [*dict.fromkeys(result)]


def _without_effect(cfg: Shared, pillar: Mapping[str, Any]) -> Iterator[str]:
    """Yield a note for each setting that affects no node. A pool may disable an inherited setting without a note."""
    for pool in ("", *cfg["pools"]):
        place = ("pools", pool) if pool else ("worker",)
        key, written = ":".join((PILLAR, *place)), value_at(pillar, *place)
        heirs = [workers.settings(cfg, name) for name in ([pool] if pool else ["", *cfg["pools"]])]
        if any((value_at(written, "proxy") or {}).values()) and not any(own["proxy"]["url"] for own in heirs):
            yield f"{key}:proxy: has no effect without `url`."
        if value_at(written, "runtime", "runc_release") and not any(own["runtime"]["release"] for own in heirs):
            yield f"{key}:runtime:runc_release: has no effect without `release`, as nodes then run the distribution's runc."
        kubelet = value_at(written, "files", KUBELET)
        if isinstance(kubelet, dict) and kubelet.get("systemReserved", {}) is None and _has_reservation(cfg, pool):
            yield f"{key}:files:{KUBELET}:systemReserved: null leaves the formula's reservation on controllers. Write {{}}."
        if pool != workers.CONTROLLERS and LIKE_CONTROLLERS.fullmatch(pool) and pool not in workers.used_pools(cfg):
            yield f"{key}: has no nodes. The pool of the controllers is named `{workers.CONTROLLERS}`."


def _kept_runc(cfg: Shared, pillar: Mapping[str, Any]) -> Iterator[str]:
    """Yield a note if nodes stay with an older runc only because its checksum is pinned."""
    default = TABLE.completed({})["worker"]["runtime"]["runc_release"]
    for pool in workers.used_pools(cfg) if merge.is_pinned_to_former_runc(default, pillar) else ():
        layers = (pillar.get("worker"), value_at(pillar, "pools", pool))
        is_declared = any(value_at(layer, "runtime", "runc_release") for layer in layers)
        if workers.settings(cfg, pool)["runtime"]["release"] and not is_declared:
            yield (
                f"{PILLAR}:worker:runtime:runc_release: is not declared, so nodes keep the pinned runc {merge.FORMER_RUNC}. "
                f"Declare {default}, which has a security fix, and pin again."
            )


def _has_reservation(cfg: Shared, pool: str) -> bool:
    own, members = workers.settings(cfg, pool), workers.declared(cfg).values()
    return any(node.pool == pool and workers.gets_reservation(node, own, value_at(own, "files", KUBELET)) for node in members)


def _addresses(cfg: Shared) -> Iterator[str]:
    members = workers.declared(cfg).values()
    addresses = [
        (node.minion, ipaddress.ip_address(text)) for node in members if not node.is_controller for text in node.addresses
    ]
    for key, ranges, owner in (
        ("pod_cidr", cfg["cluster"]["pod_cidr"], "pod"),
        ("service_cidr", cfg["cluster"]["service_cidr"], "Service"),
    ):
        for network in map(ipaddress.ip_network, ranges.split(",")):
            for minion, address in [pair for pair in addresses if pair[1] in network][:1]:
                yield (
                    f"{PILLAR}:workers:{minion}: {address} is inside {PILLAR}:cluster:{key} ({network}). If a {owner} gets it, "
                    "too, the cluster cannot reach that machine. Name a range outside of your network."
                )
    families = {":" in text for text in cfg["cluster"]["pod_cidr"].split(",")}
    for node in members:
        own, missing = workers.settings(cfg, node.pool), families - {":" in text for text in node.addresses}
        if missing and nodes.PROXY in workers.programs(own) and "nodePortAddresses" not in str(own["files"].get(PROXY)):
            family = "IPv6" if True in missing else "IPv4"
            yield (
                f"{PILLAR}:workers:{node.minion}: has no {family} address, unlike its pods, so NodePorts are open on every "
                f"{family} address of such a machine. Write `address` as a list of both, or set nodePortAddresses."
            )
            break

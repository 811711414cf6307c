"""This module collects the notes on declared nodes, pools, kubelets and runtimes, each under the pillar key that causes it."""

import ipaddress
import re
from collections.abc import Iterator, Mapping
from typing import Any

from k8s_core.model.config import node_schema
from k8s_core.model.config.advice import flannel_advice, kubelet_advice, registry_advice, runtime_advice
from k8s_core.model.config.advice.kubelet_advice import KUBELET, PROXY
from k8s_core.model.config.derive import workers
from k8s_core.model.config.grammar.kinds import Path, unquoted
from k8s_core.model.config.parse import merge
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.config.sections import TABLE, Shared

LIKE_CONTROLLERS = re.compile(r"controll?ers?|control[_-]?planes?|masters?", re.I)


def notes(cfg: Shared, pillar: Mapping[str, Any]) -> list[str]:
    """Return each note with its key. None is an error, because the nodes may have another release or files of their own."""
    result = [*_addresses(cfg), *_without_effect(cfg, pillar), *_marks(cfg, pillar), *_kept_runc(cfg, pillar)]
    result += flannel_advice.of_flags(cfg)
    members = workers.declared(cfg).values()
    for pool in ("", *cfg["pools"]):
        own, users = workers.settings(cfg, pool), [node for node in members if node.pool == pool]
        if members and not pool and not users:  # the pools may complete what ``worker`` begins
            continue
        written = pillar["pools"][pool] if pool else {}
        entries: dict[Path, str] = {}
        for path, text in (
            *kubelet_advice.notes(cfg, own, written, users),
            *flannel_advice.of_settings(cfg, own),
            *runtime_advice.notes(own, written),
            *registry_advice.notes(cfg, own, written),
        ):
            layers = (written, pillar.get("worker"))
            if value_at(own, *path) != {} or not any(unquoted(value_at(layer, *path)) for layer in layers):  # the merge notes it
                entries.setdefault(path, text)
        result += [f"{workers.key(cfg, pool, *path)}: {text}" for path, text in entries.items()]
    return [*dict.fromkeys(result)]


def _without_effect(cfg: Shared, pillar: Mapping[str, Any]) -> Iterator[str]:
    """Yield a note for each setting that affects no node. A pool may disable an inherited setting without a note."""
    used = workers.used_pools(cfg)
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
        if pool in used or not LIKE_CONTROLLERS.fullmatch(pool):
            continue
        if pool != workers.CONTROLLERS:
            yield f"{key}: has no nodes. The pool of the controllers is named `{workers.CONTROLLERS}`."
        elif cfg["worker"]["on_controllers"]:
            yield f"{key}: has no effect, as `workers` lists each controller without `pool: controllers`, and so without a taint."
        else:
            yield f"{key}: has no effect, as the controllers run no kubelet in this pool. Set {PILLAR}:worker:on_controllers."


def _marks(cfg: Shared, pillar: Mapping[str, Any]) -> Iterator[str]:
    """Yield a note where a label or taint stays although the pillar seems to remove it, or where a controller loses its taint."""
    untaint = "To run ordinary pods on a controller, list it in `workers` without that pool."
    if value_at(pillar, "pools", workers.CONTROLLERS, "taints") == [] and workers.CONTROLLERS in workers.used_pools(cfg):
        yield f"{PILLAR}:pools:{workers.CONTROLLERS}:taints: only adds taints, so {workers.CONTROL_PLANE_TAINT} stays. {untaint}"
    for minion, node in workers.declared(cfg).items():
        key, entry = f"{PILLAR}:workers:{minion}", cfg["workers"].get(minion, {})
        if entry.get("taints") == [] and node.marks["taints"]:
            advice = untaint if entry.get("pool") == workers.CONTROLLERS else "To do without, put the node into another pool."
            yield f"{key}:taints: only adds to the taints of its pool, so {node.marks['taints'][0]} stays. {advice}"
        for label in (
            label for label, value in entry.get("labels", {}).items() if value is None and label in node.marks["labels"]
        ):
            yield f"{key}:labels:{label}: null removes only a label that `pools` declares, so the formula still sets this one."
        is_only_named = ("node_name" in entry or node.addresses[1:]) and not {"pool", "taints"} & {*entry}
        if node.is_controller and cfg["worker"]["on_controllers"] and is_only_named:
            yield (
                f"{key}: this controller has no taint, so ordinary pods run beside etcd and the cluster's keys. Add "
                "`pool: controllers` to this entry, or `taints: []` if you mean that."
            )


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
    members, cluster = workers.declared(cfg).values(), cfg["cluster"]
    machines = [node for node in members if not node.is_controller]
    addresses = [(node.minion, ipaddress.ip_address(text)) for node in machines for text in node.addresses]
    for key, ranges, owner in (("pod_cidr", cluster["pod_cidr"], "pod"), ("service_cidr", cluster["service_cidr"], "Service")):
        for network in map(ipaddress.ip_network, ranges.split(",")):
            for minion, address in [pair for pair in addresses if pair[1] in network][:1]:
                yield (
                    f"{PILLAR}:workers:{minion}: {address} is inside {PILLAR}:cluster:{key} ({network}). If a {owner} gets it, "
                    "too, the cluster cannot reach that machine. Name a range outside of your network."
                )
    for network, mask in kubelet_advice.node_ranges(cfg).items():
        if 0 <= mask - network.prefixlen < 32 and (count := 1 << (mask - network.prefixlen)) < len(members):
            yield (
                f"{PILLAR}:cluster:pod_cidr: {network} has a /{mask} for only {count} of the {len(members)} nodes, so the others "
                "get no range for their pods. Declare a larger range."
            )
    families = {":" in text for text in cfg["cluster"]["pod_cidr"].split(",")}
    for node in members:
        own, missing = workers.settings(cfg, node.pool), families - {":" in text for text in node.addresses}
        if missing and node_schema.PROXY in workers.programs(own) and "nodePortAddresses" not in str(own["files"].get(PROXY)):
            family, advice = "IPv6" if True in missing else "IPv4", "`address` as a list of both"
            if node.minion not in cfg["workers"]:
                advice = f"`{workers.written_entry(node, address=[node.address, 'ADDRESS'])}`, whose pool keeps the taint"
            yield (
                f"{PILLAR}:workers:{node.minion}: has no {family} address, unlike its pods, so NodePorts are open on every "
                f"{family} address of such a machine. Write {advice}, or set nodePortAddresses."
            )
            break

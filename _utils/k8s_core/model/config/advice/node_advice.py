"""This module collects the notes on declared nodes, pools, kubelets and runtimes, each under the pillar key that causes it."""

from collections.abc import Iterator, Mapping
from typing import Any

from k8s_core.model.config import node_schema
from k8s_core.model.config.advice import kubelet_advice, registry_advice, runtime_advice
from k8s_core.model.config.advice.kubelet_advice import PROXY
from k8s_core.model.config.derive import workers
from k8s_core.model.config.grammar.kinds import Path, unquoted
from k8s_core.model.config.parse import merge
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.config.sections import TABLE, Shared


def notes(cfg: Shared, pillar: Mapping[str, Any]) -> list[str]:
    """Return each note with its key. None is an error, because the nodes may have another release or files of their own."""
    result = [*_open_ports(cfg), *_without_effect(cfg, pillar), *_untainted(cfg), *_kept_runc(cfg, pillar)]
    members = workers.declared(cfg).values()
    for pool in ("", *cfg["pools"]):
        own, users = workers.settings(cfg, pool), [node for node in members if node.pool == pool]
        if members and not pool and not users:  # the pools may complete what ``worker`` begins
            continue
        written = pillar["pools"][pool] if pool else {}
        entries: dict[Path, str] = {}
        for path, text in (
            *kubelet_advice.notes(cfg, own),
            *runtime_advice.notes(own),
            *registry_advice.notes(cfg, own, written),
        ):
            layers = (written, pillar.get("worker"))
            if value_at(own, *path) != {} or not any(unquoted(value_at(layer, *path)) for layer in layers):  # the merge notes it
                entries.setdefault(path, text)
        result += [f"{workers.key(cfg, pool, *path)}: {text}" for path, text in entries.items()]
    return [*dict.fromkeys(result)]


def _without_effect(cfg: Shared, pillar: Mapping[str, Any]) -> Iterator[str]:
    """Yield a note for a release of runc that affects no node. A pool may disable an inherited one without a note."""
    for pool in ("", *cfg["pools"]):
        place = ("pools", pool) if pool else ("worker",)
        key, written = ":".join((PILLAR, *place)), value_at(pillar, *place)
        heirs = [workers.settings(cfg, name) for name in ([pool] if pool else ["", *cfg["pools"]])]
        if value_at(written, "runtime", "runc_release") and not any(own["runtime"]["release"] for own in heirs):
            yield f"{key}:runtime:runc_release: has no effect without `release`, as nodes then run the distribution's runc."


def _untainted(cfg: Shared) -> Iterator[str]:
    """Yield a note where a controller loses its taint by an entry that only names it."""
    for minion, node in workers.declared(cfg).items():
        key, entry = f"{PILLAR}:workers:{minion}", cfg["workers"].get(minion, {})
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


def _open_ports(cfg: Shared) -> Iterator[str]:
    families = {":" in text for text in cfg["cluster"]["pod_cidr"].split(",")}
    for node in workers.declared(cfg).values():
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

"""
This module finds settings that Kubernetes accepts, but with which a healthy component does not do its work. For example, it
refuses kubelets, or leaves pods pending.

Each check looks only at the flags and files of one component.
"""

import ipaddress
from collections.abc import Iterator, Mapping

from k8s_core.errors import log_ignored
from k8s_core.model.config.grammar import flags
from k8s_core.model.config.schema import API, MANAGER, PILLAR, SCHEDULER
from k8s_core.model.config.types import Component

SETTINGS = f"{PILLAR}:{{}}:settings"
NODE_MASKS = {4: 24, 6: 64}  # the default prefix length of a node's pod range, by IP version
MASK_FLAG = "node-cidr-mask-size"
# The prefix of a node's IPv6 range may be this much longer than the cluster's (k8s.io/kubernetes,
# pkg/controller/nodeipam/ipam/cidrset).
MOST_BITS = 16


def faults(component: Component, controllers: int) -> list[str]:
    """
    Return an error for each setting with which a component would be healthy, but not do its work.

    ``controllers`` is the number of controllers that run it.
    """
    check = {API: _authorizers, MANAGER: _controllers}.get(component["name"])
    return [*(check(component) if check else []), *(_leaderless(component) if controllers > 1 else [])]


def _authorizers(component: Component) -> Iterator[str]:
    """Check that the API server lets kubelets do their work."""
    file = str(component["settings"].get("authorization-config", "")).rpartition("/")[2]
    if not file:
        here, modes = f"{SETTINGS.format('apiserver')}:authorization-mode", component["settings"].get("authorization-mode")
        if not modes:
            yield f"{here}: without it, Kubernetes lets everybody do everything. Write [Node, RBAC]."
            return
        types = str(modes).split(",")
    else:
        here = f"{PILLAR}:apiserver:files:{file}:yaml:authorizers"
        document = component["files"].get(file, {}).get("yaml")
        authorizers = document.get("authorizers") if isinstance(document, Mapping) else None
        if not isinstance(authorizers, list):
            return  # a file of the operator's own, or none that Kubernetes takes
        types = [str(authorizer.get("type")) for authorizer in authorizers if isinstance(authorizer, Mapping)]
    if "RBAC" in types and not {"Node", "AlwaysAllow"} & set(types):  # another authorizer alone may know kubelets
        yield f"{here}: has no Node ({', '.join(types)}), so every kubelet would be refused, and no node stay Ready. Add it."


def _controllers(component: Component) -> Iterator[str]:
    """Check that the controller manager runs its control loops, and that nodes can get a part of the pod range."""
    here = SETTINGS.format("controller_manager")
    value = str(component["settings"].get("controllers", "*"))
    if not {"*", "deployment", "deployment-controller"} & set(value.split(",")):  # any complete list has one of these
        yield (
            f"{here}:controllers: has no '*' ({value}), so the controller manager would run only what is listed, and a "
            "Deployment would get no pods. Add '*'. To switch one of its control loops off, write -NAME."
        )
    if flags.is_on(component["settings"].get("allocate-node-cidrs")):
        yield from _node_masks(component, here)


def _node_masks(component: Component, here: str) -> Iterator[str]:
    """Check that a node's part fits into each pod range: otherwise the controller manager exits whenever it leads."""
    settings, common = component["settings"], MASK_FLAG
    try:
        ranges = [ipaddress.ip_network(cidr) for cidr in str(settings.get("cluster-cidr", "")).split(",") if cidr]
        own = {flag: int(str(value)) for flag, value in settings.items() if flag.startswith(common)}
    except ValueError as exc:
        log_ignored(exc)
        return  # the binary reports it
    if len(ranges) > 1 and own.get(common):
        yield f"{here}:{common}: is not for two pod ranges. Write {common}-ipv4 and {common}-ipv6 instead."
        return
    for cidr in ranges:
        flag = f"{common}-ipv{cidr.version}"
        mask = own.get(flag) or own.get(common) or NODE_MASKS[cidr.version]
        bits = mask - cidr.prefixlen
        if bits < 0 or cidr.version == 6 and bits > MOST_BITS:
            reason = (
                f"{cidr} is smaller than a node's part of it (/{mask})" if bits < 0 else f"{cidr} has too many parts of /{mask}"
            )
            yield (
                f"{PILLAR}:cluster:pod_cidr: {reason}, so the controller manager would exit whenever it leads. Declare a "
                f"{'larger' if bits < 0 else 'smaller'} range, or another {here}:{flag}."
            )


def _leaderless(component: Component) -> Iterator[str]:
    """Check that only one of several controller managers or schedulers works at a time."""
    if component["name"] not in (MANAGER, SCHEDULER) or component["probe"].get("lease") or not component["probe"].get("by_flags"):
        return
    key = "settings:leader-elect" if "leader-elect" in component["settings"] else "config:leaderElection:leaderElect"
    yield (
        f"{PILLAR}:{component['key']}:{key}: is off, so {component['name']} would work on all controllers at the same time, "
        "and make pods twice. Remove it."
    )

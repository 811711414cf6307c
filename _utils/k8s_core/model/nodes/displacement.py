"""This module predicts which running pods a new kubelet setting, label or taint would push off their node."""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple, TypedDict

from k8s_core.model.config import node_schema
from k8s_core.model.config.derive import election
from k8s_core.model.nodes import drain, node_reports
from k8s_core.model.nodes.node_reports import NodeObject
from k8s_core.model.util import messages
from k8s_core.model.util.units import FACTORS

FLAGS = {
    "maxPods": "max-pods",
    "podsPerCore": "pods-per-core",
    "kubeReserved": "kube-reserved",
    "systemReserved": "system-reserved",
    "reservedSystemCPUs": "reserved-cpus",
    "evictionHard": "eviction-hard",
}
SIGNALS = {"memory": "memory.available", "ephemeral-storage": "nodefs.available"}
DEFAULT_EVICTION, DEFAULT_PODS = {"memory.available": "100Mi", "nodefs.available": "10%"}, 110
QUANTITY = re.compile(r"(\d*\.?\d+(?:[eE][+-]?\d+)?)([a-zA-Z%]*)")
INTEGER = re.compile(r"[+-]?[0-9]+")


class Limits(TypedDict, total=False):
    """Holds the changes of a node that could displace its pods."""

    settings: dict[str, Any]  # by the keys of FLAGS; missing if the settings do not change
    taints: list[str]  # new ones, with the effect NoExecute
    labels: dict[str, str | None]  # changes, None for a removal
    restarts: bool  # the kubelet, which then ends all pods that do not fit the labels; by default, it does if ``labels`` is given
    daemons: bool  # the pods of DaemonSets count


class Constraint(NamedTuple):
    """Holds what a pod demands of a node's labels and taints."""

    selector: Mapping[str, str]
    affinities: Sequence[Mapping[str, Any]]  # node selectors that all have to match: the pod's own, and those of its volumes
    tolerations: Sequence[Mapping[str, Any]]


def settings(texts: Mapping[str, str]) -> dict[str, Any]:
    """Return the settings in a node's files that decide its capacity. A flag in the unit overrides the field in kubelet.yaml."""
    document = election.parsed(texts["kubelet.yaml"])
    result = {key: document[key] for key in FLAGS if key in document} if isinstance(document, Mapping) else {}
    for key, flag in FLAGS.items():
        for value in re.findall(rf"--{flag}[= ][\"']?([^\s\"']+)", texts["kubelet.service"]):
            result[key] = dict(re.findall(r"([^,=<]+)[=<]([^,]+)", value.replace("%%", "%"))) or value
    return result


def quantity(value: object, whole: float = 0) -> float:
    """Parse a quantity, or a percentage of ``whole``. An invalid value counts as 0, and is left for the kubelet to reject."""
    match = QUANTITY.fullmatch(str(value))
    return float(match[1]) * {**FACTORS, "%": whole / 100}.get(match[2], 0) if match else 0


def allocatable(capacity: Mapping[str, str], declared: Mapping[str, Any]) -> dict[str, float]:
    """Return the allocatable resources of a Node whose kubelet has the ``declared`` settings."""

    def entry(key: str, name: str, default: Mapping[str, str] | None = None) -> object:
        table = declared.get(key, default)
        return table.get(name) if isinstance(table, Mapping) else None

    result, cores = {}, quantity(capacity.get("cpu"))
    for resource in ("cpu", *SIGNALS):
        total, threshold = quantity(capacity.get(resource)), entry("evictionHard", SIGNALS.get(resource, ""), DEFAULT_EVICTION)
        reserved = quantity(entry("kubeReserved", resource)) + quantity(entry("systemReserved", resource))
        result[resource] = max(total - reserved - (0 if threshold == "100%" else quantity(threshold, total)), 0)  # 100% is off
    if ranges := re.findall(r"(\d+)(?:-(\d+))?", str(declared.get("reservedSystemCPUs", ""))):
        result["cpu"] = max(cores - sum(int(last or first) - int(first) + 1 for first, last in ranges), 0)
    pods = quantity(declared.get("maxPods")) or DEFAULT_PODS
    return result | {"pods": min(pods, cores * quantity(declared.get("podsPerCore")) or pods)}


def _shrinking(node: Mapping[str, Any], limits: Limits) -> dict[str, float]:
    """Return the new allocatable amount of each resource that would shrink."""
    status = node.get("status", {})
    amounts = allocatable(status.get("capacity", {}), limits["settings"]) if "settings" in limits else {}
    return {name: amount for name, amount in amounts.items() if amount < quantity(status.get("allocatable", {}).get(name))}


def reasons(
    node: Mapping[str, Any], pods: Sequence[drain.Pod], limits: Limits, templates: Mapping[str, Mapping[str, Any]]
) -> Iterator[str]:
    """
    Yield why running pods would have to leave.

    ``templates`` has the pod specification of each DaemonSet by NAMESPACE/KIND/NAME, as its pods have lost its node affinity.
    """
    pods = [pod for pod in pods if not drain.has_ended(pod) and not pod["metadata"].get("deletionTimestamp")]
    for resource, amount in _shrinking(node, limits).items():
        requested = len(pods) if resource == "pods" else sum(_requested(pod["spec"], resource) for pod in pods)
        if round(requested, 3) > round(amount, 3):
            yield f"the kubelet would have room for {_amount(amount, resource)}, but its pods need {_amount(requested, resource)}"
    present = node["metadata"].get("labels", {})
    labels, movable = present | limits.get("labels", {}), [pod for pod in pods if not drain.stays(pod)]
    restarts = limits.get("restarts", "labels" in limits)
    misfits = [pod for pod in movable if not _selects(pod["spec"], labels) and (restarts or _selects(pod["spec"], present))]
    if misfits:
        yield f"a restarted kubelet would end {_names(misfits)}, which no longer fits the Node's labels"
    agents = [(pod, templates[key]) for pod in pods if (key := drain.replica_of(pod)) in templates and limits.get("daemons")]
    if lost := [drain.replica_of(pod) for pod, spec in agents if _selects(spec, present) and not _selects(spec, labels)]:
        changes = [
            f"{key}={value}" if value is not None else f"no {key}" for key, value in labels.items() if present.get(key) != value
        ]
        yield f"with the declared labels ({', '.join(changes)}), it would lose its pod of {_daemon_sets(lost)}"
    for text in limits.get("taints", ()):
        taint = node_schema.taint_object(text)
        if deleted := [pod for pod in movable if not _outlasts(pod["spec"], taint)]:
            yield f"the taint {text} would delete {_names(deleted)}"
        if lost := [drain.replica_of(pod) for pod, _ in agents if not _outlasts(pod["spec"], taint)]:
            yield f"the taint {text} would delete its pod of {_daemon_sets(lost)}"


def _names(pods: Sequence[drain.Pod]) -> str:
    return messages.some([*map(drain.name_of, pods)], drain.MAX_PODS)


def _daemon_sets(keys: Sequence[str]) -> str:
    return f"the DaemonSet {messages.some([key.replace('/DaemonSet/', '/') for key in keys], drain.MAX_PODS)}"


def _amount(value: float, resource: str) -> str:
    return f"{value / 2**20:.0f} MiB of {resource}" if resource in SIGNALS else f"{value:g} {resource}"


def requests(spec: Mapping[str, Any]) -> dict[str, float]:
    """Return what a pod requests of each resource."""
    parts = (spec, *spec["containers"], *spec.get("initContainers", ()))
    resources = {*spec.get("overhead", ()), *(name for part in parts for name in part.get("resources", {}).get("requests", ()))}
    return {resource: amount for resource in resources if (amount := _requested(spec, resource))}


def _requested(spec: Mapping[str, Any], resource: str) -> float:
    """Return a pod's effective request for a resource, with its init containers, sidecars and overhead."""

    def request(part: Mapping[str, Any]) -> float:
        return quantity(part.get("resources", {}).get("requests", {}).get(resource))

    sidecars = peak = 0.0
    for container in spec.get("initContainers", ()):
        peak = max(peak, sidecars + request(container))
        sidecars += request(container) if container.get("restartPolicy") == "Always" else 0
    containers = max(peak, sidecars + sum(map(request, spec["containers"])))
    return (request(spec) or containers) + quantity(spec.get("overhead", {}).get(resource))


def _affinity_of(spec: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the node affinity that a pod requires; {} if it has none."""
    affinity: Mapping[str, Mapping[str, Any]] = spec.get("affinity", {}).get("nodeAffinity", {})
    return affinity.get("requiredDuringSchedulingIgnoredDuringExecution", {})


def constraint_of(spec: Mapping[str, Any], volumes: Sequence[Mapping[str, Any]]) -> Constraint:
    """Return the constraint of a pod. ``volumes`` has the specification of each PersistentVolume that it claims."""
    affinities = [_affinity_of(spec), *(volume.get("nodeAffinity", {}).get("required") for volume in volumes)]
    return Constraint(spec.get("nodeSelector", {}), [*filter(None, affinities)], spec.get("tolerations", ()))


def admits(name: str, node: NodeObject, constraint: Constraint) -> bool:
    """Tell whether a node's labels and lasting taints allow a new pod."""
    labels, taints = node["labels"], map(node_schema.taint_object, node_reports.dedication(node))
    return (
        constraint.selector.items() <= labels.items()
        and all(fits(affinity, labels, name) for affinity in constraint.affinities)
        and all(tolerates(constraint.tolerations, taint) for taint in taints)
    )


def _selects(spec: Mapping[str, Any], labels: Mapping[str, str | None]) -> bool:
    """Tell whether a Node with these labels satisfies a pod's node selector and required node affinity."""
    return spec.get("nodeSelector", {}).items() <= labels.items() and fits(_affinity_of(spec), labels)


def matches(selector: Mapping[str, Any], labels: Mapping[str, str | None]) -> bool:
    """Tell whether labels satisfy a label selector."""
    is_subset = selector.get("matchLabels", {}).items() <= labels.items()
    return is_subset and all(_holds(expression, labels) for expression in selector.get("matchExpressions", ()))


def fits(selector: Mapping[str, Any], labels: Mapping[str, str | None], name: str = "") -> bool:
    """Tell whether a Node satisfies the terms of a node affinity. Without its ``name``, terms about that name are met."""
    return any(
        matches(term, labels) and all(_holds(field, {"metadata.name": name}) for field in term.get("matchFields", ()) if name)
        for term in selector.get("nodeSelectorTerms", [{}])
    )


def _holds(expression: Mapping[str, Any], facts: Mapping[str, str | None]) -> bool:
    return _compare(facts.get(expression["key"]), expression["operator"], expression.get("values", ()))


def _compare(value: str | None, operator: str, values: Sequence[str]) -> bool:
    """Apply an operator of a selector or a toleration to the value of a label or a taint."""
    if operator in ("Gt", "Lt"):
        if not (value and INTEGER.fullmatch(value) and len(values) == 1 and INTEGER.fullmatch(values[0])):
            return False
        return int(value) > int(values[0]) if operator == "Gt" else int(value) < int(values[0])
    results = {"In": value in values, "Equal": value in values, "NotIn": value not in values, "DoesNotExist": value is None}
    return results.get(operator, value is not None)


def tolerates(tolerations: Sequence[Mapping[str, Any]], taint: Mapping[str, str]) -> bool:
    return any(
        toleration.get("key", taint["key"]) == taint["key"]
        and toleration.get("effect", taint["effect"]) == taint["effect"]
        and _compare(taint["value"], toleration.get("operator", "Equal"), [toleration.get("value", "")])
        for toleration in tolerations
    )


def _outlasts(spec: Mapping[str, Any], taint: Mapping[str, str]) -> bool:
    """Tell whether a pod tolerates a taint for good."""
    return tolerates([toleration for toleration in spec.get("tolerations", ()) if "tolerationSeconds" not in toleration], taint)

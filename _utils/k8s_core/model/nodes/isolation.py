"""This module finds the workloads that NetworkPolicies isolate: of their traffic, only what a policy allows passes."""

from collections.abc import Iterable, Mapping
from typing import Any

from k8s_core.model.nodes import displacement, drain
from k8s_core.model.nodes.drain import Pod, WorkloadKey
from k8s_core.model.util import grouping

DIRECTIONS = ("Ingress", "Egress")


def isolated(policies: Iterable[Mapping[str, Any]], pods: Iterable[Pod]) -> dict[str, list[str]]:
    """Return the titles of the workloads of these pods, by the direction in which a policy isolates them."""
    specs = grouping.by_key((policy["metadata"]["namespace"], policy["spec"]) for policy in policies)
    titles: dict[str, set[str]] = {direction: set() for direction in DIRECTIONS}
    for pod in (pod for pod in pods if not (pod["spec"].get("hostNetwork") or drain.has_ended(pod))):
        for spec in specs.get(pod["metadata"]["namespace"], ()):
            if displacement.matches(spec.get("podSelector", {}), pod["metadata"].get("labels", {})):
                for direction in spec["policyTypes"]:
                    titles[direction].add(_title(pod))
    return {direction.lower(): sorted(own) for direction, own in titles.items() if own}


def _title(pod: Pod) -> str:
    return WorkloadKey.parse(key).title if (key := drain.replica_of(pod)) else f"Pod {drain.name_of(pod)}"

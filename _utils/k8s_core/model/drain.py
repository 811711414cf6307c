"""Which pods a drain evicts, and what keeps them."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, TypedDict

from k8s_core.model import messages

Pod = Mapping[str, Any]
UNMANAGED = "No controller would recreate it"
MIRROR = "kubernetes.io/config.mirror"
MAX_PODS = 10  # in a message


class Blocker(TypedDict):
    pod: str  # NAMESPACE/NAME
    uid: str
    reason: str


def controller_of(pod: Pod) -> str:
    """Return the kind of what recreates a pod; "" for none."""
    return next((owner["kind"] for owner in pod["metadata"].get("ownerReferences", ()) if owner.get("controller")), "")


def must_leave(pod: Pod) -> bool:
    """Static pods and those of DaemonSets would come back at once."""
    has_ended = pod.get("status", {}).get("phase") in ("Succeeded", "Failed")
    return not has_ended and controller_of(pod) != "DaemonSet" and MIRROR not in pod["metadata"].get("annotations", {})


def terminating(pod: Pod) -> str:
    finalizers = pod["metadata"].get("finalizers")
    return "It is terminating" + (f", and has the finalizers {', '.join(finalizers)}" if finalizers else "")


def by_node(pods: Iterable[tuple[Pod, str]]) -> dict[str, list[Blocker]]:
    blockers: dict[str, list[Blocker]] = {}
    for pod, reason in pods:
        name = f"{pod['metadata']['namespace']}/{pod['metadata']['name']}"
        blockers.setdefault(pod["spec"]["nodeName"], []).append({"pod": name, "uid": pod["metadata"]["uid"], "reason": reason})
    return blockers


def describe(blockers: Mapping[str, Sequence[Blocker]]) -> list[str]:
    """Return a line for each node and reason."""
    groups: dict[tuple[str, str], list[str]] = {}
    for node, entries in blockers.items():
        for entry in entries:
            groups.setdefault((node, entry["reason"].rstrip(".")), []).append(entry["pod"])
    return [f"{node}: pod {messages.some(pods, MAX_PODS)}: {reason}." for (node, reason), pods in groups.items()]

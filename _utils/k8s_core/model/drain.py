"""Which pods a drain evicts, and what keeps them."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, TypedDict

from k8s_core.model import messages

Pod = Mapping[str, Any]
UNMANAGED = "No controller would recreate it"
TERMINATING = "It is terminating"
MIRROR = "kubernetes.io/config.mirror"
TEST_POD = "kubernetes-controller/test-pod"  # the label of the gate's own pods
TEST_NAMESPACE = "kube-system"  # which most webhooks and policies exempt
MAX_PODS = 10  # in a message


class Blocker(TypedDict):
    pod: str  # NAMESPACE/NAME
    uid: str
    reason: str


def controller_of(pod: Pod) -> str:
    """Return the kind of what recreates a pod; "" for none."""
    return next((owner["kind"] for owner in pod["metadata"].get("ownerReferences", ()) if owner.get("controller")), "")


def name_of(pod: Pod) -> str:
    return f"{pod['metadata']['namespace']}/{pod['metadata']['name']}"


def is_test_pod(pod: Pod) -> bool:
    """Tell whether the gate has created a pod. In other namespaces, any user can set the label."""
    return pod["metadata"]["namespace"] == TEST_NAMESPACE and TEST_POD in pod["metadata"].get("labels", {})


def has_ended(pod: Pod) -> bool:
    return pod.get("status", {}).get("phase") in ("Succeeded", "Failed")


def stays(pod: Pod) -> bool:
    """Tell whether a drain leaves a pod alone. Static pods and those of DaemonSets would come back at once."""
    return controller_of(pod) == "DaemonSet" or MIRROR in pod["metadata"].get("annotations", {})


def must_leave(pod: Pod) -> bool:
    """
    Tell whether a drain has to evict a pod, or wait for it.

    A kubelet reports the final phase before it unmounts the volumes. Afterwards it deletes the pod without a grace period, and
    only a finalizer can keep the object.
    """
    return not stays(pod) and (not has_ended(pod) or bool(pod["metadata"].get("deletionGracePeriodSeconds")))


def is_volume(name: str, source: Mapping[str, Any]) -> bool:
    """Tell whether an entry of a Node's ``volumesInUse`` may be this volume. Only CSI volumes can be told apart."""
    if csi := source.get("csi"):
        return name == f"kubernetes.io/csi/{csi['driver']}^{csi.get('volumeHandle')}"
    return any(name.startswith(f"kubernetes.io/{plugin}/") for plugin in source)


def terminating(pod: Pod) -> str:
    finalizers = pod["metadata"].get("finalizers")
    return TERMINATING + (f", and has the finalizers {', '.join(finalizers)}" if finalizers else "")


def by_node(pods: Iterable[tuple[Pod, str]]) -> dict[str, list[Blocker]]:
    blockers: dict[str, list[Blocker]] = {}
    for pod, reason in pods:
        blockers.setdefault(pod["spec"]["nodeName"], []).append(
            {"pod": name_of(pod), "uid": pod["metadata"]["uid"], "reason": reason}
        )
    return blockers


def describe(blockers: Mapping[str, Sequence[Blocker]]) -> list[str]:
    """Return a line for each node and reason."""
    groups: dict[tuple[str, str], list[str]] = {}
    for node, entries in blockers.items():
        for entry in entries:
            groups.setdefault((node, entry["reason"].rstrip(".")), []).append(entry["pod"])
    return [f"{node}: pod {messages.some(pods, MAX_PODS)}: {reason}." for (node, reason), pods in groups.items()]


def advice(blockers: Mapping[str, Sequence[Blocker]]) -> str:
    """Return what would let a drain end."""
    if all(entry["reason"].startswith(TERMINATING) for entries in blockers.values() for entry in entries):
        return "Find out why the pod does not end, or raise that timeout"
    return "Make room for the pod elsewhere, or relax its budget"

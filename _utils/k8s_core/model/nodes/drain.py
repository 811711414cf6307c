"""This module decides which pods a drain moves off a node, and describes what blocks them."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Literal, NamedTuple, TypedDict

from k8s_core.model.util import grouping, messages

Pod = Mapping[str, Any]
HoldCause = Literal["unmanaged", "unfinished", "untouched", "paced", "terminating", "denied", "budget"]
MIRROR = "kubernetes.io/config.mirror"
TEST_POD = "kubernetes-controller/test-pod"  # the label of the gate's own pods
TEST_NAMESPACE = "kube-system"  # which most webhooks and policies exempt
MAX_PODS = 10  # in a message


class Hold(NamedTuple):
    """Says why a pod is still on a node that is being drained."""

    cause: HoldCause
    reason: str


UNMANAGED = Hold("unmanaged", "No controller would recreate it")
UNFINISHED = Hold("unfinished", "It has no owner, and has not ended yet")
UNTOUCHED = Hold("untouched", "It stays while a pod without an owner is there")
PACED = Hold("paced", "Its workload can spare it only when the replacement of another pod is ready")


class RemainingPod(TypedDict):
    """Names a pod that keeps a drain from finishing, and the reason."""

    pod: str  # NAMESPACE/NAME
    uid: str
    cause: HoldCause
    reason: str


class Floor(TypedDict):
    """Says how many pods a workload must keep while it leaves a node. Either of the two numbers is enough."""

    ready: int
    settled: int  # ready, or without a node that could take them; to wait for those would be in vain


class WorkloadKey(NamedTuple):
    """Holds the parts of NAMESPACE/KIND/NAME, the form in which jobs and stored trials name a workload."""

    namespace: str = ""
    kind: str = ""
    name: str = ""

    @classmethod
    def parse(cls, key: str) -> "WorkloadKey":
        return cls(*key.split("/", 2))


def controller_of(pod: Pod) -> str:
    """Return the kind of the owner that would recreate a pod, such as ReplicaSet; "" if there is none."""
    return next((owner["kind"] for owner in pod["metadata"].get("ownerReferences", ()) if owner.get("controller")), "")


def workload_of(pod: Pod) -> str:
    """Return NAMESPACE/KIND/NAME of a pod's controlling owner; "" for a static pod, or a pod without such an owner."""
    owners = [
        owner for owner in pod["metadata"].get("ownerReferences", ()) if owner.get("controller") and owner["kind"] != "Node"
    ]
    return f"{pod['metadata']['namespace']}/{owners[0]['kind']}/{owners[0]['name']}" if owners else ""


def replica_of(pod: Pod) -> str:
    """Return the same as ``workload_of``, but with the Deployment in the place of one of its revisions."""
    key, suffix = workload_of(pod), f"-{pod['metadata'].get('labels', {}).get('pod-template-hash')}"
    if not key.endswith(suffix):
        return key
    namespace, _, name = WorkloadKey.parse(key)
    return f"{namespace}/Deployment/{name.removesuffix(suffix)}"


def ends_by_itself(pod: Pod) -> bool:
    """Tell whether a pod runs to completion, as that of a Job or of a CI pipeline does."""
    return bool(pod["spec"].get("restartPolicy", "Always") != "Always")


def is_unschedulable(pod: Pod) -> bool:
    return any(entry.get("reason") == "Unschedulable" for entry in pod.get("status", {}).get("conditions") or ())


def name_of(pod: Pod) -> str:
    return f"{pod['metadata']['namespace']}/{pod['metadata']['name']}"


def is_test_pod(pod: Pod) -> bool:
    """
    Tell whether a pod is one of the gate's test pods.

    The namespace counts too, because elsewhere any user can set the label.
    """
    return pod["metadata"]["namespace"] == TEST_NAMESPACE and TEST_POD in pod["metadata"].get("labels", {})


def has_ended(pod: Pod) -> bool:
    return pod.get("status", {}).get("phase") in ("Succeeded", "Failed")


def stays(pod: Pod) -> bool:
    """Tell whether a drain leaves a pod alone. Static pods and those of DaemonSets would come back at once."""
    return controller_of(pod) == "DaemonSet" or MIRROR in pod["metadata"].get("annotations", {})


def must_leave(pod: Pod) -> bool:
    """
    Tell whether a drain has to move a pod off its node, or wait until the pod is gone.

    A kubelet reports the final phase before it unmounts the volumes. Afterwards it deletes the pod without a grace period, and
    only a finalizer can keep the object.
    """
    return not stays(pod) and (not has_ended(pod) or bool(pod["metadata"].get("deletionGracePeriodSeconds")))


def is_volume(name: str, source: Mapping[str, Any]) -> bool:
    """Tell whether an entry of a Node's ``volumesInUse`` may be this volume. Only CSI volumes can be told apart."""
    if csi := source.get("csi"):
        return name == f"kubernetes.io/csi/{csi['driver']}^{csi.get('volumeHandle')}"
    return any(name.startswith(f"kubernetes.io/{plugin}/") for plugin in source)


def terminating(pod: Pod) -> Hold:
    finalizers = pod["metadata"].get("finalizers")
    return Hold("terminating", "It is terminating" + (f", and has the finalizers {', '.join(finalizers)}" if finalizers else ""))


def by_node(pods: Iterable[tuple[Pod, Hold]]) -> dict[str, list[RemainingPod]]:
    """Turn pairs of pod and hold into blockers, by node."""
    return grouping.by_key(
        (pod["spec"]["nodeName"], RemainingPod(pod=name_of(pod), uid=pod["metadata"]["uid"], cause=cause, reason=reason))
        for pod, (cause, reason) in pods
    )


def sentences(pods: Iterable[RemainingPod]) -> list[str]:
    """Return a sentence for each reason why pods are still on one node."""
    groups = grouping.by_key((pod["reason"].rstrip("."), pod["pod"]) for pod in pods if pod["cause"] != "untouched")
    return [f"pod {messages.some(names, MAX_PODS)}: {reason}." for reason, names in groups.items()]


def describe(blockers: Mapping[str, Sequence[RemainingPod]]) -> list[str]:
    """Return a line for each node and reason."""
    return [f"{node}: {sentence}" for node, pods in blockers.items() for sentence in sentences(pods)]


def advice(pods: Iterable[RemainingPod]) -> str:
    """Return what the operator can do to let a blocked drain finish."""
    causes = {pod["cause"] for pod in pods}
    if "denied" in causes:
        return "Remove that cause, such as an admission policy or a second budget, or move the pod yourself"
    if "paced" in causes:
        return "Find out why the replacement is not ready"
    if causes == {"terminating"}:
        return "Find out why the pod does not end, or raise that timeout"
    return "Make room for the pod elsewhere, or relax its budget"

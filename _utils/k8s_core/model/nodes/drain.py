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
LASTING_S = 300  # after which a pod that is not ready is not expected to recover
SHARE = 4  # a stateless workload without a budget can spare one in so many of its pods
STATELESS = ("Deployment", "ReplicaSet", "ReplicationController", "CloneSet")  # the last is OpenKruise's
# The owners whose pods run to completion, each as API group and kind. A Pod owns the executors of Spark, for example.
BATCH_OWNERS = (
    ("batch", "Job"),
    ("", "Pod"),
    ("argoproj.io", "Workflow"),
    ("tekton.dev", "TaskRun"),
    ("actions.github.com", "EphemeralRunner"),
    ("sparkoperator.k8s.io", "SparkApplication"),
    ("batch.volcano.sh", "Job"),
)


class Hold(NamedTuple):
    """Says why a pod is still on a node that is being drained."""

    cause: HoldCause
    reason: str
    culprit: str = ""
    is_vital: bool = False


UNMANAGED = Hold("unmanaged", "No controller would recreate it")
UNFINISHED = Hold("unfinished", "It has no owner, and has not ended yet")
UNTOUCHED = Hold("untouched", "It stays while a pod without an owner is there")
PACED = Hold("paced", "Its workload cannot spare it now")


class RemainingPod(TypedDict):
    """Names a pod that keeps a drain from finishing, and the reason."""

    pod: str  # NAMESPACE/NAME
    uid: str
    cause: HoldCause
    reason: str
    culprit: str  # if its workload is short of pods, a sentence that names the pod for which it waits
    is_vital: bool  # its workload is short of pods, and would not survive the loss of those on this node


class Counts(NamedTuple):
    """Counts the pods of a workload. Those that it wants beyond the three other numbers are starting, or missing."""

    is_stateful: bool
    wanted: int
    ready: int
    down: int = 0  # not ready for so long that nobody should wait for them
    waiting: int = 0  # evicted from the node that is being drained, and able to run only there


class WorkloadKey(NamedTuple):
    """Holds the parts of NAMESPACE/KIND/NAME, the form in which jobs and stored trials name a workload."""

    namespace: str = ""
    kind: str = ""
    name: str = ""

    @classmethod
    def parse(cls, key: str) -> "WorkloadKey":
        return cls(*key.split("/", 2))

    @property
    def title(self) -> str:
        return f"{self.kind} {self.namespace}/{self.name}"


def is_stateful(key: str) -> bool:
    """Tell whether the pods of a workload may form a quorum. That is assumed for every kind that is not known."""
    return WorkloadKey.parse(key).kind not in STATELESS


def spare(counts: Counts) -> int:
    """
    Return how many ready pods a workload without a budget can lose now. This is the floor.

    A stateful workload spares one pod, and any other a quarter, but at least one. Pods that are starting or missing use that up.
    To wait for pods that are down or that wait for this node would be in vain. But a stateful workload that has pods down keeps
    its majority.
    """
    starting = counts.wanted - counts.ready - counts.down - counts.waiting
    if not counts.is_stateful:
        return max(max(counts.wanted // SHARE - counts.down, 1) - starting, 0)
    if starting > 0 or (counts.down and not survives(counts, 1)):
        return 0
    return 1


def survives(counts: Counts, taken: int) -> bool:
    """Tell whether a workload that loses so many ready pods keeps one, and a stateful workload its majority."""
    return counts.ready - taken > (counts.wanted // 2 if counts.is_stateful else 0)


def controller(document: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the reference to the owner that would recreate a pod or another object; {} if there is none."""
    return next((owner for owner in document["metadata"].get("ownerReferences", ()) if owner.get("controller")), {})


def controller_of(pod: Pod) -> str:
    """Return the kind of the owner that would recreate a pod, such as ReplicaSet; "" if there is none."""
    return str(controller(pod).get("kind", ""))


def workload_of(pod: Pod) -> str:
    """Return NAMESPACE/KIND/NAME of a pod's controlling owner; "" for a static pod, or a pod without such an owner."""
    owner = controller(pod)
    return f"{pod['metadata']['namespace']}/{owner['kind']}/{owner['name']}" if owner and owner["kind"] != "Node" else ""


def replica_of(pod: Pod) -> str:
    """Return the same as ``workload_of``, but with the Deployment in the place of one of its revisions."""
    key, suffix = workload_of(pod), f"-{pod['metadata'].get('labels', {}).get('pod-template-hash')}"
    if not key.endswith(suffix):
        return key
    namespace, _, name = WorkloadKey.parse(key)
    return f"{namespace}/Deployment/{name.removesuffix(suffix)}"


def ends_by_itself(pod: Pod) -> bool:
    """
    Tell whether a pod runs to completion, as that of a Job or of a CI pipeline does.

    Its ``restartPolicy`` alone does not tell: virtual machines and Longhorn's NFS servers have ``Never``, too.
    """
    owner = controller(pod)
    return may_end(pod) and (not owner or (owner["apiVersion"].rpartition("/")[0], owner["kind"]) in BATCH_OWNERS)


def may_end(pod: Pod) -> bool:
    """Tell whether a pod's containers may exit for good."""
    return bool(pod["spec"].get("restartPolicy", "Always") != "Always")


def is_leaving(document: Mapping[str, Any]) -> bool:
    return bool(document["metadata"].get("deletionTimestamp"))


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
    return grouping.by_key((pod["spec"]["nodeName"], _remaining(pod, hold)) for pod, hold in pods)


def _remaining(pod: Pod, hold: Hold) -> RemainingPod:
    cause, reason, culprit, is_vital = hold
    uid = pod["metadata"]["uid"]
    return RemainingPod(pod=name_of(pod), uid=uid, cause=cause, reason=reason, culprit=culprit, is_vital=is_vital)


def sentences(pods: Iterable[RemainingPod]) -> list[str]:
    """Return a sentence for each reason why pods are still on one node, each followed by the pod that is its cause."""
    groups = grouping.by_key((_explanation(pod), pod["pod"]) for pod in pods if pod["cause"] != "untouched")
    return [f"pod {messages.some(names, MAX_PODS)}: {reason}." for reason, names in groups.items()]


def _explanation(pod: RemainingPod) -> str:
    return ". ".join(filter(None, [pod["reason"].rstrip("."), pod.get("culprit")]))


def describe(blockers: Mapping[str, Sequence[RemainingPod]]) -> list[str]:
    """Return a line for each node and reason."""
    return [f"{node}: {sentence}" for node, pods in blockers.items() for sentence in sentences(pods)]


def advice(pods: Iterable[RemainingPod]) -> str:
    """Return what the operator can do to let a blocked drain finish."""
    pods = [*pods]
    causes = {pod["cause"] for pod in pods}
    if "denied" in causes:
        return "Remove that cause, such as an admission policy or a second budget, or move the pod yourself"
    if "paced" in causes or any(pod.get("culprit") for pod in pods):
        return "Get the workload's other pods ready first"
    if causes == {"terminating"}:
        return "Find out why the pod does not end, or raise that timeout"
    return "Make room for the pod elsewhere, or relax its budget"


def would_finish_off(pods: Iterable[RemainingPod]) -> bool:
    """Tell whether these pods keep a workload alive that is already short, or keep its majority. No override is advised then."""
    return any(pod.get("is_vital") for pod in pods)

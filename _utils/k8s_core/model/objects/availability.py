"""This module judges whether the latest version of a workload is available, and says why a pod is not."""

from collections.abc import Collection, Mapping, Sequence
from typing import Any, NamedTuple

from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.objects import pod_status
from k8s_core.model.objects.documents import HOOK
from k8s_core.model.objects.pod_status import condition
from k8s_core.model.util import selectors

Object = Mapping[str, Any]
REVISION = "controller-revision-hash"


class Unavailability(NamedTuple):
    """Describes what a workload lacks."""

    text: str  # follows its name
    missing: int = 1  # falls while it makes progress
    is_final: bool = False  # waiting cannot help


def shortfall(workload: Object) -> Unavailability | None:
    """Return what keeps a workload or an APIService from counting as available; None if nothing does."""
    kind, spec, status = workload["kind"], workload.get("spec", {}), workload.get("status", {})
    if kind == "Job":
        return _of_job(workload)
    if kind == "Pod":
        return _of_pod(workload)
    if kind == "APIService":
        return None if condition(workload, "Available").get("status") == "True" else Unavailability("is not available")
    if kind == "CronJob" or spec.get("paused"):
        return None
    if status.get("observedGeneration", 0) < workload["metadata"]["generation"]:
        return Unavailability("has not been taken up by the controller manager", 2**31)
    wanted, updated, available = _counts(workload)
    outdated = wanted - updated
    if kind == "Deployment":
        outdated = max(outdated, status.get("replicas", 0) - updated)
        # Its own strategy says how many pods it can spare, as when it has more replicas than there are nodes.
        is_enough = available >= min(wanted, 1) and condition(workload, "Available").get("status") == "True"
    else:
        is_enough = available >= wanted
    if outdated <= 0 and is_enough:
        return None
    text = f"has {available} of {wanted} pods available" + (f", and {outdated} not updated" if outdated > 0 else "")
    return Unavailability(text, max(outdated, 0) + max(wanted - available, 0))


def _counts(workload: Object) -> tuple[int, int, int]:
    """Return how many pods are wanted, updated and available. One that is not meant to be updated counts as updated."""
    spec, status = workload["spec"], workload.get("status", {})
    if workload["kind"] == "DaemonSet":
        counts = [status.get(key, 0) for key in ("desiredNumberScheduled", "updatedNumberScheduled", "numberAvailable")]
    else:
        counts = [spec.get("replicas", 1), status.get("updatedReplicas", 0), status.get("availableReplicas", 0)]
    wanted, updated, available = counts
    if workload["kind"] in ("ReplicaSet", "ReplicationController") or value_at(spec, "updateStrategy", "type") == "OnDelete":
        return wanted, wanted, available
    return wanted, updated + (value_at(spec, "updateStrategy", "rollingUpdate", "partition") or 0), available


def _of_pod(pod: Object) -> Unavailability | None:
    phase = pod.get("status", {}).get("phase")
    if phase == "Failed":
        return Unavailability("has failed", is_final=True)
    if phase == "Succeeded":
        return None
    if value_at(pod, "metadata", "annotations", HOOK) and pod["spec"].get("restartPolicy", "Always") != "Always":
        return Unavailability("has not completed")
    return None if _serves(pod) else Unavailability("is not ready")


def _of_job(job: Object) -> Unavailability | None:
    if condition(job, "Failed").get("status") == "True":
        return Unavailability("has failed", is_final=True)
    if condition(job, "Complete").get("status") == "True" or job["spec"].get("suspend"):
        return None
    return Unavailability(
        "has not completed", max((job["spec"].get("completions") or 1) - job.get("status", {}).get("succeeded", 0), 1)
    )


def lacks_only(daemon_set: Object, pods: Sequence[Object], down: Collection[str]) -> bool:
    """Tell whether a DaemonSet is updated and available on all of its nodes but those that are ``down``."""
    wanted, updated, available = _counts(daemon_set)
    others = [pod for pod in pods if pod["spec"].get("nodeName") not in down]
    status, on_down = daemon_set.get("status", {}), {pod["spec"].get("nodeName") for pod in pods}.intersection(down)
    # A pod that does not tolerate the taint of a node that is down counts as misscheduled, and is not among the wanted ones.
    needed = max(wanted - max(len(on_down) - status.get("numberMisscheduled", 0), 0), 1)
    # The count of updated pods includes those on nodes that are down.
    revisions = {value_at(pod, "metadata", "labels", REVISION) for pod in others}
    is_seen = status.get("observedGeneration") == daemon_set["metadata"]["generation"]
    is_uniform = updated >= wanted or len(revisions) == 1
    return is_seen and is_uniform and min(updated, available, len(others)) >= needed and all(map(_serves, others))


def _serves(pod: Object) -> bool:
    return pod_status.is_ready(pod) and "deletionTimestamp" not in pod["metadata"]


def cause(workload: Object, pods: Sequence[Object], down: Collection[str], is_secret: bool) -> str:
    """Return why a workload is not available; "" if nothing tells. Messages may quote the file, so a secret one gets none."""
    unready = [pod for pod in pods if not _serves(pod) and pod.get("status", {}).get("phase") != "Succeeded"]
    for pod in sorted(unready, key=lambda pod: (pod["spec"].get("nodeName") in down, "deletionTimestamp" in pod["metadata"])):
        name, node = pod["metadata"]["name"], pod["spec"].get("nodeName")
        if node in down:
            return f"its pod {name} is on {node}, which is not Ready. Repair or remove that node"
        if node:
            return f"its pod {name} on {node}: {pod_status.why_not_ready(pod, is_secret)}".rstrip(".")
        return f"its pod {name}: {pod_status.described(condition(pod, 'PodScheduled'), is_secret) or 'not ready'}".rstrip(".")
    names = ("Available",) if workload["kind"] == "APIService" else ("ReplicaFailure", "Failed")
    return pod_status.described(next(filter(None, (condition(workload, name) for name in names)), {}), is_secret).rstrip(".")


def selector(workload: Object) -> str:
    """Return the label selector of a workload's pods, as a request takes it."""
    own = workload["spec"].get("selector") or {}
    return selectors.text({"matchLabels": own} if workload["kind"] == "ReplicationController" else own)

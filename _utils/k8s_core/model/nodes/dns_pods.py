"""This module describes the pods of CoreDNS, and tells one that fails from one that is only starting."""

from collections.abc import Mapping
from typing import Any, TypedDict

from k8s_core.model.nodes import drain
from k8s_core.model.objects import pod_status
from k8s_core.model.util import clock

HOPELESS = ("ErrImageNeverPull", "ImagePullBackOff", "InvalidImageName", "CreateContainerConfigError")
START_S = 120  # within which a sound pod is ready
STEADY_S = 60  # for which a container has to run until its earlier exits no longer count
LEAST_RESTARTS = 2  # a single exit is no pattern


class DnsPod(TypedDict):
    """Describes a pod of CoreDNS."""

    node: str
    address: str
    error: str  # why it does not serve
    is_hopeless: bool  # waiting will not help
    is_crashing: bool
    fault: str  # why it crashes, or has not served for long. A crashing pod may serve just now


class DnsProgress(TypedDict):
    """Says how far the Deployment has come."""

    pods: dict[str, DnsPod]
    updated: int
    is_complete: bool  # all its pods have the present template, and are ready
    error: str  # why it cannot create a pod


def summarize(pod: drain.Pod, now: float) -> DnsPod:
    """Describe a pod. Of the test pod, only the container counts, because that pod as a whole is never ready."""
    status = pod.get("status", {})
    container: Mapping[str, Any] = next(iter(status.get("containerStatuses") or ()), {})
    state = container.get("state", {})
    ending = state.get("terminated") or container.get("lastState", {}).get("terminated") or {}
    if container.get("ready"):
        error = "" if drain.is_test_pod(pod) or pod_status.is_ready(pod) else "its kubelet does not report it as ready"
    elif "running" in state and not _is_crashing(container, ending, now):
        error = "CoreDNS runs, but does not become ready, as when it cannot reach the API"
    elif ending:
        error = _exit(ending)
    else:
        error = pod_status.condition(pod, "PodScheduled").get("message", "")[:500] or pod_status.why_not_ready(pod)
    is_hopeless = drain.has_ended(pod) or state.get("waiting", {}).get("reason") in HOPELESS
    is_crashing, fault = _is_crashing(container, ending, now), ""
    if is_crashing:
        fault = _exit(ending)
    elif is_hopeless or _is_overdue(pod, state, now):
        fault = error
    return {
        "node": pod["spec"].get("nodeName", ""),
        "address": status.get("podIP", ""),
        "error": error.rstrip("."),
        "is_hopeless": is_hopeless,
        "is_crashing": is_crashing,
        "fault": fault.rstrip("."),
    }


def _exit(ending: Mapping[str, Any]) -> str:
    opening = "CoreDNS is killed for lack of memory:" if ending.get("reason") == "OOMKilled" else "CoreDNS exits:"
    return " ".join([opening, *(ending.get("message") or ending.get("reason", "")).strip().splitlines()[-2:]])[:500]


def _is_crashing(container: Mapping[str, Any], ending: Mapping[str, Any], now: float) -> bool:
    """Tell whether a container exits again and again. A reboot of its node ends it, too, but with an unknown reason."""
    if not ending or ending.get("reason") == "Unknown":
        return False
    if container["state"].get("waiting", {}).get("reason") == "CrashLoopBackOff":
        return True
    if not ending.get("exitCode") or container.get("restartCount", 0) < LEAST_RESTARTS:  # a graceful shutdown is no error
        return False
    running = container["state"].get("running")
    return not running or now - clock.epoch(running["startedAt"]) < STEADY_S


def _is_overdue(pod: drain.Pod, state: Mapping[str, Any], now: float) -> bool:
    """Tell whether a pod has had its time to become ready. That begins anew when its node comes back and starts it."""
    since = pod_status.condition(pod, "Ready").get("lastTransitionTime") or pod["metadata"]["creationTimestamp"]
    return now - clock.epoch(max(since, state.get("running", {}).get("startedAt", ""))) > START_S


def on_node(pod: DnsPod) -> str:
    return f"on {pod['node']}, {pod['error']}" if pod["node"] else pod["error"]


def trouble(progress: DnsProgress) -> str:
    """Return why the Deployment does not have all its pods."""
    errors = [on_node(pod) for pod in progress["pods"].values() if pod["error"]]
    return progress["error"] or next(iter(errors), "the controller manager does not replace the pods")

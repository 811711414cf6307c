"""This module compares observations of a node before and after a change, to tell whether everything still works."""

from collections.abc import Iterator, Mapping
from typing import Any, Literal, TypedDict

from k8s_core.model.config.node_schema import KUBELET, PROXY
from k8s_core.model.nodes import check, drain, node_health
from k8s_core.model.nodes.check import Failed, NotChecked, Passed, Results
from k8s_core.model.nodes.node_health import CHECKS, NEW_POD, OF_TRAFFIC, READY, SANDBOX, Impact
from k8s_core.model.nodes.node_reports import NodeObject, Vitals
from k8s_core.model.objects import pod_status
from k8s_core.model.util import clock, messages

OF_TEST_POD = (SANDBOX, NEW_POD)
PODS = "pods"  # the key under which lost pods are reported, beside the CHECKS
UNKNOWN = "unknown"  # the key under which a failed observation is reported
FULL = "the node has no room for another pod"
SkipCause = Literal["full", "refused", "unfit"]  # the last: the node is not Ready, or its image is not known
# The reasons of a failed pod that tell nothing about a change. If a change causes evictions, its Node has a pressure condition.
BLAMELESS = (None, "DeadlineExceeded", "Evicted", "Preempting")
CRASH_LOOP_S = 600  # a kubelet forgets a container's crashes after this time
MAX_PODS = 5  # in a message


class Pod(TypedDict):
    """Holds what the gate needs to know about a pod."""

    name: str  # NAMESPACE/NAME
    workload: str  # NAMESPACE/KIND/NAME of its controlling owner; "" without one
    stays: bool  # a drain leaves it on the node
    containers: list[str]  # their IDs
    error: str  # why it is not ready
    is_crashing: bool  # a container has crashed recently, although the pod may be ready just now
    is_killed: bool  # its kubelet has terminated it for good
    probe_s: int  # how long its probes take to notice a failure


class WorkloadReadiness(TypedDict):
    """Holds how many pods of a StatefulSet or DaemonSet are ready, and how many are desired."""

    ready: int
    desired: int
    generation: int  # up to release 1.3, 0 for an owner that is not of the group ``apps``


UNREAD = WorkloadReadiness(ready=0, desired=0, generation=0)  # for a workload that is deleted, or not of the API group apps


class StartedPod(TypedDict):
    """Describes a test pod that runs."""

    uid: str
    addresses: list[str]  # the primary one first


class ApiReport(TypedDict):
    """Holds what a controller reports of a node and of its pods."""

    node: NodeObject
    checks: dict[str, str]  # an error, or "" for a pass
    skipped: dict[str, str]  # why a check could not run
    test_pod: StartedPod | None
    skip_cause: SkipCause | None  # why the test pod was not tried
    policies: str | None  # a digest of the network policies that may apply to the test pod; None if it is not known
    pods: dict[str, Pod]  # without those that are being deleted, or have ended by themselves
    workloads: dict[str, WorkloadReadiness]


class Observation(TypedDict):
    """Holds the state of a node at one moment. It joins the machine's report, the API's report, and the test pod's traffic."""

    node: NodeObject
    results: Results
    exits: dict[str, int]  # by unit, how often systemd has restarted it
    skip_cause: SkipCause | None
    policies: str | None
    pods: dict[str, Pod]
    workloads: dict[str, WorkloadReadiness]


class Baseline(TypedDict):
    """Holds what worked on a node before a change."""

    boot_id: str
    checks: list[str]
    policies: str | None  # missing up to release 1.2
    pods: dict[str, Pod]
    workloads: dict[str, WorkloadReadiness]


def blank(node: NodeObject) -> ApiReport:
    """Return a report that has only the Node."""
    return {
        "node": node,
        "checks": {},
        "skipped": {},
        "test_pod": None,
        "skip_cause": None,
        "policies": None,
        "pods": {},
        "workloads": {},
    }


def observed(machine: Vitals, api: ApiReport, traffic: Results) -> Observation:
    """Join the reports on a node. This is where the texts that minions send become results."""
    errors = machine["checks"] | api["checks"]
    if machine["boot_id"] != api["node"]["boot_id"] and not errors.get(KUBELET):
        errors[KUBELET] = "its kubelet has not reported since the boot"
    results: Results = {name: Failed(error) if error else Passed() for name, error in errors.items()}
    results |= {name: NotChecked(reason) for name, reason in api["skipped"].items()}
    return {
        "node": api["node"],
        "results": results | traffic,
        "exits": machine["exits"],
        "skip_cause": api["skip_cause"],
        "policies": api["policies"],
        "pods": api["pods"],
        "workloads": api["workloads"],
    }


def expecting(*checks: str) -> Baseline:
    """Return a baseline that only requires these checks, for a node that was not observed before the change."""
    return {"boot_id": "", "checks": [*checks], "policies": None, "pods": {}, "workloads": {}}


def pod_key(pod: drain.Pod) -> str:
    """Return a pod's UID, or the name of a static pod, whose mirror pod can be recreated while the containers keep running."""
    return drain.name_of(pod) if drain.MIRROR in pod["metadata"].get("annotations", {}) else str(pod["metadata"]["uid"])


def summarize(pod: drain.Pod, now: float) -> Pod | None:
    """Return what the gate needs to know about a pod; None for a test pod, or a pod that ends through no fault of the node."""
    status = pod.get("status", {})
    is_killed = status.get("phase") == "Failed" and status.get("reason") not in BLAMELESS
    # A pod that runs to completion is no longer ready once one container has finished, and its failure is its own.
    is_ending = drain.has_ended(pod) or (drain.may_end(pod) and not pod_status.is_ready(pod))
    if drain.is_test_pod(pod) or (not is_killed and (is_ending or pod["metadata"].get("deletionTimestamp"))):
        return None
    containers = status.get("containerStatuses") or ()
    return {
        "name": drain.name_of(pod),
        "workload": drain.workload_of(pod),
        "stays": drain.stays(pod),
        "containers": [container.get("containerID", "")[-12:] for container in containers],
        "error": "" if pod_status.is_ready(pod) and not is_killed else pod_status.why_not_ready(pod),
        "is_crashing": any(_has_crashed(container.get("lastState", {}).get("terminated"), now) for container in containers),
        "is_killed": is_killed,
        "probe_s": probe_s(pod),
    }


def probe_s(pod: drain.Pod) -> int:
    """Return how long a pod's probes take to notice a failure; 0 if it has none."""
    probes = [own[key] for own in pod["spec"]["containers"] for key in ("readinessProbe", "livenessProbe") if key in own]
    return max((probe.get("periodSeconds", 10) * probe.get("failureThreshold", 3) for probe in probes), default=0)


def _has_crashed(last: Mapping[str, Any] | None, now: float) -> bool:
    """Tell whether a container's last run was short and recent. A run that a reboot has ended has the reason Unknown."""
    if not last or last.get("reason") == "Unknown" or not (last.get("startedAt") and last.get("finishedAt")):
        return False
    ended = clock.epoch(last["finishedAt"])
    return max(now - ended, ended - clock.epoch(last["startedAt"])) < CRASH_LOOP_S


def baseline(observation: Observation) -> Baseline:
    """
    Return the checks and pods that work in an observation.

    If the kubelet is down or has stopped reporting, its pods are left out, because their status is stale. So is the
    condition Ready, which outlasts a kubelet for a while.
    """
    is_down = KUBELET in check.failed(observation["results"])
    pods = observation["pods"] if observation["node"]["reports"] and not is_down else {}
    working = {key: pod for key, pod in pods.items() if not (pod["error"] or pod["is_crashing"])}
    owners = {pod["workload"] for pod in working.values()}
    return {
        "boot_id": observation["node"]["boot_id"],
        "checks": [name for name in check.passed(observation["results"]) if not (is_down and name == READY)],
        "policies": observation["policies"],
        "pods": working,
        "workloads": {name: workload for name, workload in observation["workloads"].items() if name in owners},
    }


def merged(earlier: Baseline, present: Baseline, is_same_change: bool) -> Baseline:
    """Return the baseline of a second attempt. What the first attempt has broken must not count as broken before."""
    pods = {key: pod for key, pod in earlier["pods"].items() if is_same_change or pod["stays"]}
    return {
        "boot_id": present["boot_id"],
        "checks": [name for name in CHECKS if name in (*earlier["checks"], *present["checks"])],
        "policies": earlier.get("policies") or present["policies"],
        "pods": pods | present["pods"],
        "workloads": present["workloads"] | earlier["workloads"],
    }


def unchecked(before: Baseline, observation: Observation) -> Iterator[str]:
    """Yield what the gate will not check, and why."""
    reasons = check.failed(observation["results"]) | check.not_checked(observation["results"])
    implied = {READY, SANDBOX, node_health.INITIALIZED}  # by the reason of NEW_POD
    implied |= {*OF_TRAFFIC} - node_health.roots(reasons).keys()
    for name, reason in node_health.failures(reasons).items():
        if CHECKS[name].impact > Impact.RISK and name not in implied and name not in before["checks"]:
            yield f"{name} ({reason.rstrip('.')})"
    if names := [pod["name"] for key, pod in observation["pods"].items() if key not in before["pods"] and not pod["is_killed"]]:
        yield f"pod {messages.some(names, MAX_PODS)} (not working before)"


def killed(before: Baseline, after: Observation) -> list[str]:
    """Return the keys of the running pods that the kubelet has terminated; [] after a reboot, where that is expected."""
    if before["boot_id"] != after["node"]["boot_id"]:
        return []
    return [key for key, pod in after["pods"].items() if pod["is_killed"] and key in before["pods"]]


def restarted(before: Baseline, after: Observation) -> list[str]:
    """Return the names of the pods whose containers were restarted, although the node was not rebooted."""
    pods = before["pods"] if before["boot_id"] == after["node"]["boot_id"] else {}
    known = {key: pod["containers"] for key, pod in pods.items() if pod["containers"]}
    return [pod["name"] for key, pod in after["pods"].items() if known.get(key, pod["containers"]) != pod["containers"]]


def losses(before: Baseline, after: Observation, is_drained: bool) -> dict[str, str]:
    """Return what worked before and does not work now, by check."""
    errors = lost_checks(before, check.failed(after["results"]))
    has_proxy_pod = any(f"/{PROXY}-" in pod["name"] for pod in after["pods"].values())
    if has_proxy_pod and PROXY in before["checks"] and PROXY not in after["results"]:
        errors[PROXY] = "the pod of kube-proxy has not begun to serve"
    if NEW_POD in before["checks"] and is_drained and after["node"]["cordon"] and after["skip_cause"] == "full":
        errors[NEW_POD] = f"{FULL}, although it is drained"
    if pods := [f"{before['pods'][key]['name']} ({reason.rstrip('.')})" for key, reason in lost_pods(before, after, is_drained)]:
        errors[PODS] = f"these pods no longer work: {messages.some(pods, MAX_PODS)}"
    return errors


def lost_checks(before: Baseline, errors: node_health.Errors) -> dict[str, str]:
    """Return those errors whose checks passed before. Causes come before their symptoms."""
    return {name: error for name, error in node_health.failures(errors).items() if name in before["checks"]}


def lost_pods(before: Baseline, after: Observation, is_drained: bool) -> Iterator[tuple[str, str]]:
    """Yield the key of each pod that worked before the change and no longer does, with the reason."""
    for key, former in before["pods"].items():
        if (former["stays"] or not is_drained) and (error := _pod_error(former, after["pods"].get(key), before, after)):
            yield key, error


def _pod_error(former: Pod, pod: Pod | None, before: Baseline, after: Observation) -> str:
    is_rebooted = before["boot_id"] != after["node"]["boot_id"]
    if pod is None or (pod["is_killed"] and is_rebooted):
        judge = _replacement_error if former["stays"] else _deletion_error
        return judge(former["workload"], before, after)
    is_stale = is_rebooted and pod["containers"] == former["containers"]
    return pod["error"] or ("not started since the reboot" if is_stale else "")


def _replacement_error(daemon_set: str, before: Baseline, after: Observation) -> str:
    """
    Return why a static pod or a DaemonSet's pod that is gone has no working replacement on the node; "" if all is well.

    No replacement is expected if the DaemonSet was changed, or now wants fewer nodes.
    """
    if not daemon_set:
        return "the static pod is gone"
    former, present = before["workloads"].get(daemon_set, UNREAD), after["workloads"].get(daemon_set, UNREAD)
    errors = [pod["error"] for pod in after["pods"].values() if pod["workload"] == daemon_set]
    if former["generation"] != present["generation"] or not all(errors):
        return ""
    if errors:
        return errors[0]
    return "its DaemonSet has not replaced it" if 0 < former["desired"] <= present["desired"] else ""


def _deletion_error(workload: str, before: Baseline, after: Observation) -> str:
    """
    Return why a pod that is gone counts as lost; "" if it was evicted or deleted.

    Only a StatefulSet deletes a killed pod at once. If it had a rollout of its own, that explains the deletion.
    """
    key = drain.WorkloadKey.parse(workload)
    former, present = before["workloads"].get(workload, UNREAD), after["workloads"].get(workload, UNREAD)
    is_steady = former["ready"] >= former["desired"] and former["generation"] == present["generation"]
    if key.kind == "StatefulSet" and is_steady and present["ready"] < present["desired"]:
        return f"it is gone, and {key.title} has {present['ready']} of {present['desired']} pods ready"
    return ""

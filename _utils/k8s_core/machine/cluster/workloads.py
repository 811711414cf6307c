"""List the pods on nodes, and the workloads that own them."""

import collections
import time
from collections.abc import Collection, Mapping
from typing import Any

from k8s_core.machine.clients.apiserver import HEADS, Client, Object
from k8s_core.machine.cluster.nodes import NODES, TRIES, listed, pods_on
from k8s_core.model.checks.pods import dependents
from k8s_core.model.config.types import Instance
from k8s_core.model.controllers.status import DependentPods
from k8s_core.model.nodes import displacement, drain
from k8s_core.model.nodes.node_gate import WorkloadReadiness
from k8s_core.model.objects import pod_status
from k8s_core.model.util import clock, messages, net

SANDBOX_FAILED = "FailedCreatePodSandBox"
SANDBOX_S = 10  # for which a pod may lack its sandbox: the first attempt often fails while a node boots
MAX_LOOKUPS = 5  # of pods with such events, for each node


def readiness(api: Instance, keys: Collection[str]) -> dict[str, WorkloadReadiness]:
    """Return how ready the DaemonSets and StatefulSets among these workloads are. The gate asks about no other kind."""
    result = dict[str, WorkloadReadiness]()
    with Client(api, TRIES) as client:
        for key in keys:
            namespace, kind, name = drain.WorkloadKey.parse(key)
            path = f"/apis/apps/v1/namespaces/{namespace}/{kind.lower()}s/{name}"
            if kind in ("StatefulSet", "DaemonSet") and (owner := client.find(path)):
                status = owner.get("status", {})
                result[key] = {
                    "ready": status.get("numberReady", status.get("readyReplicas", 0)),
                    "desired": status.get("desiredNumberScheduled", owner["spec"].get("replicas", 0)),
                    "generation": owner["metadata"]["generation"],
                }
    return result


def _is_active(pod: Object) -> bool:
    return not drain.has_ended(pod) and not pod["metadata"].get("deletionTimestamp")


def handler_users(api: Instance, handlers: Mapping[str, Collection[str]]) -> dict[str, dict[str, list[str]]]:
    """Return by node and runtime the pods that use one of the node's ``handlers``. "" stands for the default runtime."""
    users: dict[str, dict[str, list[str]]] = {}
    with Client(api, TRIES) as client:
        classes = {item["metadata"]["name"]: item["handler"] for item in client.items("/apis/node.k8s.io/v1/runtimeclasses")}
        for name, own in handlers.items():
            for pod in filter(_is_active, pods_on(client, name)):
                class_name = pod["spec"].get("runtimeClassName", "")
                if (handler := classes.get(class_name, class_name)) in own and not drain.is_test_pod(pod):
                    users.setdefault(name, {}).setdefault(handler, []).append(drain.name_of(pod))
    return users


def displaced(api: Instance, limits: Mapping[str, displacement.Limits]) -> dict[str, str]:
    """Return by node why its new limits would push running pods out."""
    reasons = {}
    with Client(api, TRIES) as client:
        templates = {
            drain.name_of(item).replace("/", "/DaemonSet/"): item["spec"]["template"]["spec"]
            for item in client.items("/apis/apps/v1/daemonsets")
        }
        for name, own in limits.items():
            if node := client.find(f"{NODES}/{name}"):
                reasons[name] = "; ".join(displacement.reasons(node, pods_on(client, name), own, templates))
    return {name: reason for name, reason in reasons.items() if reason}


def without_sandbox(api: Instance) -> dict[str, str]:
    """Return by node which pods cannot get a sandbox, and why."""
    events: dict[str, dict[str, Object]] = collections.defaultdict(dict)
    errors = {}
    with Client(api) as client:
        failures = client.items("/api/v1/events", f"reason={SANDBOX_FAILED},involvedObject.kind=Pod", probe=True)
        for event in sorted(failures, key=lambda event: event.get("lastTimestamp") or "", reverse=True):
            place = event["involvedObject"]
            path = f"/api/v1/namespaces/{place.get('namespace')}/pods/{place.get('name')}"
            events[event.get("source", {}).get("host", "")].setdefault(path, event)
        for node, by_path in events.items():
            pods = {path: client.find(path, probe=True) for path in [*by_path][:MAX_LOOKUPS]}
            if stuck := {path: drain.name_of(pod) for path, pod in pods.items() if pod and _lacks_sandbox(pod, by_path[path])}:
                reason = by_path[next(iter(stuck))].get("message", "")[:700]
                errors[node] = f"pods cannot get a sandbox: {messages.some(stuck.values(), MAX_LOOKUPS)}: {reason}"
    return errors


def _lacks_sandbox(pod: Object, event: Object) -> bool:
    if pod["metadata"].get("uid") != event["involvedObject"].get("uid") or not _is_active(pod) or drain.is_test_pod(pod):
        return False
    condition = pod_status.condition(pod, "PodReadyToStartContainers")
    return condition.get("status") == "False" and time.time() - clock.epoch(condition["lastTransitionTime"]) > SANDBOX_S


def delete_stale(api: Instance, names: Collection[str], ranges: Collection[str]) -> dict[str, list[str]]:
    """
    Delete the pods that keep a Node's former address ranges in use, and return their names by node.

    These are the pods with such an address, and the DaemonSet pods of the former Node, one of which has set the ranges up.
    A pod of the former Node is also deleted if it lacks an IP family that the Node has now.
    """
    deleted = dict[str, list[str]]()
    with Client(api, TRIES) as client:
        for name in names:
            if not (node := client.find(f"{NODES}/{name}")):
                continue  # a Node that was deleted meanwhile must not hold up the others
            for pod in filter(_is_active, pods_on(client, name)):
                if is_stale(pod, node, ranges):
                    metadata = pod["metadata"]
                    client.find(f"/api/v1/namespaces/{metadata['namespace']}/pods/{metadata['name']}", method="DELETE")
                    deleted.setdefault(name, []).append(drain.name_of(pod))
    return deleted


def is_stale(pod: Mapping[str, Any], node: Mapping[str, Any], ranges: Collection[str]) -> bool:
    """Tell whether ``delete_stale`` deletes a pod of this Node."""
    addresses = [] if pod["spec"].get("hostNetwork") else [entry["ip"] for entry in pod.get("status", {}).get("podIPs", [])]
    if any(net.is_within(address, ranges) for address in addresses):
        return True
    lacks_family = 0 < len(addresses) < len(node["spec"].get("podCIDRs", []))
    is_older = pod["metadata"]["creationTimestamp"] < node["metadata"]["creationTimestamp"]
    return is_older and (lacks_family or drain.controller_of(pod) == "DaemonSet")


def key_users(api: Instance, signed: Mapping[str, str | None]) -> tuple[DependentPods, str]:
    """
    Return the pods that may still depend on an old key or CA. Raises FormulaError.

    The result also has the present time of this controller, whose clock is in the timestamps of pods.
    ``signed`` has for each rotation since when all controllers sign with the new CA or key; None for "since now".
    """
    now = clock.timestamp(time.time())
    with Client(api, quote=False) as client:
        secrets = client.items("/api/v1/secrets", "type=kubernetes.io/service-account-token", accept=HEADS)
        running = client.items("/api/v1/pods", "status.phase!=Succeeded,status.phase!=Failed,spec.nodeName!=")
        # The pods of a machine that is off cannot be restarted. They start with the current CA and tokens when it returns.
        down = {name for name, node in listed(api).items() if not node["reports"]}
        running = (pod for pod in running if pod["spec"]["nodeName"] not in down)
        signed_since = {name: since or now for name, since in signed.items()}
        return dependents(running, secrets, signed_since, now), now

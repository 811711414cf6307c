"""
The API server of the simulated cluster, as far as drains need it: Nodes, pods, evictions, budgets, volumes, owners and discovery.

It stands in for ``apiserver.request``, so the real functions of ``machine.cluster`` run against ``simulated_workloads``.
"""

import contextlib
import json
import re
import urllib.parse
from unittest import mock

from k8s_core.machine.clients import apiserver
from k8s_core.model.nodes import node_reports
from k8s_core.model.util import clock
from k8s_core.system import observations
from tests.support import objects
from tests.support.simulated.simulated_workloads import DAEMON_SET, DEPLOYMENT, LONG_S, OWNERS

PATH = re.compile(r"/(?:api/(v1)|apis/([^/]+(?:/[^/]+)?))(?:/namespaces/([^/]+))?(?:/([^/]+))?(?:/([^/]+))?(?:/([^/]+))?")
REVISION = "r1"  # of each Deployment


class Refusal(Exception):
    def __init__(self, status, message, **more):
        self.status, self.body = status, {"kind": "Status", "message": message, **more}


def pod_object(workload, pod):
    name, owner, is_running = workload.name_of(pod), workload.owner, bool(pod.node) and pod.trouble != "ContainerCreating"
    labels, reference = {"app": workload.name}, {"apiVersion": owner.api_version, "kind": owner.kind, "name": workload.name}
    if owner == DEPLOYMENT:
        labels["pod-template-hash"] = REVISION
        reference |= {"kind": "ReplicaSet", "name": f"{workload.name}-{REVISION}"}
    metadata = {"namespace": "shop", "name": name, "uid": f"uid-{pod.serial}", "labels": labels}
    metadata["ownerReferences"] = [reference | {"uid": f"uid-{reference['name']}", "controller": True}]
    metadata["creationTimestamp"] = clock.timestamp(pod.created_at)
    if pod.ends_at is not None:
        metadata |= {"deletionTimestamp": clock.timestamp(pod.ends_at), "deletionGracePeriodSeconds": 30}
    spec = {"containers": [{"name": "main", "resources": {}, "readinessProbe": {}}], "restartPolicy": owner.restart_policy}
    if workload.has_local_volumes:
        spec["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": f"data-{workload.name}-{pod.slot}"}}]
    if owner == DAEMON_SET:
        spec["tolerations"] = [{"operator": "Exists"}]
    status = {"phase": "Running" if is_running else "Pending", **(_on_node(pod) if pod.node else _unscheduled(pod))}
    return {"metadata": metadata, "spec": spec | ({"nodeName": pod.node} if pod.node else {}), "status": status}


def _on_node(pod):
    state = {"waiting": {"reason": pod.trouble}} if pod.trouble in ("ContainerCreating", "CrashLoopBackOff") else {"running": {}}
    restarts = pod.restarts + (pod.trouble == "CrashLoopBackOff")
    ready = {"type": "Ready", "status": str(pod.is_ready), "lastTransitionTime": clock.timestamp(pod.changed_at)}
    container = {"name": "main", "restartCount": restarts, "state": state, "containerID": f"{pod.serial}.{pod.restarts}"}
    return {"conditions": [{"type": "PodScheduled", "status": "True"}, ready], "containerStatuses": [container]}


def _unscheduled(pod):
    condition = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "No node is available."}
    return {"conditions": [condition | {"lastTransitionTime": clock.timestamp(pod.created_at)}]}


def _owner_object(workload, name):
    """An operator's kind has fields of its own, so only its ``/scale`` tells what it wants."""
    metadata = {"namespace": "shop", "name": name, "uid": f"uid-{name}", "generation": workload.generation}
    if workload.owner == DAEMON_SET:
        status = {"desiredNumberScheduled": len(workload.pods) + len(workload.due), "numberReady": workload.ready}
        return {"metadata": metadata, "spec": {"template": {"spec": {"containers": []}}}, "status": status}
    if workload.owner.kind not in ("Deployment", "StatefulSet"):
        return {"metadata": metadata, "spec": {"instances": workload.replicas}, "status": {}}
    if name != workload.name:
        parent = {"apiVersion": "apps/v1", "kind": "Deployment", "name": workload.name, "uid": f"uid-{workload.name}"}
        metadata["ownerReferences"] = [parent | {"controller": True}]
    # The status of an owner lags behind, so it still counts a pod that was just evicted.
    status = {"replicas": len(workload.pods), "readyReplicas": sum(pod.is_ready for pod in workload.pods)}
    spec = {"replicas": workload.replicas, "selector": {"matchLabels": {"app": workload.name}}}
    return {"metadata": metadata, "spec": spec, "status": status | {"observedGeneration": workload.generation}}


def _budget_object(workload, now):
    since = max((pod.changed_at for pod in workload.pods), default=now - LONG_S)
    allowed = max(workload.ready - workload.min_available, 0)
    budget = objects.budget(workload.name, allowed, workload.replicas, workload.ready, clock.timestamp(since))
    budget["status"]["desiredHealthy"] = workload.min_available
    return budget


def _volume_object(workload, slot):
    claim = f"data-{workload.name}-{slot}"
    term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [workload.hosts[slot]]}]}
    spec = {"claimRef": {"namespace": "shop", "name": claim}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}
    return {"metadata": {"name": f"volume-{claim}"}, "spec": spec, "status": {"phase": "Bound"}}


def _claim_object(volume):
    return {"metadata": volume["spec"]["claimRef"], "spec": {"volumeName": volume["metadata"]["name"]}}


def _matches(item, query):
    for term in filter(None, query.get("fieldSelector", "").split(",")):
        path, operator, wanted = re.split("(!?=)", term, maxsplit=1)
        part, _, key = path.partition(".")
        if (item.get(part, {}).get(key, "") == wanted) != (operator == "="):
            return False
    labels = item["metadata"].get("labels", {})
    terms = [term.split("=") for term in filter(None, query.get("labelSelector", "").split(","))]
    return all(labels.get(key) == value for key, value in terms)


class Api:
    """``more_pods`` are listed beside those of the workloads, and cannot be evicted."""

    def __init__(self, nodes, more_pods=()):
        self.nodes, self.cluster, self.more_pods = nodes, nodes.cluster, more_pods

    @contextlib.contextmanager
    def installed(self):
        """A Node carries its summary, of which tests set any field. Evictions come in order, so that each run is the same."""
        with (
            mock.patch.object(apiserver, "request", self.request),
            mock.patch.object(node_reports, "summarize", lambda node: node["summary"]),
            mock.patch.object(observations, "parallel", lambda probe, subjects, *_: {key: probe(key) for key in subjects}),
        ):
            yield

    def request(self, api, path, method="GET", body=None, **_):
        self.nodes.advance()
        place, _, query = path.partition("?")
        core, group, namespace, resource, name, part = PATH.fullmatch(place).groups("")
        try:
            if method == "GET":
                result = self._get(core or group, namespace, resource, name, part, dict(urllib.parse.parse_qsl(query)))
            elif (method, part) == ("POST", "eviction"):
                result = self._evict(name, json.loads(body)["deleteOptions"]["preconditions"]["uid"])
            else:
                assert (method, resource, json.loads(body)["spec"]) == ("PATCH", "nodes", {"unschedulable": True}), path
                result = self.nodes.cordon(None, [name])
        except Refusal as refusal:
            return {"status": refusal.status, "body": json.dumps(refusal.body)}
        return {"status": 200, "body": json.dumps(result)}

    def _get(self, version, namespace, resource, name, part, query):
        if not resource:
            return self._discovery(version)
        items = self._nodes(name) if resource == "nodes" else self._collection(version, resource)
        items = [item for item in items if namespace in ("", item["metadata"].get("namespace"))]
        if not name:
            return {"items": [item for item in items if _matches(item, query)]}
        for item in items:
            if item["metadata"]["name"] == name:
                return self._scale(item, part) if part else item
        raise Refusal(404, f'{resource} "{name}" not found')

    def _nodes(self, name):
        summaries = self.nodes.listed(None, [name] if name else None)
        for own, summary in summaries.items():
            summary["labels"] = summary["labels"] | {"kubernetes.io/hostname": own}
        return [self.nodes.raw(own, summary) | {"summary": summary} for own, summary in summaries.items()]

    def _collection(self, version, resource):
        workloads = self.cluster.workloads
        if (version, resource) == ("v1", "pods"):
            return [*self.more_pods, *(pod_object(workload, pod) for workload in workloads for pod in workload.pods)]
        if version == "v1" and resource in ("persistentvolumes", "persistentvolumeclaims"):
            volumes = [_volume_object(own, slot) for own in workloads if own.has_local_volumes for slot in range(len(own.hosts))]
            return volumes if resource == "persistentvolumes" else [*map(_claim_object, volumes)]
        if (version, resource) == ("v1", "events"):
            return []
        if (version, resource) == ("policy/v1", "poddisruptionbudgets"):
            own = [_budget_object(workload, workloads.time) for workload in workloads if workload.min_available is not None]
            return [*self.cluster.budgets, *own]
        if (version, resource) == ("apps/v1", "replicasets"):
            return [_owner_object(own, f"{own.name}-{REVISION}") for own in workloads if own.owner == DEPLOYMENT]
        assert version != "v1", f"the simulation has no {resource}"
        owned = [own for own in workloads if (own.owner.api_version, _plural(own.owner)) == (version, resource)]
        return [_owner_object(own, own.name) for own in owned]

    def _discovery(self, version):
        owners = [owner for owner in OWNERS if owner.api_version == version]
        if not owners:
            raise Refusal(404, "the server could not find the requested resource")
        resources = [{"name": _plural(owner), "kind": owner.kind, "namespaced": True} for owner in owners]
        resources += [{"name": f"{_plural(owner)}/status", "kind": owner.kind, "namespaced": True} for owner in owners]
        scales = [{"name": f"{_plural(owner)}/scale", "kind": "Scale", "namespaced": True} for owner in owners if owner.has_scale]
        return {"groupVersion": version, "resources": [*resources, *scales]}

    def _scale(self, item, part):
        """A Scale leaves out a wish of zero."""
        workload = self.cluster.workloads.by_name[item["metadata"]["name"].removesuffix(f"-{REVISION}")]
        if part != "scale" or not workload.owner.has_scale:
            raise Refusal(404, "the server could not find the requested resource")
        spec = {"replicas": workload.replicas} if workload.replicas else {}
        return {"kind": "Scale", "metadata": item["metadata"], "spec": spec, "status": {"replicas": len(workload.pods)}}

    def _evict(self, name, uid):
        workloads = self.cluster.workloads
        found = [(workload, pod) for workload in workloads for pod in workload.pods if workload.name_of(pod) == name]
        if not found:
            raise Refusal(404, f'pods "{name}" not found')
        [(workload, pod)] = found
        if uid != f"uid-{pod.serial}":
            raise Refusal(409, "Precondition failed: the UID is another")
        _require_budget(workload, pod)
        self.cluster.watcher.takes(self.cluster, pod.node, workload, pod, "an eviction")
        workloads.delete(workload, pod)
        return {"kind": "Status", "status": "Success"}


def _plural(owner):
    return f"{owner.kind.lower()}s"


def _require_budget(workload, pod):
    """A pod that is Pending or terminating may always go, and one that is not ready may go while its budget is met."""
    if workload.min_available is None or pod.ends_at is not None or pod.trouble == "ContainerCreating":
        return
    if workload.ready - pod.serves < workload.min_available:
        cause = f"The disruption budget {workload.name} needs {workload.min_available} healthy pods"
        details = {"causes": [{"reason": "DisruptionBudget", "message": f"{cause} and has {workload.ready} currently"}]}
        raise Refusal(429, "Cannot evict pod as it would violate the pod's disruption budget.", details=details)

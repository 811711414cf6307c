"""This module finds a cluster's workloads, predicts the next pod of each, and tells whether their pods were disrupted."""

import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from k8s_core.model.checks.impact import Subject
from k8s_core.model.util import messages

Object = dict[str, Any]
POD_NAME = "kubernetes-controller-rehearsal"
ACCOUNT_VOLUME = "kube-api-access-"  # the prefix of the volume that the admission plugin ServiceAccount adds
ACCOUNT_MOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"
ASSIGNED = ("priority", "preemptionPolicy", "overhead", "ephemeralContainers")  # the request for a new pod must not set these
PLACEMENT = ("nodeName", "nodeSelector", "affinity", "topologySpreadConstraints")  # admission and scheduling rewrite these
SCHEDULING = (*PLACEMENT, "schedulerName", "tolerations")  # all that ``placements`` and ``gets_default_spread`` read
SPREAD = ("Deployment", "StatefulSet", "ReplicaSet", "ReplicationController")  # the scheduler has default constraints for these
NODE_CONDITION = "node.kubernetes.io/"  # the prefix of the taints that the DaemonSet controller lets its pods tolerate
DAEMON_NODES = 5  # how many of a DaemonSet's nodes are tried
DELETED, NAMED_PODS = "the controller manager deletes it", 3


class WorkloadKind(NamedTuple):
    """Describes a built-in kind of workload."""

    group: str  # the path of its API
    plural: str
    account: str  # the service account that creates its pods
    queue: str  # the name of its work queue in the controller manager's metric workqueue_depth

    def path(self, namespace: str = "") -> str:
        return f"{self.group}/namespaces/{namespace}/{self.plural}" if namespace else f"{self.group}/{self.plural}"


KINDS = {  # owners come before what they own
    "Deployment": WorkloadKind("/apis/apps/v1", "deployments", "replicaset-controller", "deployment"),
    "StatefulSet": WorkloadKind("/apis/apps/v1", "statefulsets", "statefulset-controller", "statefulset"),
    "DaemonSet": WorkloadKind("/apis/apps/v1", "daemonsets", "daemon-set-controller", "daemonset"),
    "CronJob": WorkloadKind("/apis/batch/v1", "cronjobs", "job-controller", "cronjob"),
    "ReplicaSet": WorkloadKind("/apis/apps/v1", "replicasets", "replicaset-controller", "replicaset"),
    "Job": WorkloadKind("/apis/batch/v1", "jobs", "job-controller", "job"),
    "ReplicationController": WorkloadKind("/api/v1", "replicationcontrollers", "replication-controller", "replicationmanager"),
}
BATCH = ("Job", "CronJob")  # their pods start and end by themselves
PODS, REVISIONS = "/api/v1/pods", "/apis/apps/v1/controllerrevisions"


@dataclass
class Workload:
    """
    Describes an object of one of the KINDS, any other owner of pods, or a pod without an owner.

    Pods are kept as JSON text, to save memory.
    """

    subject: Subject
    template: str = ""
    newest_pod: str = ""  # an active one, if there is one
    rank: tuple[bool, str] = (False, "")  # of that pod: whether it is active, and its creation time
    replicas: int | None = None
    pods: dict[str, tuple[str, str]] = field(default_factory=dict)  # name and node of the active ones, by UID
    revisions: set[str] = field(default_factory=set)  # names of its ReplicaSets or ControllerRevisions
    is_observed: bool = True  # the controller manager has seen its present spec
    is_updated: bool = True  # all its pods have the present template
    replaces_pods: bool = True  # when it gets a new revision
    has_owner: bool = False
    claims_volumes: bool = False  # its new pods may come with new PersistentVolumeClaims

    @property
    def nodes(self) -> list[str]:
        return sorted({node for _, node in self.pods.values() if node})

    @property
    def has_sample(self) -> bool:
        """Tell whether a stored pod shows how admission webhooks mutate the present template."""
        return bool(self.newest_pod and self.pods) and self.is_observed and self.is_updated


def collect(items: Callable[[str], Iterable[Object]]) -> dict[Subject, Workload]:
    """Return the workloads of a cluster. ``items`` yields the objects at a path of the API."""
    leaving = {item["metadata"]["name"] for item in items("/api/v1/namespaces") if "deletionTimestamp" in item["metadata"]}
    by_uid: dict[str, Workload] = {}  # also by the UIDs of their ReplicaSets and Jobs

    def staying(path: str) -> Iterator[tuple[Object, Object, Object]]:
        for item in items(path):
            metadata = item["metadata"]
            if "deletionTimestamp" not in metadata and metadata["namespace"] not in leaving:
                owners = (owner for owner in metadata.get("ownerReferences", ()) if owner.get("controller"))
                yield item, metadata, next(owners, {})

    for kind, api in KINDS.items():
        for item, metadata, owner in staying(api.path()):
            if kind in ("ReplicaSet", "Job") and owner.get("uid") in by_uid:
                by_uid[metadata["uid"]] = by_uid[owner["uid"]]
                by_uid[owner["uid"]].revisions.add(metadata["name"])
            elif not _is_history(kind, item, owner):
                by_uid[metadata["uid"]] = _workload(kind, item)
    for _, metadata, owner in staying(REVISIONS):
        if owner.get("uid") in by_uid:
            by_uid[owner["uid"]].revisions.add(metadata["name"])
    for pod, metadata, owner in staying(PODS):
        is_active, uid = pod["status"].get("phase") not in ("Succeeded", "Failed"), (owner or metadata)["uid"]
        if uid not in by_uid and is_active and not _is_built_in(owner):
            # With its group, a custom kind cannot be mistaken for a built-in one of the same name.
            kind = f"{owner['kind']}.{owner['apiVersion'].partition('/')[0]}" if owner else "Pod"
            subject = Subject(kind, metadata["namespace"], (owner or metadata)["name"])
            by_uid[uid] = Workload(subject, has_owner="ownerReferences" in metadata)
        if (workload := by_uid.get(uid)) and is_active:
            workload.pods[metadata["uid"]] = metadata["name"], pod["spec"].get("nodeName", "")
        if workload and owner and (rank := (is_active, metadata["creationTimestamp"])) > workload.rank:
            workload.rank, workload.newest_pod = rank, json.dumps(_as_new(pod))
    return {workload.subject: workload for workload in by_uid.values()}


def _is_built_in(owner: Object) -> bool:
    """Tell whether an owner is one of KINDS, or the Node of a static pod."""
    return owner.get("kind") in (*KINDS, "Node") and "." not in owner["apiVersion"]


def _is_history(kind: str, item: Object, owner: Object) -> bool:
    """Tell whether an object creates no more pods: a finished Job, a former revision, or what a deleted owner has left."""
    conditions = {condition["type"] for condition in item["status"].get("conditions", ()) if condition["status"] == "True"}
    if kind == "Job":
        return bool(conditions & {"Complete", "Failed"}) or _is_built_in(owner)
    is_revision = kind in ("ReplicaSet", "ReplicationController") and bool(owner)
    return is_revision and (_is_built_in(owner) or not item["spec"]["replicas"])


def _workload(kind: str, item: Object) -> Workload:
    metadata, spec, status = item["metadata"], item["spec"], item["status"]
    template = _as_new((spec["jobTemplate"]["spec"] if kind == "CronJob" else spec)["template"])
    if claims := [claim["metadata"].get("name") for claim in spec.get("volumeClaimTemplates", ())]:
        others = [volume for volume in template["spec"].get("volumes", ()) if volume["name"] not in claims]
        template["spec"]["volumes"] = [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in claims] + others
    strategy = spec.get("updateStrategy", {})
    partition = strategy.get("rollingUpdate", {}).get("partition", 0)
    is_held = partition > 0 and partition >= spec.get("replicas", 0)
    updated, total = (
        ("updatedNumberScheduled", "currentNumberScheduled") if kind == "DaemonSet" else ("updatedReplicas", "replicas")
    )
    has_revisions = kind in ("Deployment", "StatefulSet", "DaemonSet")
    return Workload(
        Subject(kind, metadata["namespace"], metadata["name"]),
        template=json.dumps(template),
        replicas=spec.get("replicas"),
        is_observed=kind in BATCH or status.get("observedGeneration") == metadata.get("generation"),
        # The pods of a CronJob may be older than its template.
        is_updated=status.get(updated, 0) >= status.get(total, 0) if has_revisions else kind != "CronJob",
        replaces_pods=strategy.get("type") != "OnDelete" and not is_held,
        has_owner="ownerReferences" in metadata,
        claims_volumes=bool(claims) or any("ephemeral" in volume for volume in template["spec"].get("volumes", ())),
    )


def _as_new(pod: Object) -> Object:
    marks = {key: value for key, value in pod.get("metadata", {}).items() if key in ("labels", "annotations")}
    return {"metadata": {"name": POD_NAME, **marks}, "spec": pod["spec"]}


def sample(workload: Workload) -> Object:
    """Return the best prediction of the workload's next pod: its newest pod or its template; {} if nothing would create a pod."""
    return dict(json.loads(workload.newest_pod if workload.has_sample else workload.template or "{}"))


def next_pod(workload: Workload, pod: Object) -> Object:
    """
    Turn a sample into the request for a new pod.

    What webhooks have added stays, and what Kubernetes adds itself is removed.
    """
    spec = {key: value for key, value in json.loads(json.dumps(pod["spec"])).items() if key not in (*ASSIGNED, *PLACEMENT)}
    if workload.template:
        spec |= {key: value for key, value in json.loads(workload.template)["spec"].items() if key in PLACEMENT}
    else:
        spec |= {"nodeSelector": pod["spec"].get("nodeSelector"), "affinity": _node_affinity(pod["spec"])}
    for container in _containers(spec):
        container["volumeMounts"] = [mount for mount in container.get("volumeMounts", ()) if not _is_token(mount)]
    return _as_new({**pod, "spec": spec})


def without_defaults(workload: Workload) -> Object:
    """
    Return the sample with the tolerations and resources of its template; {} if that changes nothing.

    Admission plugins add these to a pod, so a stored pod would hide that such a plugin is gone.
    """
    if not (workload.template and workload.has_sample):
        return {}
    pod, template = sample(workload), json.loads(workload.template)["spec"]
    if tolerations := pod["spec"].get("tolerations"):
        own = template.get("tolerations", [])
        kept = [entry for entry in tolerations if entry in own or entry.get("key", "").startswith(NODE_CONDITION)]
        tolerations[:] = [*kept, *(entry for entry in own if entry not in kept)]
    resources = {container["name"]: container.get("resources", {}) for container in _containers(template)}
    for container in _containers(pod["spec"]):
        if container.get("resources") and container["name"] in resources:
            container["resources"] = resources[container["name"]]
    return {} if pod == sample(workload) else pod


def gets_default_spread(workload: Workload, spec: Object) -> bool:
    """Tell whether the scheduler applies its default topology spread constraints to the workload's pod with this ``spec``."""
    return workload.subject.kind in SPREAD and not spec.get("topologySpreadConstraints")


def lost_fields(pod: Object, request: Object, admitted: Object) -> list[str]:
    """Return what an API server has silently left out of a new pod, as it does if a feature gate or a plugin is off."""
    paths = [*_missing(request["spec"], admitted["spec"], "spec")]
    if pod["spec"].get("priority") and "priority" not in admitted["spec"]:
        paths.append("spec.priority")
    if _has_token(pod["spec"]) and not _has_token(admitted["spec"]):
        paths.append("the token of their service account")
    return [*dict.fromkeys(paths)]


def _missing(sent: Any, kept: Any, path: str) -> Iterator[str]:
    if isinstance(sent, dict) and isinstance(kept, dict):
        for key, value in sent.items():
            if key in kept:
                yield from _missing(value, kept[key], f"{path}.{key}")
            elif value not in (None, [], {}, ""):
                yield f"{path}.{key}"
    elif isinstance(sent, list) and isinstance(kept, list) and path != "spec.tolerations":  # admission merges and reorders those
        for pair in zip(sent, kept, strict=False):
            yield from _missing(*pair, path)


def _containers(spec: Object) -> list[Object]:
    return [*spec.get("initContainers", ()), *spec["containers"]]


def _is_token(mount: Object) -> bool:
    return bool(mount["mountPath"] == ACCOUNT_MOUNT and mount["name"].startswith(ACCOUNT_VOLUME))


def _has_token(spec: Object) -> bool:
    return any(_is_token(mount) for container in _containers(spec) for mount in container.get("volumeMounts", ()))


def _node_affinity(spec: Object) -> Object:
    return {"nodeAffinity": (spec.get("affinity") or {}).get("nodeAffinity")}


def placements(workload: Workload, spec: Object) -> dict[str, str]:
    """
    Return the fields that choose the scheduler and the nodes of an admitted pod, as JSON; {} if the pod needs no scheduler.

    A DaemonSet gets an entry for each of a few of its nodes, and any other workload gets one entry with the key "". Resources,
    ports, volumes and affinity to other pods are left out, because they would conflict with the workload's running pods.
    """
    if spec.get("nodeName"):
        return {}
    fields = {key: spec.get(key) for key in ("schedulerName", "nodeSelector", "tolerations")}
    affinities, nodes = {"": _node_affinity(spec)}, workload.nodes
    if workload.subject.kind == "DaemonSet" and nodes:
        affinities = {node: _pinned(node) for node in spread(nodes, DAEMON_NODES)}
    return {node: json.dumps({**fields, "affinity": affinity}, sort_keys=True) for node, affinity in affinities.items()}


def _pinned(node: str) -> Object:
    term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}
    return {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}}


def spread(names: Iterable[str], count: int) -> list[str]:
    """Return at most ``count`` names, evenly spaced in their sorted order. Machines of one kind tend to have similar names."""
    ordered = sorted(names)
    return ordered if len(ordered) <= count else [ordered[index * (len(ordered) - 1) // (count - 1)] for index in range(count)]


def disruptions(before: Workload, workloads: Mapping[Subject, Workload]) -> dict[str, str]:
    """
    Describe each way in which the controller manager has disrupted a workload in a rehearsal, by ``Question.aspect``.

    ``workloads`` holds the workloads after the controller manager has run. The aspect "" concerns all pods. The others keep what
    any controller manager would do, such as deleting the pod of a lost Node, from hiding what a change adds to it.
    """
    after = workloads.get(before.subject)
    if before.subject.kind in BATCH or not before.is_observed:
        return {}
    if after is None:  # the rehearsal's data lacks some owners, such as ConfigMaps, so the garbage collector may be right
        return {} if before.has_owner else {"": DELETED}
    if after.replicas != before.replicas:
        return {"": f"the controller manager scales it from {before.replicas} to {after.replicas}"}
    if before.pods and before.replaces_pods and after.revisions - before.revisions:
        return {"": "the controller manager treats its template as a new revision, and restarts its pods"}
    errors = {}
    is_steady = (before.is_updated or not before.replaces_pods) and before.replicas in (None, len(before.pods))
    if is_steady and (deleted := sorted(before.pods[uid][0] for uid in before.pods.keys() - after.pods.keys())):
        error = f"the controller manager deletes its {'pods' if deleted[1:] else 'pod'} {messages.some(deleted, NAMED_PODS)}"
        # They are counted and not named, because chance may decide which pod goes first.
        errors = {f"deletion {number}": error for number in range(len(deleted))}
    if is_steady and before.replicas is not None and len(after.pods) > before.replicas:
        errors["surplus"] = f"the controller manager starts more than its {before.replicas} replicas"
    return errors

"""This module turns stored objects into manifests that an API server accepts again, and decides which objects to leave out."""

import copy
import enum
from collections.abc import Collection, Mapping
from typing import Any

from k8s_core.model.backups.resources import Object, Resource

# The order in which kinds are applied. All other kinds come at the ellipsis. A token Secret is deleted unless its ServiceAccount
# exists, a new ResourceQuota rejects objects until its usage is computed, and a webhook rejects objects until its pods run.
ORDER = (
    "Namespace", "CustomResourceDefinition", "PriorityClass", "RuntimeClass", "StorageClass", "PersistentVolume", "LimitRange",
    "NetworkPolicy", "ConfigMap", "ClusterRole", "ClusterRoleBinding", "Role", "RoleBinding", "ServiceAccount", "Secret",
    "PersistentVolumeClaim", "Service", ..., "ResourceQuota", "APIService", "MutatingAdmissionPolicyBinding",
    "ValidatingAdmissionPolicyBinding", "MutatingWebhookConfiguration", "ValidatingWebhookConfiguration",
)  # fmt: skip
# The metadata that is removed. That includes ownerReferences: a recreated owner has a new UID, and the garbage collector deletes
# objects that refer to the old UID.
METADATA = (
    "uid", "resourceVersion", "generation", "selfLink", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds",
    "managedFields", "ownerReferences",
)  # fmt: skip
ANNOTATIONS = (
    "kubectl.kubernetes.io/last-applied-configuration",
    "deployment.kubernetes.io/revision",
    "kubernetes.io/service-account.uid",
    "pv.kubernetes.io/bind-completed",
    "pv.kubernetes.io/bound-by-controller",
    "volume.kubernetes.io/selected-node",
)
FINALIZERS = ("foregroundDeletion", "orphan", "batch.kubernetes.io/job-tracking")
JOB_LABELS = ("controller-uid", "batch.kubernetes.io/controller-uid")
TOKEN = "kubernetes.io/service-account-token"  # noqa: S105 (a type of Secrets)
TRANSIENT = ("events", "events.events.k8s.io", "leases.coordination.k8s.io")
# These are kept even if they have an owner: a Kubernetes operator would recreate them, but not with the same content.
DATA = ("secrets", "configmaps", "persistentvolumeclaims", "persistentvolumes", "namespaces")


class Omission(str, enum.Enum):
    """Says why an object is left out of an extraction. The values are in the record of the run."""

    RECREATED = "controllers make them again"
    TRANSIENT = "short-lived"
    TOKEN = "tokens of service accounts"  # noqa: S105 (a reason)
    FINISHED = "finished, and would run again"


def rank(kind: str) -> int:
    """Return the position of a kind in the order in which manifests are applied."""
    return ORDER.index(kind if kind in ORDER else ...)


def omission(resource: Resource, stored: Object, selecting: Collection[tuple[str, str]]) -> Omission | None:
    """Return why an object is left out, if it is. ``selecting`` has namespace and name of the Services with a selector."""
    metadata, status = stored["metadata"], stored.get("status") or {}
    place = metadata.get("namespace", ""), metadata["name"]
    controllers = [owner["kind"] for owner in metadata.get("ownerReferences") or () if owner.get("controller")]
    if resource.name in TRANSIENT:
        return Omission.TRANSIENT
    if resource.name == "secrets" and stored.get("type") == TOKEN:
        return Omission.TOKEN
    if controllers and (resource.name not in DATA or controllers == ["Pod"]):
        return Omission.RECREATED
    if _is_automatic(resource, stored, place) or resource.name == "endpoints" and place in selecting:
        return Omission.RECREATED
    if resource.name == "pods" and status.get("phase") in ("Succeeded", "Failed"):
        return Omission.FINISHED
    if resource.name == "jobs.batch":
        conditions = {condition["type"] for condition in status.get("conditions", ()) if condition["status"] == "True"}
        return Omission.FINISHED if conditions & {"Complete", "Failed"} else None
    return None


def clean(resource: Resource, stored: Object) -> Object:
    """Return an object without the fields that the cluster has added, and would reject or misread in a new object."""
    manifest = copy.deepcopy(stored)
    metadata, chosen = manifest["metadata"], _chosen_fields(stored)
    _drop(metadata, *METADATA)
    _drop(metadata.get("annotations") or {}, *ANNOTATIONS)
    metadata["finalizers"] = [name for name in metadata.get("finalizers") or () if name not in FINALIZERS]
    if not resource.writable_status:
        _drop(manifest, "status")
    if resource.name == "services":
        _clean_service(manifest["spec"], chosen)
    elif resource.name == "jobs.batch" and not manifest["spec"].get("manualSelector"):
        _drop(manifest["spec"], "selector")
        for labelled in (metadata, manifest["spec"]["template"].get("metadata", {})):
            _drop(labelled.get("labels") or {}, *JOB_LABELS)
    elif resource.name == "pods":
        _drop(manifest["spec"], "ephemeralContainers", "priority", "preemptionPolicy", "overhead")
        _drop(manifest["spec"], *({"nodeName"} - _set_fields(chosen)))
    elif resource.name == "persistentvolumes":
        _drop(manifest["spec"].get("claimRef", {}), "uid", "resourceVersion")
    elif resource.name == "secrets" and manifest.get("type") == TOKEN:
        _drop(manifest.get("data", {}), "token", "ca.crt", "namespace")  # the token names the old UID of its account
    _drop(metadata, *(key for key in ("annotations", "labels", "finalizers") if not metadata.get(key)))
    return manifest


def appliers(stored: Object) -> list[str]:
    """Return the managers that have written an object by server-side apply. Only such a write can end in a conflict."""
    entries = stored["metadata"].get("managedFields") or ()
    return [entry.get("manager", "") for entry in entries if entry.get("operation") == "Apply" and not entry.get("subresource")]


def _is_automatic(resource: Resource, stored: Object, place: tuple[str, str]) -> bool:
    """Tell whether the control plane makes an object by itself, although it has no owner."""
    if resource.name == "serviceaccounts" and place[1] == "default":
        settings = [stored.get("imagePullSecrets"), *(stored["metadata"].get(key) for key in ("labels", "annotations"))]
        return not any(settings) and "automountServiceAccountToken" not in stored
    if resource.name in ("services", "endpoints", "endpointslices.discovery.k8s.io"):
        return place == ("default", "kubernetes")
    return resource.name == "configmaps" and place[1] == "kube-root-ca.crt"


def _clean_service(spec: dict[str, Any], chosen: list[Mapping[str, Any]]) -> None:
    """Drop the addresses and ports that were allocated: another Service may have them now. Those that a client chose stay."""
    fields = _set_fields(chosen)
    if spec.get("clusterIP") != "None" and not fields & {"clusterIP", "clusterIPs"}:
        _drop(spec, "clusterIP", "clusterIPs")
    _drop(spec, *({"healthCheckNodePort"} - fields))
    for port in spec.get("ports", ()):
        key = f'k:{{"port":{port["port"]},"protocol":"{port.get("protocol", "TCP")}"}}'
        if "nodePort" not in _set_fields([manager.get("f:ports", {}).get(key, {}) for manager in chosen]):
            _drop(port, "nodePort")


def _chosen_fields(stored: Object) -> list[Mapping[str, Any]]:
    """Return what each client has set in ``spec``, in the format of ``managedFields``. Allocated values have no manager."""
    return [entry.get("fieldsV1", {}).get("f:spec", {}) for entry in stored["metadata"].get("managedFields") or ()]


def _set_fields(managers: list[Mapping[str, Any]]) -> set[str]:
    return {key.removeprefix("f:") for fields in managers for key in fields}


def _drop(fields: dict[str, Any], *keys: str) -> None:
    for key in keys:
        fields.pop(key, None)

"""Builds Kubernetes objects as the API returns them, with only the fields that the choice of waves reads."""

from k8s_core.model.config import node_schema

LONG_AGO = "2020-01-01T00:00:00Z"
VERSIONS = {"Job": "batch/v1", "Pod": "v1", "Node": "v1", "Workflow": "argoproj.io/v1alpha1", "TaskRun": "tekton.dev/v1"}


def node(name, labels=None, taints=(), cpu="4", is_ready=True, cordon=""):
    managers = {"formula": node_schema.CORDON_MANAGER, "operator": "kubectl"}
    fields = [{"manager": managers[cordon], "fieldsV1": {"f:spec": {"f:unschedulable": {}}}}] if cordon else []
    return {
        "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name, **(labels or {})}, "managedFields": fields},
        "spec": {"taints": [*map(node_schema.taint_object, taints)], "unschedulable": bool(cordon)},
        "status": {
            "conditions": [{"type": "Ready", "status": "True" if is_ready else "Unknown"}],
            "nodeInfo": {"kubeletVersion": "v1.37.2"},
            "allocatable": {"cpu": cpu, "memory": "16Gi", "pods": "110"},
        },
    }


def pod(name, node_name, owner="", kind="ReplicaSet", cpu="", has_probes=False, is_ready=True, restarts=0, **spec):
    """Return a pod in the namespace ``shop``, with the label ``app: OWNER``."""
    container = {"resources": {"requests": {"cpu": cpu} if cpu else {}}} | ({"readinessProbe": {}} if has_probes else {})
    owners = [{"apiVersion": VERSIONS.get(kind, "apps/v1"), "kind": kind, "name": owner, "controller": True}] if owner else []
    return {
        "metadata": {"namespace": "shop", "name": name, "uid": name, "labels": {"app": owner}, "ownerReferences": owners},
        "spec": {"nodeName": node_name, "containers": [container], **spec},
        "status": {
            "phase": "Running",
            "conditions": [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": LONG_AGO}],
            "containerStatuses": [{"restartCount": restarts, "state": {}, "containerID": name}],
        },
    }


def replicas(owner, node_names, **options):
    return [pod(f"{owner}-{index}", name, owner, **options) for index, name in enumerate(node_names)]


def budget(app, allowed, expected=3, healthy=None, since=LONG_AGO, owner=""):
    """Return the budget of the pods with the label ``app``. By default, all of them are ready."""
    healthy = expected if healthy is None else healthy
    status = {
        "disruptionsAllowed": allowed,
        "expectedPods": expected,
        "currentHealthy": healthy,
        "desiredHealthy": healthy - allowed,
    }
    return {
        "metadata": {"namespace": "shop", "name": app, "ownerReferences": [{"kind": owner}] if owner else []},
        "spec": {"selector": {"matchLabels": {"app": app}}},
        "status": status | {"conditions": [{"type": "DisruptionAllowed", "lastTransitionTime": since}]},
    }

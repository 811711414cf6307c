"""
This module builds the Kubernetes objects of CoreDNS.

The Corefile is an annotation of the pods, and no ConfigMap. So the Deployment alone says what runs, a pod never gets another
Corefile than the one it was started with, and one request changes or undoes everything.
"""

import json
from collections.abc import Mapping
from typing import Any

from k8s_core.model.config.derive.coredns import HEALTH_PORT, METRICS_PORT, NAME, NAMESPACE, READY_PORT, SERVICE
from k8s_core.model.config.node_schema import DnsServer
from k8s_core.model.config.schema import FORMULA
from k8s_core.model.nodes.drain import TEST_POD

Object = dict[str, Any]
SELECTOR = {"k8s-app": "kube-dns"}  # which other charts and NetworkPolicies look for
MANAGED_BY = "app.kubernetes.io/managed-by"
COREFILE, DOMAIN, INHERITED, NOTES = (f"kubernetes-controller/{name}" for name in ("corefile", "domain", "inherited", "notes"))
TOLERATED = "CriticalAddonsOnly"
USER = 65532  # that of the official image
SETTLE_S = 3  # the plugin ``loop`` ends a pod only after it has become ready
RBAC = "rbac.authorization.k8s.io"
PORTS = (("dns", 53, "UDP"), ("dns-tcp", 53, "TCP"), ("metrics", METRICS_PORT, "TCP"))


def _object(version: str, kind: str, name: str = NAME, **fields: Any) -> Object:
    scope = {} if kind.startswith("Cluster") else {"namespace": NAMESPACE}
    metadata = {"name": name, **scope, "labels": {**SELECTOR, MANAGED_BY: FORMULA}}
    return {"apiVersion": version, "kind": kind, "metadata": metadata, **fields}


def title(document: Mapping[str, Any]) -> str:
    """Return the name by which kubectl knows an object."""
    return f"{document['kind'].lower()}/{document['metadata']['name']}"


def access() -> list[Object]:
    """Return the account of CoreDNS, and its rights."""
    rules = [
        {"apiGroups": [""], "resources": ["namespaces", "pods", "services"], "verbs": ["list", "watch"]},
        {"apiGroups": ["discovery.k8s.io"], "resources": ["endpointslices"], "verbs": ["list", "watch"]},
    ]
    role = {"apiGroup": RBAC, "kind": "ClusterRole", "name": NAME}
    account = {"kind": "ServiceAccount", "name": NAME, "namespace": NAMESPACE}
    return [
        _object("v1", "ServiceAccount"),
        _object(f"{RBAC}/v1", "ClusterRole", rules=rules),
        _object(f"{RBAC}/v1", "ClusterRoleBinding", roleRef=role, subjects=[account]),
    ]


def service(server: DnsServer) -> Object:
    ports = [{"name": name, "port": port, "protocol": protocol, "targetPort": port} for name, port, protocol in PORTS]
    families = {"ipFamilyPolicy": "PreferDualStack"} if server["is_dual_stack"] else {}
    return _object(
        "v1", "Service", SERVICE, spec={"clusterIP": server["address"], **families, "selector": SELECTOR, "ports": ports}
    )


def budget(node_count: int) -> Object:
    """Return the budget for so many nodes. With only one, a pod has nowhere to go, so a real budget would block each drain."""
    spec = {
        "selector": {"matchLabels": SELECTOR, "matchExpressions": [{"key": TEST_POD, "operator": "DoesNotExist"}]},
        "maxUnavailable": 1 if node_count > 1 else "100%",
        "unhealthyPodEvictionPolicy": "AlwaysAllow",
    }
    return _object("policy/v1", "PodDisruptionBudget", spec=spec)


def deployment(pod: Object, replicas: int, notes: Mapping[str, Any] | None = None) -> Object:
    """Return the Deployment with the template ``pod``. An old pod ends only once a new one is ready."""
    strategy = {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 0, "maxSurge": "25%"}}
    spec = {"replicas": replicas, "selector": {"matchLabels": SELECTOR}, "strategy": strategy, "minReadySeconds": SETTLE_S}
    document = _object("apps/v1", "Deployment", spec={**spec, "template": pod})
    if notes is not None:
        document["metadata"]["annotations"] = {NOTES: json.dumps(notes, sort_keys=True)}
    return document


def template(server: DnsServer) -> Object:
    """Return the template of the pods. They pass the Pod Security level ``restricted``."""
    container = {
        "name": NAME,
        "image": server["image"],
        "imagePullPolicy": "IfNotPresent",
        "args": ["-conf", "/etc/coredns/Corefile"],
        "ports": [{"name": name, "containerPort": port, "protocol": protocol} for name, port, protocol in PORTS],
        "resources": {"requests": {"cpu": "100m", "memory": "70Mi"}},  # its memory grows with the cluster, so it has no limit
        "readinessProbe": {"httpGet": {"path": "/ready", "port": READY_PORT}, "periodSeconds": 2, "timeoutSeconds": 5},
        "livenessProbe": {
            "httpGet": {"path": "/health", "port": HEALTH_PORT},
            "initialDelaySeconds": 60,
            "timeoutSeconds": 5,
            "failureThreshold": 5,
        },
        "securityContext": {
            "allowPrivilegeEscalation": False,
            "readOnlyRootFilesystem": True,
            # The program in the official image has this capability as an attribute of its file, and does not start without it.
            "capabilities": {"drop": ["ALL"], "add": ["NET_BIND_SERVICE"]},
        },
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "volumeMounts": [{"name": "corefile", "mountPath": "/etc/coredns", "readOnly": True}],
    }
    spread = {"maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "ScheduleAnyway"}
    corefile = {"path": "Corefile", "fieldRef": {"apiVersion": "v1", "fieldPath": f"metadata.annotations['{COREFILE}']"}}
    spec = {
        "serviceAccountName": NAME,
        "priorityClassName": "system-cluster-critical",
        "dnsPolicy": "Default",
        "enableServiceLinks": False,
        "nodeSelector": {"kubernetes.io/os": "linux"},
        "tolerations": [{"key": TOLERATED, "operator": "Exists"}],
        # The pods that an update is about to end do not count.
        "topologySpreadConstraints": [
            {**spread, "labelSelector": {"matchLabels": SELECTOR}, "matchLabelKeys": ["pod-template-hash"]}
        ],
        "securityContext": {
            "runAsNonRoot": True,
            "runAsUser": USER,
            "runAsGroup": USER,
            "seccompProfile": {"type": "RuntimeDefault"},
            "sysctls": [{"name": "net.ipv4.ip_unprivileged_port_start", "value": "53"}],  # for an image without that attribute
        },
        "containers": [container],
        "volumes": [{"name": "corefile", "downwardAPI": {"items": [corefile]}}],
    }
    annotations = {COREFILE: server["corefile"], DOMAIN: server["domain"]}
    if server["inherited"] is not None:
        annotations[INHERITED] = " ".join(server["inherited"])
    return {"metadata": {"labels": SELECTOR, "annotations": annotations}, "spec": spec}


def test_pod(pod: Object, lifetime_s: float) -> Object:
    """
    Return a pod of the template ``pod`` that gets no queries, and ends by itself if nobody deletes it.

    It has the usual labels, so that the same NetworkPolicies apply. But nothing opens its readiness gate, so the Service never
    uses it.
    """
    labels = {**SELECTOR, TEST_POD: NAME}
    own = {
        "readinessGates": [{"conditionType": TEST_POD}],
        "restartPolicy": "Never",
        "activeDeadlineSeconds": int(lifetime_s),
        "terminationGracePeriodSeconds": 0,
    }
    metadata = {**pod["metadata"], "generateName": f"{NAME}-test-", "labels": labels}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": pod["spec"] | own}

"""Check whether the default RBAC objects that the control plane needs exist."""

import re
from collections.abc import Iterator
from typing import Any

from k8s_core.machine.clients import apiserver
from k8s_core.machine.clients.apiserver import Client
from k8s_core.machine.generation import live
from k8s_core.model.config.types import Instance
from k8s_core.model.controllers.causes import Cause, Finding
from k8s_core.model.util import messages

RBAC = "/apis/rbac.authorization.k8s.io/v1"
# An API server creates these at its start. Each is a role and a binding of the same name.
CLUSTER_DEFAULTS = (
    *("cluster-admin", "system:basic-user", "system:discovery", "system:public-info-viewer", "system:node-proxier"),
    *("system:kube-controller-manager", "system:kube-scheduler", "system:volume-scheduler", "system:node", "system:kube-dns"),
    *("system:monitoring", "system:service-account-issuer-discovery"),
    *(
        f"system:controller:{name}"
        for name in (
            "attachdetach-controller", "certificate-controller", "clusterrole-aggregation-controller", "cronjob-controller",
            "daemon-set-controller", "deployment-controller", "disruption-controller", "endpoint-controller",
            "endpointslice-controller", "generic-garbage-collector", "horizontal-pod-autoscaler", "job-controller",
            "namespace-controller", "node-controller", "persistent-volume-binder", "pod-garbage-collector",
            "pv-protection-controller", "pvc-protection-controller", "replicaset-controller", "replication-controller",
            "resourcequota-controller", "root-ca-cert-publisher", "service-account-controller", "statefulset-controller",
        )
    ),
)  # fmt: skip
UNBOUND_ROLES = (
    *("admin", "edit", "view", "system:aggregate-to-admin", "system:aggregate-to-edit", "system:aggregate-to-view"),
    *("system:auth-delegator", "system:kubelet-api-admin", "system:node-bootstrapper"),
    *(f"system:certificates.k8s.io:certificatesigningrequests:{name}" for name in ("nodeclient", "selfnodeclient")),
)
LOCKS = ("system::leader-locking-kube-controller-manager", "system::leader-locking-kube-scheduler")
DEFAULTS = {
    "clusterroles": (*CLUSTER_DEFAULTS, *UNBOUND_ROLES),
    "clusterrolebindings": CLUSTER_DEFAULTS,
    "roles": (*LOCKS, "extension-apiserver-authentication-reader"),
    "rolebindings": (*LOCKS, "system::extension-apiserver-authentication-reader"),
}
# Rights that a component needs at its start, as verb and resource, by the name of its user, role and binding.
RIGHTS = {
    "system:kube-controller-manager": (("list", "*"), ("create", "serviceaccounts/token"), ("update", "leases")),
    "system:kube-scheduler": (("list", "nodes"), ("list", "pods"), ("create", "pods/binding"), ("update", "leases")),
}
AUTOUPDATE = "rbac.authorization.kubernetes.io/autoupdate"
CONTROLLER = "system:controller:"  # which others exist depends on release and feature gates


def missing_rbac(api: Instance, pattern: str = "") -> Finding | None:
    """Return a finding if default RBAC objects are missing. Only names that match ``pattern`` count."""
    flags = live.flags(api)
    if "RBAC" not in flags.get("authorization-mode", "") and not flags.get("authorization-config"):
        return None
    with Client(api) as client:
        listings = {kind: _metadata(client, kind) for kind in DEFAULTS}
        edited = list(_edited_defaults(client))
    of_cluster = [*listings["clusterroles"].items(), *listings["clusterrolebindings"].items()]
    controllers = {name for name, metadata in of_cluster if name.startswith(CONTROLLER) and _is_default(metadata)}
    missing = [
        f"{kind.removesuffix('s')}/{name}"
        for kind, present in listings.items()
        for name in dict.fromkeys([*DEFAULTS[kind], *(sorted(controllers) if kind.startswith("cluster") else ())])
        if name not in present
    ]
    missing = [name for name in (*missing, *edited) if re.search(pattern, name)]
    return Finding(Cause.RBAC_DEFAULTS, f"{messages.some(missing, 2)}.") if missing else None


def _is_default(metadata: dict[str, Any]) -> bool:
    """Tell whether Kubernetes has created an object. Others, such as cloud providers, use its names, too."""
    return bool((metadata.get("labels") or {}).get("kubernetes.io/bootstrapping") == "rbac-defaults")


def _edited_defaults(client: Client) -> Iterator[str]:
    """Yield what was removed from the default objects. The authorizer is not asked: a new one knows no roles for a moment."""
    for name, rights in RIGHTS.items():
        role, binding = (client.find(f"{RBAC}/{kind}s/{name}", probe=True) for kind in ("clusterrole", "clusterrolebinding"))
        if binding and _is_reconciled(binding) and name not in [subject["name"] for subject in binding.get("subjects") or []]:
            yield f"the subject of clusterrolebinding/{name}"
        if role and _is_reconciled(role):
            for verb, resource in rights:
                rules = [rule for rule in role.get("rules") or [] if {verb, "*"} & {*rule["verbs"]}]
                if not any({resource, "*"} & {*rule.get("resources", [])} for rule in rules):
                    yield f"`{verb} {resource}` in clusterrole/{name}"


def _is_reconciled(document: dict[str, Any]) -> bool:
    """Tell whether a restart would restore an object. It would not if the operator has taken it over."""
    return bool(document["metadata"].get("annotations", {}).get(AUTOUPDATE) != "false")


def _metadata(client: Client, kind: str) -> dict[str, dict[str, Any]]:
    """Return the metadata of the RBAC objects of a kind, by name."""
    path = f"{RBAC}/{kind}" if kind.startswith("cluster") else f"{RBAC}/namespaces/kube-system/{kind}"
    return {item["metadata"]["name"]: item["metadata"] for item in client.items(path, accept=apiserver.HEADS, probe=True)}

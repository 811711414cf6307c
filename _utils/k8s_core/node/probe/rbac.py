"""Objects in the cluster that break the control plane. ``api`` is the row of this node's API server."""

import json
import re
import time
from collections.abc import Iterator
from typing import Any

from k8s_core.errors import FormulaError
from k8s_core.model import messages
from k8s_core.model.causes import Cause, Finding
from k8s_core.model.config import schema
from k8s_core.model.config.types import Instance
from k8s_core.node.clients import readiness
from k8s_core.system import https, processes

RBAC, ADMISSION = "/apis/rbac.authorization.k8s.io/v1", "/apis/admissionregistration.k8s.io/v1"
API_SERVICES = "/apis/apiregistration.k8s.io/v1/apiservices"
LEASE = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/"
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
PROBE = {"metadata": {"name": "kubernetes-controller-probe"}}
WRITES: dict[str, dict[str, Any]] = {
    "namespaces": PROBE,
    "namespaces/default/configmaps": PROBE,
    "namespaces/default/secrets": PROBE,
    "namespaces/default/pods": {**PROBE, "spec": {"containers": [{"name": "probe", "image": "probe"}]}},
}
FAILED_CALL, DENIAL = r'failed calling webhook "([^"]+)"', r'admission webhook "([^"]+)" denied'
WEBHOOK_S = 4
Webhooks = list[tuple[str, dict[str, Any]]]  # each with the configuration that it belongs to


def missing_rbac(api: Instance, pattern: str = "") -> Finding | None:
    """Only names that match ``pattern`` count."""
    flags = readiness.live_flags(api)
    if "RBAC" not in flags.get("authorization-mode", "") and not flags.get("authorization-config"):
        return None
    with https.Session() as session:
        listings = {
            kind: _metadata(api, f"{RBAC}/{scope}{kind}", session)
            for scope, kinds in (
                ("", ("clusterroles", "clusterrolebindings")),
                ("namespaces/kube-system/", ("roles", "rolebindings")),
            )
            for kind in kinds
        }
    controllers = {
        name
        for kind in ("clusterroles", "clusterrolebindings")
        for name, metadata in listings[kind].items()
        if name.startswith(CONTROLLER) and _is_default(metadata)
    }
    missing = [
        f"{kind.removesuffix('s')}/{name}"
        for kind, present in listings.items()
        for name in dict.fromkeys([*DEFAULTS[kind], *(sorted(controllers) if kind.startswith("cluster") else ())])
        if name not in present
    ]
    missing = [name for name in (*missing, *_edited_defaults(api)) if re.search(pattern, name)]
    return Finding(Cause.RBAC_DEFAULTS, f"{messages.some(missing, 2)}.") if missing else None


def _is_default(metadata: dict[str, Any]) -> bool:
    """Others use the names of Kubernetes' own objects, too, such as cloud providers."""
    return bool((metadata.get("labels") or {}).get("kubernetes.io/bootstrapping") == "rbac-defaults")


def _edited_defaults(api: Instance) -> Iterator[str]:
    """The objects are read, not the authorizer asked: that of a new API server knows no roles for a moment."""
    for name, rights in RIGHTS.items():
        role, binding = (readiness.read(api, f"{RBAC}/{kind}/{name}") for kind in ("clusterroles", "clusterrolebindings"))
        if binding and _is_reconciled(binding) and name not in [subject["name"] for subject in binding.get("subjects") or []]:
            yield f"the subject of clusterrolebinding/{name}"
        if role and _is_reconciled(role):
            for verb, resource in rights:
                rules = [rule for rule in role.get("rules") or [] if {verb, "*"} & {*rule["verbs"]}]
                if not any({resource, "*"} & {*rule.get("resources", [])} for rule in rules):
                    yield f"`{verb} {resource}` in clusterrole/{name}"


def _is_reconciled(document: dict[str, Any]) -> bool:
    """An object that the operator has taken over is theirs, and a restart would not restore it."""
    return bool(document["metadata"].get("annotations", {}).get(AUTOUPDATE) != "false")


def blocking_webhook(api: Instance, leases_only: bool = False) -> Finding | None:
    """Try some writes as a dry run. A denial counts only for leases: of other objects it is the operator's policy."""
    webhooks = [
        (f"{kind}/{configuration['metadata']['name']}", webhook)
        for kind in ("mutatingwebhookconfiguration", "validatingwebhookconfiguration")
        for configuration in (readiness.read(api, f"{ADMISSION}/{kind}s") or {}).get("items", [])
        for webhook in configuration.get("webhooks", [])
    ]
    error = ""
    for method, path, document, pattern in _writes(api) if webhooks else ():
        if leases_only and method != "PUT":
            break
        response = readiness.api(api, f"{path}?dryRun=All&timeout={WEBHOOK_S}s", method, json.dumps(document))
        message, resource = readiness.error_of(response), "leases" if method == "PUT" else path.rpartition("/")[2]
        if (match := re.search(pattern, message)) and (owner := _owner(webhooks, match[match.lastindex or 0], message)):
            return Finding(Cause.WEBHOOK, f"For {resource}: {message[match.start() :][:200]}", owner)
        if response["status"] >= 500 or response["status"] == 429:
            error = f"a dry run for {resource} got {response['status']}: {message[:200]}"
    return _stalled_webhook(webhooks, error) if error else None


def _owner(webhooks: Webhooks, name: str, error: str) -> str | None:
    """Return the configuration of a webhook. Several can have the same name, and then the URL in the error tells."""

    def is_quoted(client: dict[str, Any]) -> bool:
        service = {"name": "", "namespace": "", "port": 443, "path": "", **client.get("service", {})}
        url = client.get("url") or "https://{name}.{namespace}.svc:{port}{path}".format(**service)
        return bool(re.search(re.escape(url.rstrip("/")) + r"/?\?", error))

    owners = [(is_quoted(webhook["clientConfig"]), owner) for owner, webhook in webhooks if webhook["name"] == name]
    return max(owners, key=lambda entry: entry[0])[1] if owners else None


def _stalled_webhook(webhooks: Webhooks, error: str) -> Finding | None:
    """
    A webhook that hangs makes the dry run time out without its name. The API server logs that.

    One that fails open only delays writes. Raises FormulaError if no webhook explains ``error``.
    """
    lines = processes.journal(schema.API, time.monotonic() - len(WRITES) * WEBHOOK_S, "Failed calling webhook")
    for line in reversed(lines):
        match = re.search(r"Failed calling webhook, failing closed (\S+):", line)
        if match and "deadline exceeded" in line and (owner := _owner(webhooks, match[1], line)):
            return Finding(Cause.WEBHOOK, f'Webhook "{match[1]}" does not respond.', owner)
    is_delayed = any("failing open" in line and "deadline exceeded" in line for line in lines)
    if is_delayed or all(webhook.get("failurePolicy") == "Ignore" for _, webhook in webhooks):
        return None
    raise FormulaError(error)


def _writes(api: Instance) -> Iterator[tuple[str, str, dict[str, Any], str]]:
    for name in schema.API_CLIENTS:
        if lease := readiness.read(api, LEASE + name):
            yield "PUT", LEASE + name, lease, f"{FAILED_CALL}|{DENIAL}"
    for collection, document in WRITES.items():
        yield "POST", f"/api/v1/{collection}", document, FAILED_CALL


def unavailable_apis(api: Instance) -> Iterator[Finding]:
    """Yield a finding for each service that fails to serve its aggregated APIs."""
    services: dict[str, dict[str, str]] = {}
    for item in (readiness.read(api, API_SERVICES) or {}).get("items", []):
        for condition in item.get("status", {}).get("conditions", []):
            if (service := item["spec"].get("service")) and condition["type"] == "Available" and condition["status"] != "True":
                reasons = services.setdefault(f"{service['namespace']}/{service['name']}", {})
                reasons[item["metadata"]["name"]] = condition.get("message") or condition.get("reason", "")
    for name, reasons in services.items():
        first = min(reasons)
        yield Finding(
            Cause.AGGREGATED_API, f"{messages.some(sorted(reasons), 3)} (service {name}): {reasons[first][:200]}", first
        )


def _metadata(api: Instance, path: str, session: https.Session) -> dict[str, dict[str, Any]]:
    """Return the metadata of a collection's objects, by name."""
    if (listing := readiness.read(api, path, session=session, accept=readiness.HEADS)) is None:
        raise FormulaError(f"the API server does not serve {path}")
    return {item["metadata"]["name"]: item["metadata"] for item in listing["items"] or []}

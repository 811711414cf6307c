"""What an attacker may have left in a cluster, for the operator to review."""

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from k8s_core.model.config.types import Instance
from k8s_core.node.cluster import objects

Object = Mapping[str, Any]
RBAC, ADMISSION = "/apis/rbac.authorization.k8s.io/v1", "/apis/admissionregistration.k8s.io/v1"
RULES = "accounts with full access, or that can extend their rights (Secrets, tokens, pods and certificates count)"
# Verbs by which somebody gets more than he was given, and those by which he does with some resources
# (https://kubernetes.io/docs/concepts/security/rbac-good-practices/). Of a subresource only the end counts: "*/exec" is one, too.
ABOVE = {"escalate", "bind", "impersonate"}
WRITE = {"*", "create", "update", "patch"}
USE = {*WRITE, "get", "list", "watch"}
POWERS = {
    **dict.fromkeys(("secrets", "/exec", "/attach", "/proxy"), USE),
    **dict.fromkeys(("*", "/token", "/ephemeralcontainers", "/approval"), WRITE),
    **dict.fromkeys(("pods", "replicationcontrollers", "replicasets", "deployments"), WRITE),
    **dict.fromkeys(("statefulsets", "daemonsets", "jobs", "cronjobs"), WRITE),
    **dict.fromkeys(("roles", "clusterroles", "users", "groups", "serviceaccounts"), {"*"}),  # which has those above
}
PLACES = {
    "webhooks that see and change requests": (
        f"{ADMISSION}/validatingwebhookconfigurations",
        f"{ADMISSION}/mutatingwebhookconfigurations",
    ),
    "API services outside of the API server": ("/apis/apiregistration.k8s.io/v1/apiservices",),
    "approved certificate requests": ("/apis/certificates.k8s.io/v1/certificatesigningrequests",),
    "tokens that never expire": ("/api/v1/secrets?fieldSelector=type%3Dkubernetes.io/service-account-token",),
}


class Finding(NamedTuple):
    """An object to look at."""

    made: str  # or changed: when, in UTC
    name: str  # with its namespace
    message: str


def listed(api: Instance, since: str = "") -> dict[str, list[str]]:
    """
    Return what gives somebody power over the cluster: {what: list of lines, the latest first}.

    since
        Only what was made or changed at this moment (UTC, such as ``2026-12-17`` or ``2026-12-17T20:00:00Z``) or later (default:
        all).

    Raises FormulaError if the API server does not answer.
    """
    roles = [*objects.listed(api, f"{RBAC}/clusterroles"), *objects.listed(api, f"{RBAC}/roles")]
    bindings = [*objects.listed(api, f"{RBAC}/clusterrolebindings"), *objects.listed(api, f"{RBAC}/rolebindings")]
    by_kind = {RULES: powerful(roles, bindings)}
    for what, paths in PLACES.items():
        by_kind[what] = [finding for path in paths for item in objects.listed(api, path) for finding in findings(item)]
    return {
        what: [
            f"{finding.made}  {finding.name}  {finding.message}".rstrip()
            for finding in sorted(all_of_it, reverse=True)
            if finding.made >= since
        ]
        for what, all_of_it in by_kind.items()
    }


def powerful(roles: Iterable[Object], bindings: Iterable[Object]) -> list[Finding]:
    """Return the bindings to roles that may do everything somewhere, or give themselves more."""
    strong = {_name(role): _changed(role) for role in roles if any(map(_counts, role.get("rules") or []))}
    results = []
    for binding in bindings:
        reference, place = binding["roleRef"], binding["metadata"].get("namespace", "")
        name = reference["name"] if reference["kind"] == "ClusterRole" else f"{place}/{reference['name']}"
        subjects = [
            f"{who['kind']} {who.get('namespace', '')}/{who['name']}".replace(" /", " ") for who in binding.get("subjects") or []
        ]
        if name in strong:
            line = _finding(binding, f"{name} for {', '.join(subjects) or 'nobody'}")
            results.append(line._replace(made=max(line.made, strong[name])))
    return results


def findings(item: Object) -> list[Finding]:
    """Return an object as something to look at, or [] for one that needs no look."""
    spec, status = item.get("spec") or {}, item.get("status") or {}
    if "signerName" in spec:
        approved = any(condition["type"] == "Approved" for condition in status.get("conditions") or [])
        signed = "" if status.get("certificate") else ", not signed yet"
        return [_finding(item, f"{spec['signerName']} for {spec.get('username', 'nobody')}{signed}")] if approved else []
    if "groupPriorityMinimum" in spec:
        service = spec.get("service")
        return [_finding(item, f"by {service['namespace']}/{service['name']}")] if service else []
    account = (item["metadata"].get("annotations") or {}).get("kubernetes.io/service-account.name", "")
    return [_finding(item, f"of {account}" if account else "")]


def _counts(rule: Object) -> bool:
    """Tell whether a rule gives power: over all resources, over rights, or over what has the rights of others."""
    names, verbs = set(rule.get("resources") or []), set(rule["verbs"])
    if "*" in names and {"", "*"} & set(rule.get("apiGroups") or ["*"]):
        names.add("secrets")
    kinds = {f"/{name.partition('/')[2]}" if "/" in name else name for name in names}
    return bool(ABOVE & verbs) or any(POWERS.get(kind, set()) & verbs for kind in kinds)


def _changed(item: Object) -> str:
    """Return when somebody made an object, or changed more than its status."""
    data = item["metadata"]
    changes = (entry.get("time", "") for entry in data.get("managedFields") or [] if entry.get("subresource") != "status")
    return str(max([data.get("creationTimestamp") or "", *changes]))


def _finding(item: Object, message: str) -> Finding:
    return Finding(_changed(item), _name(item), message)


def _name(item: Object) -> str:
    place = item["metadata"].get("namespace")
    return f"{place}/{item['metadata']['name']}" if place else item["metadata"]["name"]

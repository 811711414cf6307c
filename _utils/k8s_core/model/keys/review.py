"""This module finds the objects that give somebody power over a cluster, so that the operator can review them."""

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

Object = Mapping[str, Any]
# ABOVE holds the verbs that always allow a privilege escalation, and POWERS those that allow it on certain resources
# (https://kubernetes.io/docs/concepts/security/rbac-good-practices/). A subresource counts on any resource, as in "*/exec".
ABOVE = {"escalate", "bind", "impersonate"}
WRITE = {"*", "create", "update", "patch"}
USE = {*WRITE, "get", "list", "watch"}
POWERS = {
    **dict.fromkeys(("secrets", "/exec", "/attach", "/proxy"), USE),
    **dict.fromkeys(("*", "/token", "/ephemeralcontainers", "/approval"), WRITE),
    **dict.fromkeys(("pods", "replicationcontrollers", "replicasets", "deployments"), WRITE),
    **dict.fromkeys(("statefulsets", "daemonsets", "jobs", "cronjobs"), WRITE),
    **dict.fromkeys(("roles", "clusterroles", "users", "groups", "serviceaccounts"), {"*"}),  # "*" includes the verbs in ABOVE
}


class ReviewedObject(NamedTuple):
    """Describes an object that the operator should review."""

    made: str  # when it was created or last changed, in UTC
    name: str  # with its namespace
    message: str


def powerful(roles: Iterable[Object], bindings: Iterable[Object]) -> list[ReviewedObject]:
    """Return the bindings to roles that allow everything in some scope, or allow a privilege escalation."""
    strong = {name_of(role): _changed(role) for role in roles if any(map(_counts, role.get("rules") or []))}
    results = []
    for binding in bindings:
        reference, place = binding["roleRef"], binding["metadata"].get("namespace", "")
        name = reference["name"] if reference["kind"] == "ClusterRole" else f"{place}/{reference['name']}"
        subjects = [
            f"{subject['kind']} {subject.get('namespace', '')}/{subject['name']}".replace(" /", " ")
            for subject in binding.get("subjects") or []
        ]
        if name in strong:
            line = _entry(binding, f"{name} for {', '.join(subjects) or 'nobody'}")
            results.append(line._replace(made=max(line.made, strong[name])))
    return results


def entries(item: Object) -> list[ReviewedObject]:
    """Return the entry for an object that needs a review; [] for a CSR that is not approved, or a local APIService."""
    spec, status = item.get("spec") or {}, item.get("status") or {}
    if "signerName" in spec:
        approved = any(condition["type"] == "Approved" for condition in status.get("conditions") or [])
        signed = "" if status.get("certificate") else ", not signed yet"
        return [_entry(item, f"{spec['signerName']} for {spec.get('username', 'nobody')}{signed}")] if approved else []
    if "groupPriorityMinimum" in spec:
        service = spec.get("service")
        return [_entry(item, f"by {service['namespace']}/{service['name']}")] if service else []
    account = (item["metadata"].get("annotations") or {}).get("kubernetes.io/service-account.name", "")
    return [_entry(item, f"of {account}" if account else "")]


def _counts(rule: Object) -> bool:
    """Tell whether an RBAC rule gives power over all resources, over permissions, or over objects with the rights of others."""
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


def _entry(item: Object, message: str) -> ReviewedObject:
    return ReviewedObject(_changed(item), name_of(item), message)


def name_of(item: Object) -> str:
    place = item["metadata"].get("namespace")
    return f"{place}/{item['metadata']['name']}" if place else item["metadata"]["name"]

"""List what an attacker may have left in a cluster, for the operator to review."""

from k8s_core.machine.clients import apiserver
from k8s_core.model.config.types import Instance
from k8s_core.model.keys import review

RBAC, ADMISSION = "/apis/rbac.authorization.k8s.io/v1", "/apis/admissionregistration.k8s.io/v1"
RULES = "accounts with full access, or that can extend their rights (Secrets, tokens, pods and certificates count)"
PLACES = {
    "webhooks that see and change requests": (
        f"{ADMISSION}/validatingwebhookconfigurations",
        f"{ADMISSION}/mutatingwebhookconfigurations",
    ),
    "API services outside of the API server": ("/apis/apiregistration.k8s.io/v1/apiservices",),
    "approved certificate requests": ("/apis/certificates.k8s.io/v1/certificatesigningrequests",),
    "tokens that never expire": ("/api/v1/secrets",),
}
SELECTORS = {"/api/v1/secrets": "type=kubernetes.io/service-account-token"}


def listed(api: Instance, since: str = "") -> dict[str, list[str]]:
    """
    Return lines on what gives somebody power over the cluster, by kind, the latest first. Raises FormulaError.

    With ``since`` (UTC: ``2026-12-17`` or ``2026-12-17T20:00:00Z``), only what was created or changed from then on.
    """
    items = apiserver.Client(api, quote=False).items
    roles = [*items(f"{RBAC}/clusterroles"), *items(f"{RBAC}/roles")]
    bindings = [*items(f"{RBAC}/clusterrolebindings"), *items(f"{RBAC}/rolebindings")]
    by_kind = {RULES: review.powerful(roles, bindings)}
    for kind, paths in PLACES.items():
        objects = (item for path in paths for item in items(path, SELECTORS.get(path, "")))
        by_kind[kind] = [entry for item in objects for entry in review.entries(item)]
    return {kind: _lines(entries, since) for kind, entries in by_kind.items()}


def _lines(entries: list[review.ReviewedObject], since: str) -> list[str]:
    recent = sorted((entry for entry in entries if entry.made >= since), reverse=True)
    return [f"{entry.made}  {entry.name}  {entry.message}".rstrip() for entry in recent]

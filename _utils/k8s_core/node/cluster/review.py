"""What an attacker may have left in a cluster, for the operator to review."""

from k8s_core.model import review
from k8s_core.model.config.types import Instance
from k8s_core.node.clients import apiserver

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
    Return what gives somebody power over the cluster: {what: list of lines, the latest first}.

    since
        Only what was made or changed at this moment (UTC, such as ``2026-12-17`` or ``2026-12-17T20:00:00Z``) or later (default:
        all).

    Raises FormulaError if the API server does not answer.
    """
    items = apiserver.Client(api).items
    roles = [*items(f"{RBAC}/clusterroles"), *items(f"{RBAC}/roles")]
    bindings = [*items(f"{RBAC}/clusterrolebindings"), *items(f"{RBAC}/rolebindings")]
    by_kind = {RULES: review.powerful(roles, bindings)}
    for what, paths in PLACES.items():
        by_kind[what] = [
            entry for path in paths for item in items(path, SELECTORS.get(path, "")) for entry in review.entries(item)
        ]
    return {
        what: [
            f"{entry.made}  {entry.name}  {entry.message}".rstrip()
            for entry in sorted(entries, reverse=True)
            if entry.made >= since
        ]
        for what, entries in by_kind.items()
    }

"""A new API server may deny what an admission policy allows, until it has discovered the kind of the policy's parameter."""

from k8s_core.machine.clients import apiserver
from k8s_core.machine.cluster.encrypted import BUILT_IN
from k8s_core.model.config.types import Instance

DISCOVERY_S = 32  # an API server renews the discovery of its admission plugins every 30 s, and retries policies every second
GROUP = "/apis/admissionregistration.k8s.io"


def delay_s(api: Instance) -> int:
    """Return for how long a server that has just become ready may deny writes: 0 unless a bound policy has a custom parameter."""
    for kind in ("validatingadmissionpolicies", "mutatingadmissionpolicies"):
        for version in ("v1", "v1beta1"):
            policies = (apiserver.peek(api, f"{GROUP}/{version}/{kind}") or {}).get("items", [])
            custom = {policy["metadata"]["name"] for policy in policies if _is_custom(policy["spec"].get("paramKind"))}
            bindings = apiserver.peek(api, f"{GROUP}/{version}/{kind.removesuffix('ies')}ybindings") if custom else None
            if any(binding["spec"].get("policyName") in custom for binding in (bindings or {}).get("items", [])):
                return DISCOVERY_S
    return 0


def _is_custom(kind: dict[str, str] | None) -> bool:
    group = (kind or {}).get("apiVersion", "").rpartition("/")[0]
    return "." in group and group not in BUILT_IN

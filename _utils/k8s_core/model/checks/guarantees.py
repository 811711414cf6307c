"""This module guards the settings that clients rely on: issuers and audiences of tokens, and the Service and pod ranges."""

import ipaddress
import re
from collections.abc import Collection

from k8s_core.errors import suppress
from k8s_core.model.config import schema
from k8s_core.model.config.grammar.flags import is_on
from k8s_core.model.config.types import Settings
from k8s_core.model.util import messages

KINDS = ("issuers", "audiences", "service-cidr", "pod-cidr")  # also what rollout:ignore calls them
BY_DOMAIN = re.compile(r"https://kubernetes\.default\.svc\.[^/]+")  # the formula's issuer
SETTINGS = "kubernetes_controller:apiserver:settings"


def held(flags: dict[str, Settings]) -> dict[str, list[str]]:
    """
    Return the values that clients rely on, by ``KINDS``, given the ``flags`` of each component.

    The first issuer signs tokens.
    """
    promises: dict[str, list[str]] = {}
    api, manager = flags.get(schema.API), flags.get(schema.MANAGER)
    if api:
        issuers = schema.listed(api.get("service-account-issuer", []))
        promises |= {
            "issuers": issuers,
            "audiences": split(api.get("api-audiences", [])) or issuers,
            "service-cidr": split(api.get("service-cluster-ip-range", [])),
        }
    if manager and is_on(manager.get("allocate-node-cidrs")):
        promises["pod-cidr"] = split(manager.get("cluster-cidr", []))
    return promises


def refusals(
    old: dict[str, list[str]], new: dict[str, list[str]], ignore: Collection[str] = (), where: str = "is live"
) -> list[str]:
    """
    Return an error for each guarantee in ``old`` that ``new`` breaks. Both arguments are results of ``held``.

    Only kinds that are in both are compared. ``where`` tells the operator where the old values apply.
    """
    kinds = [kind for kind in KINDS if kind in old and kind in new]
    lost = {kind: [value for value in old[kind] if value not in new[kind]] for kind in kinds}
    errors = {}
    if lost.get("issuers"):
        errors["issuers"] = _lost_issuers(lost["issuers"], new["issuers"], where)
    if set(lost.get("audiences", [])) - set(lost.get("issuers", [])):  # a lost issuer is not reported twice
        errors["audiences"] = _lost_audiences(lost["audiences"], new["audiences"], where)
    if "service-cidr" in kinds and not is_extended(old["service-cidr"], new["service-cidr"]):
        errors["service-cidr"] = _moved_services(old["service-cidr"], new["service-cidr"], where)
    if "pod-cidr" in kinds and not _contains(old["pod-cidr"], new["pod-cidr"]):
        errors["pod-cidr"] = _moved_pods(old["pod-cidr"], new["pod-cidr"], where)
    return [f"{error} {messages.override(kind)}" for kind, error in errors.items() if kind not in ignore]


def _lost_issuers(lost: list[str], declared: list[str], where: str) -> str:
    key = f"{SETTINGS}:service-account-issuer"
    if all(map(BY_DOMAIN.fullmatch, [*lost, *declared[:1]])):
        key = f"kubernetes_controller:cluster:domain, by {key}"
    return (
        f"{key}: issuer {', '.join(lost)} {where} and not declared any more (declared: {', '.join(declared) or 'none'}), so all "
        "service account tokens from it would get 401. Keep it after the new one until its tokens are no longer in use (pods "
        f"renew theirs within the hour): declare [{', '.join([*declared, *lost])}] as {SETTINGS}:service-account-issuer, and run "
        "`salt-run k8s_rollout.rotate_issuer`. That lets all API servers accept the new issuer before one of them signs with "
        "it."
    )


def _lost_audiences(lost: list[str], declared: list[str], where: str) -> str:
    return (
        f"{SETTINGS}:api-audiences: {', '.join(lost)} {where} and not declared any more (declared: "
        f"{', '.join(declared) or 'none'}), so tokens for it alone would get 401. List it beside the new one until these tokens "
        "are no longer in use. Without this flag, the issuers are the audiences."
    )


def _moved_services(live: list[str], declared: list[str], where: str) -> str:
    ranges = ", ".join(live) or "none"
    return (
        f"kubernetes_controller:cluster:service_cidr: {', '.join(declared) or 'none'} is declared, {ranges} {where}. Each "
        "Service keeps its address, and Kubernetes keeps the range in its ServiceCIDR `kubernetes`, whatever is declared. "
        f"Declare {ranges}; you may add a range of the other IP family after it. For more addresses, add a ServiceCIDR "
        "(https://kubernetes.io/docs/tasks/network/extend-service-ip-ranges/). To leave the range, begin with `kubectl delete "
        "servicecidr kubernetes --wait=false` (docs/networking.md, Change the range of services)."
    )


def _moved_pods(live: list[str], declared: list[str], where: str) -> str:
    return (
        f"kubernetes_controller:cluster:pod_cidr: {', '.join(declared) or 'none'} is declared, {', '.join(live)} {where}, and "
        "is not within it. Nodes have addresses from the present range for their pods, and the controller manager exits if it "
        "finds a node outside its range. Declare a range that contains the present one; you may add one of the other IP family."
    )


def is_extended(old: list[str], new: list[str]) -> bool:
    """Tell whether ``new`` begins with all the ranges of ``old``, in their order."""
    before, after = _networks(old), _networks(new)
    return before is None or after is None or after[: len(before)] == before


def _contains(old: list[str], new: list[str]) -> bool:
    """Tell whether each range of ``old`` lies within the range at the same position in ``new``. Nodes have a subnet of each."""
    before, after = _networks(old), _networks(new)
    if before is None or after is None:
        return True
    pairs = zip(before, after, strict=False)
    return len(before) <= len(after) and all(network[0] in other and network[-1] in other for network, other in pairs)


def _networks(ranges: list[str]) -> list[ipaddress.IPv4Network | ipaddress.IPv6Network] | None:
    with suppress(ValueError):
        return [ipaddress.ip_network(cidr, strict=False) for cidr in ranges]
    return None  # the component itself reports an invalid range


def canonical(ranges: str) -> str:
    """Return the ranges of a flag without host bits, which Kubernetes ignores."""
    return ",".join(map(str, _networks(split(ranges)) or ())) or ranges


def first_addresses(ranges: list[str]) -> list[str]:
    """Return the first address of each range of services, which the Service `kubernetes` gets."""
    return [str(network[1]) for network in _networks(ranges) or [] if network.num_addresses > 1]


def split(value: str | list[str]) -> list[str]:
    """Return the items of a flag that may be repeated, and whose values are separated by commas."""
    return [part.strip() for entry in schema.listed(value) for part in entry.split(",") if part.strip()]

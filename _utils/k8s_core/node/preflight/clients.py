"""
What clients rely on (promise 14 in tests/README.md): issuer, audiences and key of their tokens, the CAs of their certificates,
the ranges of services and pods, the API server's port, and the names and addresses in its certificate.
"""

import ipaddress
import os
import re
from collections.abc import Collection

from k8s_core.errors import suppress
from k8s_core.model import messages, net
from k8s_core.model.config import schema
from k8s_core.model.config.flags import is_on
from k8s_core.model.config.types import Component, Components, Settings
from k8s_core.model.pki import pem
from k8s_core.node.clients import readiness
from k8s_core.node.generation import adoption, disk
from k8s_core.system import files

KINDS = ("issuers", "audiences", "service-cidr", "pod-cidr")  # also what rollout:ignore calls them
BY_DOMAIN = re.compile(r"https://kubernetes\.default\.svc\.[^/]+")  # the formula's issuer
SETTINGS = "kubernetes_controller:apiserver:settings"
SERVICE = "/api/v1/namespaces/default/services/kubernetes"
RANGES = "/apis/networking.k8s.io/v1/servicecidrs/kubernetes"
NODES = "/api/v1/nodes?limit=500"
PORT = "6443"  # of kube-apiserver, if --secure-port says nothing else
NAMES = "kubernetes_controller:pki:certificates:apiserver:sans (kube-apiserver, tls.crt)"
NAMES_WAY = "Add them to this list, which replaces the formula's, to extra_sans beside it, or to a certificate of your own."
SOME = 4  # of the names that it lacks
# Flags that name CAs, and what fails if one of these CAs is no longer trusted.
TRUSTS = {
    "client-ca-file": "each client with a certificate from it would get 401, kubelets included",
    "kubelet-certificate-authority": "kubectl logs and exec would fail on each kubelet that serves with a certificate from it",
    "requestheader-client-ca-file": "each front proxy with a certificate from it would get 401",
}


def held(flags: dict[str, Settings]) -> dict[str, list[str]]:
    """
    Return what clients rely on if components run with ``flags``: a list of str for each of ``issuers`` (the first one signs),
    ``audiences``, ``service-cidr`` and ``pod-cidr``.

    flags
        {component: flags}. Only kube-apiserver and kube-controller-manager count; one without flags is left out.
    """
    promises: dict[str, list[str]] = {}
    api, manager = flags.get(schema.API), flags.get(schema.MANAGER)
    if api:
        issuers = schema.listed(api.get("service-account-issuer", []))
        promises |= {
            "issuers": issuers,
            "audiences": _split(api.get("api-audiences", [])) or issuers,
            "service-cidr": _split(api.get("service-cluster-ip-range", [])),
        }
    if manager and is_on(manager.get("allocate-node-cidrs")):
        promises["pod-cidr"] = _split(manager.get("cluster-cidr", []))
    return promises


def refusals(
    old: dict[str, list[str]], new: dict[str, list[str]], ignore: Collection[str] = (), where: str = "is live"
) -> list[str]:
    """
    Return a sentence for each thing in ``old`` that clients rely on and ``new`` takes away. It names the way out and the
    override.

    old, new
        What ``held`` returned. Only keys that are in both are compared.
    where
        Where ``old`` applies, in words (default "is live").
    """
    asked = [kind for kind in KINDS if kind in old and kind in new]
    lost = {kind: [value for value in old[kind] if value not in new[kind]] for kind in asked}
    errors = {}
    if lost.get("issuers"):
        errors["issuers"] = _lost_issuers(lost["issuers"], new["issuers"], where)
    if set(lost.get("audiences", [])) - set(lost.get("issuers", [])):  # one that is an issuer, too, is reported as that
        errors["audiences"] = _lost_audiences(lost["audiences"], new["audiences"], where)
    if "service-cidr" in asked and not _is_extended(old["service-cidr"], new["service-cidr"]):
        errors["service-cidr"] = _moved_services(old["service-cidr"], new["service-cidr"], where)
    if "pod-cidr" in asked and not _contains(old["pod-cidr"], new["pod-cidr"]):
        errors["pod-cidr"] = _moved_pods(old["pod-cidr"], new["pod-cidr"], where)
    return [f"{error} {messages.override(kind)}" for kind, error in errors.items() if kind not in ignore]


def cut_off(component: Component, directory: str) -> list[str]:
    """
    Return a sentence for each way in which the declared ``component`` would cut off clients of the good generation on this node.

    directory
        Where its generation is drafted (``build.draft``).

    A process that is to be adopted counts with its flags. Without a good generation there is nothing to protect, but pods have to
    be able to ask the first one.
    """
    known, after = before(component), disk.staged_flags(component, directory)
    if not known:
        return _unknown_to_pods(component, after) if component["name"] == schema.API else []
    old, new = held({component["name"]: known}), held({component["name"]: after})
    if component["name"] != schema.API:
        return refusals(old, new, component["ignore"]) + _taken_pods(component, old, new)
    services = old["service-cidr"]
    if not _is_extended(services, new["service-cidr"]):
        stored = readiness.get_json(component, RANGES) or {}
        if stored.get("metadata", {}).get("deletionTimestamp"):
            del old["service-cidr"]  # the operator has the cluster leave it
        else:
            old["service-cidr"] = stored.get("spec", {}).get("cidrs") or services  # not what a flag made of it
    errors = (
        refusals(old, new, component["ignore"]) + _lost_key(component, known, after) + _lost_authorities(component, known, after)
    )
    return errors + _moved_port(component, known, after) + _lost_names(component, known, after, services)


def bind_address_warnings(component: Component, directory: str) -> list[str]:
    """
    Return a sentence, as a list, if the API server listens at all addresses of the node now, and would only at one. Clients that
    use the others cannot be known, so it is a warning.
    """
    known = before(component) if component["name"] == schema.API else {}
    old, new = (flags.get("bind-address", "") for flags in (known, disk.staged_flags(component, directory)))
    if not known or old not in net.WILDCARDS or new in net.WILDCARDS:
        return []
    return [
        f"{SETTINGS}:bind-address: the API server listens at all addresses of this node now, and then only at {new}. Clients "
        "that use another one, such as 127.0.0.1, a virtual address or that of a second network, would be refused. If there are "
        'any, declare "0.0.0.0", or let the controllers share an address (kubernetes_controller:endpoint:managed).'
    ]


def before(component: Component) -> Settings:
    """
    Return the flags by which clients know a component: those of the good generation, or of the process that is to be adopted; {}
    for none.
    """
    good = disk.flags(component["home"], link="good")
    if good:
        return disk.staged_flags({"home": component["home"], "settings": good}, os.path.join(component["home"], "good"))
    return adoption.adopted(component)


def others(components: Components, drafts: dict[str, str], records: dict[str, dict[str, list[str]]]) -> list[str]:
    """
    Return a sentence for each way in which a controller without a good generation would cut off clients of the others.

    drafts
        {component: directory} where their declared generations are drafted.
    records
        {minion: what ``trust.accepts`` returned there}, of controllers that serve.
    """
    flags = {name: disk.staged_flags(component, drafts[name]) for name, component in components.items()}
    errors: dict[str, str] = {}
    ignore: Collection[str] = next((component["ignore"] for component in components.values()), [])
    for minion, record in records.items():
        anonymous, named = (refusals(record, held(flags), ignore, where) for where in ("", f"is live on {minion}"))
        for refusal, message in zip(anonymous, named, strict=True):
            errors.setdefault(refusal, message)  # one controller with that refusal is enough
    return list(errors.values())


def untrusted_by_pods(components: Components, drafts: dict[str, str]) -> list[str]:
    """
    Return a sentence, as a list, if pods would get a CA that does not vouch for this node's API server. Where it is so already,
    nothing is said.

    drafts
        {component: directory} where the declared generations of those that are to change are drafted.
    """
    selected = [components[name] for name in (schema.API, schema.MANAGER) if name in components]
    if len(selected) < 2 or "client-ca" in selected[1]["ignore"]:
        return []
    present = [before(component) for component in selected]
    declared = [
        disk.staged_flags(component, drafts[component["name"]]) if component["name"] in drafts else flags
        for component, flags in zip(selected, present, strict=True)
    ]
    if _vouches(*declared) or not _vouches(*present):
        return []
    return [
        "kubernetes_controller:controller_manager:settings:root-ca-file: pods get this file as the API server's CA, but no CA "
        "in it signed the API server's certificate, so each pod that starts would refuse its answers. Add that CA "
        "(kubernetes-ca.crt) to the `pki` of this file's component in kubernetes_controller:controller_manager:files. "
        f"{messages.override('client-ca')}"
    ]


def _vouches(api: Settings, manager: Settings) -> bool:
    """Tell whether the CA that pods get signed a certificate of the API server; True if one of the two is not there."""
    authority = files.text(manager.get("root-ca-file", ""))
    return any(pem.vouches(authority, files.text(path)) for path in _certificates(api))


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


def _is_extended(old: list[str], new: list[str]) -> bool:
    """Tell whether ``new`` begins with all the ranges of ``old``, in their order."""
    before, after = _networks(old), _networks(new)
    return before is None or after is None or after[: len(before)] == before


def _contains(old: list[str], new: list[str]) -> bool:
    """Tell whether each range of ``old`` is within the one at the same place of ``new``: nodes have an address from each."""
    before, after = _networks(old), _networks(new)
    if before is None or after is None:
        return True
    pairs = zip(before, after, strict=False)
    return len(before) <= len(after) and all(network[0] in other and network[-1] in other for network, other in pairs)


def _taken_pods(component: Component, old: dict[str, list[str]], new: dict[str, list[str]]) -> list[str]:
    """Return a list with a sentence if nodes get ranges again, and one node has addresses from another range."""
    if "pod-cidr" in old or "pod-cidr" not in new or not component["api"]:
        return []
    for node in (readiness.get_json(component["api"], NODES) or {}).get("items", []):
        ranges = {"pod-cidr": node.get("spec", {}).get("podCIDRs", [])}
        if errors := refusals(ranges, new, component["ignore"], f"is what node {node['metadata']['name']} has"):
            return errors
    return []


def _networks(ranges: list[str]) -> list[ipaddress.IPv4Network | ipaddress.IPv6Network] | None:
    with suppress(ValueError):
        return [ipaddress.ip_network(cidr) for cidr in ranges]
    return None  # the binary reports it


def _lost_key(component: Component, before: Settings, after: Settings) -> list[str]:
    """Return a list with a sentence if the key that signs tokens now would no longer be accepted."""
    public_keys = pem.public_keys
    signs = public_keys(files.text(before.get("service-account-signing-key-file", "")))[:1]
    paths = schema.listed(after.get("service-account-key-file") or after.get("tls-private-key-file", ""))
    accepted = [key for path in paths for key in public_keys(files.text(path))]
    if "service-account-key" in component["ignore"] or not signs or signs[0] in accepted:
        return []
    return [
        f"{SETTINGS}:service-account-key-file: the key that signs service account tokens now is not among the declared ones, so "
        "all tokens in use would get 401. Declare its public key beside the new one until its tokens are no longer in use "
        "(salt-run state.orchestrate kubernetes_controller.orchestrate.rotate_service_account does this with the master's key). "
        f"{messages.override('service-account-key')}"
    ]


def _lost_authorities(component: Component, before: Settings, after: Settings) -> list[str]:
    """Return a list with a sentence if the API server would no longer trust CAs that it trusts now."""
    errors = []
    for flag, harm in TRUSTS.items() if "client-ca" not in component["ignore"] else ():
        present, declared = (schema.listed(flags.get(flag, ""))[-1] for flags in (before, after))
        text = files.text(declared)
        if declared and not text or not declared and flag == "kubelet-certificate-authority":
            continue  # other checks report a file that cannot be read; without this flag every kubelet is believed
        lost = pem.lost_authorities(files.text(present), text)
        errors += [f"{flag} loses {' and '.join(lost)}: {harm}"] if lost else []
    if not errors:
        return []
    return [
        f"kubernetes_controller:pki ({component['name']}): {'; '.join(errors)}. Let both CAs be trusted until nobody has a "
        "certificate from the former one. If the master made the CA, `salt-run k8s_rollout.rotate_ca NAME` does this. If you "
        "bring it, put both into its one file in brought/. If you disable it, put it into brought/ under another name, and add "
        "that name to kubernetes_controller:apiserver:files:client-ca.crt:pki (and kubelet-ca.crt). "
        f"{messages.override('client-ca')}"
    ]


def _moved_port(component: Component, before: Settings, after: Settings) -> list[str]:
    """Return a list with a sentence if clients would no longer find the API server at its port."""
    old, new = (schema.listed(flags.get("secure-port", PORT))[-1] for flags in (before, after))
    if old == new or "api-port" in component["ignore"]:
        return []
    return [
        f"kubernetes_controller:apiserver:port: {new} is declared, {old} is live: nothing would listen there any more, and each "
        "kubelet, kubeconfig and load balancer that uses it would be refused. First let clients use a load balancer "
        "(kubernetes_controller:endpoint) that forwards to both ports of each controller and checks /readyz at each. Clients "
        f"that ask an API server directly must switch to {new} during the rollout. {messages.override('api-port')}"
    ]


def _lost_names(component: Component, before: Settings, after: Settings, services: list[str]) -> list[str]:
    """Return a list with a sentence if the declared certificate lacks names that the node needs, or that the present one has."""
    present, declared = ([files.text(path) for path in _certificates(flags)] for flags in (before, after))
    own = {before.get(flag) for flag in ("advertise-address", "bind-address")}  # of a node that has another one now
    lost, first = [name for name in pem.lost_names(present, declared) if name not in own], _first(services)
    addresses = lost and (readiness.get_json(component, SERVICE) or {}).get("spec", {}).get("clusterIPs") or first
    kept = [name for name in lost if name in addresses]  # pods ask there
    return _unnamed(component, declared[0], kept, [name for name in lost if name not in [*kept, *first]])


def _unknown_to_pods(component: Component, after: Settings) -> list[str]:
    """Return a list with a sentence if the first API server of a node has no certificate for the node, or for pods."""
    text = files.text(after.get("tls-cert-file", ""))
    address = _first(_split(after.get("service-cluster-ip-range", [])))[:1]  # the Service `kubernetes` has no second family
    return _unnamed(component, text, [], pem.lacks(text, address))


def _unnamed(component: Component, text: str, kept: list[str], others: list[str]) -> list[str]:
    """
    Return a list with one sentence on all names that the API server's certificate lacks; it is the same on each node.

    kept, others
        What it lacks beside what the node itself needs; ``others`` may be overridden.
    """
    needed = pem.lacks(text, [san for san in component["pairs"].get("tls.crt", {}).get("sans") or [] if san]) + kept
    lacking = dict.fromkeys([*needed, *(others if "names" not in component["ignore"] else [])])
    if not lacking:
        return []
    own = {component["address"]: "{address}", component["minion"]: "{id}"}  # as the list has them
    names = messages.some([own.get(name, name) for name in lacking], SOME)
    way = NAMES_WAY if needed else f"{NAMES_WAY} {messages.override('names')}"
    return [f"{NAMES}: the declared certificate is not valid for {names}, so clients would refuse it. {way}"]


def _first(ranges: list[str]) -> list[str]:
    """Return the first address of each range of services, which the Service `kubernetes` gets."""
    return [str(network[1]) for network in _networks(ranges) or [] if network.num_addresses > 1]


def _certificates(flags: Settings) -> list[str]:
    """Return the certificate files that an API server with ``flags`` serves, first the one for all names."""
    by_name = [entry.partition(",")[0] for entry in schema.listed(flags.get("tls-sni-cert-key", []))]
    return [flags.get("tls-cert-file", ""), *by_name]


def _split(value: str | list[str]) -> list[str]:
    return [part.strip() for entry in schema.listed(value) for part in entry.split(",") if part.strip()]

"""
What clients rely on (promise 14 in tests/README.md): issuer, audiences and key of their tokens, the CAs of their certificates,
the ranges of services and pods, the API server's port, and the names and addresses in its certificate.
"""

import os
from collections.abc import Collection

from k8s_core.machine.clients import apiserver
from k8s_core.machine.generation import adoption, disk
from k8s_core.model.checks import guarantees
from k8s_core.model.config import schema
from k8s_core.model.config.types import Component, Components, Settings
from k8s_core.model.pki import pem
from k8s_core.model.util import messages, net
from k8s_core.system import files

SERVICE = "/api/v1/namespaces/default/services/kubernetes"
RANGES = "/apis/networking.k8s.io/v1/servicecidrs/kubernetes"
NODES = "/api/v1/nodes?limit=500"
PORT = "6443"  # of kube-apiserver, if --secure-port says nothing else
NAMES = "kubernetes_controller:pki:certificates:apiserver:sans (kube-apiserver, tls.crt)"
NAMES_ADVICE = (
    "Add the names to this list (it replaces the formula's default list), to extra_sans beside it, or to a certificate of your "
    "own."
)
NAMED = 4  # of the names that it lacks
# Flags that name CAs, and what fails if one of these CAs is no longer trusted.
TRUSTS = {
    "client-ca-file": "each client with a certificate from it would get 401, kubelets included",
    "kubelet-certificate-authority": "kubectl logs and exec would fail on each kubelet that serves with a certificate from it",
    "requestheader-client-ca-file": "each front proxy with a certificate from it would get 401",
}


def refusals(component: Component, directory: str) -> list[str]:
    """
    Return how the generation drafted in ``directory`` would lock out clients of the good one on this controller.

    A process that is to be adopted counts with its flags. Without a good generation there is nothing to protect, but pods must be
    able to reach the first one.
    """
    known, after = before(component), disk.staged_flags(component, directory)
    if not known:
        return _unknown_to_pods(component, after) if component["name"] == schema.API else []
    errors = _broken_guarantees(component, known, after)
    if component["name"] != schema.API:
        return errors
    services = guarantees.held({schema.API: known})["service-cidr"]
    errors += _lost_key(component, known, after) + _lost_authorities(component, known, after)
    return errors + _moved_port(component, known, after) + _lost_names(component, known, after, services)


def flag_refusals(component: Component) -> list[str]:
    """Return the part of ``refusals`` that the declared flags alone show."""
    if not (known := before(component)):
        return []
    errors = _broken_guarantees(component, known, component["settings"])
    return errors + _moved_port(component, known, component["settings"]) if component["name"] == schema.API else errors


def _broken_guarantees(component: Component, known: Settings, after: Settings) -> list[str]:
    old, new = guarantees.held({component["name"]: known}), guarantees.held({component["name"]: after})
    if component["name"] != schema.API:
        return guarantees.refusals(old, new, component["ignore"]) + _taken_pods(component, old, new)
    if not guarantees.is_extended(old["service-cidr"], new["service-cidr"]):
        stored = apiserver.peek(component, RANGES) or {}
        if stored.get("metadata", {}).get("deletionTimestamp"):
            del old["service-cidr"]  # the operator has the cluster leave it
        else:
            old["service-cidr"] = stored.get("spec", {}).get("cidrs") or old["service-cidr"]  # not what a flag made of it
    return guarantees.refusals(old, new, component["ignore"])


def bind_address_warnings(component: Component, directory: str) -> list[str]:
    """Warn if the API server would listen at one address instead of all. Clients that use the others cannot be known."""
    known = before(component) if component["name"] == schema.API else {}
    old, new = (flags.get("bind-address", "") for flags in (known, disk.staged_flags(component, directory)))
    if not known or old not in net.WILDCARDS or new in net.WILDCARDS:
        return []
    return [
        f"{guarantees.SETTINGS}:bind-address: the API server listens at all addresses of this controller now, and then only at "
        f"{new}. Clients that use another one, such as 127.0.0.1, a virtual address or that of a second network, would be "
        'refused. If there are any, declare "0.0.0.0", or let the controllers share an address '
        "(kubernetes_controller:endpoint:managed)."
    ]


def before(component: Component) -> Settings:
    """Return the flags that clients rely on: those of the good generation, or of the process to be adopted; {} for none."""
    if good := disk.flags(component["home"], link="good"):
        return disk.staged_flags({"home": component["home"], "settings": good}, os.path.join(component["home"], "good"))
    return adoption.adopted(component)


def others(components: Components, drafts: dict[str, str], records: dict[str, dict[str, list[str]]]) -> list[str]:
    """
    Return how a controller without a good generation would lock out clients of the others.

    ``drafts`` has the directory of each declared generation, and ``records`` the ``trust.accepts`` of each serving controller.
    """
    declared = guarantees.held({name: disk.staged_flags(component, drafts[name]) for name, component in components.items()})
    errors: dict[str, str] = {}
    ignore: Collection[str] = next((component["ignore"] for component in components.values()), [])
    for minion, record in records.items():
        anonymous, named = (guarantees.refusals(record, declared, ignore, where) for where in ("", f"is live on {minion}"))
        for refusal, message in zip(anonymous, named, strict=True):
            errors.setdefault(refusal, message)  # one controller with that refusal is enough
    return list(errors.values())


def untrusted_by_pods(components: Components, drafts: dict[str, str]) -> list[str]:
    """Return an error if pods would get a CA that did not sign this API server's certificate, unless that is so already."""
    pair = [components[name] for name in (schema.API, schema.MANAGER) if name in components]
    if len(pair) < 2 or "client-ca" in pair[1]["ignore"]:
        return []
    present = [before(component) for component in pair]
    declared = [
        disk.staged_flags(component, drafts[component["name"]]) if component["name"] in drafts else flags
        for component, flags in zip(pair, present, strict=True)
    ]
    if _vouches(*declared) or not _vouches(*present):
        return []
    return [
        "kubernetes_controller:controller_manager:settings:root-ca-file: pods get this file as the API server's CA, but no CA "
        "in it signed the API server's certificate, so each pod that starts would refuse to connect. Add that CA "
        "(kubernetes-ca.crt) to the `pki` of this file's component in kubernetes_controller:controller_manager:files. "
        f"{messages.override('client-ca')}"
    ]


def _vouches(api: Settings, manager: Settings) -> bool:
    """Tell whether the CA that pods get signed a certificate of the API server; True if one of the two is not there."""
    authority = files.text(manager.get("root-ca-file", ""))
    return any(pem.vouches(authority, files.text(path)) for path in _certificates(api))


def _taken_pods(component: Component, old: dict[str, list[str]], new: dict[str, list[str]]) -> list[str]:
    """Return an error if ranges are allocated to nodes again, and one node has addresses from another range."""
    if "pod-cidr" in old or "pod-cidr" not in new or not component["api"]:
        return []
    for node in (apiserver.peek(component["api"], NODES) or {}).get("items", []):
        ranges = {"pod-cidr": node.get("spec", {}).get("podCIDRs", [])}
        if errors := guarantees.refusals(ranges, new, component["ignore"], f"is what node {node['metadata']['name']} has"):
            return errors
    return []


def _lost_key(component: Component, before: Settings, after: Settings) -> list[str]:
    """Return an error if the key that signs tokens now would no longer be accepted."""
    signs = pem.public_keys(files.text(before.get("service-account-signing-key-file", "")))[:1]
    paths = schema.listed(after.get("service-account-key-file") or after.get("tls-private-key-file", ""))
    accepted = [key for path in paths for key in pem.public_keys(files.text(path))]
    if "service-account-key" in component["ignore"] or not signs or signs[0] in accepted:
        return []
    return [
        f"{guarantees.SETTINGS}:service-account-key-file: the key that signs service account tokens now is not among the "
        "declared ones, so all tokens in use would get 401. Declare its public key beside the new one until its tokens are no "
        "longer in use (salt-run state.orchestrate kubernetes_controller.orchestrate.rotate_service_account does this with the "
        f"master's key). {messages.override('service-account-key')}"
    ]


def _lost_authorities(component: Component, before: Settings, after: Settings) -> list[str]:
    errors = []
    for flag, harm in TRUSTS.items() if "client-ca" not in component["ignore"] else ():
        present, declared = (schema.listed(flags.get(flag, ""))[-1] for flags in (before, after))
        text = files.text(declared)
        if declared and not text or not declared and flag == "kubelet-certificate-authority":
            continue  # other checks report a file that cannot be read; without this flag every kubelet is trusted
        lost = pem.lost_authorities(files.text(present), text)
        errors += [f"{flag} loses {' and '.join(lost)}: {harm}"] if lost else []
    if not errors:
        return []
    return [
        f"kubernetes_controller:pki ({component['name']}): {'; '.join(errors)}. Let both CAs be trusted until nobody has a "
        "certificate from the old one. If the master made the CA, `salt-run k8s_rollout.rotate_ca NAME` does this. If it is your "
        "own CA, put both certificates into its file in brought/. If you disable the CA, put its certificate into brought/ under "
        "another name, and add that name to kubernetes_controller:apiserver:files:client-ca.crt:pki (and kubelet-ca.crt). "
        f"{messages.override('client-ca')}"
    ]


def _moved_port(component: Component, before: Settings, after: Settings) -> list[str]:
    old, new = (schema.listed(flags.get("secure-port", PORT))[-1] for flags in (before, after))
    if old == new or "api-port" in component["ignore"]:
        return []
    return [
        f"kubernetes_controller:apiserver:port: {new} is declared, {old} is live: nothing would listen there any more, and each "
        "kubelet, kubeconfig and load balancer that uses it would be refused. First let clients use a load balancer "
        "(kubernetes_controller:endpoint) that forwards to both ports of each controller and checks /readyz at each. Clients "
        f"that connect to an API server directly must switch to {new} during the rollout. {messages.override('api-port')}"
    ]


def _lost_names(component: Component, before: Settings, after: Settings, services: list[str]) -> list[str]:
    """Return an error if the declared certificate lacks names that the controller needs, or that the present one has."""
    present, declared = ([files.text(path) for path in _certificates(flags)] for flags in (before, after))
    own = {before.get(flag) for flag in ("advertise-address", "bind-address")}  # of a controller that has another one now
    lost, first = [name for name in pem.lost_names(present, declared) if name not in own], guarantees.first_addresses(services)
    addresses = lost and (apiserver.peek(component, SERVICE) or {}).get("spec", {}).get("clusterIPs") or first
    kept = [name for name in lost if name in addresses]  # pods ask there
    return _missing_names(component, declared[0], kept, [name for name in lost if name not in [*kept, *first]])


def _unknown_to_pods(component: Component, after: Settings) -> list[str]:
    """Return an error if a controller's first serving certificate lacks its names, or the address that pods use."""
    text = files.text(after.get("tls-cert-file", ""))
    ranges = guarantees.split(after.get("service-cluster-ip-range", []))
    address = guarantees.first_addresses(ranges)[:1]  # the Service `kubernetes` has no second family
    return _missing_names(component, text, [], pem.lacks(text, address))


def _missing_names(component: Component, text: str, kept: list[str], others: list[str]) -> list[str]:
    """
    Return one error, the same on each controller, for the controller's own names, ``kept`` and ``others``. Only ``others`` can be
    overridden.
    """
    needed = pem.lacks(text, [san for san in component["pairs"].get("tls.crt", {}).get("sans") or [] if san]) + kept
    lacking = dict.fromkeys([*needed, *(others if "names" not in component["ignore"] else [])])
    if not lacking:
        return []
    own = {component["address"]: "{address}", component["minion"]: "{id}"}  # as the list has them
    names = messages.some([own.get(name, name) for name in lacking], NAMED)
    advice = NAMES_ADVICE if needed else f"{NAMES_ADVICE} {messages.override('names')}"
    return [f"{NAMES}: the declared certificate is not valid for {names}, so clients would refuse it. {advice}"]


def _certificates(flags: Settings) -> list[str]:
    """Return the certificate files that an API server with ``flags`` serves, first the one for all names."""
    by_name = [entry.partition(",")[0] for entry in schema.listed(flags.get("tls-sni-cert-key", []))]
    return [flags.get("tls-cert-file", ""), *by_name]

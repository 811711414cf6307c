"""
What clients rely on (promise 14 in tests/README.md): issuer, audiences and key of their tokens, the CAs of their certificates,
the ranges of services and pods, the API server's port, and the names and addresses in its certificate.
"""

import os
from collections.abc import Collection

from k8s_core.model import guarantees, messages, net
from k8s_core.model.config import schema
from k8s_core.model.config.types import Component, Components, Settings
from k8s_core.model.pki import pem
from k8s_core.node.clients import apiserver
from k8s_core.node.generation import adoption, disk
from k8s_core.system import files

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
    old, new = guarantees.held({component["name"]: known}), guarantees.held({component["name"]: after})
    if component["name"] != schema.API:
        return guarantees.refusals(old, new, component["ignore"]) + _taken_pods(component, old, new)
    services = old["service-cidr"]
    if not guarantees.is_extended(services, new["service-cidr"]):
        stored = apiserver.peek(component, RANGES) or {}
        if stored.get("metadata", {}).get("deletionTimestamp"):
            del old["service-cidr"]  # the operator has the cluster leave it
        else:
            old["service-cidr"] = stored.get("spec", {}).get("cidrs") or services  # not what a flag made of it
    errors = (
        guarantees.refusals(old, new, component["ignore"])
        + _lost_key(component, known, after)
        + _lost_authorities(component, known, after)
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
        f"{guarantees.SETTINGS}:bind-address: the API server listens at all addresses of this node now, and then only at {new}. "
        "Clients that use another one, such as 127.0.0.1, a virtual address or that of a second network, would be refused. If "
        "there are "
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
        anonymous, named = (
            guarantees.refusals(record, guarantees.held(flags), ignore, where) for where in ("", f"is live on {minion}")
        )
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


def _taken_pods(component: Component, old: dict[str, list[str]], new: dict[str, list[str]]) -> list[str]:
    """Return a list with a sentence if nodes get ranges again, and one node has addresses from another range."""
    if "pod-cidr" in old or "pod-cidr" not in new or not component["api"]:
        return []
    for node in (apiserver.peek(component["api"], NODES) or {}).get("items", []):
        ranges = {"pod-cidr": node.get("spec", {}).get("podCIDRs", [])}
        if errors := guarantees.refusals(ranges, new, component["ignore"], f"is what node {node['metadata']['name']} has"):
            return errors
    return []


def _lost_key(component: Component, before: Settings, after: Settings) -> list[str]:
    """Return a list with a sentence if the key that signs tokens now would no longer be accepted."""
    public_keys = pem.public_keys
    signs = public_keys(files.text(before.get("service-account-signing-key-file", "")))[:1]
    paths = schema.listed(after.get("service-account-key-file") or after.get("tls-private-key-file", ""))
    accepted = [key for path in paths for key in public_keys(files.text(path))]
    if "service-account-key" in component["ignore"] or not signs or signs[0] in accepted:
        return []
    return [
        f"{guarantees.SETTINGS}:service-account-key-file: the key that signs service account tokens now is not among the "
        "declared ones, so all tokens in use would get 401. Declare its public key beside the new one until its tokens are no "
        "longer in use (salt-run state.orchestrate kubernetes_controller.orchestrate.rotate_service_account does this with the "
        f"master's key). {messages.override('service-account-key')}"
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
    lost, first = [name for name in pem.lost_names(present, declared) if name not in own], guarantees.first_addresses(services)
    addresses = lost and (apiserver.peek(component, SERVICE) or {}).get("spec", {}).get("clusterIPs") or first
    kept = [name for name in lost if name in addresses]  # pods ask there
    return _unnamed(component, declared[0], kept, [name for name in lost if name not in [*kept, *first]])


def _unknown_to_pods(component: Component, after: Settings) -> list[str]:
    """Return a list with a sentence if the first API server of a node has no certificate for the node, or for pods."""
    text = files.text(after.get("tls-cert-file", ""))
    address = guarantees.first_addresses(guarantees.split(after.get("service-cluster-ip-range", [])))[
        :1
    ]  # the Service `kubernetes` has no second family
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


def _certificates(flags: Settings) -> list[str]:
    """Return the certificate files that an API server with ``flags`` serves, first the one for all names."""
    by_name = [entry.partition(",")[0] for entry in schema.listed(flags.get("tls-sni-cert-key", []))]
    return [flags.get("tls-cert-file", ""), *by_name]

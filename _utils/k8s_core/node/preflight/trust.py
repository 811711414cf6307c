"""
What a generation writes or signs, and what the live ones accept (promise 3 in tests/README.md). As fingerprints, never keys.

A fingerprint is a SHA-256 of key material with a label before it, so it is useless to somebody who knows another hash of the
same key. What clients hold on to (``clients``) is not secret and is compared as it is.
"""

import glob
import os
from typing import Any, NamedTuple

from salt.exceptions import CommandExecutionError

from k8s_core.errors import log_ignored
from k8s_core.model import messages
from k8s_core.model.config import schema
from k8s_core.model.config.types import Component, Components, Settings
from k8s_core.model.encryption import configuration
from k8s_core.model.pki import pem
from k8s_core.model.status import ROTATED_KINDS, TrustReport, trust_fingerprint
from k8s_core.node.cluster import stored
from k8s_core.node.generation import adoption, disk
from k8s_core.node.preflight import clients
from k8s_core.system import files
from k8s_core.system.pki import kubeconfig

PLAIN = "identity"  # what is written without encryption
SIGNS = {"kube-apiserver": "service-account-signing-key-file", "kube-controller-manager": "service-account-private-key-file"}
# Certificates that a generation presents to other controllers, and who accepts them there.
PRESENTS = {
    "kube-apiserver": {"tls-cert-file": "serving-ca", "proxy-client-cert-file": "front-proxy-ca", "etcd-certfile": "etcd-ca"},
    "etcd": {"cert-file": "etcd-ca", "peer-cert-file": "etcd-ca"},
}
TRUSTS_ETCD = {"kube-apiserver": ("etcd-cafile",), "etcd": ("trusted-ca-file", "peer-trusted-ca-file")}
SHARED = ("encryption", "issuers", "service-account")  # what clients meet at each API server, whoever wrote or signed it
WHERE = {"encryption": "encryption", "issuers": "apiserver:settings:service-account-issuer"}
WAYS = {
    "encryption": (
        "Add it behind the present key on all controllers first, apply, then move it to the front "
        "(salt-run state.orchestrate kubernetes_controller.orchestrate.rotate_encryption does that)"
    ),
    "service-account": (
        "Let all API servers verify with the new public key beside the present one first, apply, then sign with it "
        "(salt-run state.orchestrate kubernetes_controller.orchestrate.rotate_service_account does that with the master's key; "
        "one of your own goes into kubernetes_controller:apiserver:files:service-account.pub)"
    ),
    "issuers": (
        "Leave the present one in the list, behind it, and run `salt-run k8s_rollout.rotate_issuer`: all API servers accept the "
        "new one before one of them signs with it (the default has kubernetes_controller:cluster:domain in it)"
    ),
    "ca": (
        "Let all controllers trust the new CA beside the present one first, apply, then use its certificates "
        "(salt-run state.orchestrate kubernetes_controller.orchestrate.rotate_ca does that with the master's CAs; one of your "
        "own goes into the component's files, such as kubernetes_controller:apiserver:files:client-ca.crt)"
    ),
}


class Key(NamedTuple):
    """A key with which stored objects are encrypted."""

    kind: str  # of provider
    name: str
    fingerprint: str


class Thing(NamedTuple):
    """What a generation writes or signs."""

    kind: str  # what has to accept it: encryption, issuers, service-account, or a kind of CA
    fingerprint: str
    message: str  # for the operator
    resource: str = ""  # that is encrypted


def report(components: Components) -> TrustReport:
    accepted = accepts(components)
    signs = {
        thing.fingerprint
        for component in components.values()
        for thing in writes(component).values()
        if thing.kind in ROTATED_KINDS
    }
    return {"accepts": {kind: accepted[kind] for kind in ROTATED_KINDS}, "signs": sorted(signs)}


def writes(component: Component, directory: str | None = None) -> dict[str, Thing]:
    """
    Return what a generation writes or signs that other controllers have to accept.

    directory
        Where the row's declared generation is drafted (``build.draft``); without it the live one counts, or the process that
        is to be adopted.

    The names say what it is, such as ``encryption secrets``.
    """
    flags = _flags(component, directory)
    things = {}
    if component["name"] == "kube-apiserver":
        for resource, keys in encryption(component, directory).items():
            message = f"the first key for {resource} ({f'{keys[0].kind} {keys[0].name}'.strip()})"
            things[f"encryption {resource}"] = Thing("encryption", keys[0].fingerprint, message, resource)
        for issuer in clients.held({component["name"]: flags}).get("issuers", [])[:1]:
            things["issuer"] = Thing("issuers", issuer, f"the issuer of service account tokens ({issuer})")
    key = files.text(flags.get(SIGNS.get(component["name"], ""), ""))
    for fingerprint in pem.public_keys(key)[:1] if key else []:
        message = f"the key with which {component['name']} signs service account tokens"
        things[f"service-account {component['name']}"] = Thing(
            "service-account", trust_fingerprint("service-account", fingerprint), message
        )
    return things | _presented(component, flags, directory or os.path.join(component["home"], "live"))


def accepts(components: Components, drafts: dict[str, str] | None = None) -> dict[str, list[str]]:
    """
    Return what this node accepts: {kind: list of fingerprints}, from its live generations.

    components
        The configuration's ``components``; those of etcd and of the API server count.
    drafts
        {component: directory} of declared generations that count in the place of the live ones.
    """
    drafts = drafts or {}
    flags = {name: _flags(component, drafts.get(name)) for name, component in components.items()}
    api = flags.get("kube-apiserver", {})
    encrypted = encryption(components["kube-apiserver"], drafts.get("kube-apiserver")) if api else {}
    etcd = [
        set(_authorities("etcd-ca", flags[name][flag]))
        for name, names in TRUSTS_ETCD.items()
        for flag in names
        if flags.get(name, {}).get(flag)
    ]
    # With these a node asks whether its neighbours are ready.
    serving = [
        set(_authorities("serving-ca", os.path.join(drafts.get(name) or f"{component['home']}/live", "ca.crt")))
        for name, component in components.items()
        if name != "etcd" and flags[name]
    ]
    return {
        "encryption": [f"{resource} {key.fingerprint}" for resource, keys in encrypted.items() for key in keys],
        **clients.held(flags),
        "service-account": [
            trust_fingerprint("service-account", key)
            for path in schema.listed(api.get("service-account-key-file") or api.get("tls-private-key-file", ""))
            for key in pem.public_keys(files.text(path))
        ],
        "client-ca": _authorities("client-ca", api.get("client-ca-file", "")),
        "front-proxy-ca": _authorities("front-proxy-ca", api.get("requestheader-client-ca-file", "")),
        "etcd-ca": sorted(set.intersection(*etcd)) if etcd else [],
        "serving-ca": sorted(set.intersection(*serving)) if serving else [],
    }


def before_adoption(component: Component) -> dict[str, list[str]]:
    """
    Return of what ``accepts`` returns that which the API server accepts that is to be adopted here. Controllers that were not
    adopted yet are like it. A kind that cannot be told is left out; {} if there is no such process.
    """
    flags = adoption.adopted(component)
    if not flags:
        return {}
    known = accepts({component["name"]: component})
    return {kind: known[kind] for kind in SHARED if known[kind] or kind == "encryption" and stored.FLAG not in flags}


def encryption(component: Component, directory: str | None = None) -> dict[str, list[Key]]:
    """
    Return what a generation of kube-apiserver reads stored objects with: {resource: list of kind, name and fingerprint}.

    The first of a resource is what it writes with. Raises FormulaError if the declared file is not an
    EncryptionConfiguration. If the live one is not, the answer is {}.
    """
    path = _flags(component, directory).get(stored.FLAG, "")
    text, name = files.text(path), os.path.basename(path)
    by_resource: dict[str, list[Key]] = {}
    where = f"kubernetes_controller:{component['key']}:files:{name}" if directory and name in component["files"] else path
    try:
        entries = configuration.parse(text, where) if text else []
    except CommandExecutionError as exc:
        log_ignored(exc)
        if directory:
            raise
        return {}  # what is live may be what is to be repaired
    for entry in entries:
        keys = [
            key for provider in entry["providers"] for kind, options in provider.items() for key in _keys(kind, options or {})
        ]
        for resource in entry["resources"]:
            by_resource.setdefault(resource, keys)
    return {resource: keys for resource, keys in by_resource.items() if keys}


def differing(new: dict[str, Thing], old: dict[str, Thing]) -> dict[str, Thing]:
    """
    Return those of what ``new`` writes that ``old`` does not write already.

    new, old
        What ``writes`` returned, of several components joined.

    What was encrypted and is written plain from now on differs, too.
    """
    changed = {what: thing for what, thing in new.items() if thing.fingerprint != _written(old, what, thing)}
    for what, thing in old.items():
        if thing.kind == "encryption" and what not in new:
            resource = thing.resource
            if _written(new, what, thing) == PLAIN != thing.fingerprint:
                changed[what] = Thing("encryption", PLAIN, f"{resource} without encryption", resource)
    return changed


def refusals(things: dict[str, Thing], records: dict[str, dict[str, list[str]]]) -> list[str]:
    """
    Return a sentence for each of ``things`` that not all accept, naming who does not and the safe way.

    records
        {minion: what ``accepts`` returned there}. A kind that a record lacks is not judged by it.
    """
    grouped: dict[tuple[str, str, tuple[str, ...]], list[str]] = {}
    for thing in things.values():
        known = {minion: record for minion, record in records.items() if thing.kind in record}
        strangers = tuple(minion for minion, record in known.items() if not _accepted(thing, record))
        if strangers:
            grouped.setdefault((thing.kind, thing.fingerprint, strangers), []).append(thing.message)
    errors = []
    for (kind, _, strangers), names in grouped.items():
        where, way = WHERE.get(kind, "pki"), WAYS.get(kind, WAYS["ca"])
        errors.append(
            f"kubernetes_controller:{where}: {' and '.join(names)} is not known to {', '.join(strangers)} yet, which could not "
            f"decrypt or trust what this node writes. {way}. {messages.override('overlap')}"
        )
    return errors


def _flags(component: Component, directory: str | None) -> Settings:
    if directory:
        return disk.staged_flags(component, directory)
    return disk.flags(component["home"]) or adoption.adopted(component)


def _authorities(kind: str, path: str) -> list[str]:
    return [trust_fingerprint(kind, authority) for authority in pem.authorities(files.text(path))]


def _keys(kind: str, options: dict[str, Any]) -> list[Key]:
    """Return what a provider knows: kind, name and fingerprint of each key; a KMS is known by its name and version."""
    if kind == PLAIN:
        return [Key(PLAIN, "", PLAIN)]
    keys = options.get("keys") or [{"name": options.get("name", ""), "secret": options.get("apiVersion", "v1")}]
    return [Key(kind, key["name"], trust_fingerprint("encryption", f"{kind}\0{key['name']}\0{key['secret']}")) for key in keys]


def _presented(component: Component, flags: Settings, directory: str) -> dict[str, Thing]:
    """Return the CAs that signed the certificates which a generation presents to other controllers."""
    known = {path: files.text(path) for path in sorted(glob.glob(os.path.join(glob.escape(directory), "*")))}
    certificates = {
        (flag, kind): files.text(flags[flag])
        for flag, kind in PRESENTS.get(component["name"], {}).items()
        if flags.get(flag) and (component["etcd_managed"] or kind != "etcd-ca")  # an external etcd is asked itself
    }
    for name, file in component["files"].items():
        if "kubeconfig" in file:
            certificates[name, "client-ca"] = kubeconfig.certificate(known.get(os.path.join(directory, name), ""))
    things = {}
    for (name, kind), text in certificates.items():
        signer = pem.signed_by(text, list(known.values())) if text else None
        if signer:
            message = f"the CA that signed the certificate of {component['name']} ({name})"
            things[f"{kind} {component['name']} {name}"] = Thing(kind, trust_fingerprint(kind, signer), message)
    return things


def _written(writes: dict[str, Thing], what: str, thing: Thing) -> str | None:
    """Return the fingerprint that ``writes`` has for a thing; a resource that is not mentioned is written plain."""
    if thing.kind != "encryption":
        return writes[what].fingerprint if what in writes else None
    mentioned = [
        other for other in writes.values() if other.kind == "encryption" and configuration.covers(other.resource, thing.resource)
    ]
    return mentioned[0].fingerprint if mentioned else PLAIN


def _accepted(thing: Thing, record: dict[str, list[str]]) -> bool:
    if thing.kind != "encryption":
        return thing.fingerprint in record.get(thing.kind, [])
    known = [entry.split(" ", 1) for entry in record.get("encryption", [])]
    patterns = [pattern for pattern, _ in known if configuration.covers(pattern, thing.resource)]
    if not patterns:
        return thing.fingerprint == PLAIN
    return thing.fingerprint in [key for pattern, key in known if pattern == patterns[0]]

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
from k8s_core.machine.cluster import encrypted
from k8s_core.machine.generation import adoption, disk
from k8s_core.model.checks import guarantees, overlap
from k8s_core.model.config import schema
from k8s_core.model.config.types import Component, Components, Settings
from k8s_core.model.controllers.status import ROTATED_KINDS, TrustReport, trust_fingerprint
from k8s_core.model.keys import configuration
from k8s_core.model.pki import pem
from k8s_core.system import files
from k8s_core.system.pki import kubeconfig

SIGNS = {"kube-apiserver": "service-account-signing-key-file", "kube-controller-manager": "service-account-private-key-file"}
# Certificates that a generation presents to other controllers, and who accepts them there.
PRESENTS = {
    "kube-apiserver": {"tls-cert-file": "serving-ca", "proxy-client-cert-file": "front-proxy-ca", "etcd-certfile": "etcd-ca"},
    "etcd": {"cert-file": "etcd-ca", "peer-cert-file": "etcd-ca"},
}
TRUSTS_ETCD = {"kube-apiserver": ("etcd-cafile",), "etcd": ("trusted-ca-file", "peer-trusted-ca-file")}
PREDECESSOR = "predecessor"  # in the place of a draft's directory
SHARED = ("encryption", "issuers", "service-account")  # what clients meet at each API server, whoever wrote or signed it


class Key(NamedTuple):
    """A key with which stored objects are encrypted."""

    kind: str  # of provider
    name: str
    fingerprint: str


def report(components: Components) -> TrustReport:
    accepted = accepts(components)
    credentials = [credential for component in components.values() for credential in writes(component).values()]
    signs = {credential.fingerprint for credential in credentials if credential.kind in ROTATED_KINDS}
    return {"accepts": {kind: accepted[kind] for kind in ROTATED_KINDS}, "signs": sorted(signs)}


def writes(component: Component, directory: str | None = None) -> dict[str, overlap.Credential]:
    """
    Return what a generation encrypts or signs with that other controllers must accept, by names such as ``encryption secrets``.

    Without the ``directory`` of a draft, the live generation counts, or the process that is to be adopted.
    """
    flags = _flags(component, directory)
    credentials = {}
    if component["name"] == "kube-apiserver":
        for resource, keys in encryption(component, directory).items():
            message = f"the first key for {resource} ({f'{keys[0].kind} {keys[0].name}'.strip()})"
            credentials[f"encryption {resource}"] = overlap.Credential("encryption", keys[0].fingerprint, message, resource)
        for issuer in guarantees.held({component["name"]: flags}).get("issuers", [])[:1]:
            credentials["issuer"] = overlap.Credential("issuers", issuer, f"the issuer of service account tokens ({issuer})")
    key = files.text(flags.get(SIGNS.get(component["name"], ""), ""))
    for public_key in pem.public_keys(key)[:1] if key else []:
        message = f"the key with which {component['name']} signs service account tokens"
        fingerprint = trust_fingerprint("service-account", public_key)
        credentials[f"service-account {component['name']}"] = overlap.Credential("service-account", fingerprint, message)
    return credentials | _presented(component, flags, directory or os.path.join(component["home"], "live"))


def accepts(components: Components, drafts: dict[str, str] | None = None) -> dict[str, list[str]]:
    """Return the fingerprints that this controller accepts, by kind. Generations in ``drafts`` replace the live ones."""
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
    # With these a controller asks whether its neighbours are ready.
    serving = [
        set(_authorities("serving-ca", os.path.join(drafts.get(name) or f"{component['home']}/live", "ca.crt")))
        for name, component in components.items()
        if name != "etcd" and (drafts.get(name) or disk.flags(component["home"]))  # a predecessor has no ca.crt, and asks nobody
    ]
    return {
        "encryption": [f"{resource} {key.fingerprint}" for resource, keys in encrypted.items() for key in keys],
        **guarantees.held(flags),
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
    Return the part of ``accepts`` that is known of the API server to be adopted here; {} without one.

    Controllers that are not adopted yet are assumed to accept the same.
    """
    return _shared(component, None) if adoption.adopted(component) else {}


def of_predecessor(component: Component) -> dict[str, list[str]]:
    """Return what ``before_adoption`` does, but for the recorded API server, which may have stopped."""
    return _shared(component, PREDECESSOR)


def _shared(component: Component, directory: str | None) -> dict[str, list[str]]:
    known = accepts({component["name"]: component}, {component["name"]: directory} if directory else {})
    flags = _flags(component, directory)
    return {kind: known[kind] for kind in SHARED if known[kind] or kind == "encryption" and encrypted.FLAG not in flags}


def encryption(component: Component, directory: str | None = None) -> dict[str, list[Key]]:
    """
    Return the keys with which a generation of kube-apiserver reads each resource. It writes with the first.

    Raises FormulaError if the declared file is not an EncryptionConfiguration, and returns {} if the live one is not.
    """
    path = _flags(component, directory).get(encrypted.FLAG, "")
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
        providers = [item for provider in entry["providers"] for item in provider.items()]
        keys = [key for kind, options in providers for key in _keys(kind, options or {})]
        for resource in entry["resources"]:
            by_resource.setdefault(resource, keys)
    return {resource: keys for resource, keys in by_resource.items() if keys}


def _flags(component: Component, directory: str | None) -> Settings:
    if directory == PREDECESSOR and (record := adoption.predecessor(component)):
        return record["flags"]
    if directory:
        return disk.staged_flags(component, directory)
    return disk.flags(component["home"]) or adoption.adopted(component)


def _authorities(kind: str, path: str) -> list[str]:
    return [trust_fingerprint(kind, authority) for authority in pem.authorities(files.text(path))]


def _keys(kind: str, options: dict[str, Any]) -> list[Key]:
    """Return what a provider knows: kind, name and fingerprint of each key; a KMS is known by its name and version."""
    if kind == overlap.PLAIN:
        return [Key(overlap.PLAIN, "", overlap.PLAIN)]
    keys = options.get("keys") or [{"name": options.get("name", ""), "secret": options.get("apiVersion", "v1")}]
    return [Key(kind, key["name"], trust_fingerprint("encryption", f"{kind}\0{key['name']}\0{key['secret']}")) for key in keys]


def _presented(component: Component, flags: Settings, directory: str) -> dict[str, overlap.Credential]:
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
    credentials = {}
    for (name, kind), text in certificates.items():
        signer = pem.signed_by(text, list(known.values())) if text else None
        if signer:
            message = f"the CA that signed the certificate of {component['name']} ({name})"
            credentials[f"{kind} {component['name']} {name}"] = overlap.Credential(kind, trust_fingerprint(kind, signer), message)
    return credentials


def lost_keys(component: Component, directory: str) -> list[str]:
    """Return an error for each encryption key in use that the declaration drops or replaces."""
    if component["drop_encryption_keys"]:
        return []
    declared, present = encryption(component, directory), encryption(component)
    lost: dict[tuple[str, str, str], list[str]] = {}
    for resource in dict.fromkeys([*present, *declared]) if present else ():
        kept = _read_with(declared, resource)
        for kind, key, _ in [known for known in _read_with(present, resource) if known not in kept and known[0] != "identity"]:
            is_replaced = (kind, key) in {known[:2] for known in kept}
            change = "replaced by another under the same name" if is_replaced else "not declared any more"
            lost.setdefault((kind, key, change), []).append(resource)
    return [
        f"kubernetes_controller:encryption: {kind} key {key} of the live configuration is {change} for {', '.join(resources)}: "
        "nobody could read what it encrypted. Put it back. To replace it, see docs/encryption.md."
        for (kind, key, change), resources in sorted(lost.items())
    ]


def _read_with(by_resource: dict[str, list[Key]], resource: str) -> list[Key]:
    """Return the keys of the first entry that covers a resource."""
    return next((keys for pattern, keys in by_resource.items() if configuration.covers(pattern, resource)), [])

"""
This module checks that all controllers accept the keys with which a new generation encrypts or signs.

It compares fingerprints, never the keys themselves.
"""

from typing import NamedTuple

from k8s_core.model.keys import configuration
from k8s_core.model.util import messages

PLAIN = "identity"  # stands for the fingerprint of a resource that is written unencrypted
WHERE = {"encryption": "encryption", "issuers": "apiserver:settings:service-account-issuer"}
ADVICE = {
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


class Credential(NamedTuple):
    """Describes a key, issuer or certificate that a generation uses, and that the other controllers have to accept."""

    kind: str  # what has to accept it: encryption, issuers, service-account, or a kind of CA
    fingerprint: str
    message: str  # for the operator
    resource: str = ""  # the resource that an encryption key encrypts


def differing(new: dict[str, Credential], old: dict[str, Credential]) -> dict[str, Credential]:
    """
    Return the credentials (``trust.writes``) of ``new`` that ``old`` lacks. A resource that is no longer encrypted counts, too.
    """
    changed = {name: credential for name, credential in new.items() if credential.fingerprint != _written(old, name, credential)}
    for name, credential in old.items():
        if credential.kind == "encryption" and name not in new:
            resource = credential.resource
            if _written(new, name, credential) == PLAIN and credential.fingerprint != PLAIN:
                changed[name] = Credential("encryption", PLAIN, f"{resource} without encryption", resource)
    return changed


def refusals(credentials: dict[str, Credential], records: dict[str, dict[str, list[str]]]) -> list[str]:
    """
    Return an error for each credential that not all ``records`` ({minion: ``trust.accepts``}) accept.

    A record that lacks a kind does not count for it.
    """
    grouped: dict[tuple[str, str, tuple[str, ...]], list[str]] = {}
    for credential in credentials.values():
        known = {minion: record for minion, record in records.items() if credential.kind in record}
        if minions := tuple(minion for minion, record in known.items() if not _accepted(credential, record)):
            grouped.setdefault((credential.kind, credential.fingerprint, minions), []).append(credential.message)
    errors = []
    for (kind, _, minions), names in grouped.items():
        where, advice = WHERE.get(kind, "pki"), ADVICE.get(kind, ADVICE["ca"])
        errors.append(
            f"kubernetes_controller:{where}: {' and '.join(names)} is not known to {', '.join(minions)} yet, which could not "
            f"decrypt or trust what this controller writes. {advice}. {messages.override('overlap')}"
        )
    return errors


def _written(writes: dict[str, Credential], name: str, credential: Credential) -> str | None:
    """Return the fingerprint that ``writes`` has for a credential; PLAIN for a resource that ``writes`` does not encrypt."""
    if credential.kind != "encryption":
        return writes[name].fingerprint if name in writes else None
    keys = [other for other in writes.values() if other.kind == "encryption"]
    return next((key.fingerprint for key in keys if configuration.covers(key.resource, credential.resource)), PLAIN)


def _accepted(credential: Credential, record: dict[str, list[str]]) -> bool:
    if credential.kind != "encryption":
        return credential.fingerprint in record.get(credential.kind, [])
    known = [entry.split(" ", 1) for entry in record.get("encryption", [])]
    patterns = [pattern for pattern, _ in known if configuration.covers(pattern, credential.resource)]
    if not patterns:
        return credential.fingerprint == PLAIN
    return credential.fingerprint in [key for pattern, key in known if pattern == patterns[0]]

"""Whether all controllers accept what a new generation encrypts or signs with. It compares fingerprints, never keys."""

from typing import NamedTuple

from k8s_core.model import messages
from k8s_core.model.encryption import configuration

PLAIN = "identity"  # what is written without encryption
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


class Credential(NamedTuple):
    """What a generation writes or signs."""

    kind: str  # what has to accept it: encryption, issuers, service-account, or a kind of CA
    fingerprint: str
    message: str  # for the operator
    resource: str = ""  # that is encrypted


def differing(new: dict[str, Credential], old: dict[str, Credential]) -> dict[str, Credential]:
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
                changed[what] = Credential("encryption", PLAIN, f"{resource} without encryption", resource)
    return changed


def refusals(things: dict[str, Credential], records: dict[str, dict[str, list[str]]]) -> list[str]:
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


def _written(writes: dict[str, Credential], what: str, thing: Credential) -> str | None:
    """Return the fingerprint that ``writes`` has for a thing; a resource that is not mentioned is written plain."""
    if thing.kind != "encryption":
        return writes[what].fingerprint if what in writes else None
    mentioned = [
        other for other in writes.values() if other.kind == "encryption" and configuration.covers(other.resource, thing.resource)
    ]
    return mentioned[0].fingerprint if mentioned else PLAIN


def _accepted(thing: Credential, record: dict[str, list[str]]) -> bool:
    if thing.kind != "encryption":
        return thing.fingerprint in record.get(thing.kind, [])
    known = [entry.split(" ", 1) for entry in record.get("encryption", [])]
    patterns = [pattern for pattern, _ in known if configuration.covers(pattern, thing.resource)]
    if not patterns:
        return thing.fingerprint == PLAIN
    return thing.fingerprint in [key for pattern, key in known if pattern == patterns[0]]

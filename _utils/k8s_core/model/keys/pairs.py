"""This module names the key pairs that can be rotated, which are the CAs and the service-account key, and their files."""

from typing import TypedDict

from k8s_core.model.config.types import Pki

SERVICE_ACCOUNT = "service-account"
Paths = dict[str, str]  # {role: path} of the files of a pair and of its rotation


class InUse(TypedDict):
    """Holds the fingerprints of the keys in one controller's live generations."""

    encryption: dict[str, str]  # {name of the key: fingerprint}
    trusted: dict[str, list[str]]  # {a CA's NAME-ca.crt, or service-account.pub: fingerprints of public keys}


def managed(pki: Pki) -> list[str]:
    """Return the names of what can be rotated: the CAs that the master made, and ``service-account`` if it made that key."""
    names = [name for name, authority in pki["authorities"].items() if authority["managed"] and authority.get("enabled", True)]
    return [*names, SERVICE_ACCOUNT] if pki["service_account"]["managed"] else names


def paths_of(directory: str, name: str) -> Paths:
    """Return the paths of a key pair's files, and of the files that its rotation adds, by role."""
    if name == SERVICE_ACCOUNT:
        base, half = f"{directory}/shared/{name}", "pub"
    else:
        base, half = f"{directory}/authorities/{name}-ca", "crt"
    return {
        "key": f"{base}.key",
        "public": f"{base}.{half}",
        "next_key": f"{base}.next.key",
        "next_public": f"{base}.next.{half}",
        "former": f"{base}.former.{half}",
        "cross": f"{base}.cross.{half}",
        "mark": f"{base}.rotation",
    }

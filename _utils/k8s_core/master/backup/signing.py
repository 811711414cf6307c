"""
Signs the master's part of a backup, and verifies such signatures.

Every controller knows the recipients, and age does not reveal who encrypted a file. A compromised controller could therefore
write a backup with its own keys and pillar. It cannot sign them, because only the master has the signing keys. One is derived
from the master's identity, so that any copy of that file vouches for the backups. A cluster with recipients of its own also has a
key in ``pki:directory``, whose fingerprint the operator adds to their identity files.
"""

import hashlib
import json
import os
import re
from collections.abc import Collection, Mapping
from typing import Any

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey

from k8s_core.errors import FormulaError
from k8s_core.master.backup.identity import Encryption
from k8s_core.model.backups import identities
from k8s_core.system import files

KEY = "backup-signing.key"  # in pki:directory, so that a restored master keeps the same key
LABEL = b"kubernetes_controller backup\0"
LINE = "# signer: {}"  # in an identity file, where age ignores it
UNSIGNED = "none"


def own_signer(directory: str) -> str:
    """Return the fingerprint of this master's signing key; "" if it has none yet."""
    has_key = os.path.exists(os.path.join(directory, KEY))
    return _fingerprint(_load(directory).public_key().public_bytes_raw()) if has_key else ""


def ensure_key(directory: str, encryption: Encryption) -> list[str]:
    """Generate the signing key if other recipients need one. Return instructions for the operator if a key was generated."""
    if own_signer(directory) or not encryption.has_other_keys:
        return []
    encoding = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    files.write(os.path.join(directory, KEY), Ed25519PrivateKey.generate().private_bytes(*encoding).decode())
    return [
        "This master now signs the keys in its backups. Append its line to the identity file of each of your recipients, so that "
        "a new master can tell them from forged ones:\n"
        f"    echo '{LINE.format(own_signer(directory))}' >>IDENTITY_FILE"
    ]


def sign(directory: str, encryption: Encryption, data: bytes) -> dict[str, Any]:
    """Return the signatures of ``data`` by each key that the master has. All but the first are in ``also``."""
    keys = [_load(directory)] if own_signer(directory) else []
    keys += [identities.signing_key(encryption.identity.secret)] if encryption.identity else []
    digest = hashlib.sha256(data).digest()
    first, *others = (
        {"public": key.public_key().public_bytes_raw().hex(), "signature": key.sign(LABEL + digest).hex()} for key in keys
    )
    return {"sha256": digest.hex(), **first, "also": others}


def signers(data: bytes, document: bytes, label: str) -> list[str]:
    """Verify the signatures of ``data`` in ``document``, and return the signers' fingerprints. Raises FormulaError."""
    try:
        fields, digest = json.loads(document), hashlib.sha256(data).digest()
        return [_verified(entry, digest) for entry in (fields, *dict(fields).get("also", ()))]
    except (InvalidSignature, KeyError, TypeError, ValueError, RecursionError) as exc:
        raise FormulaError(f"{label}: the signature of its keys is wrong, so they were damaged or replaced.") from exc


def trusted(directory: str, identity: str, named: str) -> Collection[str]:
    """Return the trusted signers: this master, those that the identity file names or derives, and the one that is ``named``."""
    text = files.stored_text(identity) if identity else ""
    derived = [identities.signing_key(secret).public_key().public_bytes_raw() for secret in identities.secrets(text)]
    lines = re.findall(r"^\s*#\s*signer:\s*(\S+)", text, re.M)
    return {*map(_fingerprint, derived), *lines, named, own_signer(directory) if directory else ""} - {""}


def _verified(entry: Mapping[str, str], digest: bytes) -> str:
    public = bytes.fromhex(entry["public"])
    Ed25519PublicKey.from_public_bytes(public).verify(bytes.fromhex(entry["signature"]), LABEL + digest)
    return _fingerprint(public)


def _load(directory: str) -> Ed25519PrivateKey:
    path = os.path.join(directory, KEY)
    error = FormulaError(f"{path} is not the key that signs backups. Restore it from one, or remove it to get a new signer.")
    try:
        key = serialization.load_pem_private_key(files.text(path).encode(), None)
    except (TypeError, ValueError):
        raise error from None
    if not isinstance(key, Ed25519PrivateKey):
        raise error
    return key


def _fingerprint(public: bytes) -> str:
    return f"sha256-{hashlib.sha256(public).hexdigest()[:40]}"

"""
Signs the master's part of a backup, and verifies such signatures.

Every controller knows the recipients, and age does not reveal who encrypted a file. A compromised controller could therefore
write a backup with its own keys and pillar. It cannot sign them, because only the master has the signing key.
"""

import hashlib
import json
import os
import re
from collections.abc import Collection
from typing import Any

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey

from k8s_core.errors import FormulaError
from k8s_core.system import files

KEY = "backup-signing.key"  # in pki:directory, so that a restored master keeps the same key
LABEL = b"kubernetes_controller backup\0"
LINE = "# signer: {}"  # in an identity file, where age ignores it
UNSIGNED = "none"


def own_signer(directory: str) -> str:
    """Return the fingerprint of this master's signing key; "" if it has none yet."""
    has_key = os.path.exists(os.path.join(directory, KEY))
    return _fingerprint(_load(directory).public_key().public_bytes_raw()) if has_key else ""


def ensure_key(directory: str) -> list[str]:
    """Generate the signing key if there is none. Return instructions for the operator if a key was generated."""
    if own_signer(directory):
        return []
    encoding = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    files.write(os.path.join(directory, KEY), Ed25519PrivateKey.generate().private_bytes(*encoding).decode())
    return [
        "This master now signs the keys in its backups. Append its line to your identity file, so that a new master can tell "
        f"them from forged ones:\n    echo '{LINE.format(own_signer(directory))}' >>IDENTITY_FILE"
    ]


def sign(directory: str, data: bytes) -> dict[str, str]:
    key, digest = _load(directory), hashlib.sha256(data).digest()
    public, signature = key.public_key().public_bytes_raw(), key.sign(LABEL + digest)
    return {"sha256": digest.hex(), "public": public.hex(), "signature": signature.hex()}


def signer(data: bytes, document: bytes, label: str) -> str:
    """Verify the signature of ``data`` in ``document``, and return the signer's fingerprint. Raises FormulaError."""
    try:
        fields: dict[str, Any] = json.loads(document)
        public = bytes.fromhex(fields["public"])
        signature = bytes.fromhex(fields["signature"])
        Ed25519PublicKey.from_public_bytes(public).verify(signature, LABEL + hashlib.sha256(data).digest())
    except (InvalidSignature, KeyError, TypeError, ValueError, RecursionError) as exc:
        raise FormulaError(f"{label}: the signature of its keys is wrong, so they were damaged or replaced.") from exc
    return _fingerprint(public)


def trusted(directory: str, identity: str, named: str) -> Collection[str]:
    """Return the trusted signers: this master, those in the identity file, and the one that the operator names."""
    lines = re.findall(r"^\s*#\s*signer:\s*(\S+)", files.text(identity), re.M) if identity else []
    return {*lines, named, own_signer(directory) if directory else ""} - {""}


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

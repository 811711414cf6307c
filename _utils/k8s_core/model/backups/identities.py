"""This module reads the private keys that age-keygen writes, and derives from one its public key and a key that signs."""

import re

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from k8s_core.model.util import bech32

LINE = re.compile(r"^\s*(AGE-SECRET-KEY-1[0-9A-Z]{58})\s*$", re.M)
SIGNING = b"kubernetes_controller backup signer"  # every stored identity vouches for its backups by this value


def secrets(text: str) -> list[bytes]:
    """Return the X25519 keys in the text of an identity file. Keys of SSH and of plugins are left out."""
    return [bech32.decode(line) for line in map(str.lower, LINE.findall(text)) if bech32.is_intact(line)]


def recipient(secret: bytes) -> str:
    """Return the public key, as ``age-keygen -y`` prints it."""
    return bech32.encode("age", X25519PrivateKey.from_private_bytes(secret).public_key().public_bytes_raw())


def signing_key(secret: bytes) -> Ed25519PrivateKey:
    """Return the key that signs for an identity. Nobody can compute it from the public key, which every controller knows."""
    return Ed25519PrivateKey.from_private_bytes(HKDF(hashes.SHA256(), 32, salt=None, info=SIGNING).derive(secret))

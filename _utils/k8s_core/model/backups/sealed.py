"""
This module encrypts a file for its transfer between the master and a controller.

Other minions can read the master's file server and jobs, and other programs listen on the event bus. So the master makes a key
for each window, a part of the file that travels at once, and wraps it with the public key of each controller that takes part. A
window consists of pieces, and each piece is authenticated together with its offset.
"""

import base64
import math
from collections.abc import Iterator
from typing import IO

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

PIECE = 700_000  # bytes; encrypted and in base64, a piece is still below the 1 MiB limit of Salt's event bus
SEALED_PIECE = PIECE + 16
EVENT = "kubernetes_controller/transfer"  # has a piece, or says that a window is uploaded
KEY_BYTES = 32


def new_key() -> bytes:
    """Return a random key, for use as the key of a window or as the private key of a controller."""
    return AESGCM.generate_key(8 * KEY_BYTES)


def public(private: bytes) -> str:
    """Return the X25519 public key of a private key, in hex."""
    return X25519PrivateKey.from_private_bytes(private).public_key().public_bytes_raw().hex()


def wrap(key: bytes, recipient: str) -> str:
    """Encrypt a key for the owner of the public key ``recipient``. Raises ValueError if that is not a public key."""
    ephemeral = new_key()
    return public(ephemeral) + encrypt(_shared(ephemeral, recipient), 0, key).hex()


def unwrap(wrapped: str, private: bytes) -> bytes:
    """Decrypt a result of ``wrap`` with the recipient's private key."""
    return decrypt(_shared(private, wrapped[: 2 * KEY_BYTES]), 0, bytes.fromhex(wrapped[2 * KEY_BYTES :]))


def encrypt(key: bytes, offset: int, piece: bytes) -> bytes:
    return AESGCM(key).encrypt(offset.to_bytes(12, "big"), piece, None)


def decrypt(key: bytes, offset: int, piece: bytes) -> bytes:
    """Decrypt one piece. Raises ValueError if the piece was changed, or belongs to another key or offset."""
    try:
        return AESGCM(key).decrypt(offset.to_bytes(12, "big"), piece, None)
    except InvalidTag:
        raise ValueError(f"the piece at byte {offset} cannot be decrypted") from None


def size(length: int) -> int:
    """Return the size of a window with ``length`` bytes of the file."""
    return length + math.ceil(length / PIECE) * (SEALED_PIECE - PIECE)


def seal(file: IO[bytes], key: bytes, offset: int, end: int) -> Iterator[bytes]:
    """Yield the encrypted pieces of a file from ``offset`` to ``end``."""
    file.seek(offset)
    while offset < end and (piece := file.read(min(PIECE, end - offset))):
        yield encrypt(key, offset, piece)
        offset += len(piece)


def unseal(window: IO[bytes], key: bytes, offset: int) -> Iterator[bytes]:
    """Yield the decrypted pieces of ``window``, which holds the pieces from ``seal`` one after another."""
    while piece := window.read(SEALED_PIECE):
        yield decrypt(key, offset, piece)
        offset += PIECE


def as_text(piece: bytes) -> str:
    """Encode a piece in base64, because Salt's returners and other listeners cannot handle binary data."""
    return base64.b64encode(piece).decode()


def _shared(private: bytes, other: str) -> bytes:
    secret = X25519PrivateKey.from_private_bytes(private).exchange(X25519PublicKey.from_public_bytes(bytes.fromhex(other)))
    return HKDF(hashes.SHA256(), KEY_BYTES, salt=None, info=EVENT.encode()).derive(secret)

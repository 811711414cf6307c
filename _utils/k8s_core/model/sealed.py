"""
Pieces of a file, sealed for those who are to read them.

What the master tells minions, and what they answer, is seen by its job cache, its event bus and other minions, and a snapshot
of etcd has secrets. So the receiver makes a key pair once, and the sender seals each piece for it.
"""

import base64
import zlib

from cryptography.fernet import Fernet, InvalidToken
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding, rsa

BITS = 3072
MOST = 16 << 20  # bytes of a piece; a few of those that are sent could stand for gigabytes
OAEP = padding.OAEP(mgf=padding.MGF1(hashes.SHA256()), algorithm=hashes.SHA256(), label=None)

PIECE = 600_000  # bytes: sealed, and as text, still less than the MiB that Salt's event bus takes
MASTER = "master"  # as the reader of a piece


def pair() -> tuple[str, str]:
    """Return a new private and public key (PEM)."""
    key = rsa.generate_private_key(public_exponent=65537, key_size=BITS)
    plain = serialization.NoEncryption()
    private = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, plain)
    public = key.public_key().public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    return private.decode(), public.decode()


def seal(piece: bytes, readers: dict[str, str]) -> dict[str, str]:
    """
    Return a piece, encrypted for its readers: ``piece``, and the key for each reader.

    piece
        What is sent (bytes).
    readers
        {name: public key (PEM)}; no reader is named "piece".
    """
    key = Fernet.generate_key()
    keys = {}
    for name, public in readers.items():
        reader = serialization.load_pem_public_key(public.encode())
        if not isinstance(reader, rsa.RSAPublicKey):
            raise ValueError(f"the key of {name} is no RSA key")
        keys[name] = base64.b64encode(reader.encrypt(key, OAEP)).decode()
    return {**keys, "piece": Fernet(key).encrypt(zlib.compress(piece, 1)).decode()}


def opened(sent: dict[str, str], name: str, private: str) -> bytes:
    """
    Return a piece (bytes) that was sealed for one of its readers.

    sent
        What ``seal`` returned.
    name, private
        The reader, and its private key (PEM).

    Raises ValueError if it was sealed for another key, or is no such piece: whoever took a node over can send anything.
    """
    reader = serialization.load_pem_private_key(private.encode(), None)
    if not isinstance(reader, rsa.RSAPrivateKey):
        raise ValueError(f"the key of {name} is no RSA key")
    try:
        packed = Fernet(reader.decrypt(base64.b64decode(sent[name]), OAEP)).decrypt(sent["piece"].encode())
        unpacked = zlib.decompressobj()
        piece = unpacked.decompress(packed, MOST)
    except (AttributeError, InvalidToken, KeyError, TypeError, zlib.error) as exc:
        raise ValueError(f"no sealed piece ({type(exc).__name__})") from exc
    if not unpacked.eof:
        raise ValueError("the piece is too large, or not whole")
    return piece

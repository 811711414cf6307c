"""
Open the secrets that the master has sealed for this minion's Salt key (``_pillar/file_tree.py``).

What is opened is never put back into Salt's pillar, which its functions would print. A worker without the formula's modules runs
this file, too (``files/worker/from_pillar.py``), so it imports nothing from the core.
"""

import base64
import functools
import hashlib
import os
import shlex
from collections.abc import Mapping
from typing import Any

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ed25519, padding, rsa, x25519
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

SEALED = "k8s_sealed"  # the only key of a sealed value
IN_THE_CLEAR = "kubernetes_controller_in_the_clear"  # an option with which a command compiles a pillar for its own use
KEY_TYPES = ("rsa", "ed25519")  # the values of Salt's key_type for which the master can seal
KEY_BYTES = 32
OTHER_KEY = (
    "The secrets in its pillar are sealed for another Salt key than {path}. Restart its salt-minion, and see that `salt-key -f "
    "{minion}` on the master shows what `salt-call --local key.finger` shows there. Next: `salt {minion} saltutil.refresh_pillar`"
)


class SealedForAnotherKey(Exception):
    """This minion's key does not open its pillar. The message is for the operator."""


def is_sealed(value: object) -> bool:
    return isinstance(value, Mapping) and SEALED in value


def opened(pillar: Mapping[str, Any], opts: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return a minion's pillar with its files in the clear; the pillar itself if none is sealed. Raises SealedForAnotherKey."""
    shares = [key for key, share in pillar.items() if isinstance(share, Mapping) and any(map(is_sealed, share.values()))]
    if not shares:
        return pillar
    path = os.path.join(opts["pki_dir"], "minion.pem")
    try:
        return {**pillar, **{key: _opened(pillar[key], path) for key in shares}}
    except (InvalidTag, OSError, ValueError):
        raise SealedForAnotherKey(OTHER_KEY.format(path=path, minion=shlex.quote(str(opts["id"])))) from None


def _opened(value: Any, path: str) -> Any:
    if is_sealed(value):
        return _content(value[SEALED], path)
    return {name: _opened(entry, path) for name, entry in value.items()} if isinstance(value, Mapping) else value


@functools.lru_cache(maxsize=256)  # one job reads the same files many times
def _content(sealed: str, path: str) -> "str | bytes":
    """Return a file as Salt delivers it: as text, unless it is no UTF-8."""
    wrapped, nonce, encrypted = map(base64.b64decode, sealed.split("."))
    data = AESGCM(_key(wrapped, path)).decrypt(nonce, encrypted, None)
    text = data.decode(errors="replace")
    return text if text.encode() == data else data


@functools.lru_cache(maxsize=8)  # all files of one pillar have the same key
def _key(wrapped: bytes, path: str) -> bytes:
    with open(path, "rb") as file:
        # The key is this machine's own, and its validation takes much longer than its use.
        private = serialization.load_pem_private_key(file.read(), None, unsafe_skip_rsa_key_validation=True)
    if isinstance(private, rsa.RSAPrivateKey):
        return private.decrypt(wrapped, padding.OAEP(padding.MGF1(hashes.SHA256()), hashes.SHA256(), SEALED.encode()))
    if not isinstance(private, ed25519.Ed25519PrivateKey):
        raise ValueError("this key can only sign")
    scalar = hashlib.sha512(private.private_bytes_raw()).digest()[:KEY_BYTES]  # RFC 8032, section 5.1.5
    secret = x25519.X25519PrivateKey.from_private_bytes(scalar).exchange(x25519.X25519PublicKey.from_public_bytes(wrapped))
    return HKDF(hashes.SHA256(), KEY_BYTES, wrapped, SEALED.encode()).derive(secret)

"""
Salt's own external pillar ``file_tree``, with the formula's secrets sealed for the Salt key of the minion that gets them.

Salt prefers this module to its own of the same name, and loads it for each pillar that it compiles. So the master needs no
setting and no restart, and follows a minion's new key at once. The site's own files pass unchanged.

The master's own processes run this for every minion, so it imports nothing from the core. ``k8s_core/system/sealed_pillar.py``
opens what it seals.
"""

import base64
import json
import os
from collections.abc import Callable, Mapping
from typing import Any

import salt.cache
import salt.loader
import salt.pillar
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ed25519, padding, rsa, x25519
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from salt.loader.dunder import loader_context

# Salt's usual __opts__ would keep IN_THE_CLEAR for later pillars of the same process.
__opts__ = loader_context.named_context("__opts__")
__salt__ = loader_context.named_context("__salt__")

SEALED = "k8s_sealed"  # the only key of a sealed value
IN_THE_CLEAR = "kubernetes_controller_in_the_clear"  # an option with which a command compiles a pillar for its own use
FORMULA, DEPLOYED, WORKER = "kubernetes_controller", "kubernetes_controller_deployed", "kubernetes_worker"
PUBLIC = (".crt", ".pub", "cluster.json")
OF_MANUAL_WORKER = ("bootstrap.kubeconfig", "kubelet.service", "kube-proxy.service")  # worker.sls reads them without any module
KEY_BYTES, NONCE_BYTES, CURVE_PRIME = 32, 12, 2**255 - 19
Seal = Callable[[bytes], dict[str, str]]


def ext_pillar(minion_id: str, pillar: Mapping[str, Any], *args: Any, **kwargs: Any) -> dict[str, Any]:
    """Return what Salt's ``file_tree`` returns for these arguments, with each secret file of the formula sealed."""
    own = salt.loader.LazyLoader(list(salt.pillar.__path__), dict(__opts__), tag="pillar", pack={"__salt__": __salt__.value()})
    tree: dict[str, Any] = own["file_tree.ext_pillar"](minion_id, pillar, *args, **kwargs)
    if __opts__.get("__role") != "master" or __opts__.get(IN_THE_CLEAR):  # a masterless machine has no Salt key
        return tree
    shares = [key for key in _share_names(pillar, tree) if isinstance(tree.get(key), dict)]
    if not shares or not (seal := _sealer(minion_id)):
        return tree
    is_manual = "node.json" not in tree.get(WORKER, ())
    for key in shares:
        tree[key] = _sealed(tree[key], seal, OF_MANUAL_WORKER if key == WORKER and is_manual else ())
    return tree


def _share_names(pillar: Mapping[str, Any], tree: Mapping[str, Any]) -> set[str]:
    """Return the keys of the pillar that have the formula's files. ``pki:pillar`` may be declared, deployed, or both."""
    try:
        deployed = json.loads(tree[DEPLOYED]["pillar.json"])["pillar"]
    except (LookupError, TypeError, ValueError):
        deployed = {}
    names = {f"{FORMULA}_pki", DEPLOYED, WORKER}
    for value in (pillar, deployed):
        for key in (FORMULA, "pki", "pillar"):
            value = value.get(key) if isinstance(value, Mapping) else None  # noqa: PLW2901
        if isinstance(value, str):
            names.add(value.strip())
    return names


def _sealed(files: Mapping[str, Any], seal: Seal, readable: tuple[str, ...]) -> dict[str, Any]:
    """Return a directory's files, each sealed unless it is known to be public. Names stay, so that pillars merge as usual."""
    result = dict(files)
    for name, content in files.items():
        if isinstance(content, Mapping):
            result[name] = _sealed(content, seal, ())
        elif isinstance(content, (bytes, str)):
            data = content if isinstance(content, bytes) else content.encode()
            if b"PRIVATE KEY" in data or not (str(name).endswith(PUBLIC) or name in readable):
                result[name] = seal(data)
    return result


def _sealer(minion_id: str) -> Seal | None:
    """
    Return the function that seals a file for a minion's accepted key; None if that key can only sign, as one of ML-DSA.

    Without an accepted key, the function leaves the content out.
    """
    entry = salt.cache.Cache(dict(__opts__), driver=__opts__["keys.cache_driver"]).fetch("keys", minion_id)
    if not entry or entry.get("state") != "accepted":
        return lambda _: {SEALED: ""}
    public = serialization.load_pem_public_key(entry["pub"].encode())
    if isinstance(public, rsa.RSAPublicKey):
        key = os.urandom(KEY_BYTES)
        wrapped = public.encrypt(key, padding.OAEP(padding.MGF1(hashes.SHA256()), hashes.SHA256(), SEALED.encode()))
    elif isinstance(public, ed25519.Ed25519PublicKey):
        ephemeral = x25519.X25519PrivateKey.generate()
        wrapped = ephemeral.public_key().public_bytes_raw()
        key = HKDF(hashes.SHA256(), KEY_BYTES, wrapped, SEALED.encode()).derive(ephemeral.exchange(_for_exchange(public)))
    else:
        return None

    def seal(data: bytes) -> dict[str, str]:
        nonce = os.urandom(NONCE_BYTES)
        parts = (wrapped, nonce, AESGCM(key).encrypt(nonce, data, None))
        return {SEALED: ".".join(base64.b64encode(part).decode() for part in parts)}

    return seal


def _for_exchange(public: ed25519.Ed25519PublicKey) -> x25519.X25519PublicKey:
    """Return the X25519 key that belongs to an Ed25519 key: u = (1 + y) / (1 - y), as in RFC 7748, section 4.1."""
    y = int.from_bytes(public.public_bytes_raw(), "little") % 2**255
    u = (1 + y) * pow(1 - y, -1, CURVE_PRIME) % CURVE_PRIME
    return x25519.X25519PublicKey.from_public_bytes(u.to_bytes(KEY_BYTES, "little"))

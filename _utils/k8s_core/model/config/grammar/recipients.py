"""This module validates the public keys that backups are encrypted to, so that a damaged key is found before a backup fails."""

import re
from typing import Any

from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey
from cryptography.hazmat.primitives.serialization import load_ssh_public_key

from k8s_core.errors import log_ignored
from k8s_core.model.config import masking
from k8s_core.model.config.grammar.kinds import IS_NOT, Invalid, Json, Many, Scalar, outline
from k8s_core.model.util import bech32

PATTERN = r"age1[0-9a-z]{20,}|ssh-(ed25519|rsa) [A-Za-z0-9+/=]{20,}( .*)?"
BEFORE_KEY = re.compile(r"[,;\s](?=age1[0-9a-z]{20}|ssh-(?:ed25519|rsa) )")  # the comment of an SSH key may have commas
NATIVE, NATIVE_LENGTH = "age", 62
LEAST_RSA_BITS = 2048  # that age takes


class Recipients(Many):
    """Parses a list of public keys. One string may have several, on separate lines as in age's files, or on one line."""

    def _parts(self, entry: Any) -> list[Any]:
        if not isinstance(entry, str) or masking.has_private_key(entry):
            return [entry]
        keys = [key.strip(",; \t") for line in super()._parts(entry) for key in BEFORE_KEY.split(line)]
        return [key for key in keys if key] if len(keys) > 1 else super()._parts(entry)

    def json(self) -> Json:
        return {"anyOf": [*super().json()["anyOf"], {"type": "string", "pattern": BEFORE_KEY.pattern}]}


def plugin(key: str) -> str:
    """Return the name of the plugin that age needs for a key; "" for none."""
    return key.rpartition("1")[0].removeprefix(NATIVE).removeprefix("1") if key.startswith(NATIVE) else ""


def _parse(value: Any) -> str:
    if masking.has_private_key(value):
        raise Invalid("is a private key, which every controller would get. Write its public key: `age-keygen -y FILE` prints it")
    if not isinstance(value, str) or not re.fullmatch(PATTERN, key := value.strip()):
        raise ValueError
    if not (_is_intact_age(key) if key.startswith(NATIVE) else _is_intact_ssh(key)):
        raise Invalid(f"the key that begins with {outline(key[:16])} is cut off or mistyped. Copy it again")
    return key


def _is_intact_age(key: str) -> bool:
    return bech32.is_intact(key) and (bool(plugin(key)) or len(key) == NATIVE_LENGTH)


def _is_intact_ssh(key: str) -> bool:
    try:
        public = load_ssh_public_key(key.encode())
    except ValueError as exc:
        log_ignored(exc)
        return False
    if isinstance(public, RSAPublicKey) and public.key_size < LEAST_RSA_BITS:
        raise Invalid(f"an RSA key has {public.key_size} bits, and age needs {LEAST_RSA_BITS} or more")
    return True


FORMS: Json = {"type": "string", "pattern": f"^({PATTERN})$"}
recipient = Scalar("a public key of age (age1…), ssh-ed25519 or ssh-rsa", _parse, FORMS, IS_NOT)
recipients = Recipients(recipient, separator="\n", optional=True)

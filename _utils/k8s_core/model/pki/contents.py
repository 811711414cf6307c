"""
This module selects the blocks that belong in a PEM file, in a form that Go's ``encoding/pem`` reads completely.

A file that needs no repair is returned byte for byte, because any change would restart the components that use it.
"""

import base64
import functools
import re
from collections.abc import Collection
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes

from k8s_core.errors import FormulaError, suppress
from k8s_core.model.pki import pem
from k8s_core.model.pki.uses import AUTHORITY, CERTIFICATE, PRIVATE_KEY, PUBLIC_KEY, SECRET, SERVER_AUTHORITY
from k8s_core.model.util.encoding import BOM, plain

# A BEGIN marker that follows other text on its line is part of a comment, and does not match.
BEGIN = r"(?:^|(?<=-----))[ \t]*-----BEGIN "
BLOCK = re.compile(BEGIN + r"([A-Z0-9 ]+)-----((?:(?!-----).)*)-----END \1-----", re.M | re.S)
WELL_FORMED = re.compile(r"^-----BEGIN ([A-Z0-9 ]+)-----[ \t]*\r?\n(?:(?!-----).)*\n-----END \1-----[ \t]*\r?$", re.M | re.S)
KEY_MATERIAL = re.compile(r"PRIVATE KEY|Private-Key")  # `openssl pkey -text` prints the second form
HIDDEN = re.compile(rf"(?:{BOM}|^-----END [A-Z0-9 ]+-----)-----BEGIN ", re.M)  # from Go, which skips such a block
SECRET_BYTES = (16, 24, 32)  # the key sizes of AES; secretbox takes only 32


class Block(NamedTuple):
    """Holds one PEM block."""

    label: str
    text: str

    @property
    def is_private(self) -> bool:
        return "PRIVATE KEY" in self.label


def blocks(text: str) -> list[Block]:
    """Return the blocks of a text, whatever its line breaks and byte order marks."""
    result = []
    for label, body in BLOCK.findall(plain(text)):
        name, lines = label.removeprefix("X509 "), "".join(f"{line.strip()}\n" for line in body.strip().splitlines())
        result.append(Block(name, f"-----BEGIN {name}-----\n{lines}-----END {name}-----\n"))
    return result


def has_private_key(text: str) -> bool:
    return bool(KEY_MATERIAL.search(text))


def without_private_keys(text: str) -> str:
    """Return the text of a certificate file or public key file with no private key in it. Validates nothing."""
    parsed = blocks(text)
    if not parsed and not has_private_key(text):
        return text
    return _render(text, parsed, [block for block in parsed if not block.is_private])


def public_part(name: str, text: str) -> str:
    """Return a file without private keys if its name is that of a certificate or public key, and any other file as it is."""
    if not name.endswith((".crt", ".pub")) or not has_private_key(text):
        return text
    return select(text, (PUBLIC_KEY,)) if name.endswith(".pub") else without_private_keys(text)


@functools.lru_cache(maxsize=64)  # each controller gets the same file, and loading an RSA key is slow
def select(text: str, kinds: tuple[str, ...]) -> str:
    """
    Return the blocks that belong in a file used as ``kinds`` (see ``config.certificates.kinds``).

    If ``kinds`` is empty, the text is only ``checked``.

    Raises FormulaError, which never quotes the text, if something is missing or damaged.
    """
    if not kinds or SECRET in kinds:
        return _secret(text) if kinds else checked(text)
    parsed, selected = blocks(text), []
    if re.search(BEGIN + "(CERTIFICATE|PUBLIC KEY)", BLOCK.sub("", plain(text)), re.M):
        raise FormulaError("a PEM block has no matching END line; the file is incomplete")
    if {AUTHORITY, SERVER_AUTHORITY, CERTIFICATE} & {*kinds}:
        selected += _certificates(parsed, kinds)
    if PUBLIC_KEY in kinds:
        selected += [block for block in _public_keys(parsed, derive=PRIVATE_KEY not in kinds) if block not in selected]
    if PRIVATE_KEY in kinds:
        key = _first_key(parsed)
        private_key(key.text)
        selected += [block for block in parsed if block == key or block.label == "EC PARAMETERS"]
    return _render(text, parsed, selected)


def checked(text: str) -> str:
    """Return a file of unknown use unchanged. Raises FormulaError if Go would silently miss a part of it."""
    if "\r" in text.rstrip() and "\n" not in text.rstrip():
        raise FormulaError("its lines end with CR alone, where Kubernetes needs LF or CRLF")
    if HIDDEN.search(text):
        raise FormulaError("a PEM block follows a byte order mark or another block, and must begin a line of its own")
    return text


def private_key(text: str) -> PrivateKeyTypes:
    """Return the first private key of a text. Raises as ``select`` does."""
    try:
        return serialization.load_pem_private_key(_first_key(blocks(text)).text.encode(), password=None)
    except TypeError:
        raise FormulaError("the private key is encrypted (`openssl pkey` removes the passphrase)") from None
    except pem.UNREADABLE as exc:
        raise FormulaError(f"not a usable private key ({type(exc).__name__})") from None


def is_authority(certificate: x509.Certificate) -> bool:
    """Tell whether Go's ``crypto/x509`` accepts a certificate as the issuer of others."""
    constraints, usage = (pem.extension(certificate, kind) for kind in (x509.BasicConstraints, x509.KeyUsage))
    return (constraints.ca if constraints else certificate.version == x509.Version.v1) and (not usage or usage.key_cert_sign)


def _secret(text: str) -> str:
    with suppress(ValueError):
        if len(base64.b64decode(plain(text).strip().replace("\n", ""), validate=True)) in SECRET_BYTES:
            return text
    raise FormulaError("expected an encryption key of 32 bytes in base64 (AES also takes 16 or 24)")


def _certificates(parsed: list[Block], kinds: Collection[str]) -> list[Block]:
    selected = [block for block in parsed if block.label == "CERTIFICATE"]
    if not selected:
        raise _missing("certificate", parsed)
    certificates = [pem.certificates(block.text)[0] for block in selected]
    if AUTHORITY not in kinds and SERVER_AUTHORITY not in kinds:
        # TLS presents the first certificate of a chain as its own.
        leaves = [block for block, certificate in zip(selected, certificates, strict=True) if not is_authority(certificate)]
        return selected if len(leaves) != 1 else [*leaves, *(block for block in selected if block not in leaves)]
    pinned = AUTHORITY not in kinds and any(map(_is_pinned, certificates))
    if not pinned and not any(map(is_authority, certificates)):
        subject = certificates[0].subject.rfc4514_string()
        raise FormulaError(f"{subject} is not a CA (expected basicConstraints CA:TRUE and keyUsage keyCertSign)")
    return selected


def _is_pinned(certificate: x509.Certificate) -> bool:
    """Tell whether this is the self-signed certificate of a server, which clients can trust without a CA."""
    return pem.signed(certificate, certificate) and bool(pem.extension(certificate, x509.SubjectAlternativeName))


def _public_keys(parsed: list[Block], derive: bool) -> list[Block]:
    selected = [block for block in parsed if block.label.endswith(("CERTIFICATE", "PUBLIC KEY"))]
    for block in selected:
        if not pem.public_keys(block.text):
            raise FormulaError(f"a {block.label} block is damaged")
    for block in parsed if derive else ():
        if block.is_private and {*pem.public_keys(block.text)} - {*pem.public_keys("".join(kept.text for kept in selected))}:
            encoding, form = serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo
            selected.append(Block("PUBLIC KEY", private_key(block.text).public_key().public_bytes(encoding, form).decode()))
    if derive and not selected:
        raise _missing("public key", parsed)
    return selected


def _first_key(parsed: list[Block]) -> Block:
    for block in parsed:
        if block.is_private:
            return block
    raise FormulaError(f"not a usable private key: {_missing('private key', parsed)}")


def _missing(what: str, parsed: list[Block]) -> FormulaError:
    labels = ", ".join(dict.fromkeys(block.label for block in parsed))
    return FormulaError(f"expected a PEM {what}, found {labels or 'no PEM block'}")


def _render(text: str, parsed: list[Block], selected: list[Block]) -> str:
    """
    Return the text unchanged if Go reads exactly the selected blocks from it and it hides no key, or else only those blocks.
    """
    readable = [match[1] for match in WELL_FORMED.finditer(text) if BOM not in match[0]] == [block.label for block in parsed]
    stray_key = has_private_key(BLOCK.sub("", plain(text))) and not any(block.is_private for block in selected)
    return text if selected == parsed and readable and not stray_key else "".join(block.text for block in selected)

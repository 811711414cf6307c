"""Make keys and certificates."""

import datetime
import ipaddress
import os
import shlex
from typing import Any, cast

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.asymmetric.types import CertificateIssuerPrivateKeyTypes as Private
from cryptography.x509.oid import NameOID

from k8s_core.errors import FormulaError
from k8s_core.model.config.sections import KeyType, Usage
from k8s_core.model.config.types import Certificate, Pki
from k8s_core.model.pki import contents, pem
from k8s_core.model.util import encoding
from k8s_core.system import files

CURVES: dict[int, ec.EllipticCurve] = {256: ec.SECP256R1(), 384: ec.SECP384R1(), 521: ec.SECP521R1()}
CLOCK_SKEW = datetime.timedelta(hours=1)


def make_key(pki: Pki, path: str) -> None:
    """Create a private key of the kind that ``pki`` declares. Raises FormulaError if ``path`` exists."""
    if os.path.exists(path):
        raise FormulaError(f"{path} exists; the formula never overwrites a key.")
    files.write(path, new_key(pki))


def public_half(pki: Pki, name: str, key: str, present: str | None = None) -> str:
    """
    Return the CA certificate, or for ``service-account`` the public key, that belongs to the private key at the path ``key``.

    ``present`` is the path of the CA certificate that it succeeds. It keeps that subject, by which the preflight recognises the
    same CA with another key. Without it, the pillar's ``common_name`` is used.
    """
    if name == "service-account":
        return public_pem(read_key(key))
    authority = pki["authorities"][name]
    subject = read_certificate(present).subject if present else distinguished_name(authority["common_name"])
    return authority_certificate(subject, authority["days_valid"], read_key(key))


def cross_half(pki: Pki, name: str, present: str, following: str) -> str:
    """
    Return the next CA's certificate, signed by the present CA. Both are paths without the suffixes .crt and .key.

    A server that sends it after its own certificate is trusted by clients of either CA (RFC 4210, 4.4: new with old).
    """
    signer, own = read_certificate(f"{present}.crt"), read_certificate(f"{following}.crt")
    days, key = pki["authorities"][name]["days_valid"], own.public_key()
    builder = _builder(own.subject, signer.subject, key, days, min(signer.not_valid_after_utc, own.not_valid_after_utc))
    builder = _for_authority(builder, key, path_length=0).add_extension(_identifier(signer), critical=False)
    return _sign(builder, read_key(f"{present}.key"))


def has_expired(path: str) -> bool:
    """Tell whether the certificate at ``path`` has expired."""
    return read_certificate(path).not_valid_after_utc <= datetime.datetime.now(datetime.timezone.utc)


def refuse_if_expired(pki: Pki, authority: str) -> None:
    """Raise FormulaError if the CA of this name has expired. One that is yet to be created has not."""
    path = f"{pki['directory']}/authorities/{authority}-ca.crt"
    if os.path.exists(path) and has_expired(path):
        raise FormulaError(
            f"{path}: this CA expired on {read_certificate(path).not_valid_after_utc:%Y-%m-%d}, so nobody would trust its "
            f"certificates. Replace it: `salt-run k8s_rollout.rotate_ca {shlex.quote(authority)} overlap=False`"
        )


def distinguished_name(common_name: str, *organizations: str | None) -> x509.Name:
    parts = [x509.NameAttribute(NameOID.ORGANIZATION_NAME, name) for name in organizations if name]
    return x509.Name([*parts, x509.NameAttribute(NameOID.COMMON_NAME, common_name)])


def authority_certificate(name: x509.Name, days_valid: float, key: Private) -> str:
    # Below it there may be one other CA: the next one, as ``cross_half`` signs it during a rotation.
    builder = _for_authority(_builder(name, name, key.public_key(), days_valid), key.public_key(), path_length=1)
    return _sign(builder, key)


def leaf_certificate(pki: Pki, certificate: Certificate) -> str:
    refuse_if_expired(pki, certificate["authority"])
    subject = distinguished_name(certificate["common_name"], certificate.get("organization"))
    names = x509.SubjectAlternativeName(general_names(certificate)) if certificate["sans"] else None
    public_key = read_key(certificate["key"]).public_key()
    return leaf(pki, certificate["authority"], subject, public_key, certificate["usage"], certificate["days_valid"], names)


def leaf(
    pki: Pki,
    authority: str,
    subject: x509.Name,
    public_key: Any,
    usage: list[Usage],
    days_valid: float,
    names: x509.SubjectAlternativeName | None,
) -> str:
    """Return a leaf certificate (PEM), signed by the master's CA ``authority``. It never outlasts that CA."""
    base = f"{pki['directory']}/authorities/{authority}-ca"
    signer = read_certificate(f"{base}.crt")
    builder = _builder(subject, signer.subject, public_key, days_valid, signer.not_valid_after_utc)
    builder = builder.add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
    builder = builder.add_extension(_key_usage("digital_signature", "key_encipherment"), critical=True)
    builder = builder.add_extension(x509.ExtendedKeyUsage([pem.USAGES[purpose] for purpose in usage]), critical=False)
    builder = builder.add_extension(_identifier(signer), critical=False)
    if names:
        builder = builder.add_extension(names, critical=False)
    return _sign(builder, read_key(f"{base}.key"))


def general_names(certificate: Certificate) -> list[x509.GeneralName]:
    return [
        x509.IPAddress(ipaddress.ip_address(value)) if kind == "IP" else x509.DNSName(value)
        for kind, _, value in (san.partition(":") for san in certificate["sans"])
    ]


def names(certificate: Certificate) -> list[str]:
    """Return the names and addresses that a declared certificate gets, as ``pem.valid_for`` returns them."""
    return [f"{'IP' if isinstance(name, x509.IPAddress) else 'DNS'}:{name.value}" for name in general_names(certificate)]


def new_key(pki: KeyType) -> str:
    key: Private
    if pki["algorithm"] == "ec":
        key = ec.generate_private_key(CURVES[pki["key_size_bits"]])
    else:
        key = rsa.generate_private_key(public_exponent=65537, key_size=pki["key_size_bits"])
    return key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()).decode()


def read_text(path: str, expected: str = "PEM") -> str:
    """Read a text file. ``expected`` says what belongs there if it is no text; "" for any text."""
    with open(path, "rb") as handle:
        data = handle.read()
    try:
        return encoding.decode(encoding.migrated(data))
    except FormulaError as exc:
        hint = f" Expected {expected}{', not DER' if expected == 'PEM' else ''}." if expected else ""
        raise FormulaError(f"{path}: {exc}.{hint}") from None


def read_key(path: str) -> Private:
    text = read_text(path)
    try:
        return cast(Private, contents.private_key(text))
    except FormulaError as exc:
        raise FormulaError(f"{path}: {exc}. Correct the file, or restore it from a backup.") from exc


def read_certificate(path: str) -> x509.Certificate:
    """Return the first certificate of a file."""
    first = next((block.text for block in contents.blocks(read_text(path)) if block.label == "CERTIFICATE"), "")
    try:
        return pem.certificates(first)[0]
    except FormulaError as exc:
        raise FormulaError(f"{path}: {str(exc).removeprefix('it is ')}. Restore it from a backup.") from exc


def is_pair(key: str, certificate: str) -> bool:
    """Tell whether the key at one path belongs to the certificate at another."""
    return pem.public_bytes(read_key(key).public_key()) == pem.public_bytes(read_certificate(certificate).public_key())


def pem_of(certificate: x509.Certificate) -> str:
    return certificate.public_bytes(serialization.Encoding.PEM).decode()


def public_pem(key: Private) -> str:
    return key.public_key().public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo).decode()


def _sign(builder: x509.CertificateBuilder, key: Private) -> str:
    return pem_of(builder.sign(key, None if isinstance(key, ed25519.Ed25519PrivateKey) else hashes.SHA256()))


def _identifier(authority: x509.Certificate) -> x509.AuthorityKeyIdentifier:
    """Return the identifier of a CA's key for what it signs: as its certificate has it, which one that was brought may lack."""
    own = pem.extension(authority, x509.SubjectKeyIdentifier) or x509.SubjectKeyIdentifier.from_public_key(authority.public_key())
    return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(own)


def _builder(
    subject: x509.Name, issuer: x509.Name, public_key: Any, days_valid: float, not_after: datetime.datetime | None = None
) -> x509.CertificateBuilder:
    now = datetime.datetime.now(datetime.timezone.utc)
    until = now + datetime.timedelta(days=days_valid)
    builder = x509.CertificateBuilder().subject_name(subject).issuer_name(issuer).public_key(public_key)
    builder = builder.serial_number(x509.random_serial_number()).not_valid_before(now - CLOCK_SKEW)
    return builder.not_valid_after(min(until, not_after) if not_after else until)


def _for_authority(builder: x509.CertificateBuilder, key: Any, path_length: int) -> x509.CertificateBuilder:
    """Add what makes a certificate that of a CA with this public key, and with so many CAs below it at most."""
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=path_length), critical=True)
    builder = builder.add_extension(_key_usage("digital_signature", "key_cert_sign", "crl_sign"), critical=True)
    return builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)


def _key_usage(*allowed: str) -> x509.KeyUsage:
    fields = (
        *("digital_signature", "content_commitment", "key_encipherment", "data_encipherment", "key_agreement"),
        *("key_cert_sign", "crl_sign", "encipher_only", "decipher_only"),
    )
    return x509.KeyUsage(**{field: field in allowed for field in fields})

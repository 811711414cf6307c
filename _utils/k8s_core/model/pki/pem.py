"""This module reads and checks certificates and keys in PEM, with the ``cryptography`` package that comes with Salt."""

import datetime
import hashlib
import re
from typing import Any

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.types import PublicKeyTypes
from cryptography.x509.oid import ExtendedKeyUsageOID

from k8s_core.errors import FormulaError, log_ignored, suppress
from k8s_core.model.util import net

BLOCK = re.compile(r"-----BEGIN [A-Z ]+-----(?:(?!-----).)*-----END [A-Z ]+-----", re.S)
# Matches only at the beginning of a line. In a YAML or JSON document, a PEM block is quoted or indented.
FIRST = re.compile(r"^-----BEGIN (?:X509 )?CERTIFICATE-----", re.M)
UNREADABLE = (ValueError, TypeError, UnsupportedAlgorithm)  # the last is for a curve that cryptography does not know
# cryptography parses names and extensions only when they are asked for.
MALFORMED = (ValueError, TypeError, KeyError, x509.InvalidVersion, x509.DuplicateExtension, x509.UnsupportedGeneralNameType)
STAND_IN = "# stands for one that is yet to be made; names: "  # begins the first line of a ``stand_in``
USAGES = {"serverAuth": ExtendedKeyUsageOID.SERVER_AUTH, "clientAuth": ExtendedKeyUsageOID.CLIENT_AUTH}


def describe(text: str) -> str:
    """Describe the first certificate in one line. Raises FormulaError if there is none."""
    return _described(certificates(text)[0])


def is_file(text: str) -> bool:
    """
    Tell whether ``text`` is a certificate file, perhaps with a key or comments (RFC 7468), and not YAML or JSON with one in it.
    """
    return bool(FIRST.search(text))


def stand_in(text: str, sans: list[str]) -> str:
    """
    Mark ``text`` as a placeholder for a certificate, key or kubeconfig that a test run cannot create.

    ``sans`` (``DNS:NAME``, ``IP:ADDRESS``) are what the certificate will be valid for; [] for the same as now.
    """
    return f"{STAND_IN}{' '.join(sans)}\n{text}"


def is_stand_in(text: str) -> bool:
    return text.startswith(STAND_IN)


def without_stand_in(text: str) -> str:
    return text.partition("\n")[2] if is_stand_in(text) else text


def valid_for(text: str) -> list[str]:
    """Return what the first certificate of a PEM text is valid for, as ``DNS:NAME`` and ``IP:ADDRESS``; see ``stand_in``."""
    if promised := _promised(text):
        return promised
    leaf = next(iter(_parse_or_empty(text)), None)
    sans = extension(leaf, x509.SubjectAlternativeName) if leaf else None
    if not sans:
        return []
    named, addresses = sans.get_values_for_type(x509.DNSName), sans.get_values_for_type(x509.IPAddress)
    return [*(f"DNS:{name}" for name in named), *(f"IP:{address}" for address in addresses)]


def purpose(text: str) -> str:
    """Return the subject, names and usages of the first certificate, which a renewal keeps; "" for a CA, or no certificate."""
    leaf = next(iter(_parse_or_empty(text)), None)
    if not leaf or getattr(extension(leaf, x509.BasicConstraints), "ca", False):
        return ""
    names = _promised(text) or extension(leaf, x509.SubjectAlternativeName)
    return "\n".join([leaf.subject.rfc4514_string(), *sorted(map(repr, [*names, *extension(leaf, x509.ExtendedKeyUsage)]))])


def is_renewal(old: str, new: str) -> bool:
    """Tell whether the ``new`` certificate has the purpose and the issuer of the ``old`` one, and lasts longer."""
    if not purpose(old) or purpose(old) != purpose(new):
        return False
    before, after = certificates(old)[0], certificates(new)[0]
    return before.issuer == after.issuer and before.not_valid_after_utc < after.not_valid_after_utc


def problems(
    certificate: str,
    key: str | None = None,
    authority: str | None = None,
    usage: str | None = None,
    sans: list[str] | None = None,
    now: datetime.datetime | None = None,
) -> list[str]:
    """
    Return what is wrong with a certificate. Its PEM text may continue with intermediate CAs.

    If they are given, ``key`` must belong to it, a CA in ``authority`` must have signed it, it must allow the extended key
    ``usage`` (RFC 5280, 4.2.1.12), and be valid for all ``sans`` that are not empty.
    """
    try:
        chain, names = certificates(certificate), valid_for(certificate)
    except FormulaError as exc:
        return [str(exc)]
    leaf, errors = chain[0], []
    now = now or datetime.datetime.now(datetime.timezone.utc)
    if now > leaf.not_valid_after_utc:
        errors.append(f"it expired on {leaf.not_valid_after_utc:%Y-%m-%d %H:%M} UTC")
    if now < leaf.not_valid_before_utc:
        errors.append(f"it is not valid before {leaf.not_valid_before_utc:%Y-%m-%d %H:%M} UTC (is the clock right?)")
    if key is not None:
        errors += _key_problems(certificate, key)
    if authority is not None:
        errors += _authority_problems(chain, authority, now)
    if usage:
        errors += _usage_problems(leaf, usage)
    listed = ", ".join(name.partition(":")[2] for name in names) or "no names"
    return errors + [f"it is not valid for {san} (it has {listed})" for san in sans or [] if san and not _covers(names, san)]


def lost_names(old: list[str], new: list[str]) -> list[str]:
    """
    Return the names and addresses that the ``old`` certificates are valid for, and the ``new`` ones are not.

    The first of each list is served to all clients, the others by SNI. A text that is not a certificate is valid for nothing. If
    ``new`` has no certificate, nothing is compared.
    """
    before, after = ([valid_for(text) if _parse_or_empty(text) else None for text in texts] for texts in (old, new))
    if all(names is None for names in after):
        return []
    lost = []
    for position, names in enumerate(before):
        for kind, _, name in (san.partition(":") for san in names or []):
            others = after if kind == "DNS" else after[:1]
            if (kind == "DNS" or position == 0) and not any(_covers(other or [], name) for other in others):
                lost.append(name)
    return list(dict.fromkeys(lost))


def lacks(certificate: str, names: list[str]) -> list[str]:
    """Return the names and addresses that the first certificate is not valid for; [] without a certificate."""
    held = valid_for(certificate)
    return [name for name in names if not _covers(held, name)] if _parse_or_empty(certificate) else []


def vouches(authority: str, certificate: str) -> bool:
    """
    Tell whether a CA in ``authority`` has signed a certificate or one of its intermediates, whatever their dates.

    The result is also True if either PEM text has no certificate.
    """
    trusted, chain = _parse_or_empty(authority), _parse_or_empty(certificate)
    return not trusted or not chain or any(signed(link, issuer) for link in chain for issuer in trusted)


def lost_authorities(old: str, new: str) -> list[str]:
    """
    Describe the CAs that ``old`` trusts and ``new`` does not. Return [] if a text is neither empty nor certificates.

    Three kinds of CA do not count as lost: an expired CA, a CA that was renewed with the same key, and the CA that a rotation
    drops at its end. The last is recognized by another CA with the same subject that is in both texts.
    """
    now = datetime.datetime.now(datetime.timezone.utc)
    try:
        texts = [certificates(text) if text else [] for text in (old, new)]
    except FormulaError as exc:
        log_ignored(exc)
        return []
    before, after = ({_authority(ca): ca for ca in bundle if ca.not_valid_after_utc >= now} for bundle in texts)
    stays = {ca.subject for known, ca in after.items() if known in before}
    return [_described(ca) for known, ca in before.items() if known not in after and ca.subject not in stays]


def unrooted(text: str) -> list[str]:
    """Return the subjects of the CAs in a bundle whose issuer is not in that bundle."""
    known = _parse_or_empty(text)
    return [ca.subject.rfc4514_string() for ca in known if not any(signed(ca, other) for other in known)]


def key_problem(text: str) -> str | None:
    """Return why ``text`` is not an unencrypted PEM private key, without quoting it."""
    try:
        serialization.load_pem_private_key(text.encode(), password=None)
    except UNREADABLE as exc:
        return f"not a usable private key ({type(exc).__name__})"
    return None


def is_pair(certificate: str, key: str) -> bool:
    """Tell whether ``key`` is the private key of the first certificate. Both PEM texts may be forged."""
    with suppress(FormulaError, *UNREADABLE):
        private = serialization.load_pem_private_key(key.encode(), password=None)
        if isinstance(private, ec.EllipticCurvePrivateKey):  # cryptography 42 believes the public key that the file claims
            private = ec.derive_private_key(private.private_numbers().private_value, private.curve)
        return public_bytes(private.public_key()) == public_bytes(certificates(certificate)[0].public_key())
    return False


def public_keys(text: str) -> list[str]:
    """Return the SHA-256 (hex) of each public key in ``text`` (PEM): of public keys, private keys and certificates, in order."""
    fingerprints = []
    for block in BLOCK.findall(text):
        key: PublicKeyTypes
        try:
            if "CERTIFICATE" in block:
                key = x509.load_pem_x509_certificate(block.encode()).public_key()
            elif "PRIVATE KEY" in block:
                key = serialization.load_pem_private_key(block.encode(), password=None).public_key()
            else:
                key = serialization.load_pem_public_key(block.encode())
        except (*UNREADABLE, *MALFORMED) as exc:
            log_ignored(exc)
            continue
        fingerprints.append(hashlib.sha256(public_bytes(key)).hexdigest())
    return fingerprints


def fingerprint(text: str) -> str:
    """Return the SHA-256 of the first certificate, as ``openssl x509 -fingerprint`` prints it."""
    return certificates(text)[0].fingerprint(hashes.SHA256()).hex(":").upper()


def authorities(text: str) -> list[str]:
    """Return a SHA-256 (hex) of subject and public key of each certificate, so a CA renewed with its key stays the same."""
    return [_authority(certificate) for certificate in _parse_or_empty(text)]


def fitting(text: str, key: str) -> str:
    """Return the certificate in ``text`` that belongs to ``key``, or the whole text if no certificate does."""
    known, wanted = BLOCK.findall(text), public_keys(key)[:1]
    return next((f"{block}\n" for block in known if wanted and public_keys(block) == wanted), text)


def signed_by(certificate: str, texts: list[str]) -> str | None:
    """
    Return the fingerprint (see ``authorities``) of the CA in ``texts`` that signed a certificate or its intermediates.

    Texts without certificates are skipped.
    """
    known, chain = [ca for text in texts for ca in _parse_or_empty(text)], _parse_or_empty(certificate)
    for link in chain:
        if signer := next((ca for ca in known if ca not in chain and signed(link, ca)), None):
            return _authority(signer)
    return None


def has_ended(certificate: bytes | None) -> bool:
    """Tell whether a certificate (DER) has expired; False without one."""
    now = datetime.datetime.now(datetime.timezone.utc)
    return certificate is not None and x509.load_der_x509_certificate(certificate).not_valid_after_utc < now


def certificates(text: str) -> list[x509.Certificate]:
    """Parse all certificates in a PEM text. Raises FormulaError if there is none, or one cannot be read."""
    try:
        chain = x509.load_pem_x509_certificates(text.encode())
        for certificate in chain:
            _ = certificate.public_key(), certificate.subject, certificate.issuer
            _ = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    except UnsupportedAlgorithm as exc:
        raise FormulaError(f"its key is of a kind that nothing here can read ({exc}); expected RSA, or EC P-256") from exc
    except MALFORMED as exc:
        raise FormulaError("it is not a PEM certificate") from exc
    return chain


def extension(certificate: x509.Certificate | x509.CertificateSigningRequest, kind: type[Any]) -> Any:
    """Return the value of an extension by its class, such as ``x509.ExtendedKeyUsage``; [] without one."""
    try:
        return next((entry.value for entry in certificate.extensions if isinstance(entry.value, kind)), [])
    except MALFORMED as exc:
        raise FormulaError(f"{certificate.subject.rfc4514_string()} has a malformed extension") from exc


def _described(certificate: x509.Certificate) -> str:
    until = certificate.not_valid_after_utc.strftime("%Y-%m-%d")
    return f"{certificate.subject.rfc4514_string()}, serial {certificate.serial_number:x}, until {until}"


def _authority(certificate: x509.Certificate) -> str:
    return hashlib.sha256(certificate.subject.public_bytes() + public_bytes(certificate.public_key())).hexdigest()


def _parse_or_empty(text: str) -> list[x509.Certificate]:
    with suppress(FormulaError):
        return certificates(text)
    return []


def public_bytes(key: PublicKeyTypes) -> bytes:
    return key.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)


def _key_problems(certificate: str, key: str) -> list[str]:
    if problem := key_problem(key):
        return [f"its key is {problem}"]
    return [] if is_pair(certificate, key) else ["the key belongs to another certificate"]


def _authority_problems(chain: list[x509.Certificate], authority: str, now: datetime.datetime) -> list[str]:
    if not (trusted := _parse_or_empty(authority)):
        return ["its CA file is not a PEM certificate"]
    current, others = chain[0], chain[1:]
    for _ in range(len(chain)):
        signers = [candidate for candidate in trusted if signed(current, candidate)]
        signer = max(signers, key=lambda ca: ca.not_valid_after_utc, default=None)  # a renewed CA may be there twice
        if signer and now > signer.not_valid_after_utc:
            return [f"the CA that signed it expired on {signer.not_valid_after_utc:%Y-%m-%d}"]
        if signer:
            return []
        following = next((candidate for candidate in others if signed(current, candidate)), None)
        if following is None:
            break
        current = following
    issuer = chain[0].issuer.rfc4514_string()
    return [f"no CA that it is used with has signed it (issuer {issuer}; CA {trusted[0].subject.rfc4514_string()})"]


def signed(certificate: x509.Certificate, issuer: x509.Certificate) -> bool:
    """Tell whether ``issuer`` has directly issued a certificate."""
    with suppress(InvalidSignature, *UNREADABLE):
        certificate.verify_directly_issued_by(issuer)
        return True
    return False


def _usage_problems(leaf: x509.Certificate, usage: str) -> list[str]:
    allowed = extension(leaf, x509.ExtendedKeyUsage)
    if not allowed or USAGES[usage] in allowed or ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE in allowed:
        return []
    return [f"its extended key usage does not include {usage}"]


def _promised(text: str) -> list[str]:
    """Return the names that ``stand_in`` gave a text; [] for none."""
    return text.partition("\n")[0].removeprefix(STAND_IN).split() if is_stand_in(text) else []


def _covers(names: list[str], san: str) -> bool:
    """Tell whether ``names``, a result of ``valid_for``, cover a DNS name or an IP address."""
    if address := net.parse_ip(san):
        return f"IP:{address}" in names
    wildcard = "*." + san.partition(".")[2]
    return any(name.lower() in (f"dns:{san}".lower(), f"dns:{wildcard}".lower()) for name in names)

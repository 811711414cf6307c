"""Makes real CAs and certificates."""

import datetime
import ipaddress
from types import SimpleNamespace

NOW = datetime.datetime.now(datetime.timezone.utc).replace(microsecond=0)


def _pem(thing):
    from cryptography.hazmat.primitives import serialization as s

    if hasattr(thing, "public_bytes") and not hasattr(thing, "private_bytes"):
        return thing.public_bytes(s.Encoding.PEM).decode()
    return thing.private_bytes(s.Encoding.PEM, s.PrivateFormat.PKCS8, s.NoEncryption()).decode()


class Authority:
    """
    A CA with a key of its own, self-signed or below another one.

    Like many CAs that operators bring, it leaves out extensions that RFC 5280 requires, unless it is ``strict``.
    """

    def __init__(self, name, parent=None, days=(-1, 3650), strict=False):
        self.strict = strict
        self.private, self.x509 = _certificate(name, parent, days=days, authority=True, strict=strict)
        self.crt, self.key = _pem(self.x509), _pem(self.private)

    def issue(self, name, usage=("clientAuth",), sans=(), days=(-1, 365)):
        """Return a certificate (``crt``) and its ``key``, valid from and until so many days from now."""
        private, certificate = _certificate(name, self, usage, sans, days, strict=self.strict)
        return SimpleNamespace(crt=_pem(certificate), key=_pem(private))


def _certificate(name, parent, usage=(), sans=(), days=(-1, 365), authority=False, strict=False):
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes
    from cryptography.hazmat.primitives.asymmetric import ec

    oids = {"serverAuth": x509.ExtendedKeyUsageOID.SERVER_AUTH, "clientAuth": x509.ExtendedKeyUsageOID.CLIENT_AUTH}
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
    since, until = (NOW + datetime.timedelta(days=day) for day in days)
    builder = x509.CertificateBuilder().subject_name(subject).public_key(key.public_key())
    builder = builder.issuer_name(parent.x509.subject if parent else subject).serial_number(x509.random_serial_number())
    builder = builder.not_valid_before(since).not_valid_after(until)
    builder = builder.add_extension(x509.BasicConstraints(ca=authority, path_length=None), critical=True)
    if strict:
        signer = (parent.private if parent else key).public_key()
        builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        builder = builder.add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(signer), critical=False)
        other = (
            "content_commitment",
            "key_encipherment",
            "data_encipherment",
            "key_agreement",
            "encipher_only",
            "decipher_only",
        )
        uses = x509.KeyUsage(digital_signature=True, key_cert_sign=authority, crl_sign=authority, **dict.fromkeys(other, False))
        builder = builder.add_extension(uses, critical=True)
    if usage:
        builder = builder.add_extension(x509.ExtendedKeyUsage([oids[one] for one in usage]), critical=False)
    if sans:
        builder = builder.add_extension(x509.SubjectAlternativeName([_general_name(san) for san in sans]), critical=False)
    return key, builder.sign(parent.private if parent else key, hashes.SHA256())


def _general_name(text):
    from cryptography import x509

    try:
        return x509.IPAddress(ipaddress.ip_address(text))
    except ValueError:
        return x509.DNSName(text)

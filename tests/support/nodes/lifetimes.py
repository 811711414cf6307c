"""Give a cluster certificates that last minutes. The pillar counts lifetimes in days."""

import datetime

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

PKI = "srv/kubernetes_controller/pki"
SHARE = "kubernetes_controller_pki"


def signed_anew(certificate, authorities, end):
    """Return a certificate that is the same as this one, and ends at ``end``."""
    old = x509.load_pem_x509_certificate(certificate)
    issuer, key = authorities[old.issuer]
    builder = x509.CertificateBuilder(issuer.subject, old.subject, old.public_key(), x509.random_serial_number())
    builder = builder.not_valid_before(old.not_valid_before_utc).not_valid_after(end)
    for extension in old.extensions:
        builder = builder.add_extension(extension.value, extension.critical)
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def read_authorities(directory):
    found = {}
    for path in directory.glob("*.crt"):
        certificate = x509.load_pem_x509_certificate(path.read_bytes())
        found[certificate.subject] = certificate, serialization.load_pem_private_key(path.with_suffix(".key").read_bytes(), None)
    return found


def leaves(pki):
    """Return each certificate of controllers and operator that the master has a key of."""
    found = [
        path for path in [*pki.glob(f"hosts/*/{SHARE}/*.crt"), *pki.glob("admin/*.crt")] if path.with_suffix(".key").exists()
    ]
    assert len(found) > 30
    return [path for path in found if not is_ca(path)]


def is_ca(path):
    return x509.load_pem_x509_certificate(path.read_bytes()).subject.rfc4514_string().endswith("-ca")


def shorten(cluster, certificates, life_s):
    """Let these certificates of the master end soon, roll them out, and return their end."""
    end = datetime.datetime.now(datetime.timezone.utc).replace(microsecond=0) + datetime.timedelta(seconds=life_s)
    authorities = read_authorities(cluster.lab.master.root / PKI / "authorities")
    texts = {path: path.read_bytes() for path in certificates}
    others = {text: signed_anew(text, authorities, end) for text in {*texts.values()}}
    for path, text in texts.items():
        path.write_bytes(others[text])
    for name, answer in cluster.apply().items():
        assert answer.ok, f"{name}: {answer.failures}"
    assert datetime.datetime.now(datetime.timezone.utc) < end, "the first rollout took longer than the certificates live"
    return end

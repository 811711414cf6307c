"""Nobody renewed: every certificate of a cluster that serves comes to its end, and one command of the docs brings it back."""

import datetime
import time

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from tests.support import COMMAND_TIMEOUT_S
from tests.support.nodes.variants import variant

PKI = "srv/kubernetes_controller/pki"
SHARE = "kubernetes_controller_pki"
LIFE_S = {1: 90, 3: 150}  # by the number of controllers: enough for their first rollout beside another lane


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


def rolled_out_to_its_end(cluster, certificates):
    """Let these certificates of the master end soon, roll them out, and wait for their end."""
    life_s = LIFE_S[len(cluster.nodes)]
    end = datetime.datetime.now(datetime.timezone.utc).replace(microsecond=0) + datetime.timedelta(seconds=life_s)
    authorities = read_authorities(cluster.lab.master.root / PKI / "authorities")
    texts = {path: path.read_bytes() for path in certificates}
    others = {text: signed_anew(text, authorities, end) for text in {*texts.values()}}
    for path, text in texts.items():
        path.write_bytes(others[text])
    for name, answer in cluster.apply().items():
        assert answer.ok, f"{name}: {answer.failures}"
    assert datetime.datetime.now(datetime.timezone.utc) < end, "the first rollout took longer than the certificates live"
    while datetime.datetime.now(datetime.timezone.utc) <= end:
        time.sleep(1)


def test_a_cluster_whose_cas_have_all_ended_is_brought_back_as_the_docs_say(bare):
    cluster = variant(bare, controllers=1)
    cluster.make_pki()
    rolled_out_to_its_end(cluster, filter(is_ca, (cluster.lab.master.root / PKI).rglob("*.crt")))
    for node in cluster.nodes:  # connections that are open outlive a certificate
        node.exec(["systemctl", "restart", "--no-block", "etcd", "kube-apiserver"])
    assert cluster.health(tries=1)[0] != 0
    done = cluster.lab.salt_run(
        "k8s_rollout.rotate_ca", "all", "overlap=False", "confirm=True", check=False, timeout=COMMAND_TIMEOUT_S
    )
    assert done.returncode == 0, done.stdout[-4000:] + done.stderr[-1000:]
    status, table = cluster.health()
    assert status == 0, table
    done = cluster.lab.salt_run("k8s_rollout.deploy", check=False, timeout=COMMAND_TIMEOUT_S)
    assert (done.returncode, "Nothing to do" in done.stdout) == (0, True), done.stdout[-3000:]


def test_a_cluster_whose_certificates_have_all_ended_is_brought_back_as_the_docs_say(bare, code_blocks):
    (recipe,) = [text for words, text in code_blocks("docs/runbook-keys.md") if words.partition(" ")[2] == "expired: master"]
    bare.make_pki()
    rolled_out_to_its_end(bare, leaves(bare.lab.master.root / PKI))

    status, table = bare.health(tries=1)
    assert status != 0
    assert "peer.crt: expired on " in str(table)
    assert all(node.exec(["systemctl", "is-active", "etcd"], check=False).stdout == "active\n" for node in bare.nodes)
    done = bare.lab.master.exec(["bash", "-euo", "pipefail", "-c", recipe], check=False, timeout=COMMAND_TIMEOUT_S)
    assert done.returncode == 0, done.stdout[-4000:] + done.stderr[-1000:]
    status, table = bare.health()
    assert status == 0, table
    assert "kube-system" in bare.kubectl("get", "namespaces", "-o", "name").stdout
    done = bare.lab.salt_run("k8s_rollout.deploy", check=False, timeout=COMMAND_TIMEOUT_S)
    assert (done.returncode, "up to date and healthy" in done.stdout) == (0, True), done.stdout[-3000:]
    assert "Nothing to do" in done.stdout

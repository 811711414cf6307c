"""The digests of a release for the pillar, from a real mirror on the loopback, with signatures that are verified."""

import base64
import datetime
import hashlib
import stat
import sys

import pytest
import yaml
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from salt.exceptions import CommandExecutionError

from k8s_core.master.commands import pins as commands_pins
from k8s_core.model.config.derive import downloads

NAMES = ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl")
SIGNER = "krel-staging@k8s-releng-prod.iam.gserviceaccount.com"
ARCHIVE = "etcd-v3.7.3-linux-{}.tar.gz"
# What cosign does with these arguments but for its trust in Fulcio and the log: https://docs.sigstore.dev/cosign/verifying/verify/
COSIGN = f"""#!{sys.executable}
import base64, sys
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
command, path = sys.argv[1], sys.argv[-1]
given = dict(word.lstrip("-").split("=", 1) for word in sys.argv[2:-1])
read = lambda path: open(path, "rb").read()
certificate = x509.load_pem_x509_certificate(base64.b64decode(read(given["certificate"])))
names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value.get_values_for_type(x509.RFC822Name)
asked = (command, [given["certificate-identity"]], given["certificate-oidc-issuer"])
if asked != ("verify-blob", names, "https://accounts.google.com"):
    sys.exit("Error: none of the expected identities matched what was in the certificate")
try:
    certificate.public_key().verify(base64.b64decode(read(given["signature"])), read(path), ec.ECDSA(hashes.SHA256()))
except Exception:
    sys.exit("Error: invalid signature when validating ASN.1 encoded signature")
"""


def digest(content):
    return hashlib.sha256(content).hexdigest()


def content(name, arch):
    return f"{name} {arch}".encode()


@pytest.fixture
def cluster(mirror, resolve):
    """Return a function: the cluster's configuration, with this mirror, for layers over the declared pillar."""
    base = mirror.row("x", "/")["source"].rpartition("/")[0]
    for arch in ("amd64", "arm64"):
        for name in NAMES:
            path = f"/v1.37.2/bin/linux/{arch}/{name}"
            mirror.files |= {path: content(name, arch), f"{path}.sha256": digest(content(name, arch)).encode()}
    sums = "".join(f"{digest(arch.encode())}  {ARCHIVE.format(arch)}\n" for arch in ("amd64", "arm64"))
    mirror.files["/etcd/v3.7.3/SHA256SUMS"] = sums.encode()
    places = {"binaries": {"mirror": base}, "etcd": {"mirror": f"{base}/etcd", "release": "3.7.3"}}

    def made(*layers):
        return resolve(places, {"rollout": {"ignore": ["plain-mirror"]}}, *layers, node=None)

    return made


@pytest.fixture
def cosign(tmp_path):
    path = tmp_path / "cosign"
    path.write_text(COSIGN)
    path.chmod(path.stat().st_mode | stat.S_IXUSR)
    return str(path)


def sign(mirror, signer=SIGNER):
    """Have the mirror publish a signature and a certificate beside each file, in the form of dl.k8s.io."""
    key, name, now = ec.generate_private_key(ec.SECP256R1()), x509.Name([]), datetime.datetime.now(datetime.timezone.utc)
    builder = x509.CertificateBuilder().subject_name(name).issuer_name(name).public_key(key.public_key())
    builder = builder.serial_number(1).not_valid_before(now).not_valid_after(now + datetime.timedelta(minutes=10))
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.RFC822Name(signer)]), critical=True)
    certificate = builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    for path in [path for path in mirror.files if path.endswith(NAMES)]:
        signature = key.sign(mirror.files[path], ec.ECDSA(hashes.SHA256()))
        mirror.files |= {f"{path}.sig": base64.b64encode(signature), f"{path}.cert": base64.b64encode(certificate)}


def test_the_rows_fit_the_pillar_and_each_says_what_vouches_for_it(node, cluster, mirror, resolve, cosign):
    sign(mirror)
    for program, said in ((None, "not verified, as cosign was not used"), (cosign, f"verified by cosign: {SIGNER}")):
        text = commands_pins.text(node.run(commands_pins.collect, cluster(), {"amd64", "arm64"}, program), "Digests")
        rows = yaml.safe_load(text)["kubernetes_controller"]
        assert text.count(f"# {said}") == 2 * len(NAMES)
        assert text.count("# not verified, as its releases have no signature") == 2
        for arch in ("amd64", "arm64"):
            assert {name: rows["binaries"]["checksums"][name][arch] for name in NAMES} == {
                name: f"sha256:{digest(content(name, arch))}" for name in NAMES
            }
            assert rows["etcd"]["checksums"][ARCHIVE.format(arch)] == f"sha256:{digest(arch.encode())}"
        assert all(row["checksum"] for row in resolve({"etcd": {"release": "3.7.3"}}, rows)["downloads"])


@pytest.mark.parametrize("fault", ["another file", "another signer", "no signature"])
def test_nothing_is_pinned_without_the_signature_of_kubernetes(node, cluster, mirror, cosign, fault):
    path = "/v1.37.2/bin/linux/amd64/kube-scheduler"
    sign(mirror, "somebody@example.com" if fault == "another signer" else SIGNER)
    if fault == "no signature":
        del mirror.files[f"{path}.sig"]
    if fault == "another file":  # whose published sum is right
        mirror.files |= {path: b"another", f"{path}.sha256": digest(b"another").encode()}
    says = r"cannot fetch .*kube-scheduler\.sig: 404" if fault == "no signature" else "cosign does not verify it: Error: .*pinned"
    with pytest.raises(CommandExecutionError, match=says):
        list(node.run(commands_pins.collect, cluster(), {"amd64"}, cosign))


def test_what_anybody_on_the_way_could_have_said_is_no_pin(node, cluster):
    config = cluster({"rollout": {"ignore": []}})
    with pytest.raises(CommandExecutionError, match="is plain http, .* add `verify=False`"):
        list(node.run(commands_pins.collect, config, {"amd64"}, None))
    assert len(list(node.run(commands_pins.collect, config, {"amd64"}, None, trust_http=True))) == len(NAMES) + 1


def test_a_release_of_etcd_that_the_pillar_leaves_open_is_not_pinned(node, cluster):
    cfg = {**cluster(), "unsaid": ["etcd:release"]}
    assert {pin.section for pin in node.run(commands_pins.collect, cfg, {"amd64"}, None)} == {"binaries"}


def test_what_the_master_hands_out_is_not_pinned(node, cluster):
    cfg = cluster({"binaries": {"mirror": "salt://kubernetes"}})
    assert {pin.section for pin in node.run(commands_pins.collect, cfg, {"amd64"}, None)} == {"etcd"}


def test_runtime_of_each_pool_is_pinned(node, cluster, mirror):
    base = mirror.row("x", "/")["source"].rpartition("/")[0]
    for name in ("kubelet", "kube-proxy"):
        mirror.files[f"/v1.37.2/bin/linux/amd64/{name}.sha256"] = digest(name.encode()).encode()
    for release in ("2.2.1", "2.3.9"):
        archive = f"containerd-{release}-linux-amd64.tar.gz"
        mirror.files[f"/v{release}/{archive}.sha256sum"] = f"{digest(release.encode())}  {archive}\n".encode()
    sums = "".join(f"{digest(name.encode())}  {name}\n" for name in ("runc.arm64", "runc.amd64", "runc.tar.xz"))
    mirror.files["/v1.5.4/runc.sha256sum"] = f"-----BEGIN PGP SIGNED MESSAGE-----\nHash: SHA512\n\n{sums}".encode()
    pillar = {
        "worker": {"runtime": {"release": "2.2.1", "runc_release": "1.5.4", "mirror": base, "runc_mirror": base}},
        "pools": {"new": {"runtime": {"release": "2.3.9"}}},
        "workers": {"w1": "10.8.0.201", "w2": {"address": "10.8.0.202", "pool": "new"}},
    }
    pins = node.run(commands_pins.collect, cluster(pillar), {"amd64"}, None)
    pinned = cluster(pillar, yaml.safe_load(commands_pins.text(pins, "Digests"))["kubernetes_controller"])
    for pool, release in (("", "2.2.1"), ("new", "2.3.9")):
        checksums = [row["checksum"] for row in downloads.of_nodes(pinned, "amd64", "1.37.2", pool)]
        assert checksums == [f"sha256:{digest(text.encode())}" for text in ("kubelet", "kube-proxy", release, "runc.amd64")]


def test_flanneld_is_pinned_by_the_mirrors_file_and_marked_as_not_verified(node, cluster, mirror):
    for name in ("kubelet", "kube-proxy"):
        mirror.files[f"/v1.37.2/bin/linux/amd64/{name}.sha256"] = digest(name.encode()).encode()
    mirror.files["/v0.28.11/flanneld-amd64"] = program = b"\x7fELF flanneld"
    base = mirror.row("x", "/")["source"].rpartition("/")[0]
    archive = "kube-router_2.12.1_linux_amd64.tar.gz"
    mirror.files["/v2.12.1/checksums.txt"] = f"{digest(b'other')}  other.tar.gz\n{digest(b'router')}  {archive}\n".encode()
    pillar = {"workers": {"w1": "10.8.0.201"}, "flannel": {"managed": True, "mirror": base, "kube_router": {"mirror": base}}}
    text = commands_pins.text(node.run(commands_pins.collect, cluster(pillar), {"amd64"}, None), "Digests")
    assert f"flanneld-0.28.11.amd64: sha256:{digest(program)} # not verified, as no checksum is published" in text
    assert f"{archive}: sha256:{digest(b'router')} # not verified" in text
    pinned = cluster(pillar, yaml.safe_load(text)["kubernetes_controller"])
    assert downloads.of_nodes(pinned, "amd64", "1.37.2")[-1]["checksum"] == f"sha256:{digest(program)}"

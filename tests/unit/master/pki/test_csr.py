"""Which approved CertificateSigningRequests the master signs, and with what."""

import ipaddress
import json
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
from salt.exceptions import CommandExecutionError

from k8s_core.machine.clients import apiserver
from k8s_core.machine.cluster import csr as cluster_csr
from k8s_core.master.pki import csr
from k8s_core.system.pki import issue

CLIENT = "kubernetes.io/kube-apiserver-client"
KUBELET, SERVING = f"{CLIENT}-kubelet", "kubernetes.io/kubelet-serving"
NODE = "system:node:worker-1"
NAMES = [x509.DNSName("worker-1"), x509.IPAddress(ipaddress.ip_address("10.8.0.201"))]


def asked(signer, user=NODE, group="system:nodes", names=(), usage="client auth", by=None, **more):
    """Return a request as a controller tells it."""
    key = ec.generate_private_key(ec.SECP256R1())
    parts = [x509.NameAttribute(NameOID.ORGANIZATION_NAME, group)] if group else []
    subject = x509.Name([*parts, x509.NameAttribute(NameOID.COMMON_NAME, user)])
    builder = x509.CertificateSigningRequestBuilder().subject_name(subject)
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    text = builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()
    said = {"name": "one", "signer": signer, "user": by or user, "usages": [usage, "digital signature"], "expires_s": None}
    return {**said, "request": text, **more}


@pytest.fixture
def pki(resolve, tmp_path):
    """What the master makes, with its CSR signer."""
    found = resolve({"pki": {"directory": str(tmp_path)}}, node=None)["pki"]
    (tmp_path / "authorities").mkdir()
    path = tmp_path / "authorities/signer-ca"
    issue.make_key(found, f"{path}.key")
    path.with_suffix(".crt").write_text(issue.public_half(found, "signer", f"{path}.key"))
    return found


@pytest.mark.parametrize(
    ("request_", "usage", "days"),
    [
        (asked(CLIENT, "jane", "readers"), ExtendedKeyUsageOID.CLIENT_AUTH, 365),
        (asked(CLIENT, "jane", None, expires_s=7 * 86400), ExtendedKeyUsageOID.CLIENT_AUTH, 7),
        (asked(KUBELET, by="system:bootstrap:abcdef", expires_s=9999 * 86400), ExtendedKeyUsageOID.CLIENT_AUTH, 365),
        (asked(SERVING, names=NAMES, usage="server auth"), ExtendedKeyUsageOID.SERVER_AUTH, 365),
    ],
    ids=["user", "user for a week", "kubelet that joins", "server of a kubelet"],
)
def test_what_kubernetes_would_sign_is_signed_for_that_purpose_alone(pki, request_, usage, days):
    found = x509.load_pem_x509_certificate(csr.sign(pki, request_).encode())
    own = x509.load_pem_x509_csr(request_["request"].encode())
    assert (found.subject, found.public_key()) == (own.subject, own.public_key())
    assert list(found.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value) == [usage]
    assert found.extensions.get_extension_for_class(x509.BasicConstraints).value.ca is False
    assert days <= (found.not_valid_after_utc - found.not_valid_before_utc).total_seconds() / 86400 < days + 0.1
    signer = Path(pki["directory"], "authorities/signer-ca.crt").read_bytes()
    found.verify_directly_issued_by(x509.load_pem_x509_certificate(signer))


@pytest.mark.parametrize(
    ("request_", "says"),
    [
        (asked(CLIENT, "eve", "system:masters"), "nobody gets a certificate of the group system:masters"),
        (asked(CLIENT, "eve", None, usage="server auth"), "signs for client auth"),
        (asked(KUBELET, "eve"), "a kubelet is system:node:NAME"),
        (asked(KUBELET, group="readers"), "a kubelet is system:node:NAME"),
        (asked(KUBELET, names=NAMES), "no other names"),
        (asked(SERVING, names=NAMES, usage="server auth", by="system:node:worker-2"), "system:node:worker-2 asks for"),
        (asked(SERVING, usage="server auth"), "has DNS names and IP addresses"),
        (asked(SERVING, names=[x509.RFC822Name("a@example.com")], usage="server auth"), "and nothing else"),
        (asked("example.com/own"), "is not a signer of this formula"),
        (asked(CLIENT, request="nonsense"), "not readable"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_anything_else_is_refused_with_the_reason(pki, request_, says):
    with pytest.raises(CommandExecutionError, match=says):
        csr.sign(pki, request_)


def test_of_an_answer_only_requests_count():
    good = asked(CLIENT, "jane")
    strange = [None, {}, {**good, "name": "../x"}, {**good, "request": 1}, {**good, "expires_s": "1"}, {**good, "usages": None}]
    assert csr.shaped([*strange, good]) == [good]
    assert csr.shaped("no answer") == []


# -- on a controller ------------------------------------------------------------------------------------------------------


@pytest.fixture
def api(node):
    """The API server of the node, which has three requests: its answers, and what it was told."""
    approved, spec = {"conditions": [{"type": "Approved"}]}, {"signerName": CLIENT, "username": "jane", "request": "eA=="}
    items = [
        {"metadata": {"name": "waits"}, "spec": spec, "status": approved},
        {"metadata": {"name": "signed"}, "spec": spec, "status": {**approved, "certificate": "eA=="}},
        {"metadata": {"name": "not-approved"}, "spec": spec, "status": {}},
        {"metadata": {"name": "of-others"}, "spec": {**spec, "signerName": "example.com/own"}, "status": approved},
    ]
    told = []

    def answer(_row, path, method="GET", body=None, **_more):
        if method == "PUT":
            told.append((path, json.loads(body)["status"]))
        found = next((one for one in items if path.endswith(f"/{one['metadata']['name']}")), {"items": items})
        return {"status": 200, "body": json.dumps(found)}

    node.fake(apiserver.request, side_effect=answer)
    return told


def test_a_controller_tells_what_is_approved_and_waits(api):
    assert [one["name"] for one in cluster_csr.waiting({})] == ["waits"]
    assert csr.shaped(cluster_csr.waiting({}))


def test_an_answer_is_a_certificate_or_a_reason_and_no_request_gets_two(api):
    cluster_csr.answer({}, "waits", "PEM", "")
    cluster_csr.answer({}, "waits", "", "why not")
    cluster_csr.answer({}, "signed", "PEM", "")
    (path, signed), (_, failed) = api
    assert path == "/apis/certificates.k8s.io/v1/certificatesigningrequests/waits/status"
    assert signed["certificate"] == "UEVN"
    assert [(one["type"], one.get("message")) for one in failed["conditions"]] == [("Approved", None), ("Failed", "why not")]

"""The key of the CSR signer stays on the master, which signs what is approved."""

import base64

import pytest
from cryptography import x509

from tests.support.nodes.variants import UNREHEARSED

AUTHORITIES = "srv/kubernetes_controller/pki/authorities"


@pytest.fixture
def cluster(disposable):
    """Controllers without the signer's key."""
    refused = disposable.lab.salt_run("k8s_csr.sign", check=False)
    assert (refused.returncode, "The controller managers sign" in refused.stdout) == (1, True), refused.stdout
    disposable.pillar({"pki": {"authorities": {"signer": {"key_on_nodes": False}}}, **UNREHEARSED})
    assert disposable.orchestrate(sls=["k8s_rollout.deploy"]).returncode == 0
    return disposable


def test_no_controller_has_the_signers_key_and_the_master_signs(cluster):
    key = (cluster.lab.master.root / AUTHORITIES / "signer-ca.key").read_text().splitlines()[1]
    for node in cluster.nodes:
        live = node.exec(["readlink", "-f", "/var/lib/kube-controller-manager/live"]).stdout.strip()
        assert node.exec(["grep", "-rlF", key, live], check=False).stdout == ""
    (good, _), (bad, _) = cluster.request("jane"), cluster.request("eve", usage="server auth")
    done = cluster.lab.salt_run("k8s_csr.sign", check=False)
    print(done.stdout, done.stderr)
    assert done.returncode == 1
    assert f"{good}:" in done.stdout and "refused: usages" in done.stdout
    issued = cluster.kubectl("get", "csr", good, "-o", "jsonpath={.status.certificate}").stdout
    signer = x509.load_pem_x509_certificate((cluster.lab.master.root / AUTHORITIES / "signer-ca.crt").read_bytes())
    x509.load_pem_x509_certificate(base64.b64decode(issued)).verify_directly_issued_by(signer)
    assert "Failed" in cluster.kubectl("get", "csr", bad).stdout
    again = cluster.lab.salt_run("k8s_csr.sign", check=False)
    assert again.returncode == 0, again.stdout

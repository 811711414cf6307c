"""Certificates as kubeadm makes them, imported by hand as the manual of 1.0.0 had it, up to the preflight."""

import datetime
import subprocess
from pathlib import Path

import pytest
import yaml
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives import serialization as s
from cryptography.hazmat.primitives.asymmetric import rsa

PKI = "kubernetes_controller_pki"
AUTHORITIES = {"ca": "kubernetes", "front-proxy-ca": "front-proxy-ca", "etcd/ca": "etcd-ca"}
IMPORT = """\
install -d -m 0700 $pki $pki/authorities $pki/shared $pki/brought
for part in crt key; do
  cp ca.$part $pki/authorities/kubernetes-ca.$part
  cp front-proxy-ca.$part $pki/authorities/front-proxy-ca.$part
  cp apiserver-etcd-client.$part $pki/brought/
done
cp sa.pub $pki/shared/service-account.pub
cp sa.key $pki/shared/service-account.key
cp etcd/ca.crt $pki/brought/etcd-ca.crt
chmod 0600 $pki/*/*
"""
PILLAR = """\
kubernetes_controller:
  release: 1.37.2
  controllers: {controller-1: 10.8.0.101, controller-2: 10.8.0.102, controller-3: 10.8.0.103}
  interface: eth0
  cluster: {pod_cidr: 10.244.0.0/16, service_cidr: 10.96.0.0/12}
  endpoint: {host: k8s.example.com}
  etcd:
    servers: ["https://10.8.0.101:2379", "https://10.8.0.102:2379", "https://10.8.0.103:2379"]
  encryption:
    - resources: [secrets]
      providers: [{identity: {}}]
  apiserver:
    settings:
      bind-address: "0.0.0.0"
      enable-bootstrap-token-auth: true
      kubelet-certificate-authority: null
    files:
      authentication.yaml:
        yaml:
          anonymous:
            conditions: [{path: /livez}, {path: /readyz}, {path: /healthz},
                         {path: /api/v1/namespaces/kube-public/configmaps/cluster-info}]
  controller_manager:
    settings:
      controllers: ["*", bootstrap-signer-controller, token-cleaner-controller]
"""


def signed(name, key, issuer, issuer_key, extension):
    now, day = datetime.datetime.now(datetime.timezone.utc), datetime.timedelta(days=1)
    names = [x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, one)]) for one in (name, issuer)]
    builder = x509.CertificateBuilder().subject_name(names[0]).issuer_name(names[1]).public_key(key.public_key())
    builder = builder.serial_number(x509.random_serial_number()).not_valid_before(now - day).not_valid_after(now + 365 * day)
    builder = builder.add_extension(extension, critical=isinstance(extension, x509.BasicConstraints))
    return builder.sign(issuer_key, hashes.SHA256()).public_bytes(s.Encoding.PEM)


@pytest.fixture
def of_kubeadm(tmp_path):
    """The directory /etc/kubernetes/pki of a controller, as far as it matters: RSA keys in the form PKCS #1."""
    place, keys = tmp_path / "of-kubeadm", {}
    (place / "etcd").mkdir(parents=True)
    for name in (*AUTHORITIES, "apiserver-etcd-client", "sa"):
        keys[name] = rsa.generate_private_key(public_exponent=65537, key_size=2048)
        text = keys[name].private_bytes(s.Encoding.PEM, s.PrivateFormat.TraditionalOpenSSL, s.NoEncryption())
        (place / f"{name}.key").write_bytes(text)
    for name, said in AUTHORITIES.items():
        (place / f"{name}.crt").write_bytes(signed(said, keys[name], said, keys[name], x509.BasicConstraints(True, None)))
    client = x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.CLIENT_AUTH])
    pair = signed("kube-apiserver-etcd-client", keys["apiserver-etcd-client"], "etcd-ca", keys["etcd/ca"], client)
    (place / "apiserver-etcd-client.crt").write_bytes(pair)
    public = keys["sa"].public_key().public_bytes(s.Encoding.PEM, s.PublicFormat.SubjectPublicKeyInfo)
    (place / "sa.pub").write_bytes(public)
    return place


def test_a_cluster_of_kubeadm_passes_the_preflight(node, resolve, components, helpers, tmp_path, of_kubeadm):
    directory = tmp_path / "pki"
    script = f"pki={directory}\n{IMPORT}"
    subprocess.run(["bash", "-euo", "pipefail", "-c", script], cwd=of_kubeadm, check=True)
    before = helpers.tree(directory)

    declared = yaml.safe_load(PILLAR)["kubernetes_controller"]
    layers = [declared, {"interface": "tap0", "etcd": {"managed": False}, "pki": {"directory": str(directory)}}]
    made = node.state("k8s_pki.managed", str(directory), pki=resolve(*layers, node=None)["pki"])
    assert made.result is True, made.comment
    assert {path: one for path, one in helpers.tree(directory).items() if path in before and one[3]} == {
        path: one for path, one in before.items() if one[3]
    }, "nothing that was brought is replaced"

    share = directory / f"hosts/controller-1/{PKI}"
    node.opts["pillar"][PKI] = {path.name: path.read_text() for path in share.iterdir()}
    resolved = {
        name: {**component, "joined": []} for name, component in components(*layers).items()
    }  # what takes lists, only real binaries tell
    assert list(resolved) == ["kube-apiserver", "kube-controller-manager", "kube-scheduler"]
    assert {name: node.problems(component) for name, component in resolved.items()} == {
        name: {"errors": [], "warnings": []} for name in resolved
    }
    assert Path(resolved["kube-apiserver"]["home"]).is_relative_to(tmp_path)

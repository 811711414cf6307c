"""Who trusts which CAs and keys, and whose credentials are accepted, for the tests of rotations."""

import json
import re

import yaml
from cryptography import x509

from tests.support.nodes.watching import Watching

TOP = "/srv/kubernetes_controller/pki"
ALL = ["kubernetes", "signer", "etcd", "front-proxy", "service-account"]
# What controllers have of each CA: certificates that it signed, and files that are the CA itself, below /var/lib.
SIGNED = {
    "kubernetes": ["kubernetes/live/tls.crt", "kubernetes/live/kubelet-client.crt", "kube-scheduler/live/tls.crt"],
    "etcd": ["kubernetes/live/etcd-client.crt", "kubernetes-etcd/live/server.crt", "kubernetes-etcd/live/peer.crt"],
    "front-proxy": ["kubernetes/live/front-proxy-client.crt"],
}
TRUSTED = {
    "kubernetes": ["kubernetes/live/ca.crt", "kube-controller-manager/live/ca.crt", "kube-scheduler/live/ca.crt"],
    "signer": ["kube-controller-manager/live/signer.crt"],
    "etcd": ["kubernetes/live/etcd-ca.crt", "kubernetes-etcd/live/etcd-ca.crt"],
    "front-proxy": ["kubernetes/live/front-proxy-ca.crt", "kube-controller-manager/live/front-proxy-ca.crt"],
}


class Client:
    """Somebody who has credentials of one moment and never gets others: a kubeconfig, and a service account's token."""

    def __init__(self, cluster, directory):
        self.cluster, self.kubeconfig, self.authority = cluster, directory / "kubeconfig", directory / "ca.crt"
        directory.mkdir()
        top = cluster.lab.master.root / TOP.lstrip("/")
        self.kubeconfig.write_bytes((cluster.lab.master.root / "root/.kube/config").read_bytes())
        self.authority.write_bytes((top / "authorities/kubernetes-ca.crt").read_bytes())
        self.kubeconfig.chmod(0o600)
        self.token = cluster.token()
        self.with_token = directory / "with-token"  # not as an argument, which everybody on this machine could read
        self.with_token.touch(0o600)
        self.with_token.write_text(
            yaml.safe_dump(
                {
                    "apiVersion": "v1",
                    "kind": "Config",
                    "clusters": [{"name": "it", "cluster": {"certificate-authority": str(self.authority)}}],
                    "users": [{"name": "it", "user": {"token": self.token}}],
                    "contexts": [{"name": "it", "context": {"cluster": "it", "user": "it"}}],
                    "current-context": "it",
                }
            )
        )

    def by_certificate(self, node):
        return self._asks(node, "--kubeconfig", str(self.kubeconfig))

    def by_token(self, node):
        return self._asks(node, "--kubeconfig", str(self.with_token))

    def _asks(self, node, *who):
        """Return "" when the node's API server answers, and else what is wrong."""
        server = f"--server=https://{node.address}:6443"
        done = self.cluster.kubectl(*who, server, "--request-timeout=5s", "get", "--raw", "/version", check=False)
        return "" if done.returncode == 0 else done.stderr.strip() or "no reason"

    def refused(self):
        nodes = self.cluster.nodes
        return [how(node) for node in nodes for how in (self.by_certificate, self.by_token) if how(node)]


class Sampler(Watching):
    """Asks as a client all the time, of one node after the other as long as none answers; remembers when none did."""

    every_s = 3

    def __init__(self, client):
        super().__init__()
        self.client, self.asked, self.failed = client, 0, []

    def look(self):
        for how in (self.client.by_certificate, self.client.by_token):
            said = []
            for node in self.client.cluster.nodes:
                said.append(how(node))
                if not said[-1]:
                    break
            self.asked += 1
            self.failed += [said] if all(said) else []


def stands(cluster):
    """Return where rotations stand, in the operator's words."""
    said = cluster.lab.salt_run("--out=json", "salt.cmd", "k8s_rotation.status", TOP).stdout
    return json.loads(said)


def is_green(cluster):
    status, table = cluster.health(tries=1)
    return status == 0 and len(table) == len(cluster.nodes)


def secret_is_readable(cluster):
    for node in cluster.nodes:
        secret = cluster.kubectl("--server", f"https://{node.address}:6443", "get", "secret", "of-before", "-o", "json").stdout
        assert json.loads(secret)["data"] == {"word": "c2VzYW1l"}


def pairs(cluster):
    """Return what the master has of each CA and of the service account: {name of the file: content}."""
    top = cluster.lab.master.root / TOP.lstrip("/")
    files = [path for place in ("authorities", "shared") for path in (top / place).iterdir()]
    return {path.name: path.read_text() for path in files if re.match(r"[\w-]+-ca\.|service-account\.", path.name)}


def certificates(node, file):
    return x509.load_pem_x509_certificates((node.root / "var/lib" / file).read_bytes())


def of_the_new_cas(cluster):
    """Every leaf that a component runs with was signed by the CA that is in authorities/ now, and trusts no other."""
    now = {
        name.removesuffix("-ca.crt"): x509.load_pem_x509_certificate(text.encode())
        for name, text in pairs(cluster).items()
        if name.endswith("-ca.crt")
    }
    for node in cluster.nodes:
        for name, files in SIGNED.items():
            for file in files:
                chain = certificates(node, file)
                assert len(chain) == 1, (node.name, file)
                chain[0].verify_directly_issued_by(now[name])
        for name, files in TRUSTED.items():
            for file in files:
                assert certificates(node, file) == [now[name]], (node.name, file)
        assert certificates(node, "kubernetes/live/client-ca.crt") == [now["kubernetes"], now["signer"]], node.name


def a_kubelet_lets_in(node, authority):
    """Tell whether a TLS server that trusts clients of one CA only, as a kubelet, lets the node's API server in."""
    node.write("/root/client-ca.crt", authority, 0o600)
    live, port = "/var/lib/kubernetes/live", "10999"
    server = ["openssl", "s_server", "-accept", port, "-www", "-Verify", "3", "-verify_return_error"]
    server += ["-CAfile", "/root/client-ca.crt", "-cert", f"{live}/tls.crt", "-key", f"{live}/tls.key"]
    node.exec(["systemd-run", "--quiet", "--collect", "--unit=fake-kubelet", *server])
    asked = ["curl", "-sk", "--retry", "9", "--retry-connrefused", "--cert", f"{live}/kubelet-client.crt"]
    asked += ["--key", f"{live}/kubelet-client.key", "-o", "/dev/null", "-w", "%{http_code}", f"https://127.0.0.1:{port}/"]
    try:
        return node.exec(asked, check=False).stdout.strip() == "200"
    finally:
        node.exec(["systemctl", "stop", "fake-kubelet"])

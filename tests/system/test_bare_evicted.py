"""A thief was root on a controller: he has a copy of all its files, and after the eviction nothing of them is of any use."""

import base64
import datetime
import json
import re
import shutil
import time

import yaml
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, utils
from cryptography.x509.oid import NameOID

from tests.support import COMMAND_TIMEOUT_S
from tests.support.nodes.signals import signalled
from tests.support.nodes.watching import Watching

HOMES = ("kubernetes", "kube-controller-manager", "kube-scheduler", "kubernetes-etcd")
SERVED, REFUSED = (200, 403), (0, 401)  # 403: he is known, and has no right to this


class Thief:
    """What he took, and all that he can do with it from elsewhere. ``tries`` returns the status of each."""

    def __init__(self, cluster, node, directory):
        self.cluster, self.directory = cluster, directory
        for home in HOMES:
            shutil.copytree((node.root / "var/lib" / home / "live").resolve(), directory / home)
        self.token = cluster.token()  # waits for the account
        account = cluster.kubectl("get", "serviceaccount", "default", "-o", "json").stdout
        self.uid = json.loads(account)["metadata"]["uid"]

    def tries(self, node):
        api, etcd = self.directory / "kubernetes", self.directory / "kubernetes-etcd"
        masters = ["-H", "X-Remote-User: thief", "-H", "X-Remote-Group: system:masters"]
        pairs = {
            "the front proxy's certificate": (*self._pair(api / "front-proxy-client"), *masters),
            "the API server's certificate for kubelets": self._pair(api / "kubelet-client"),
            "the controller manager's kubeconfig": self._of_kubeconfig("kube-controller-manager"),
            "the scheduler's kubeconfig": self._of_kubeconfig("kube-scheduler"),
            "a certificate of the CSR signer's key": self._signed(),
            "a token that he had": self._bearer(self.token),
            "a token of the service-account key": self._bearer(self._token()),
        }
        found = {what: self.cluster.get(node, "/api/v1/secrets", *words)[0] for what, words in pairs.items()}
        for what, pair in (("API server", api / "etcd-client"), ("member", etcd / "peer"), ("serving member", etcd / "server")):
            found[f"the {what}'s certificate, at etcd"] = self.cluster.get(node, "/health", *self._pair(pair), port=2379)[0]
        return found

    @staticmethod
    def _pair(base):
        return "--cert", f"{base}.crt", "--key", f"{base}.key"

    @staticmethod
    def _bearer(token):
        return "-H", f"Authorization: Bearer {token}"

    def _of_kubeconfig(self, name):
        (user,) = yaml.safe_load((self.directory / name / "kubeconfig").read_text())["users"]
        for kind, end in (("certificate", "crt"), ("key", "key")):
            (self.directory / f"{name}.{end}").write_bytes(base64.b64decode(user["user"][f"client-{kind}-data"]))
        return self._pair(self.directory / name)

    def _signed(self):
        """Sign a certificate for a member of system:masters, as the controller manager signs those of kubelets."""
        home, now = self.directory / "kube-controller-manager", datetime.datetime.now(datetime.timezone.utc)
        signer = x509.load_pem_x509_certificate((home / "signer.crt").read_bytes())
        key = ec.generate_private_key(ec.SECP256R1())
        name = x509.Name(
            [x509.NameAttribute(NameOID.ORGANIZATION_NAME, "system:masters"), x509.NameAttribute(NameOID.COMMON_NAME, "x")]
        )
        builder = x509.CertificateBuilder(signer.subject, name, key.public_key(), x509.random_serial_number())
        builder = builder.not_valid_before(now - datetime.timedelta(hours=1)).not_valid_after(now + datetime.timedelta(days=1))
        builder = builder.add_extension(x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.CLIENT_AUTH]), critical=False)
        made = builder.sign(serialization.load_pem_private_key((home / "signer.key").read_bytes(), None), hashes.SHA256())
        form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        (self.directory / "signed.key").write_bytes(key.private_bytes(*form))
        (self.directory / "signed.crt").write_bytes(made.public_bytes(serialization.Encoding.PEM))
        return self._pair(self.directory / "signed")

    def _token(self):
        """Sign a token for a service account, as the API server does."""
        key = serialization.load_pem_private_key((self.directory / "kubernetes/service-account.key").read_bytes(), None)
        head, claims, _ = self.token.split(".")
        claims = json.loads(base64.urlsafe_b64decode(claims + "=="))
        claims |= {"exp": int(time.time()) + 86400, "jti": "of-the-thief"}
        body = f"{head}.{base64.urlsafe_b64encode(json.dumps(claims).encode()).decode().rstrip('=')}"
        r, s = utils.decode_dss_signature(key.sign(body.encode(), ec.ECDSA(hashes.SHA256())))
        return f"{body}.{base64.urlsafe_b64encode(r.to_bytes(32, 'big') + s.to_bytes(32, 'big')).decode().rstrip('=')}"


class Watch(Watching):
    """Asks all nodes for /readyz all the time; ``away_s`` is the longest time without any that was ready."""

    every_s = 0.2

    def __init__(self, cluster, nodes):
        super().__init__()
        self.cluster, self.nodes, self.away_s, self.ready = cluster, nodes, 0.0, time.monotonic()

    def look(self):
        if any(self.cluster.get(node, "/readyz", "--connect-timeout", "1")[0] == 200 for node in self.nodes):
            self.away_s, self.ready = max(self.away_s, time.monotonic() - self.ready), time.monotonic()


def test_a_thief_who_was_root_on_a_controller_is_put_out(disposable, tmp_path):
    first, taken, last = disposable.nodes
    disposable.kubectl("create", "secret", "generic", "precious", "--from-literal=word=sesame")
    thief = Thief(disposable, taken, tmp_path / "loot")
    assert {what: status for what, status in thief.tries(first).items() if status not in SERVED} == {}
    stolen = re.search(r"secret: (\S+)", (thief.directory / "kubernetes/encryption.yaml").read_text())[1]
    grant = ["--clusterrole=cluster-admin", "--serviceaccount=default:default"]
    disposable.kubectl("create", "clusterrolebinding", "of-the-thief", *grant)

    refused = disposable.lab.salt_run("k8s_rollout.evict", taken.name, "confirm=True", check=False)
    assert (refused.returncode, f"controllers:{taken.name} is declared. Remove it" in refused.stdout) == (1, True), refused.stdout
    disposable.pillar({"controllers": {taken.name: None}})
    asked = disposable.lab.salt_run("k8s_rollout.evict", taken.name, check=False)
    assert (asked.returncode, "run this again with confirm=True" in asked.stdout) == (1, True), asked.stdout
    for unclear in ("confirm=n", last.name):
        refused = disposable.lab.salt_run("k8s_rollout.evict", taken.name, unclear, check=False)
        assert (refused.returncode, refused.stdout.partition(":")[0]) == (1, "confirm")
    assert {what: status for what, status in thief.tries(first).items() if status not in SERVED} == {}

    try:
        with Watch(disposable, [first, last]) as watch:
            stop = "Stop all controllers and switch keys: starts"
            status, output = signalled(disposable, ["k8s_rollout.evict", taken.name, "confirm=True"], after=stop)
            assert (status, "STOPPED" in output, "API is DOWN" in output) == (1, True, False)
            assert [disposable.get(node, "/readyz")[0] for node in (first, last)] == [200, 200]
            done = disposable.lab.salt_run(
                "k8s_rollout.evict", taken.name, "confirm=True", check=False, timeout=COMMAND_TIMEOUT_S
            )
        print(f"{done.stdout[-6000:]}\nNo API server was ready for {watch.away_s:.1f} s")
        assert done.returncode == 0, done.stdout[-4000:] + done.stderr[-1000:]
        for node in (first, last):
            assert {what: status for what, status in thief.tries(node).items() if status not in REFUSED} == {}
        assert re.search(r"of-the-thief +cluster-admin for ServiceAccount default/default", done.stdout)
        said = taken.exec(["timeout", "30", "salt-call", "--out=json", "pillar.items"], check=False)
        assert (said.returncode != 0, "PRIVATE KEY" in said.stdout) == (True, False)
        assert json.loads(disposable.kubectl("get", "secret", "precious", "-o", "json").stdout)["data"] == {"word": "c2VzYW1l"}
        for node in (first, last):
            assert stolen not in (node.root / "var/lib/kubernetes/live/encryption.yaml").resolve().read_text()
            live = disposable.salt("k8s_encryption.live", target=node.name)[node.name]
            assert live["providers"] == {"secrets": [["secretbox", "encryption-key1-r2"], ["identity", ""]]}
            assert disposable.salt("k8s_encryption.left", target=node.name)[node.name] == {}
        plan = disposable.lab.salt_run("k8s_rollout.plan", check=False)
        assert plan.returncode == 0, plan.stdout  # the unedited pillar means the new key
        assert [node.name for node in (first, last) if disposable.health(node.name)[0]] == []
        members = disposable.salt("k8s_etcd.members", target=first.name)[first.name]["members"]
        assert sorted(one["name"] for one in members) == [first.name, last.name]
        again = disposable.lab.salt_run("k8s_rollout.evict", taken.name, check=False).stdout
        assert "No CA or service-account key that it had is in use any more." in again
    finally:
        disposable.lab.master.exec(["salt-key", "--yes", "--include-rejected", "-a", taken.name], check=False)

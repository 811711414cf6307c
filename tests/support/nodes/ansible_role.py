"""A cluster with the files, units and flags that the Ansible roles githubixx.kubernetes_controller and githubixx.etcd leave."""

import base64
import datetime
import ipaddress
import json

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
from kclab import master

from tests.support.nodes import foreign
from tests.support.prepare import OLDEST_ETCD

CONF = "/etc/kubernetes/controller"
PKI = f"{CONF}/pki"
PLUGINS = (
    "NodeRestriction,NamespaceLifecycle,LimitRanger,ServiceAccount,TaintNodesByCondition,Priority,DefaultTolerationSeconds,"
    "DefaultStorageClass,PersistentVolumeClaimResize,MutatingAdmissionWebhook,ValidatingAdmissionWebhook,ResourceQuota,"
    "PodSecurity,StorageObjectInUseProtection,RuntimeClass,CertificateApproval,CertificateSigning,ClusterTrustBundleAttest,"
    "CertificateSubjectRestriction,DefaultIngressClass"
)
OPTIONS = "User=k8s\nGroup=k8s\nRestart=on-failure\nRestartSec=5\nNoNewPrivileges=true\nProtectSystem=full\n"
AFTER_API = "Wants=kube-apiserver.service\nAfter=kube-apiserver.service\n"
RBAC = """\
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "system:kube-apiserver-to-kubelet"}
rules: [{apiGroups: [""], resources: [nodes/proxy, nodes/stats, nodes/log, nodes/spec, nodes/metrics], verbs: ["*"]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: "system:kube-apiserver"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:kube-apiserver-to-kubelet"}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: User, name: k8s-apiserver}]
"""


class Authority:
    """A CA as the role makes it with cfssl, and what it signs; all as PEM, keys as PKCS #1."""

    NAMES = {"COUNTRY_NAME": "DE", "STATE_OR_PROVINCE_NAME": "Bayern", "LOCALITY_NAME": "The_Internet"}
    USAGES = {"server": ExtendedKeyUsageOID.SERVER_AUTH, "client": ExtendedKeyUsageOID.CLIENT_AUTH}

    def __init__(self, common_name):
        self.name = self._name(common_name, "Kubernetes")
        self._key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
        self.key = self._text(self._key)
        self.certificate = self._signed(self.name, self._key, x509.BasicConstraints(ca=True, path_length=None))

    def pair(self, common_name, organization="Kubernetes", usages=("server", "client"), sans=()):
        """Return a certificate and its key."""
        key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
        extensions = [x509.ExtendedKeyUsage([self.USAGES[usage] for usage in usages])]
        if sans:
            extensions.append(x509.SubjectAlternativeName([self._san(san) for san in sans]))
        return self._signed(self._name(common_name, organization), key, *extensions), self._text(key)

    def _name(self, common_name, organization):
        names = {**self.NAMES, "ORGANIZATION_NAME": organization, "COMMON_NAME": common_name}
        return x509.Name([x509.NameAttribute(getattr(NameOID, kind), value) for kind, value in names.items()])

    def _san(self, text):
        try:
            return x509.IPAddress(ipaddress.ip_address(text))
        except ValueError:
            return x509.DNSName(text)

    def _signed(self, name, key, *extensions):
        now, day = datetime.datetime.now(datetime.timezone.utc), datetime.timedelta(days=1)
        builder = x509.CertificateBuilder().subject_name(name).issuer_name(self.name).public_key(key.public_key())
        builder = builder.serial_number(x509.random_serial_number()).not_valid_before(now - day).not_valid_after(now + 365 * day)
        for extension in extensions:
            builder = builder.add_extension(extension, critical=isinstance(extension, x509.BasicConstraints))
        return builder.sign(self._key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()

    def _text(self, key):
        form = (serialization.Encoding.PEM, serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption())
        return key.private_bytes(*form).decode()


def role_files(nodes, worker):
    """Return what the role has in its k8s_ca_conf_directory, by its file names and profiles: {name: PEM}."""
    addresses = [node.address for node in nodes]
    kubernetes, etcd = Authority("Kubernetes"), Authority("Etcd")
    service = ["kubernetes", "kubernetes.default", "kubernetes.default.svc", "kubernetes.default.svc.cluster"]
    service += ["kubernetes.default.svc.cluster.local", "127.0.0.1", "10.32.0.1", master.ADDRESS, foreign.ENDPOINT]
    component = "system:kube-{}".format
    rows = {
        "cert-k8s-apiserver": (kubernetes, "k8s-apiserver", "Kubernetes", [*addresses, *service]),
        "cert-k8s-controller-manager": (kubernetes, component("controller-manager"), component("controller-manager"), []),
        "cert-k8s-controller-manager-sa": (kubernetes, "service-accounts", "Kubernetes", []),
        "cert-k8s-scheduler": (kubernetes, component("scheduler"), component("scheduler"), []),
        "cert-admin": (kubernetes, "admin", "system:masters", []),
        "cert-worker": (kubernetes, f"system:node:{worker.name}", "system:nodes", [worker.address]),
        "cert-etcd-server": (etcd, "etcd-server", "Kubernetes", [*addresses, "127.0.0.1"]),
        "cert-etcd-peer": (etcd, "etcd-peer", "Kubernetes", [*addresses, "127.0.0.1"]),
        "cert-k8s-apiserver-etcd": (etcd, "etcd-client-k8s-apiserver-etcd", "Kubernetes", []),
    }
    files = {"ca-k8s-apiserver.pem": kubernetes.certificate, "ca-k8s-apiserver-key.pem": kubernetes.key}
    files |= {"ca-etcd.pem": etcd.certificate, "ca-etcd-key.pem": etcd.key}
    for name, (authority, common_name, organization, sans) in rows.items():
        usages = ["client"] if name == "cert-k8s-apiserver-etcd" else ["server", "client"]
        files[f"{name}.pem"], files[f"{name}-key.pem"] = authority.pair(common_name, organization, usages, sans)
    return files


def flags(node, nodes):
    """Return the roles' default flags by component."""
    ca, server = f"{PKI}/ca-k8s-apiserver.pem", f"{PKI}/cert-k8s-apiserver"
    account, clients = f"{PKI}/cert-k8s-controller-manager-sa", {}
    for name in ("controller-manager", "scheduler"):
        kubeconfig, pair = f"{CONF}/kube-{name}/kubeconfig", f"{PKI}/cert-k8s-{name}"
        clients[name] = {
            "bind-address": node.address, "authentication-kubeconfig": kubeconfig, "authorization-kubeconfig": kubeconfig,
            "requestheader-client-ca-file": ca, "client-ca-file": f"{server}.pem",
            "tls-cert-file": f"{pair}.pem", "tls-private-key-file": f"{pair}-key.pem",
        }  # fmt: skip
    client_url, peer_url = f"https://{node.address}:2379", f"https://{node.address}:2380"
    return {
        "etcd": {
            "name": node.name, "data-dir": "/var/lib/etcd", "wal-dir": "", "log-outputs": "systemd/journal", "logger": "zap",
            "cert-file": "/etc/etcd/cert-etcd-server.pem", "key-file": "/etc/etcd/cert-etcd-server-key.pem",
            "peer-cert-file": "/etc/etcd/cert-etcd-peer.pem", "peer-key-file": "/etc/etcd/cert-etcd-peer-key.pem",
            "trusted-ca-file": "/etc/etcd/ca-etcd.pem", "peer-trusted-ca-file": "/etc/etcd/ca-etcd.pem",
            "client-cert-auth": "true", "peer-client-cert-auth": "true",
            "advertise-client-urls": client_url, "listen-client-urls": f"{client_url},https://127.0.0.1:2379",
            "initial-advertise-peer-urls": peer_url, "listen-peer-urls": peer_url,
            "initial-cluster": ",".join(f"{peer.name}=https://{peer.address}:2380" for peer in nodes),
            "initial-cluster-token": "etcd-cluster-0", "initial-cluster-state": "new", "auto-compaction-retention": "0",
            "snapshot-count": "100000", "heartbeat-interval": "100", "election-timeout": "1000", "max-snapshots": "5",
            "max-wals": "5", "quota-backend-bytes": "0",
        },
        "kube-apiserver": {
            "advertise-address": node.address, "bind-address": node.address, "secure-port": "6443",
            "enable-admission-plugins": PLUGINS, "allow-privileged": "true", "authorization-mode": "Node,RBAC",
            "audit-log-maxage": "30", "audit-log-maxbackup": "3", "audit-log-maxsize": "100",
            "audit-log-path": "/var/log/kubernetes/kube-apiserver/audit.log", "event-ttl": "1h",
            "kubelet-preferred-address-types": "InternalIP,Hostname,ExternalIP", "runtime-config": "api/all=true",
            "service-cluster-ip-range": "10.32.0.0/16", "service-node-port-range": "30000-32767", "client-ca-file": ca,
            "etcd-servers": ",".join(f"https://{peer.address}:2379" for peer in nodes), "etcd-cafile": f"{PKI}/ca-etcd.pem",
            "etcd-certfile": f"{server}-etcd.pem", "etcd-keyfile": f"{server}-etcd-key.pem",
            "encryption-provider-config": f"{CONF}/kube-apiserver/encryption-config.yaml",
            "encryption-provider-config-automatic-reload": "true", "kubelet-certificate-authority": ca,
            "kubelet-client-certificate": f"{server}.pem", "kubelet-client-key": f"{server}-key.pem",
            "service-account-key-file": f"{account}.pem", "service-account-signing-key-file": f"{account}-key.pem",
            "service-account-issuer": f"https://{nodes[0].name}:6443",
            "tls-cert-file": f"{server}.pem", "tls-private-key-file": f"{server}-key.pem",
        },
        "kube-controller-manager": {
            **clients["controller-manager"], "kubeconfig": f"{CONF}/kube-controller-manager/kubeconfig", "secure-port": "10257",
            "cluster-cidr": "10.200.0.0/16", "allocate-node-cidrs": "true", "cluster-name": "kubernetes", "leader-elect": "true",
            "service-cluster-ip-range": "10.32.0.0/16", "root-ca-file": ca, "use-service-account-credentials": "true",
            "cluster-signing-cert-file": f"{server}.pem", "cluster-signing-key-file": f"{server}-key.pem",
            "service-account-private-key-file": f"{account}-key.pem",
        },
        "kube-scheduler": {**clients["scheduler"], "config": f"{CONF}/kube-scheduler/kube-scheduler.yaml"},
    }  # fmt: skip


def kubeconfig(files, name, host):
    def data(file):
        return base64.b64encode(files[file].encode()).decode()

    cluster = {"server": f"https://{host}:6443", "certificate-authority-data": data("ca-k8s-apiserver.pem")}
    user = {"client-certificate-data": data(f"{name}.pem"), "client-key-data": data(f"{name}-key.pem")}
    entries = {"clusters": [{"name": "k", "cluster": cluster}], "users": [{"name": "k", "user": user}]}
    entries["contexts"] = [{"name": "default", "context": {"cluster": "k", "user": "k"}}]
    return json.dumps({"apiVersion": "v1", "kind": "Config", "current-context": "default", **entries})


def layout(nodes, files):
    """Return the files of a controller by path, without its units."""
    scheduler = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration"}
    scheduler |= {
        "clientConnection": {"kubeconfig": f"{CONF}/kube-scheduler/kubeconfig"},
        "leaderElection": {"leaderElect": True},
    }
    texts = {f"{PKI}/{name}": text for name, text in files.items() if name.startswith(("ca-", "cert-k8s-"))}
    texts |= {f"/etc/etcd/{name}": text for name, text in files.items() if name.startswith(("ca-etcd", "cert-etcd-"))}
    for name in ("controller-manager", "scheduler"):
        texts[f"{CONF}/kube-{name}/kubeconfig"] = kubeconfig(files, f"cert-k8s-{name}", nodes[0].address)
    texts[f"{CONF}/kube-scheduler/kube-scheduler.yaml"] = json.dumps(scheduler)
    return texts | {f"{CONF}/kube-apiserver/encryption-config.yaml": foreign.ENCRYPTION}


def units(node, nodes, kubespray):
    """Return the units by path. kubespray's etcd runs as root, with its flags in variables, and numbers its members."""
    texts, by_component = {}, flags(node, nodes)
    for name, own in by_component.items():
        command = " ".join([f"/usr/local/bin/{name}", *(f'--{flag}="{value}"' for flag, value in own.items())])
        options = OPTIONS.replace("k8s", "etcd") + "Type=notify\n" if name == "etcd" else OPTIONS
        if name == "etcd" and kubespray:
            variables = {**own, "proxy": "off", "enable-v2": "true", "log-outputs": "stdout"}
            lines = [f"ETCD_{flag.upper().replace('-', '_')}={value}\n" for flag, value in variables.items() if value]
            texts["/etc/etcd.env"] = "".join(lines).replace("controller-", "etcd") + "ETCDCTL_ENDPOINTS=https://127.0.0.1:2379\n"
            command, options = "/usr/local/bin/etcd", "EnvironmentFile=/etc/etcd.env\nType=notify\nRestart=always\n"
        needs = AFTER_API * (name in foreign.COMPONENTS[2:])
        texts[f"/etc/systemd/system/{name}.service"] = (
            f"[Unit]\n{needs}[Service]\nExecStart={command}\n{options}[Install]\nWantedBy=multi-user.target\n"
        )
    return texts


def build(cluster, directory, ca_keys=True, kubespray=False):
    """Make a cluster of all controllers and the first worker. Returns it, and the files of the role's CA directory."""
    lab, programs = cluster.lab, foreign.programs(OLDEST_ETCD)
    worker, files = lab.workers[0], role_files(lab.nodes, lab.workers[0])
    handed_out = {name: text for name, text in files.items() if ca_keys or not (name.startswith("ca-") and "-key" in name)}
    foreign.balance(lab)
    for node in lab.nodes:
        for name in foreign.COMPONENTS:
            foreign.install(node, f"/usr/local/bin/{name}", programs[name])
        for path, text in layout(lab.nodes, handed_out).items():
            node.write(path, text, 0o640)
        for path, text in units(node, lab.nodes, kubespray).items():
            node.write(path, text)
        script = f"""
            useradd --system k8s; useradd --system etcd; chgrp -R k8s {CONF}; chgrp -R etcd /etc/etcd
            install -d -m 0770 -o k8s -g k8s /var/log/kubernetes /var/log/kubernetes/kube-apiserver
            install -d -m 0700 -o etcd -g etcd /var/lib/etcd
            install -d -m 0755 -o etcd -g etcd /opt/etcd
            systemctl daemon-reload; systemctl enable --now --no-block {" ".join(foreign.COMPONENTS)}
        """
        node.exec(["sh", "-ec", script])
    _join(worker, files, programs["kubelet"])
    credentials = {"ca": files["ca-k8s-apiserver.pem"], "crt": files["cert-admin.pem"], "key": files["cert-admin-key.pem"]}
    result = foreign.Foreign(cluster, directory, credentials, lab.nodes)
    cluster.wait_for("the API servers", lambda: all(cluster.get(node, "/readyz")[0] == 200 for node in [*lab.nodes, lab.master]))
    result.kubectl("apply", "--filename=-", input=RBAC)
    return result, files


def _join(node, files, kubelet):
    foreign.furnish(node, kubelet)
    home = "/etc/kubernetes/worker"
    for name in ("ca-k8s-apiserver.pem", "cert-worker.pem", "cert-worker-key.pem"):
        node.write(f"{home}/{name}", files[name], 0o600)
    settings = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration", **master.KUBELET_SETTINGS,
        "authentication": {"x509": {"clientCAFile": f"{home}/ca-k8s-apiserver.pem"}},
        "authorization": {"webhook": {"cacheUnauthorizedTTL": "1s"}},
        "tlsCertFile": f"{home}/cert-worker.pem", "tlsPrivateKeyFile": f"{home}/cert-worker-key.pem",
    }  # fmt: skip
    node.write(f"{home}/kubelet.yaml", json.dumps(settings))
    node.write(f"{home}/kubeconfig", kubeconfig(files, "cert-worker", foreign.ENDPOINT), 0o600)
    options = f"--config={home}/kubelet.yaml --kubeconfig={home}/kubeconfig --node-ip={node.address}"
    node.write("/etc/systemd/system/kubelet.service", foreign.KUBELET.format(options))
    node.exec(["systemctl", "enable", "--now", "kubelet"])

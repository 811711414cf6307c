"""A cluster that the real kubeadm makes on nodes of the lab, whose kubelets run etcd and the control plane as static pods."""

import base64
import contextlib
import io
import shlex
import tarfile

import yaml
from kclab import binaries, master, worker
from kclab.shell import run

from tests.support import TIMEOUT_S
from tests.support.nodes import foreign, saved
from tests.support.nodes.variants import merge
from tests.support.prepare import PREVIOUS_RELEASE

PKI = "/etc/kubernetes/pki"
SHARED = ["ca.crt", "ca.key", "sa.key", "sa.pub", "front-proxy-ca.crt", "front-proxy-ca.key", "etcd/ca.crt", "etcd/ca.key"]
# What the Debian packages of Kubernetes bring.
UNITS = {
    "kubelet.service": foreign.KUBELET.format(""),
    "kubelet.service.d/10-kubeadm.conf": """\
[Service]
Environment="FILES=--bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf --kubeconfig=/etc/kubernetes/kubelet.conf"
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
ExecStart=
ExecStart=/usr/bin/kubelet $FILES --config=/var/lib/kubelet/config.yaml $KUBELET_KUBEADM_ARGS
""",
}
CONFIG = f"""\
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v{PREVIOUS_RELEASE}
networking: {{podSubnet: 10.244.0.0/16}}
apiServer:
  certSANs: [{master.ADDRESS}]
  extraArgs:
    - {{name: encryption-provider-config, value: /config/encryption.yaml}}
    - {{name: admission-control-config-file, value: /config/admission.yaml}}
    - {{name: audit-policy-file, value: /config/audit.yaml}}
    - {{name: audit-log-path, value: /var/log/audit/audit.log}}
  extraVolumes:
    - {{name: config, hostPath: /etc/kubernetes/config, mountPath: /config, readOnly: true}}
    - {{name: audit, hostPath: /var/log/kube-audit, mountPath: /var/log/audit, pathType: DirectoryOrCreate}}
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: cgroupfs # as containerd has it here
{yaml.safe_dump(master.KUBELET_SETTINGS)}"""
FILES = {
    "encryption.yaml": foreign.ENCRYPTION,
    "audit.yaml": "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: Metadata, resources: [{resources: [secrets]}]}]",
    "admission.yaml": """\
apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins: [{name: PodSecurity, path: pod-security.yaml}]
""",
    "pod-security.yaml": """\
apiVersion: pod-security.admission.config.k8s.io/v1
kind: PodSecurityConfiguration
defaults: {enforce: baseline}
exemptions: {namespaces: [kube-system]}
""",
}
ANYWAY = "--ignore-preflight-errors=all"


@contextlib.contextmanager
def single(cluster, directory):
    """Boot the saved cluster of one controller and one worker."""
    lab = cluster.lab

    def make():
        lab.boot_with_mirror(workers=1, kubelets=True)
        return {name: path.read_text() for name, path in build(cluster, directory, count=1).files.items()}

    with foreign.cleanup(lab):
        booted = foreign.Foreign(cluster, directory, saved.boot(lab, "kubeadm", make), lab.nodes[:1])
        boot_ids = {
            node.exec(["cat", "/proc/sys/kernel/random/boot_id"]).stdout.strip() for node in (*booted.nodes, *lab.workers)
        }
        command = ["get", "nodes", "-o", "jsonpath={.items[*].status.nodeInfo.bootID}"]
        cluster.wait_for("the kubelets", lambda: {*booted.kubectl(*command, check=False).split()} == boot_ids)
        booted.kubectl("wait", "--for=condition=Ready", f"--timeout={TIMEOUT_S}s", "nodes", "--all")
        yield booted


def build(cluster, directory, count=3, address="", **changes):
    """
    Make a cluster of ``count`` controllers and a worker, without kube-proxy and CoreDNS. A single one has no endpoint.

    The first controller advertises ``address``. ``changes`` are merged into the ClusterConfiguration.
    """
    lab = cluster.lab
    first, *others = controllers = lab.nodes[:count]
    foreign.balance(lab)
    furnish([*controllers, *lab.workers], directory)
    config, kubelet = yaml.safe_load_all(CONFIG)
    config = merge(config, {"controlPlaneEndpoint": f"{foreign.ENDPOINT}:6443"} if others else {}, changes)
    init = {"apiVersion": config["apiVersion"], "kind": "InitConfiguration", "localAPIEndpoint": {"advertiseAddress": address}}
    first.write("/root/kubeadm.yaml", yaml.safe_dump_all([init, config, kubelet]))
    first.exec(["kubeadm", "init", "--config=/root/kubeadm.yaml", "--skip-phases=addon", ANYWAY])
    for node in others:
        for name in SHARED:
            node.write(f"{PKI}/{name}", read(first, f"{PKI}/{name}"), 0o600)
        join(node, "--control-plane")
    join(lab.workers[0])
    (user,) = yaml.safe_load(read(first, "/etc/kubernetes/admin.conf"))["users"]
    pair = {
        name: base64.b64decode(user["user"][f"client-{key}-data"]).decode()
        for name, key in {"crt": "certificate", "key": "key"}.items()
    }
    return foreign.Foreign(cluster, directory, {"ca": read(first, f"{PKI}/ca.crt"), **pair}, controllers)


def furnish(nodes, directory, release=PREVIOUS_RELEASE):
    """Give nodes what kubeadm needs: its packages, and on controllers its images. Offer ``worker.PACKAGES`` first."""
    programs = foreign.programs(master.ETCD_RELEASE, release)
    _pack(programs, release, directory / "images.tar")
    foreign.at_once(lambda node: _furnish(node, programs["kubelet"], directory / "images.tar"), nodes)


def read(node, path):
    return (node.root / path.lstrip("/")).read_text()


def join(node, *options):
    admin = ["env", "KUBECONFIG=/etc/kubernetes/admin.conf", "kubeadm", "token", "create", "--print-join-command"]
    node.exec([*shlex.split(node.lab.nodes[0].exec(admin).stdout), ANYWAY, *options])


def _pack(programs, release, target):
    """Make the images that kubeadm asks for: all of them have the same programs."""
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as archive:
        for name in foreign.COMPONENTS:
            entry = tarfile.TarInfo(f"usr/local/bin/{name}")
            entry.size, entry.mode = len(programs[name]), 0o755
            archive.addfile(entry, io.BytesIO(programs[name]))
    kubeadm = binaries.ensure(kubeadm=[master.RELEASE]) / f"v{master.RELEASE}/bin/linux/{binaries.ARCH}/kubeadm"
    names = run([kubeadm, "config", "images", "list", f"--kubernetes-version=v{release}"]).stdout.split()
    worker.save(target, layer.getvalue(), dict.fromkeys(names, {"Env": ["PATH=/usr/local/bin"]}))


def _furnish(node, kubelet, images):
    foreign.furnish(node, kubelet)
    (node.root / "usr/bin/kubeadm").symlink_to(f"{worker.PROGRAMS}/kubeadm")
    for name, text in UNITS.items():
        node.write(f"/usr/lib/systemd/system/{name}", text)
    node.exec(["systemctl", "enable", "kubelet"])
    if node.name.startswith("controller-"):
        for name, text in FILES.items():
            node.write(f"/etc/kubernetes/config/{name}", text, 0o600)
        with open(images, "rb") as file:
            node.exec(["ctr", "--namespace=k8s.io", "images", "import", "--digests=false", "-"], stdin=file)

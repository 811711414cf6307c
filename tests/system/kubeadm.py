"""A cluster that the real kubeadm makes on nodes of the lab, whose kubelets run etcd and the control plane as static pods."""

import io
import shlex
import tarfile

import by_hand
from kclab import binaries, master, worker
from kclab.lab import Lab
from kclab.shell import run

RELEASE, ENDPOINT = f"v{master.RELEASE}", "k8s.example.com"
# What the Debian packages of Kubernetes bring.
UNIT = """\
[Service]
Environment="FILES=--bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf --kubeconfig=/etc/kubernetes/kubelet.conf"
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
ExecStart=/usr/bin/kubelet $FILES --config=/var/lib/kubelet/config.yaml $KUBELET_KUBEADM_ARGS
Restart=always
RestartSec=2

[Install]
WantedBy=multi-user.target
"""
CONFIG = f"""\
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: {RELEASE}
controlPlaneEndpoint: {ENDPOINT}:6443
networking: {{podSubnet: 10.244.0.0/16}}
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: cgroupfs # as containerd has it here; the host's kernel and swap are none of a node's
failCgroupV1: false
failSwapOn: false
"""
NETWORK = """{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "isGateway": true, "ipMasq": true, "ipam":
  {"type": "host-local", "ranges": [[{"subnet": "10.250.NUMBER.0/24"}]], "routes": [{"dst": "0.0.0.0/0"}]}}]}"""
ANYWAY = "--ignore-preflight-errors=all"


class KubeadmLab(Lab):
    """A lab whose controllers can run pods, too."""

    controller = worker.Worker


def pack(target):
    """Make the images that kubeadm asks for: all of them have the same programs."""
    mirror = binaries.ensure([RELEASE], [master.ETCD_RELEASE], workers=[RELEASE], kubeadm=[RELEASE])
    programs = mirror / f"{RELEASE}/bin/linux/{binaries.ARCH}"
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as tar:
        for name in ("kube-apiserver", "kube-controller-manager", "kube-scheduler"):
            tar.add(programs / name, f"usr/local/bin/{name}")
        with tarfile.open(*mirror.glob(f"etcd/v{master.ETCD_RELEASE}/*.tar.gz")) as release:
            (etcd,) = [entry for entry in release if entry.name.endswith("/etcd")]
            data, etcd.name = release.extractfile(etcd), "usr/local/bin/etcd"
            tar.addfile(etcd, data)
    names = run([programs / "kubeadm", "config", "images", "list", f"--kubernetes-version={RELEASE}"]).stdout.split()
    worker.save(target, layer.getvalue(), dict.fromkeys(names, {"Env": ["PATH=/usr/local/bin"]}))


def furnish(node, images):
    """Give a node the kubelet of the packages, kubeadm, the images of the control plane, and a way out."""
    by_hand.install(node)
    node.write("/etc/cni/net.d/10-pods.conflist", NETWORK.replace("NUMBER", node.address.rpartition(".")[2]))
    (node.root / "usr/bin/kubeadm").symlink_to(f"{worker.PROGRAMS}/kubeadm")
    node.write("/usr/lib/systemd/system/kubelet.service", UNIT)
    node.write("/etc/hosts", f"{(node.root / 'etc/hosts').read_text()}{node.lab.nodes[0].address} {ENDPOINT}\n")
    node.exec(["systemctl", "enable", "kubelet"])
    with open(images, "rb") as file:
        node.exec(["ctr", "--namespace=k8s.io", "images", "import", "--digests=false", "-"], stdin=file)


def init(node):
    """Make the cluster on its first controller, without kube-proxy and CoreDNS."""
    node.write("/root/kubeadm.yaml", CONFIG)
    node.exec(["kubeadm", "init", "--config=/root/kubeadm.yaml", "--skip-phases=addon", ANYWAY])


def join(node):
    """Let a worker join, also one that had joined before."""
    kubectl(node.lab, "delete", "node", node.name, "--ignore-not-found")
    node.exec(["kubeadm", "reset", "--force"])
    admin = ["env", "KUBECONFIG=/etc/kubernetes/admin.conf", "kubeadm", "token", "create", "--print-join-command"]
    node.exec([*shlex.split(node.lab.nodes[0].exec(admin).stdout), ANYWAY])


def kubectl(lab, *words):
    """Run kubectl on the first controller with kubeadm's own kubeconfig; return what it said."""
    return lab.nodes[0].exec(["kubectl", "--kubeconfig=/etc/kubernetes/admin.conf", *words]).stdout

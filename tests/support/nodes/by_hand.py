"""Workers that are not declared: their operator installs the software, and joins them with `k8s_rollout.worker`."""

from kclab import binaries, packages, worker

from k8s_core.model.formats import toml
from tests.support import TIMEOUT_S

SYSCTL = "/etc/sysctl.d/k8s.conf"
CONTAINERD = {
    "version": 2,
    "plugins": {"io.containerd.grpc.v1.cri": {**worker.CONTAINERD, "cni": {"bin_dir": "/usr/lib/cni"}}},
}


def install(node):
    """Give a node containerd with its own configuration, and kubelet and kube-proxy in /usr/bin. Offer the packages first."""
    node.write("/etc/containerd/config.toml", toml.dump(CONTAINERD))
    node.write(SYSCTL, "net.ipv4.ip_forward = 1\n")  # so that it holds after a reboot, too
    apt = "apt-get -qqy --no-install-recommends -o Dpkg::Options::=--force-confold"
    node.exec(["sh", "-ec", f"{apt} update; {apt} install {' '.join(worker.PACKAGES)}; sysctl --load={SYSCTL}"])
    for name in (*binaries.WORKER_BINARIES, "kubectl"):
        node.exec(["ln", "-sf", f"{worker.PROGRAMS}/{name}", f"/usr/bin/{name}"])


def join(lab, nodes):
    packages.offer(lab, worker.PACKAGES)
    for node in nodes:
        install(node)
        lab.salt_run("k8s_rollout.worker", node.name, node.address)
    lab.salt("-L", ",".join(node.name for node in nodes), "state.apply", "kubernetes_controller.worker", timeout=TIMEOUT_S)
    for node in nodes:
        lab.kubectl("wait", "--for=create", f"--timeout={TIMEOUT_S}s", f"node/{node.name}")

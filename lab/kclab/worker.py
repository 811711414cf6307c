"""Nodes that may run pods. The formula installs their software; the lab stands in for a kernel and a registry."""

import functools
import hashlib
import io
import json
import shutil
import struct
import tarfile
from pathlib import Path

from . import addons, binaries, image, master, network, packages
from .cgroup import Cgroup
from .node import Node
from .shell import run, say

PACKAGES = ("containerd", "containernetworking-plugins", "ipset")  # that the formula installs
POD_IMAGE = "lab.local/busybox:1"  # it sleeps where it is given no command
COREDNS_IMAGE = "lab.local/coredns:1"
STATE = ("containerd", "kubelet", "cni")  # below /var/lib: no overlay can be the upper layer of another
PROGRAMS = "/usr/lib/kubernetes"  # for pods that need kubectl
IMAGES, CACHED_IMAGES = "/usr/lib/pod-images", f"pods/busybox-and-coredns-{addons.COREDNS}"
# The file capability cap_net_bind_service=+ep, as the kernel stores it.
MAY_BIND = struct.pack("<5I", 0x02000001, 1 << 10, 0, 0, 0).decode()
FLANNEL_MIRROR = f"{master.MIRROR}/flannel"
ROUTER_MIRROR = f"{master.MIRROR}/kube-router"
POD_NETWORK = Path(__file__).with_name("pod-network.yaml")
FILES = {
    "etc/systemd/system/containerd.service.d/lab.conf": f"""\
[Service]
ExecStartPre=
ExecStartPre=/bin/sh /usr/local/sbin/worker-prepare
ExecStartPost=/usr/bin/ctr --namespace k8s.io images import --digests=false {IMAGES}/busybox.tar
ExecStartPost=/usr/bin/ctr --namespace k8s.io images import --digests=false {IMAGES}/coredns.tar
""",
    "usr/local/sbin/worker-prepare": f"""\
# nspawn mounts the hierarchies of cgroup v1, where the host has them, read-only.
for directory in /sys/fs/cgroup/*; do mountpoint -q $directory && mount -o remount,bind,rw $directory; done
mount --make-rshared /
ip route replace default via {network.GATEWAY} # or no process of the node itself would reach a Service
# A kubelet sets these of the kernel, which is the host's: it finds them set.
mkdir -p /run/sysctl
for pair in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1; do
  echo ${{pair#*=}} >/run/sysctl/$(basename ${{pair%=*}})
  mountpoint -q /proc/sys/${{pair%=*}} || mount --bind /run/sysctl/$(basename ${{pair%=*}}) /proc/sys/${{pair%=*}}
done
[ -e /dev/kmsg ] || mknod -m 600 /dev/kmsg c 1 11 # it watches for kills by the kernel there
""",
}
# What containerd must do without in a container that reaches no registry.
CONTAINERD = {"sandbox_image": POD_IMAGE, "disable_apparmor": True, "restrict_oom_score_adj": True}


class Worker(Node):
    """A bare node with the rights to run pods. What its kubelet and containerd keep is beside its root on the host."""

    def __init__(self, lab, name, address):
        cache = binaries.default_cache().absolute()
        programs = cache / f"mirror/v{master.RELEASE}/bin/linux/{binaries.ARCH}"
        super().__init__(lab, name, address, [(programs, PROGRAMS), (cache / CACHED_IMAGES, IMAGES)])
        self.cgroup = Cgroup(self.unit, controllers=True)
        self.rights = ["--capability=all", "--system-call-filter=add_key keyctl bpf"]
        self.rights += [f"--bind={self.directory}/{name}:/var/lib/{name}" for name in STATE]

    def create(self, base):
        """Mount the overlay, as of any node, and add what stands in for a machine of its own."""
        for name in STATE:
            (self.directory / name).mkdir(parents=True, exist_ok=True)
        super().create(base)
        ensure(Path(base))
        for path, text in FILES.items():
            self.write(path, text)

    def start(self):
        """Boot the node in a new network namespace, so that no link, route or rule of the pod network outlives a reboot."""
        if not self.pid:
            network.remove(self.netns)
        super().start()


def ensure(base):
    """Fetch the packages that nodes with a kubelet install, and make the images of pods, once."""
    mirror = packages.fetch(base, [*PACKAGES, "busybox-static"])
    (base.parent / "pods").mkdir(exist_ok=True)
    image.once(base.parent / CACHED_IMAGES, functools.partial(_build, next(mirror.glob("busybox-static_*.deb"))))


def declare(lab, ipv6=False, flannel=True, coredns=True):
    """Put the lab's workers into its pillar, its controllers if they may run pods, and the formula's pod network and DNS."""
    packages.offer(lab, PACKAGES)
    runtime = {"plugins": {"io.containerd.grpc.v1.cri": CONTAINERD}}
    workers = {node.name: node.ipv6 if ipv6 else node.address for node in lab.workers}
    settings = {"on_controllers": bool(lab.record.get("kubelets")), "containerd": runtime}
    declared = {"workers": workers, "worker": settings}
    if flannel:
        declared["flannel"] = {"managed": True, "mirror": FLANNEL_MIRROR, "kube_router": {"mirror": ROUTER_MIRROR}}
        declared["binaries"] = {"checksums": flannel_pin() | router_pin()}
    if coredns:
        # Nodes know no DNS server, and CoreDNS needs one to forward to. Nothing answers there.
        declared["coredns"] = {"managed": True, "image": COREDNS_IMAGE, "forwarders": [network.GATEWAY]}
    master.declare_workers(lab.master, declared)


def flannel_pin(release=addons.FLANNEL):
    """Return the entry of ``binaries:checksums`` for the mirror's flanneld of a release."""
    return {f"flanneld-{release}.{binaries.ARCH}": hashlib.sha256(addons.flanneld(release).read_bytes()).hexdigest()}


def router_pin():
    """Return the entry of ``binaries:checksums`` for the mirror's kube-router."""
    return {addons.ROUTER_ARCHIVE: hashlib.sha256(addons.kube_router().read_bytes()).hexdigest()}


def connect(lab):
    """Install a pod network that is not the formula's, after a rollout without Flannel, and wait until all nodes are ready."""
    say(f"kubectl apply -f {POD_NETWORK.name}")
    lab.kubectl("apply", f"--filename={POD_NETWORK}")
    lab.kubectl("wait", "--for=condition=Ready", "--timeout=180s", "nodes", "--all")


def _build(package, directory):
    """Build beside the final name and rename, as the image."""
    work = directory.with_name("building")
    shutil.rmtree(work, ignore_errors=True)
    run(["dpkg-deb", "--extract", package, work])
    _pack(next(work.glob("**/bin/busybox")), work / "images/busybox.tar")
    _pack_coredns(work / "images/coredns.tar")
    (work / "images").rename(directory)
    shutil.rmtree(work)


def _pack(busybox, target):
    """Write the image of pods: busybox, with a link for each of its commands."""
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as tar:
        tar.add(busybox, "bin/busybox")
        for name in run([busybox, "--list"]).stdout.split():
            link = tarfile.TarInfo(f"bin/{name}")
            link.type, link.linkname = tarfile.SYMTYPE, "busybox"
            if name != "busybox":
                tar.addfile(link)
    # A process 1 without a handler ignores SIGTERM, and each shutdown of its node would wait 90 s for it.
    command = ["sh", "-c", "trap exit TERM; tail -f /dev/null & wait"]
    save(target, layer.getvalue(), {POD_IMAGE: {"Cmd": command, "Env": ["PATH=/bin"]}})


def _pack_coredns(target):
    """Write the image of CoreDNS. As in the official one, it does not run as root, and its file lets it bind port 53."""
    layer, program = io.BytesIO(), addons.coredns().read_bytes()
    with tarfile.open(fileobj=layer, mode="w") as tar:
        entry = tarfile.TarInfo("coredns")
        entry.size, entry.mode, entry.pax_headers = len(program), 0o755, {"SCHILY.xattr.security.capability": MAY_BIND}
        tar.addfile(entry, io.BytesIO(program))
    save(target, layer.getvalue(), {COREDNS_IMAGE: {"Entrypoint": ["/coredns"], "User": "65532:65532"}})


def save(target, layer, images):
    """Write images that have the one ``layer`` as `docker save` does; ``images`` says by name what each of them starts."""
    rootfs = {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]}
    files, manifest = {"layer.tar": layer}, []
    for name, config in images.items():
        text = json.dumps({"architecture": binaries.ARCH, "os": "linux", "config": config, "rootfs": rootfs}).encode()
        file = f"{hashlib.sha256(text).hexdigest()}.json"
        files[file] = text
        manifest.append({"Config": file, "RepoTags": [name], "Layers": ["layer.tar"]})
    files["manifest.json"] = json.dumps(manifest).encode()
    target.parent.mkdir(parents=True, exist_ok=True)
    with tarfile.open(target, "w") as tar:
        for name, data in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(data)
            tar.addfile(entry, io.BytesIO(data))

"""Nodes that may run pods. The formula installs their software; the lab stands in for a kernel, a registry and a pod network."""

import functools
import hashlib
import io
import json
import shutil
import tarfile
from pathlib import Path

from . import binaries, image, master, network, packages
from .cgroup import Cgroup
from .node import Node
from .shell import run, say

PACKAGES = ("containerd", "containernetworking-plugins")  # that the formula installs
POD_IMAGE = "lab.local/busybox:1"  # the only one there is; it sleeps where it is given no command
STATE = ("containerd", "kubelet", "cni")  # below /var/lib: no overlay can be the upper layer of another
PROGRAMS = "/usr/lib/kubernetes"  # for pods that need kubectl
IMAGES = "/usr/lib/pod-images"
POD_NETWORK = Path(__file__).with_name("pod-network.yaml")
FILES = {
    "etc/systemd/system/containerd.service.d/lab.conf": f"""\
[Service]
ExecStartPre=
ExecStartPre=/bin/sh /usr/local/sbin/worker-prepare
ExecStartPost=/usr/bin/ctr --namespace k8s.io images import --digests=false {IMAGES}/busybox.tar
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
        super().__init__(lab, name, address, [(programs, PROGRAMS), (cache / "pods/images", IMAGES)])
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


def ensure(base):
    """Fetch the packages that nodes with a kubelet install, and make the image of pods, once."""
    mirror = packages.fetch(base, [*PACKAGES, "busybox-static"])
    (base.parent / "pods").mkdir(exist_ok=True)
    image.once(base.parent / "pods/images", functools.partial(_build, next(mirror.glob("busybox-static_*.deb"))))


def declare(lab, ipv6=False):
    """Put the lab's workers into its pillar, and its controllers if they may run pods."""
    packages.offer(lab, PACKAGES)
    runtime = {"plugins": {"io.containerd.grpc.v1.cri": CONTAINERD}}
    workers = {node.name: node.ipv6 if ipv6 else node.address for node in lab.workers}
    settings = {"on_controllers": bool(lab.record.get("kubelets")), "containerd": runtime}
    master.declare_workers(lab.master, {"workers": workers, "worker": settings})


def connect(lab):
    """Install the pod network after a rollout, as an operator does, and wait until all nodes are ready."""
    say(f"kubectl apply -f {POD_NETWORK.name}")
    lab.kubectl("apply", f"--filename={POD_NETWORK}")
    lab.kubectl("wait", "--for=condition=Ready", "--timeout=180s", "nodes", "--all")


def _build(package, directory):
    """Build beside the final name and rename, as the image."""
    work = directory.with_name("building")
    shutil.rmtree(work, ignore_errors=True)
    run(["dpkg-deb", "--extract", package, work])
    _pack(next(work.glob("**/bin/busybox")), work / "images/busybox.tar")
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

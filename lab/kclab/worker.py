"""Workers: nodes with containerd, runc and CNI plugins over the image, on which a kubelet of the release runs pods."""

import functools
import hashlib
import io
import json
import shutil
import tarfile
import time
from pathlib import Path

from . import binaries, image, master, network
from .cgroup import Cgroup
from .node import Node
from .shell import run, say

PACKAGES = (
    "containerd", "runc", "containernetworking-plugins", "iptables", "nftables", "conntrack", "ethtool", "kmod", "mount",
    "busybox-static",
)  # fmt: skip
POD_IMAGE = "lab.local/busybox:1"  # the only one there is; it sleeps where it is given no command
STATE = ("containerd", "kubelet", "cni")  # below /var/lib: no overlay can be the upper layer of another
PROGRAMS = "/usr/lib/kubernetes"
FILES = {
    "etc/containerd/config.toml": f"""\
version = 2
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "{POD_IMAGE}"
  disable_apparmor = true
  restrict_oom_score_adj = true
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "/usr/lib/cni"
    conf_template = "/etc/containerd/cni.template"
""",
    # containerd writes it as soon as the node has its range of pods. Masqueraded, as controllers need no route to pods.
    "etc/containerd/cni.template": """\
{"cniVersion": "1.0.0", "name": "pods", "plugins": [
  {"type": "bridge", "bridge": "cni0", "isGateway": true, "ipMasq": true, "hairpinMode": true,
   "ipam": {"type": "host-local", "ranges": [[{"subnet": "{{.PodCIDR}}"}]], "routes": [{"dst": "0.0.0.0/0"}]}},
  {"type": "portmap", "capabilities": {"portMappings": true}}]}
""",
    "etc/systemd/system/containerd.service.d/lab.conf": """\
[Service]
ExecStartPre=
ExecStartPre=/bin/sh /usr/local/sbin/worker-prepare
ExecStartPost=/usr/bin/ctr --namespace k8s.io images import --digests=false /opt/pod-image.tar
""",
    "usr/local/sbin/worker-prepare": """\
# nspawn mounts the hierarchies of cgroup v1, where the host has them, read-only.
for directory in /sys/fs/cgroup/*; do mountpoint -q $directory && mount -o remount,bind,rw $directory; done
mount --make-rshared /
sysctl -qw net.ipv4.ip_forward=1
# A kubelet sets these of the kernel, which is the host's: it finds them set.
mkdir -p /run/sysctl
for pair in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1; do
  echo ${pair#*=} >/run/sysctl/$(basename ${pair%=*})
  mountpoint -q /proc/sys/${pair%=*} || mount --bind /run/sysctl/$(basename ${pair%=*}) /proc/sys/${pair%=*}
done
[ -e /dev/kmsg ] || mknod -m 600 /dev/kmsg c 1 11 # it watches for kills by the kernel there
""",
}
RECIPE = (PACKAGES, FILES, POD_IMAGE)


class Worker(Node):
    """A node that can run pods. What its kubelet and containerd keep is beside its root on the host."""

    def __init__(self, lab, name, address):
        programs = binaries.default_cache().absolute() / f"mirror/v{master.RELEASE}/bin/linux/{binaries.ARCH}"
        super().__init__(lab, name, address, [(programs, PROGRAMS)])
        self.cgroup = Cgroup(self.unit, controllers=True)
        self.rights = ["--capability=all", "--system-call-filter=add_key keyctl bpf"]
        self.rights += [f"--bind={self.directory}/{name}:/var/lib/{name}" for name in STATE]

    def create(self, base):
        """Mount the overlay, as of any node, with what workers have in between."""
        for name in STATE:
            (self.directory / name).mkdir(parents=True, exist_ok=True)
        super().create(f"{layer(Path(base))}:{base}")
        for name in (*binaries.WORKER_BINARIES, "kubectl"):
            link = self.root / "usr/bin" / name
            if not link.is_symlink():
                link.symlink_to(f"{PROGRAMS}/{name}")


def join(lab):
    """Let the lab's workers join the cluster, as an operator does whose workers are minions, and wait until they are ready."""
    if not lab.workers:
        return
    for node in lab.workers:
        say(f"salt-run k8s_rollout.worker {node.name} {node.address}")
        lab.salt_run("k8s_rollout.worker", node.name, node.address)
    say("salt 'worker-*' state.apply kubernetes_controller.worker")
    lab.salt("worker-*", "state.apply", "kubernetes_controller.worker", timeout=300)
    names = [f"node/{node.name}" for node in lab.workers]
    for condition in ("create", "condition=Ready"):
        lab.kubectl("wait", f"--for={condition}", "--timeout=120s", *names)
    found = json.loads(lab.kubectl("get", "nodes", "-o", "json").stdout)["items"]
    pods = {node["metadata"]["name"]: node["spec"]["podCIDR"] for node in found}
    for node in [*lab.nodes, *lab.workers]:
        for worker in lab.workers:
            if worker.name != node.name:
                node.exec(["ip", "route", "replace", pods[worker.name], "via", worker.address])
    for node in lab.workers:  # else no process of the node itself would reach a Service
        node.exec(["ip", "route", "replace", "default", "via", network.GATEWAY])


def layer(base):
    """Return the directory that lies over the image on workers, building it where this recipe has not been built yet."""
    name = f"worker-{hashlib.sha256(repr((base.name, RECIPE)).encode()).hexdigest()[:12]}"
    return image.once(base.with_name(name), functools.partial(_build, base))


def _build(base, layer):
    """Build beside the final name and rename, as the image."""
    started = time.monotonic()
    say(f"building what workers have over the image, once: {', '.join(PACKAGES[:3])}")
    work = layer.with_name("worker.building")
    shutil.rmtree(work, ignore_errors=True)
    image.change(work, base, image.IN_LAYER.format(packages=" ".join(PACKAGES)) + "  apt-get clean\n'\n")
    upper = work / "upper"
    for path in ("etc/resolv.conf", "etc/pip.conf"):
        (upper / path).unlink(missing_ok=True)
    for path in ("root", "var/lib/apt/lists"):
        shutil.rmtree(upper / path, ignore_errors=True)
    for path, text in FILES.items():
        (upper / path).parent.mkdir(parents=True, exist_ok=True)
        (upper / path).write_text(text, encoding="utf-8")
    _pack(next(upper.glob("**/bin/busybox")), upper / "opt/pod-image.tar")
    upper.rename(layer)
    shutil.rmtree(work, ignore_errors=True)
    say(f"the layer of workers is built, in {time.monotonic() - started:.0f} s")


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
    save(target, layer.getvalue(), {POD_IMAGE: {"Cmd": ["tail", "-f", "/dev/null"], "Env": ["PATH=/bin"]}})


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

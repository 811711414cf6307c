"""A cluster that another installer has made on the lab's nodes, behind a load balancer, and what an operator does to adopt it."""

import base64
import contextlib
import hashlib
import json
import os
import re
import subprocess
import sys
import tarfile
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import yaml
from kclab import binaries, haproxy, master, network, packages, worker
from kclab.shell import run

from tests.support import COMMAND_TIMEOUT_S, TIMEOUT_S
from tests.support.nodes import by_hand
from tests.support.nodes.endpoint_client import DROPPED
from tests.support.nodes.variants import SHORT_REHEARSAL, merge
from tests.support.prepare import PREVIOUS_RELEASE

ENDPOINT, PILLAR = "k8s.example.com", "/srv/pillar/kubernetes_controller.sls"
HOST = f"{master.ADDRESS} {ENDPOINT}\n"
COMPONENTS = ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"]
SECRET = base64.b64encode(hashlib.sha256(b"former installer").digest()).decode()  # the same in a saved cluster
ENCRYPTION = f"""\
kind: EncryptionConfiguration
apiVersion: apiserver.config.k8s.io/v1
resources:
  - resources: [secrets]
    providers: [{{aescbc: {{keys: [{{name: key1, secret: "{SECRET}"}}]}}}}, {{identity: {{}}}}]
"""
KUBELET = "[Service]\nExecStart=/usr/bin/kubelet {}\nRestart=always\nRestartSec=2\n[Install]\nWantedBy=multi-user.target\n"
NETWORK = """{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "isGateway": true, "ipMasq": true, "ipam":
  {"type": "host-local", "ranges": [[{"subnet": "10.250.NUMBER.0/24"}]], "routes": [{"dst": "0.0.0.0/0"}]}}]}"""
# What the lab needs beside the generated pillar. A rehearsal's unit has another name, so a marker fails only a real start.
OVERLAY = {
    "backups": {"schedule": master.distant_schedule()},
    "binaries": {"mirror": master.MIRROR},
    "etcd": {"mirror": f"{master.MIRROR}/etcd"},
    "rollout": {"ignore": ["plain-mirror"]},
    "unit": {"Service": {"ExecStartPre": "/usr/bin/test ! -e /etc/fail-%N"}},
    "worker": {"files": {"kubelet.yaml": master.KUBELET_SETTINGS}},
}


def programs(etcd_release, release=PREVIOUS_RELEASE):
    """Return the binaries by name. By default they are of the previous release, so that the cluster can be upgraded."""
    mirror = binaries.ensure([*dict.fromkeys([release, master.RELEASE])], [etcd_release], workers=[release])
    paths = {path.name: path for path in (mirror / f"v{release}/bin/linux/{binaries.ARCH}").iterdir()}
    with tarfile.open(*mirror.glob(f"etcd/v{etcd_release}/*.tar.gz")) as archive:
        etcd = {Path(entry.name).name: archive.extractfile(entry).read() for entry in archive if entry.name.endswith("/etcd")}
    return {name: paths[name].read_bytes() for name in (*COMPONENTS[1:], "kubelet")} | etcd


def install(node, path, data):
    target = node.root / path.lstrip("/")
    target.unlink(missing_ok=True)
    target.write_bytes(data)
    target.chmod(0o755)


def furnish(node, kubelet):
    """Give a node a container runtime, a pod network and the program ``kubelet``."""
    by_hand.install(node)
    install(node, "/usr/bin/kubelet", kubelet)
    node.write("/etc/cni/net.d/10-pods.conflist", NETWORK.replace("NUMBER", node.address.rpartition(".")[2]))


def at_once(function, nodes):
    with ThreadPoolExecutor() as pool:
        return list(pool.map(function, nodes))


def balance(lab):
    """Run the manual's load balancer on the master, and give it a name. It starts before the cluster has a CA to verify."""
    packages.offer(lab, ["haproxy", *worker.PACKAGES])
    lab.master.exec(["sh", "-ec", "apt-get -qq update; apt-get -qqy --no-install-recommends install haproxy"])
    lab.master.write("/etc/haproxy/haproxy.cfg", haproxy.configuration())
    lab.master.exec(["systemctl", "restart", "haproxy"])
    for node in lab.machines:
        node.write("/etc/hosts", (node.root / "etc/hosts").read_text() + HOST)


@contextlib.contextmanager
def machines(lab, **kinds):
    """Boot the lab with workers, and clean up afterwards."""
    lab.boot_with_mirror(**kinds)
    with cleanup(lab):
        yield


@contextlib.contextmanager
def cleanup(lab):
    """Remove what a reset would leave: the master outlives it, and other tests install HAProxy there themselves."""
    try:
        yield
    finally:
        if not os.environ.get("KC_KEEP"):
            lab.master.exec(["apt-get", "-qqy", "purge", "haproxy"], check=False)
            lab.master.write("/etc/hosts", (lab.master.root / "etc/hosts").read_text().replace(HOST, ""))
            lab.pillar(None)
            master.write_pillar(lab.master, lab.nodes)
            lab.remove_kubelets()


class Foreign:
    """``credentials`` has the PEM texts ``ca``, ``crt`` and ``key`` of an administrator from before the adoption."""

    def __init__(self, cluster, directory, credentials, nodes):
        self.cluster, self.lab, self.nodes = cluster, cluster.lab, nodes
        self.files = {name: directory / name for name in credentials}
        for name, text in credentials.items():
            self.files[name].write_text(text)
        self.token = self.pod = self.identity = None

    def kubectl(self, *arguments, server=master.ADDRESS, token=None, **options):
        kubectl = self.lab.fill_mirror() / f"v{master.RELEASE}/bin/linux/{binaries.ARCH}/kubectl"
        pair = [f"--client-certificate={self.files['crt']}", f"--client-key={self.files['key']}"]
        access = [f"--server=https://{server}:6443", f"--certificate-authority={self.files['ca']}", "--kubeconfig=/dev/null"]
        return run([*self._inside, kubectl, *access, *([f"--token={token}"] if token else pair), *arguments], **options).stdout

    @property
    def _inside(self):
        return ["nsenter", f"--net={network.NETNS / self.lab.netns}"]

    def populate(self):
        """Store a Secret, run a pod and get a token."""
        self.cluster.wait_for("the default account", lambda: self.kubectl("get", "serviceaccount", "default", check=False))
        self.kubectl("create", "secret", "generic", "kept", "--from-literal=key=value")
        self.kubectl("create", "configmap", "load")
        self.token = self.kubectl("create", "token", "default", "--duration=3h").strip()
        self.run_pod("kept")
        self.pod, self.identity = self.containers(), self.etcd_identity()

    def run_pod(self, name):
        self.kubectl("run", name, f"--image={worker.POD_IMAGE}")
        self.kubectl("wait", "--for=condition=Ready", f"--timeout={TIMEOUT_S}s", f"pod/{name}")

    def containers(self):
        (status,) = json.loads(self.kubectl("get", "pod", "kept", "-o", "json"))["status"]["containerStatuses"]
        return status["containerID"], status["restartCount"], status["ready"]

    def etcd_identity(self):
        """Return the member's and the cluster's ID, as the write-ahead log begins with them."""
        script = "head -c 64 $(ls /var/lib/etcd/member/wal/*.wal | head -n 1) | base64"
        return [node.exec(["sh", "-c", script]).stdout for node in self.nodes]

    def assert_works(self):
        """Each API server reads the Secret, accepts the old credentials and reaches the pod, which has never restarted."""
        for node in self.nodes:
            assert self.kubectl("get", "secret", "kept", "-o", "jsonpath={.data.key}", server=node.address) == "dmFsdWU="
            assert "system:serviceaccount:default:default" in self.kubectl(
                "auth", "whoami", server=node.address, token=self.token
            )
            assert self.kubectl("exec", "kept", "--", "hostname", server=node.address).strip() == "kept"
        assert self.containers() == self.pod

    @contextlib.contextmanager
    def load(self):
        """
        Write through the load balancer, and fail if a request does.

        etcd drops a write while its leader hands over (docs/endpoint.md), which each member may do once. So each of the two
        clients may lose that many. A quorum that is lost for less than etcd's timeout of 7 s can look the same.
        """
        arguments = [master.ADDRESS, "60", *(self.files[name] for name in ("ca", "crt", "key"))]
        client = [sys.executable, Path(__file__).with_name("endpoint_client.py"), *arguments]
        command = [*self._inside, *client, "/api/v1/namespaces/default/configmaps/load"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            try:
                yield
            finally:
                result = json.loads(process.communicate("", timeout=TIMEOUT_S)[0])
                print(f"load: {result}")
        assert result["answered"] > 100, result
        for (_, error), count in Counter((name, error) for _, name, error in result["failed"]).items():
            assert error == DROPPED and count <= len(self.nodes), result

    def run(self, command, *arguments, status=0):
        """Return the output of a command of the runner in one line."""
        result = self.lab.salt_run(f"k8s_rollout.{command}", *arguments, check=False, timeout=COMMAND_TIMEOUT_S)
        print(f"k8s_rollout.{command} {' '.join(arguments)}: exit status {result.returncode}\n{result.stdout}{result.stderr}")
        assert result.returncode == status
        assert SECRET not in result.stdout + result.stderr and "PRIVATE KEY" not in result.stdout + result.stderr
        return " ".join(result.stdout.split())

    def generate(self):
        """Return the output and the pillar."""
        (self.lab.master.root / PILLAR.lstrip("/")).unlink(missing_ok=True)
        output = self.run("adopt", ",".join(node.name for node in self.nodes), f"path={PILLAR}")
        text = (self.lab.master.root / PILLAR.lstrip("/")).read_text()
        print(text)
        assert SECRET not in text
        self.declare()
        return output, yaml.safe_load(text)["kubernetes_controller"]

    def declare(self, *declarations):
        self.cluster.pillar(merge(OVERLAY, SHORT_REHEARSAL, *declarations))

    def restore(self, path=None):
        """Delete the Secret, and get it back from a backup, by default a new one."""
        path = path or re.search(r"Wrote (\S+)", self.run("backup"))[1]
        self.kubectl("delete", "secret", "kept")
        token = re.search(r"confirm=(\w+)", self.run("restore", path))[1]
        self.run("restore", path, f"confirm={token}")
        self.assert_works()

    def adopted(self):
        """Return for each controller the components whose process is the formula's."""
        script = "for pid in $(pgrep '^(etcd|kube-(api|con|sch))'); do readlink /proc/$pid/exe; done"

        def programs(node):
            paths = node.exec(["sh", "-c", script], check=False).stdout.split()
            return sorted(Path(path).name for path in paths) == COMPONENTS and paths

        # A leader exits when its API server is away for 10 s, and the other tool starts it again after a pause.
        running = [self.cluster.wait_for(f"all components on {node.name}", partial(programs, node)) for node in self.nodes]
        return [sorted(Path(path).name for path in paths if path.startswith("/opt/")) for paths in running]

    def copies(self, node, key, *places):
        """Return the files of a node that have a line of this key."""
        return node.exec(["grep", "-rlsaF", "-e", (key.splitlines() * 3)[2], *places], check=False).stdout.split()

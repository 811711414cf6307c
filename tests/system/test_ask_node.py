"""The real kubelet, kube-proxy and containerd read a node's files. No node is needed."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest
from kclab import binaries, image, master, packages, runtime

from k8s_core.machine.kubelet import verification
from k8s_core.model.config import node_schema
from k8s_core.model.config.derive import workers
from k8s_core.model.config.derive.runtime import CRI
from k8s_core.model.config.parse import fields

KUBELET, PROXY, RUNTIME = "kubelet.yaml", "kube-proxy.yaml", node_schema.RUNTIME_CONFIG
LOGIN = {"username": "nodes", "password": {"pillar": "password"}}
SAMPLES = {"boolean": False, "integer": 1, "number": 0.5, "text": "a", "duration": "1s", "any": None}
RELEASES = pytest.mark.parametrize("release", ["", runtime.CONTAINERD], ids=["packaged", "downloaded"])


@pytest.fixture(scope="module")
def release_dir():
    mirror = binaries.ensure(workers=[master.RELEASE])
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        subprocess.run(
            ["dpkg-deb", "-x", next(packages.fetch(image.ensure(), ["containerd"]).glob("containerd_*")), name], check=True
        )
        directory.chmod(0o755)
        (directory / master.RELEASE).mkdir()
        (directory / master.RELEASE / "bin").symlink_to(mirror / f"v{master.RELEASE}/bin/linux/{binaries.ARCH}")
        yield directory


@pytest.fixture
def ask(resolve, release_dir, helpers, monkeypatch):
    monkeypatch.setenv("PATH", f"{release_dir}/usr/bin:{os.environ['PATH']}")

    def ask_(worker, release=""):
        if release and not (directory := release_dir / "containerd" / release).exists():
            shutil.unpack_archive(runtime.ensure() / f"containerd/v{release}" / runtime.ARCHIVE, directory)
        base = {"release_dir": str(release_dir), "runtime": {"release": release}, "files": {KUBELET: {"failCgroupV1": False}}}
        cfg = resolve({"workers": {"w1": ["10.8.0.201", "fd10:8::201"]}, "worker": helpers.over(base, worker)}, node=None)
        complaints = verification.complaints(
            workers.generation(cfg, workers.declared(cfg)["w1"], master.RELEASE, {"password": "sesame"})
        )
        print(complaints)
        assert "sesame" not in str(complaints)
        return [(own["verdict"], ":".join([own["file"], *own["path"]])) for own in complaints]

    return ask_


@RELEASES
def test_correct_files_get_no_complaint(ask, release):
    nvidia = {"runtime_type": "io.containerd.runc.v2", "options": {"BinaryName": "nvidia-container-runtime"}}
    section = {"containerd": {"runtimes": {"nvidia": nvidia}, "snapshotter": "native"}, "enable_selinux": False}
    worker = {
        "registries": {"docker.io": "mirror.example:5000", "mirror.example:5000": LOGIN},
        "sandbox_image": "mirror.example/pause:3.10",
        "containerd": {"plugins": {CRI: section}, "metrics": {"address": "127.0.0.1:1338"}, "disabled_plugins": []},
        "flags": {"v": 2, "eviction-hard": {"nodefs.available": "5%"}, "node-labels": {"a": "b"}},
        "files": {KUBELET: {"maxPods": "200", "systemReserved": {"cpu": 1}, "logging": {"format": "json"}}},
    }
    assert ask({}, release) == ask(worker, release) == []


def test_kubelet_and_kube_proxy_name_the_field(ask):
    for kubelet, proxy, verdict, keys in (
        ({"MaxPods": 1}, {"ipvs": {"strictArp": True}}, "unknown", [":MaxPods", ":ipvs:strictArp"]),
        ({"maxPods": "many"}, {"conntrack": {"min": "few"}}, "invalid", [":maxPods", ":conntrack:min"]),
        (
            {"shutdownGracePeriod": 30},
            {"iptables": {"syncPeriod": "1d"}},
            "invalid",
            [":shutdownGracePeriod", ":iptables:syncPeriod"],
        ),
        ({"maxPods": -1, "staticPodURL": "https://a/sesame"}, {"mode": "magic"}, "invalid", [":maxPods", ":mode"]),
        ({"maxPods": -1, "logging": {"format": "json"}}, {"clusterCIDR": "none"}, "invalid", [":maxPods", ":clusterCIDR"]),
        ({"featureGates": {"Magic": True}}, {"featureGates": {"Magic": True}}, "invalid", [":featureGates", ":featureGates"]),
    ):
        assert ask({"files": {KUBELET: kubelet, PROXY: proxy}}) == [(verdict, KUBELET + keys[0]), (verdict, PROXY + keys[1])]
    for flag in ("max-pod", "max-pods"):
        assert ask({"flags": {flag: "many"}}) == [("invalid", f"flags:{flag}")]


@RELEASES
def test_containerd_names_the_key(ask, release):
    for content, verdict, key in (
        ({"sandbox_image": "a"}, "unknown", "sandbox_image"),
        ({"plugins": {CRI: {"cni": {"conf_dirs": "/a"}}}}, "unknown", f"plugins:{CRI}:cni:conf_dirs"),
        ({"plugins": {CRI: {"enable_selinux": "maybe"}}}, "invalid", f"plugins:{CRI}:enable_selinux"),
        ("version = 2\nroot = /data\n", "invalid", "root"),
    ):
        assert ask({"containerd": content}, release) == [(verdict, f"{RUNTIME}:{key}")]


def sample(schema):
    if isinstance(schema, str):
        return SAMPLES[schema]
    return [sample(schema["[]"])] if "[]" in schema else {key: sample(child) for key, child in schema.items()}


def test_programs_read_every_field_of_the_table(ask):
    """The logging options are the first values that they validate, once they have decoded the whole file."""
    files = {name: sample(fields.schema(name)) for name in (KUBELET, PROXY)}
    for document in files.values():
        del document["apiVersion"], document["kind"], document["featureGates"]
    assert ask({"files": files}) == [("invalid", f"{name}:logging") for name in files]

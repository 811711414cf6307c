"""An adoption believes the running process. A real one, in a mount namespace, stands in for etcd in its container."""

import subprocess

import pytest
import yaml

from k8s_core.errors import FormulaError
from k8s_core.machine.etcd import datadir
from k8s_core.machine.operations import leftovers
from k8s_core.machine.preflight import way_back
from k8s_core.machine.probe import foreign, installer

URL = "https://127.0.0.1:2379"
VARIABLES = {"PATH": "/usr/bin:/bin", "GOGC": "50", "KUBERNETES_SERVICE_HOST": "10.32.0.1", "KUBERNETES_PORT_443_TCP": "tcp"}
SCRIPT = """
    mount --bind ssd data; mount --bind host.crt ca.crt
    exec 3<data/member/snap/db 4<data/member/wal/0-0.wal
    exec sh -c 'echo started; read line' etcd "$@"
"""


class Pod:
    """The process has ``ssd`` mounted at ``data``, where the host has a stale copy."""

    def __init__(self, root):
        self.root, self.pid = root, 0
        self.flags = [f"--data-dir={root}/data", f"--listen-client-urls={URL}", f"--trusted-ca-file={root}/ca.crt"]
        for directory in ("ssd", "data"):
            for name in ("snap/db", "wal/0-0.wal"):
                (root / directory / "member" / name).parent.mkdir(parents=True)
                (root / directory / "member" / name).touch()
        (root / "manifests").mkdir()
        (root / "ca.crt").touch()
        (root / "host.crt").write_text("certificate")

    def manifest(self, file, directory, name="etcd"):
        container = {"command": ["etcd", *self.flags], "env": [{"name": "GOGC", "value": "1"}]}
        container["volumeMounts"] = [{"name": "data", "mountPath": f"{self.root}/data"}]
        spec = {"containers": [container], "volumes": [{"name": "data", "hostPath": {"path": f"{self.root}/{directory}"}}]}
        (self.root / "manifests" / file).write_text(yaml.safe_dump({"metadata": {"name": name}, "spec": spec}))


def discover():
    return installer.discover("etcd", {"flags": {"etcd-servers": URL}})


@pytest.fixture
def pod(tmp_path, monkeypatch):
    pod = Pod(tmp_path)
    pod.manifest("etcd.yaml", "ssd")
    command = ["unshare", "--mount", "sh", "-ec", SCRIPT, "sh", *pod.flags]
    with subprocess.Popen(command, cwd=tmp_path, env=VARIABLES, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout.readline() == b"started\n"
        pod.pid = process.pid
        monkeypatch.setattr(installer, "running", lambda name: [process.pid] if name == "etcd" else [])
        monkeypatch.setattr(installer, "MANIFESTS", str(tmp_path / "manifests"))
        yield pod


@pytest.mark.parametrize("copy", ["etcd.bak", "etcd.yaml.orig"])
def test_copy_of_a_manifest_decides_nothing(pod, copy):
    pod.manifest(copy, "data")
    etcd = discover()
    assert (etcd["flags"]["data-dir"], etcd["flags"]["trusted-ca-file"]) == (f"{pod.root}/ssd", f"{pod.root}/host.crt")
    assert etcd["environment"] == {"GOGC": "50"} and "wal-dir" not in etcd["flags"]
    assert [*etcd["sources"]] == [f"{pod.root}/manifests/{name}" for name in (copy, "etcd.yaml")]
    assert f"{copy} differs from" in etcd["remarks"][0]
    assert [*way_back._other_data(etcd)] == []


def test_edited_manifest_is_no_way_back(pod):
    pod.manifest("etcd.yaml", "data")
    assert discover()["flags"]["data-dir"] == f"{pod.root}/ssd"
    (error,) = way_back._other_data(discover())
    assert f"would start it on {pod.root}/data" in error


def test_second_pod_is_refused(pod):
    pod.manifest("old.yaml", "data", name="etcd-old")
    with pytest.raises(FormulaError, match=r"old\.yaml has a second pod"):
        discover()


def test_renamed_directory_is_followed(pod):
    (pod.root / "ssd").rename(pod.root / "new disk")
    assert discover()["flags"]["data-dir"] == f"{pod.root}/new disk"


def test_database_that_was_replaced_under_etcd_is_refused(pod):
    (pod.root / "data/member/snap/db").rename(pod.root / "ssd/member/snap/db")
    with pytest.raises(FormulaError, match="has no data open"):
        discover()


def test_mounted_file_that_was_replaced_is_refused(pod):
    (pod.root / "host.crt").unlink()
    (pod.root / "host.crt").write_text("another")
    with pytest.raises(FormulaError, match=r"host\.crt is not the file that etcd"):
        discover()


def test_single_process_is_not_replaced_on_other_data(pod):
    assert datadir.other_place({"settings": {"data-dir": f"{pod.root}/data"}}, pod.pid) == f"{pod.root}/ssd"


def test_drop_in_replaces_the_data_directory_of_its_unit():
    assert datadir.named_by_unit(["ExecStart=etcd --data-dir=/old", "ExecStart=\nExecStart=etcd --data-dir /new"]) == "/new"


def test_container_with_a_replaced_file_is_found(pod):
    assert str(pod.pid) not in dict(leftovers._replaced_mounts())
    leftovers._replace(f"{pod.root}/host.crt", "renewed")
    assert dict(leftovers._replaced_mounts())[str(pod.pid)].endswith("/host.crt")


def test_further_scheduler_is_neither_adopted_nor_drift(pod, monkeypatch):
    name, flags = "kube-scheduler", {pod.pid: {}, 0: {"secure-port": "10260"}}
    for file, port, on_host in ((name, 10259, True), ("second", 10260, True), ("isolated", 10259, False)):
        spec = {"hostNetwork": on_host, "containers": [{"command": [name, f"--secure-port={port}"]}]}
        (pod.root / "manifests" / file).write_text(yaml.safe_dump({"metadata": {"name": file}, "spec": spec}))
    monkeypatch.setattr(installer, "running", lambda program: [*flags] if program == name else [])
    monkeypatch.setattr(installer, "_flags", lambda program, pid: flags[pid])
    monkeypatch.setattr(foreign.disk, "is_installed", lambda component: True)
    components = {name: {"name": name, "port": 10259, "home": str(pod.root)}}
    assert [*installer.discover(name, None)["sources"]] == [*foreign.manifests(components)] == [f"{pod.root}/manifests/{name}"]
    del flags[pod.pid]
    assert installer.discover(name, None) is None

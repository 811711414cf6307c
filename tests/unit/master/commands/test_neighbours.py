"""Two simulated clusters on one master. The first was named later, so its directory has the links to the second's machines."""

import shutil
import tarfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from k8s_core.errors import ConfigError
from k8s_core.master.backup import keys
from k8s_core.master.commands import fleet
from k8s_core.master.engine import reporter
from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.pki import archive, material, shares
from k8s_core.model.backups.backup import ArchivedFile
from k8s_core.model.runs.request import Request, WorkerArguments, Workflow
from k8s_core.model.runs.result import Outcome
from k8s_core.system import files
from tests.support.simulated import simulated_age
from tests.support.simulated.operator_machine import tree as contents
from tests.support.simulated.simulated_nodes import Nodes
from tests.support.simulated.simulation import Cluster, Machine, address


@pytest.fixture
def old(tmp_path):
    cluster = Cluster(tmp_path / "pki", ["c1"], {"pki": {"file_tree": str(tmp_path / "pki")}})
    cluster.writes_backups = True
    assert cluster.run("deploy").errors == []
    return cluster


@pytest.fixture
def new(old, tmp_path):
    cluster = Cluster(tmp_path / "new", ["c2"], {"pki": {"file_tree": str(old.directory)}, "workers": {"w1": address("w1")}})
    cluster.machines["w1"] = Machine()
    assert cluster.run("deploy").errors == []
    old.machines["w1"] = cluster.machines["w1"]
    return cluster


def state(cluster):
    return contents(cluster.directory), cluster.snapshot()


@pytest.mark.parametrize(
    ("workflow", "arguments"),
    [("renew", {"force": True}), ("deploy", {"confirm": True}), ("rotate_ca", {"authority": "kubernetes"})],
)
def test_commands_leave_the_neighbour_alone(old, new, workflow, arguments, monkeypatch):
    monkeypatch.setattr(Nodes, "listed", lambda *_, **__: {})  # the machine is shared, but its Node is in the neighbour's API
    (new.directory / f"hosts/w1/kubernetes_worker/{files.SCRATCH}1-write").write_text("of a run that is under way")
    before, trace = state(new), old.run(workflow, **arguments)
    text = trace.text.replace(str(old.directory.parent), "")  # the name of a test process, such as gw1, is part of that path
    assert (trace.errors, "w1" in text, state(new)) == ([], False, before)


def test_neighbours_machines_are_refused(old, new):
    before = state(new)
    traces = [old.run("evict", evict=name, confirm=True) for name in ("w1", "c2")]
    traces.append(old.run("worker", worker=WorkerArguments("w1", address("w1"))))
    old.declare(workers={"w1": address("w1")})
    traces.append(old.run("deploy"))
    assert old.run("reboot", confirm=True).errors == []  # which knows only the machines that are deployed
    old.declare(["c1", "c2"], workers={"w1": None})
    traces.append(old.run("deploy"))
    assert {(trace.outcome, "belongs to another cluster" in trace.text) for trace in traces} == {(Outcome.FAILED, True)}
    assert (state(new), old.rejected) == (before, set())


def test_machine_moves_to_the_first_cluster_and_back(old, new):
    for source, target in ((new, old), (old, new)):
        source.declare(workers={"w1": None})
        target.declare(workers={"w1": address("w1")})
        assert (source.run("deploy", remove=["w1"], ignore=["last-worker"]).errors, target.run("deploy").errors) == ([], [])
        assert [shares.managed(cluster.config["pki"]) for cluster in (source, target)] == [[], ["w1"]]
        assert (old.directory / "hosts/w1").resolve() == target.directory / "hosts/w1"


def test_backup_has_no_file_of_the_neighbour(old, new):
    shutil.copytree(new.directory / "hosts/c2", old.directory / "kept/withdrawn/hosts/c2")  # as release 1.1.0 left it
    (path,) = [result.fields["backup"] for result in old.run("backup").results if "backup" in result.fields]
    with tarfile.open(fileobj=simulated_age.opened(Path(path).read_bytes())) as outer:
        masters_part = outer.extractfile("master.tar.age").read()
    with tarfile.open(fileobj=simulated_age.opened(masters_part)) as backup:
        assert {name.split("hosts/")[1].split("/")[0] for name in backup.getnames() if "hosts/" in name} == {"c1"}


def test_restore_imports_no_file_of_the_neighbour(old, new):
    paths = ["shared/key", "hosts/c1/pki/key", "hosts/w1/kubernetes_worker/ca.crt", "kept/withdrawn/hosts/c2/pki/key"]
    run = old.run("status", test=True).runs[0]
    assert [*keys.without_foreign(run, dict.fromkeys(paths, ArchivedFile(0o600, b"")))] == paths[:2]


def test_neighbours_files_do_not_stand_in_for_lost_ones(old, new):
    assert [*reporter.master_certificates(str(old.directory))] == ["authorities", "admin"]
    for name in ("authorities", "shared", "hosts/c1"):
        shutil.rmtree(old.directory / name)
    assert (material.begun(old.config["pki"]), archive.candidates(str(old.directory), "shared/encryption-key1")) == (False, [])


def test_deploy_repairs_what_release_1_1_0_did(old, new):
    share = new.directory / "hosts/w1/kubernetes_worker"
    authority = (share / "ca.crt").read_text()
    shutil.copy(old.directory / "authorities/kubernetes-ca.crt", share / "ca.crt")
    new.machines["w1"].kubelet.credentials = shares.credentials(new.config["pki"], "w1")
    shutil.rmtree(new.directory / "hosts/c2/kubernetes_controller_pki")
    assert (new.run("deploy").errors, (share / "ca.crt").read_text()) == ([], authority)
    assert new.machines["w1"].kubelet.credentials == shares.credentials(new.config["pki"], "w1")


def test_timer_spares_a_cluster_that_the_fleet_has_not_reached(old, monkeypatch):
    monkeypatch.setattr(fleet, "roll", lambda *_: {"staging": (False, "failed")})
    declaration = SimpleNamespace(opts={}, stored={}, declared=lambda name: {}, record_dir=lambda name: str(old.state))
    old.declare(scheduler={"settings": {"v": 3}})
    fleet.deploy(["staging", "old"], 1, Request(Workflow.DEPLOY), declaration)
    assert (old.run("renew", scheduled=True).errors, [*old.pending("c1")]) == ([], ["kube-scheduler"])
    assert old.run("deploy").errors == []
    assert "only renew" not in old.run("renew", scheduled=True).text


def test_copied_pillar_blocks_only_the_copy(old, tmp_path):
    declaration, controllers = Declaration({}), {"c1": address("c1")}
    declaration.stored = {
        "kubernetes_controller_clusters": {
            name: {"kubernetes_controller": {"controllers": controllers, "pki": {"directory": str(directory)}}}
            for name, directory in (("old", old.directory), ("copy", tmp_path / "copy"))
        }
    }
    assert declaration.declared("old")["controllers"] == controllers
    with pytest.raises(ConfigError, match="c1 is a controller of copy and of old"):
        declaration.declared("copy")

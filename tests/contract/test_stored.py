"""
What a release has stored between runs is read whole, and with its meaning. stored.py lets the release's own code write it.

The checkout brings a simulated cluster into the same situation, and then gets the release's files in place of its own.
"""

import json
import re
import runpy
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from k8s_core.machine.generation import build, disk, edits, store
from k8s_core.machine.kubelet import containerd, layout
from k8s_core.master.backup import catalog
from k8s_core.master.state import node_notes
from k8s_core.model.backups import backup
from k8s_core.model.config import node_schema
from k8s_core.model.controllers import tasks
from k8s_core.model.nodes import node_reports
from k8s_core.model.runs.result import Outcome
from k8s_core.system import backups, files
from tests.support import interface

SCRIPT = Path(__file__).with_name("stored.py")
script = SimpleNamespace(**runpy.run_path(str(SCRIPT)))
RELEASES = interface.releases(since="1.2.0")  # which brought trials, holds and the runtime's files
pytestmark = pytest.mark.xdist_group("stored")  # so that only one of pytest's workers runs each release


@pytest.fixture(scope="module", params=RELEASES)
def stored(request, tmp_path_factory):
    """The directory with what the release wrote."""
    root, directory = tmp_path_factory.mktemp("release"), tmp_path_factory.mktemp("stored")
    interface.export(RELEASES[request.param]["commit"], root)
    subprocess.run(["env", f"PYTHONPATH={root}:{root}/_utils", sys.executable, SCRIPT, directory], check=True)
    return directory


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    return script.found(tmp_path_factory.mktemp("checkout") / "pki")


@pytest.fixture
def cluster(original, tmp_path):
    return original.copy(tmp_path / "pki")


@pytest.fixture
def inherit(cluster, stored):
    """Return a function that leaves the cluster in one of the release's situations, with the release's notes and hold."""

    def inherit_(situation):
        script.SITUATIONS[situation](cluster)
        shutil.rmtree(cluster.state / "nodes.d")
        shutil.copytree(stored / situation / "nodes.d", cluster.state / "nodes.d")
        cluster.forget_deployed()  # these releases stored none
        if situation == "hold":
            shutil.copy(stored / situation / "hold.json", cluster.state)
        for name in script.WORKERS:  # each simulation has its own certificates
            notes = json.loads((path := cluster.state / "nodes.d" / name).read_text())
            path.write_text(json.dumps({**notes, "credentials": cluster.machines[name].kubelet.credentials}))

    return inherit_


def leaves(document, path=()):
    """Return {path: value} of a JSON document, so that a later release may add fields at any depth."""
    if not isinstance(document, dict):
        return {path: document}
    return {place: leaf for key, value in document.items() for place, leaf in leaves(value, (*path, key)).items()}


def problems(cluster):
    return [(*problem["nodes"], problem["cause"]) for problem in cluster.run("status", test=True).results[-1].fields["problems"]]


def restarts(cluster):
    return {name: cluster.machines[name].kubelet.restarts for name in script.WORKERS}


@pytest.mark.parametrize("situation", script.SITUATIONS)
@pytest.mark.parametrize("name", script.WORKERS)
def test_notes_on_a_node_lose_no_field(stored, situation, name):
    """Notes that do not have today's type are taken for none at all, so a new field needs a default."""
    written = leaves(json.loads((stored / situation / "nodes.d" / name).read_text()))
    read = leaves(node_notes.load(str(stored / situation), name))
    if ("trial", "cordons") in written:  # release 1.3 named the actions that kept the node cordoned
        written["trial", "is_held"] = bool(written.pop(("trial", "cordons")))
    for path in [path for path in written if path[0] == "trials"]:  # release 1.2 had one for each action
        _, action, field, *rest = path
        value = written.pop(path)
        if field == "has_begun":
            written["trial", "stage"] = "open" if value else "observed"
        else:
            written[("trial", "changes", action) if field == "change" else ("trial", field, *rest)] = value
    assert written["server",] and {path: read.get(path) for path in written} == written


def test_open_trial_is_judged_by_its_baseline_and_holds_the_other_nodes(cluster, inherit):
    inherit("open trial")
    before = restarts(cluster)
    assert ("w1", "NodeChangeUnverified") in problems(cluster)
    trace = cluster.run("deploy")
    # Only the baseline knows that this pod worked before the change.
    assert trace.outcome is Outcome.FAILED and "kube-system/agent-w1" in trace.text and "rolled back" in trace.text
    assert [name for name, count in restarts(cluster).items() if count != before[name]] == ["w1"]


def test_open_trial_keeps_the_change_from_other_nodes_while_its_node_is_silent(cluster, inherit):
    inherit("open trial")
    cluster.machines["w1"].responds, before = False, restarts(cluster)
    assert cluster.run("deploy").outcome is Outcome.FAILED
    assert restarts(cluster) == before


def test_rollback_is_reported_until_the_pillar_is_corrected(cluster, inherit):
    inherit("rollback")
    assert problems(cluster) == [("w1", "NodeChangeRolledBack")]
    script.configure(cluster, harm=None)
    assert problems(cluster) == []


def test_timer_does_not_repeat_a_rolled_back_change_while_its_node_is_silent(cluster, inherit):
    inherit("rollback")
    cluster.machines["w1"].responds, before = False, restarts(cluster)
    trace = cluster.run("renew", scheduled=True)
    assert (trace.errors, restarts(cluster)) == ([], before)


def test_timer_leaves_a_held_change_to_a_deploy(cluster, inherit):
    inherit("hold")
    before = restarts(cluster)
    assert (cluster.run("renew", scheduled=True).errors, restarts(cluster)) == ([], before)
    assert cluster.run("deploy").errors == [] and restarts(cluster) != before


def test_task_log_keeps_success_failure_and_deadline(stored):
    renewal, drill = map(script.task_log(stored / "task log").state, (tasks.RENEWAL, tasks.DRILL))
    assert renewal["succeeded"] == script.SUCCEEDED
    assert tasks.failure(renewal, script.FAILED) == f"failed at {tasks.moment(script.FAILED)}: {script.ERROR}"
    assert not tasks.failure(drill, script.TIMEOUT - 1) and "it hangs, or was killed" in tasks.failure(drill, script.TIMEOUT + 1)


def test_backup_is_listed_and_unpacked_whole(stored, tmp_path):
    """From 1.3.0 on, it was written while its snapshot arrived."""
    sets = str(stored / "pki-backup-state/sets")
    (copy,) = backup.copies("master", sets, **backups.scan(sets))
    assert (copy["complete"], copy["release"], copy["unreadable_note"]) == (True, "1.37.2", False)
    catalog.unpack(copy["path"], str(unpacked := tmp_path / "unpacked"), "", "", {})
    with tarfile.open(copy["path"]) as archive:
        written = {member.name: archive.extractfile(member).read() for member in archive if member.isreg()}
    assert json.loads((unpacked / backup.FACTS).read_text()) == json.loads(written.pop(backup.FACTS))
    assert {name: (unpacked / name).read_bytes() for name in written} == written
    assert written.keys() >= {backup.SNAPSHOT, backup.PILLAR}
    key = "authorities/kubernetes-ca.key"
    assert (unpacked / backup.PKI / key).read_text() == (stored / "pki-backup" / key).read_text()


def test_backup_is_restored_by_a_new_master_on_new_machines(stored, tmp_path):
    cluster = script.Cluster(tmp_path / "pki", ["c1"])
    source = {"file": str(next(stored.glob("pki-backup-state/sets/*.tar")))}
    token = re.search(r"confirm=(\w+)", cluster.run("restore", source=source).text)[1]
    assert cluster.run("restore", source=source, token=token).errors == [] and cluster.serves
    for key in ("authorities/kubernetes-ca.key", "shared/service-account.key", "shared/encryption-key1"):
        assert (cluster.directory / key).read_text() == (stored / "pki-backup" / key).read_text()


@pytest.fixture
def home(stored, monkeypatch):
    monkeypatch.setattr(layout, "HOME", str(stored / "node"))
    return layout.HOME


def test_generation_of_a_node_is_what_the_same_pillar_declares_now(cluster, home):
    """Any difference restarts kubelet, kube-proxy or containerd, which CHANGELOG.md would have to announce."""
    texts = script.node_files(cluster)
    assert layout.read("good") == texts
    assert disk.target(home, "good") == node_reports.generation(node_reports.fingerprints(texts, True))


def test_runtime_of_a_node_differs_only_in_the_files_with_a_login(cluster, home):
    """The changelog of 1.2.1 announces that restart."""
    live, texts = layout.read("live"), script.node_files(cluster, **script.RUNTIME)
    differing = {name for name in {*live, *texts} if live.get(name) != texts.get(name)}
    assert differing <= {node_schema.RUNTIME_CONFIG, "docker.io@hosts.toml", "registry.example.com@hosts.toml"}
    assert node_reports.container_settings(live, True) == node_reports.container_settings(texts, True)  # so it needs no drain


def test_generation_that_has_failed_on_a_node_is_still_known(cluster, home):
    texts = script.node_files(cluster, flags={"v": 9})
    assert store.failures(home) == {node_reports.generation(node_reports.fingerprints(texts, True)): script.ERROR}


def test_loss_of_connections_is_recognised_in_a_failure_that_was_stored_as_text(tmp_path):
    (tmp_path / store.FAILED).write_text(json.dumps({"a": "it no longer reaches kubelet w1: refused", "b": "it crashed"}))
    store.record_failure(str(tmp_path), "c", "in other words", has_lost_connections=True)
    assert [digest for digest, entry in store.failed(str(tmp_path)).items() if entry["has_lost_connections"]] == ["a", "c"]


def test_files_of_the_runtime_keep_their_places_programs_and_secrets(home):
    live, good = layout.read("live"), layout.read("good")
    assert sorted(layout.place(name) for name in live if node_schema.is_runtime_file(name)) == [
        "/etc/containerd/certs.d/docker.io/hosts.toml",
        "/etc/containerd/certs.d/registry.example.com/hosts.toml",
        "/etc/containerd/config.toml",
        "/etc/containerd/kubernetes.env",
        "/etc/systemd/system/containerd.service.d/10-kubernetes.conf",
    ]
    assert containerd.program(live) == "/opt/kubernetes-node/containerd/2.3.7/bin/containerd"
    assert containerd.downloaded(live)["runc"] == "/opt/kubernetes-node/runc/1.5.3/bin" and not containerd.downloaded(good)
    # The way back to the good generation needs a drain.
    assert {*node_reports.container_settings(live, True)} - {*node_reports.container_settings(good, True)} == {"containerd=2.3"}
    assert "open-sesame" not in layout.redact("proxy login nodes:open-sesame")


@pytest.mark.parametrize("stored", [version for version in RELEASES if version != "1.2.0"], indirect=True)
def test_edit_on_a_controller_is_still_found_after_a_renewal(stored, monkeypatch):
    """The renewed generation matches its digest, so only its mark keeps the next renewal from replacing the edit."""
    monkeypatch.setattr(files, "owner", lambda status: ("root", "root"))
    home = stored / "edited"
    live = disk.read(f"{home}/live")
    declared = {name: live[name]._replace(text=text) for name, text in (script.UNEDITED | script.RENEWED).items()}
    monkeypatch.setattr(build, "contents", lambda component: declared)
    assert disk.digest_of(live) == disk.target(str(home), "live")
    assert edits.of_component(script.scheduler(home)) == [f"{home}/live/start"]

"""The master never generates a key that the cluster has, and a backup has the keys that the cluster uses."""

import base64
import gzip
import hashlib
import io
import json
import shutil
import struct
import tarfile
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
import yaml

from k8s_core.errors import FormulaError
from k8s_core.machine.generation import keys, store
from k8s_core.master.backup import identity, restoration, transfer
from k8s_core.master.backup.restore import AdoptKeys, CheckConfirmation
from k8s_core.master.backup.restore_preview import OpenBackup, TrySnapshot
from k8s_core.master.backup.steps import WriteBackup
from k8s_core.master.controllers.certificates import IssueCertificates
from k8s_core.master.controllers.steps import Survey
from k8s_core.master.engine.step import Phase
from k8s_core.master.minions import orders
from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.pki import rotation
from k8s_core.master.state import restoring
from k8s_core.model.backups import backup as layout
from k8s_core.system import pillar
from tests.support import master_settings
from tests.support.simulated import simulated_age

PKI = "kubernetes_controller_pki"
KEY2 = {"encryption": [{"resources": ["secrets"], "providers": [{"secretbox": {"keys": ["key2"]}}, {"identity": {}}]}]}
WRONG = base64.b64encode(bytes(32)).decode()
DATABASE = struct.pack("<16xIII28xQQ", 0xED0CDAED, 2, 4096, 2, 1).ljust(8192, b"\0")  # bbolt's meta page: two pages of 4 KiB
SNAPSHOT = gzip.compress(DATABASE + hashlib.sha256(DATABASE).digest())


@pytest.fixture
def cluster(steps, node, minions, resolve, components, declared, tmp_path, monkeypatch):
    """A master, and controllers whose live generations are real. Only Salt's transport and etcd are replaced."""
    root, directory = tmp_path / "pki", tmp_path / "sets"
    monkeypatch.setattr(Declaration, "stored", {"kubernetes_controller": declared})
    monkeypatch.setattr(identity, "USUAL", str(master_settings.write(tmp_path / "settings")))
    this = SimpleNamespace(root=root, layers=[], keys=None, answers={}, faults={}, steps=[])
    this.config = lambda: resolve({"pki": {"directory": str(root)}, "backups": {"sets": str(directory)}}, *this.layers, node=None)

    def survey(name, **_):
        fields = this.answers.get(name, {})
        keys = {"keys": this.keys} if this.keys else {}
        return None if fields is None else minions.status(**{"controllers": this.config()["controllers"], **keys, **fields})

    def step(_, nodes, call):
        what = call.function
        this.steps.append((what, nodes))
        if (what, *nodes) in this.faults:
            raise FormulaError(this.faults[(what, *nodes)])
        facts = {"revision": 7, "quorum": True, "totalKey": 5, "hash": 1, "binaries": {}, "size": len(SNAPSHOT)}
        facts["encryption"] = this.config()["encryption"]
        return dict.fromkeys(nodes, facts | {"whole": True, "joins": False, "keys": this.keys, "seconds": 1, "step": None})

    def manage(test=False):
        cfg = this.config()
        assert steps.attempt(Survey(required=False), cfg).result
        return steps.attempt(IssueCertificates(existence=("", None)), cfg, test)

    def backup(test=False):
        surveyed = steps.attempt(Survey(required=False), this.config(), test)
        return surveyed if surveyed.result is False else steps.attempt(WriteBackup(), this.config(), test)

    def confirm(file, name):
        exchange = Phase("Restore", lambda run: restoration.exchange(run, name, [AdoptKeys("Import the keys", name)]))
        return steps.execute([CheckConfirmation("Check", name, {"file": str(file)}), exchange], this.config())

    def deploy(*layers):
        this.layers += layers
        ret = manage()
        assert (ret.result, ret.warnings) == (True, []), ret.comment
        node.opts["pillar"][PKI] = {path.name: path.read_text() for path in (root / f"hosts/controller-1/{PKI}").iterdir()}
        resolved = components(*this.layers)
        for component in resolved.values():
            store.promote(component["home"], node.run(store.prepare, component))
        this.keys = keys.in_use(resolved)

    def step_or_error(*arguments):
        try:
            return step(*arguments), []
        except FormulaError as exc:
            return {}, [str(exc)]

    def go_back(copy):
        shutil.rmtree(root)
        shutil.copytree(copy, root)

    minions.functions["k8s_controller.survey"] = survey
    node.fake(orders.ask, side_effect=step)
    node.fake(orders.ask_any, side_effect=step_or_error)
    node.fake(transfer.stream, side_effect=lambda *arguments: arguments[-1](SNAPSHOT))
    node.fake(transfer.deliver, side_effect=lambda *arguments, **_: bool(Path(arguments[4]).read_bytes()))
    this.manage, this.deploy, this.go_back = manage, deploy, go_back
    this.copy = lambda: shutil.copytree(root, tmp_path / "old")
    this.backup, this.confirm = backup, confirm
    this.sets = lambda: sorted(directory.glob("*.tar*"))
    this.ask = lambda file: steps.attempt(TrySnapshot("Try", {"file": str(file)}), this.config())
    this.plan = lambda: restoring.plan(str(directory))
    deploy()
    with simulated_age.installed():
        yield this


def files_in(data):
    """Return the files of an encrypted backup, with those of the master's part in its place."""
    with tarfile.open(fileobj=simulated_age.opened(data)) as archive:
        members = {member.name: archive.extractfile(member).read() for member in archive if member.isreg()}
    members.pop(layout.SIGNATURE, None)
    masters_part = members.pop(layout.KEYS, None)
    return members | (files_in(masters_part) if masters_part else {})


def rewrite(encrypted, changes, earlier_release=False):
    """Turn a backup into a plain one, in which files are replaced or removed (None). Return its path."""
    members, path = files_in(encrypted.read_bytes()), encrypted.with_suffix("")
    encrypted.unlink()
    if earlier_release:
        facts = json.loads(members["facts.json"])
        changes = {**changes, "facts.json": json.dumps({key: value for key, value in facts.items() if key != "keys"})}
    with tarfile.open(path, "w") as archive:
        for name, data in (members | {name: text and text.encode() for name, text in changes.items()}).items():
            if data is not None:
                entry = tarfile.TarInfo(name)
                entry.size = len(data)
                archive.addfile(entry, io.BytesIO(data))
    return path


def rotate(node, cluster, name, steps=("trust", "sign", "drop", "end")):
    for step in steps:
        rotation.advance(cluster.config()["pki"], [name], step)
        cluster.deploy()


def test_older_master_generates_no_encryption_key(cluster, helpers, testmode):
    old = cluster.copy()
    cluster.deploy(KEY2)
    cluster.go_back(old)
    before = helpers.tree(cluster.root)
    ret = cluster.manage(test=testmode)
    assert ret.result is False
    assert f"{cluster.root}/shared/key2" in ret.comment and "controller-3" in ret.comment
    assert helpers.tree(cluster.root) == before


@pytest.mark.parametrize("name", ["kubernetes-ca", "signer-ca", "etcd-ca", "front-proxy-ca", "service-account"])
def test_pair_lost_without_trace_is_not_generated(cluster, name):
    for path in cluster.root.rglob(f"{name}.*"):
        path.unlink()
    ret = cluster.manage()
    assert (ret.result, name in ret.comment) == (False, True)
    assert not list(cluster.root.rglob(f"{name}.*"))


def test_masterless_controller_generates_no_live_key(cluster, node, components):
    node.fake(pillar.components, return_value=components())
    for path in cluster.root.rglob("encryption-key1"):
        path.unlink()
    ret = node.state("k8s_pki.managed", str(cluster.root), pki=cluster.config()["pki"], masterless=True)
    assert (ret.result, "encryption-key1" in ret.comment) == (False, True)


def test_new_signer_is_generated(cluster, components):
    cluster.deploy({"pki": {"authorities": {"signer": {"enabled": False}}}})
    for path in cluster.root.rglob("signer-ca.*"):
        path.unlink()
    cluster.layers.clear()
    cluster.keys = keys.in_use(components())
    assert cluster.backup().result
    assert str(cluster.root / "authorities/signer-ca.key") in cluster.manage().changes


def test_report_has_no_key(cluster):
    assert set(cluster.keys["encryption"]) == {"encryption-key1"}
    assert {len(keys) for keys in cluster.keys["trusted"].values()} == {1}
    assert (cluster.root / "shared/encryption-key1").read_text() not in json.dumps(cluster.keys)


@pytest.mark.parametrize("name", ["kubernetes", "signer", "etcd", "front-proxy", "service-account", "key2"])
def test_older_master_makes_no_backup(cluster, node, name):
    old = cluster.copy()
    if name == "key2":
        cluster.deploy(KEY2)
    else:
        rotate(node, cluster, name)
    assert cluster.backup(test=True).result is None
    cluster.go_back(old)
    for test in (True, False):
        ret = cluster.backup(test)
        assert (ret.result, f"/{name}" in ret.comment) == (False, True)
    assert cluster.sets() == []
    ret = cluster.manage(test=True)
    assert f"/{name}" in (ret.comment if name == "key2" else ret.warnings[0])


@pytest.mark.parametrize("name", ["shared/encryption-key1", "shared/service-account.key", "authorities/kubernetes-ca.key"])
@pytest.mark.parametrize("lost", [False, True])
def test_wrong_key_makes_no_backup(cluster, authorities, name, lost):
    (cluster.root / name).write_text(authorities["etcd"].key if name.endswith(".key") else WRONG)
    if lost:
        (cluster.root / name).unlink()
    ret = cluster.backup()
    assert (ret.result, name in ret.comment, cluster.sets()) == (False, True, [])


def test_backup_works_at_each_step_of_a_rotation(cluster):
    for step in ("trust", "sign", "drop", "end"):
        rotation.advance(cluster.config()["pki"], ["kubernetes"], step)
        assert cluster.backup(test=True).result is None, f"{step} on the master"
        cluster.deploy()
        assert cluster.backup(test=True).result is None, f"{step} on the nodes"


@pytest.mark.parametrize("earlier_release", [False, True])
@pytest.mark.parametrize("key", [WRONG, None])
def test_set_with_wrong_key_fails_its_test(cluster, key, earlier_release):
    cluster.backup()
    (path,) = cluster.sets()
    path = rewrite(path, {"pki/shared/encryption-key1": key}, earlier_release)
    ret = cluster.ask(path)
    assert (ret.result, "shared/encryption-key1" in ret.comment, cluster.plan()) == (False, True, {})
    assert {*path.parent.iterdir()} == {path, path.with_suffix(".json")}


@pytest.mark.parametrize("earlier_release", [False, True])
def test_set_from_before_rotations_passes(cluster, node, earlier_release):
    cluster.backup()
    (path,) = cluster.sets()
    path = rewrite(path, {}, earlier_release)
    rotate(node, cluster, "kubernetes")
    cluster.deploy(KEY2)
    ret = cluster.ask(path)
    assert ret.result, ret.comment


def test_restore_on_empty_machines_generates_no_key_of_the_set(steps, cluster):
    old = cluster.copy()
    cluster.deploy(KEY2)
    cluster.backup()
    cluster.go_back(old)
    ret = steps.attempt(OpenBackup("Open", str(cluster.sets()[0])), cluster.config())
    assert (ret.result, "shared/key2" in ret.comment) == (False, True)


def test_controllers_decide_which_key_is_restored(cluster, minion, tmp_path):
    name, right, wrong = "shared/encryption-key1", tmp_path / "right", tmp_path / "wrong"
    shutil.copy(cluster.root / name, right)
    for path in (wrong, cluster.root / name):
        path.write_text(WRONG)
    assert name in cluster.manage().warnings[0]  # the shares have the wrong key now
    (cluster.root / "cluster.json").write_text(json.dumps({"state": "founded", "nodes": {"controller-1": "10.8.0.101"}}))
    master = minion(master=True)
    assert master.modules["k8s_archive.restore"](str(cluster.root), name, str(wrong))["retcode"] == 1
    assert "in quotes" in master.modules["k8s_archive.restore"](str(cluster.root), 7)["error"]
    master.modules["k8s_archive.restore"](str(cluster.root), name, str(right))
    assert (cluster.root / name).read_text() == right.read_text()


@pytest.mark.parametrize(
    "answer", [None, {"runs": []}, {"errors": ["no pillar"], "controllers": None}], ids=["minion", "etcd", "pillar"]
)
def test_backup_with_a_controller_down(cluster, answer):
    cluster.answers["controller-1"] = answer
    ret = cluster.backup()
    assert (ret.result, len(cluster.sets())) == (True, 1)
    assert [("controller-1" in warning) for warning in ret.warnings] == [True]
    assert cluster.steps[0] == ("save", ["controller-2"])


def test_backup_asks_leader_first_then_others(cluster):
    cluster.answers["controller-3"] = {"member": {"leads": True}}
    cluster.faults["save", "controller-3"] = "controller-3: disk full"
    ret = cluster.backup()
    assert [nodes for step, nodes in cluster.steps if step == "save"] == [["controller-3"], ["controller-1"]]
    assert (ret.result, ret.warnings) == (True, ["controller-3: disk full"])


def test_backup_avoids_a_member_without_a_leader(cluster):
    cluster.answers |= {"controller-1": {"member": {"isolated": True}}, "controller-2": None}
    ret = cluster.backup()
    assert (ret.result, cluster.steps[0], len(ret.warnings)) == (True, ("save", ["controller-3"]), 2)


def test_backup_has_the_keys_behind_links(cluster, tmp_path):
    key = cluster.root / "shared/encryption-key1"
    secret = key.read_bytes()
    key.symlink_to(key.rename(tmp_path / "mounted key"))
    (cluster.root / "dangling").symlink_to("nowhere")
    (cluster.root / "circle").symlink_to(".")
    cluster.root.symlink_to(cluster.root.rename(tmp_path / "volume"))
    assert cluster.backup().result is True
    assert files_in(cluster.sets()[0].read_bytes())["pki/shared/encryption-key1"] == secret


def test_backup_has_the_pillar_of_its_named_cluster(steps, cluster, monkeypatch):
    named = {name: {"kubernetes_controller": {"controllers": {name: f"10.8.1.{ord(name)}"}}} for name in "ab"}
    monkeypatch.setattr(Declaration, "stored", {"kubernetes_controller_clusters": named})
    steps.run.request = replace(steps.run.request, cluster="b")
    ret = cluster.backup()
    assert ret.result is True, ret.comment
    saved = yaml.safe_load(files_in(cluster.sets()[0].read_bytes())["pillar.sls"])
    assert saved["kubernetes_controller"]["controllers"] == {"b": "10.8.1.98"}


def test_backup_fails_if_nobody_answers(cluster, testmode):
    cluster.answers |= dict.fromkeys(cluster.config()["controllers"])
    assert (cluster.backup(testmode).result, cluster.sets()) == (False, [])


@pytest.mark.parametrize("other", ["missing", "valid"])
def test_other_file_leaves_interrupted_restore_intact(cluster, tmp_path, other):
    cluster.backup()
    (path,) = cluster.sets()
    shutil.copy(path, tmp_path / "valid")
    cluster.ask(path)
    name, stop = cluster.plan()["name"], ("stop", *cluster.config()["controllers"])
    cluster.faults[stop] = "no answer"
    assert cluster.confirm(path, name).result is False
    plan = cluster.plan()
    for ret in (cluster.ask(tmp_path / other), cluster.confirm(tmp_path / other, name)):
        assert (ret.result, f"{path} confirm={name}" in ret.comment, cluster.plan()) == (False, True, plan)
    cluster.faults.clear()
    assert cluster.confirm(path, name).result


def test_typo_leaves_question_intact(cluster, tmp_path):
    cluster.backup()
    (path,) = cluster.sets()
    cluster.ask(path)
    assert cluster.ask(tmp_path / "typo").result is False
    assert cluster.confirm(path, cluster.plan()["name"]).result

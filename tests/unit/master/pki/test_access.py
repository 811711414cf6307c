"""``k8s_rollout.kubeconfig``, with real certificates."""

import base64
import datetime
import json
import stat
from pathlib import Path

import pytest
import yaml
from cryptography import x509

from k8s_core.master.controllers.certificates import IssueCertificates
from k8s_core.master.pki import rotation
from k8s_core.master.report import store
from k8s_core.master.report.record import Recorder
from k8s_core.model.pki import pem
from k8s_core.model.util import clock
from k8s_core.system.pki import issue, kubeconfig


@pytest.fixture
def pki(new_run, minions, monkeypatch):
    """The section ``pki`` of a master that has made its CAs."""
    monkeypatch.setattr(kubeconfig, "dns_error", lambda url: "")
    run = new_run()
    minions.functions["file.is_link"] = lambda node, path: False
    assert IssueCertificates().attempt(run).passed
    return run.config["pki"]


def certificate_of(record):
    return x509.load_pem_x509_certificate(kubeconfig.certificate(Path(record["kubeconfig"]["path"]).read_text()).encode())


def is_signed_by(record, pki, name):
    return pem.signed(certificate_of(record), issue.read_certificate(f"{pki['directory']}/authorities/{name}.crt"))


def test_kubeconfig_and_record(pki, runner, minions, tmp_path, capsys, monkeypatch):
    monkeypatch.setenv("SUDO_USER", "carol")
    minions.jobs.clear()
    record = runner.kubeconfig("alice@example.com", groups="developers,On call,developers", days=7)
    path, certificate = tmp_path / "cache/kubernetes_controller/kubeconfigs/alice@example.com", certificate_of(record)
    assert (record["retcode"], minions.jobs, stat.S_IMODE(path.stat().st_mode)) == (0, [], 0o600)
    assert [part.value for part in certificate.subject] == ["developers", "On call", "alice@example.com"]
    assert is_signed_by(record, pki, "kubernetes-ca")
    assert pem.public_keys(kubeconfig.pair(path.read_text())[1]) == pem.public_keys(issue.pem_of(certificate))
    assert round((certificate.not_valid_after_utc - datetime.datetime.now(datetime.timezone.utc)).total_seconds() / 3600) == 168
    stored = (tmp_path / "records/last.json").read_text()
    assert json.loads(stored)["kubeconfig"] == {
        "user": "alice@example.com",
        "groups": ["developers", "On call"],
        "expires": clock.timestamp(certificate.not_valid_after_utc.timestamp()),
        "serial": f"{certificate.serial_number:X}",
        "authority": "kubernetes",
        "path": str(path),
        "issued_by": "carol",
    }
    output = capsys.readouterr().out
    assert all(fact in output for fact in (str(path), record["kubeconfig"]["expires"], "RBAC"))
    assert yaml.safe_load(path.read_text())["users"][0]["user"]["client-key-data"][60:120] not in output + stored


@pytest.mark.parametrize(
    ("user", "groups"),
    [
        *(("alice", groups) for groups in ("system:masters", "a, system:masters", "System:Masters", [" system:masters"])),
        *(("alice", [name]) for name in ("a,system:masters", "system:masters\0", "system:nodes", "a ", "a\n", "g" * 65)),
        *((name, None) for name in ("system:kube-scheduler", "system:node:a", "kube-apiserver-kubelet-client")),
        *((name, None) for name in ("kubernetes-admin", "../a", "a/b", ".", "-a", "a b", "a\n", "ä", "a" * 65)),
    ],
)
def test_refused_names(runner, tmp_path, user, groups):
    record = runner.kubeconfig(user, groups=groups)
    assert (record["retcode"], record["failures"][0]["said"].partition(":")[0]) == (1, "groups" if groups else "user")
    assert not (tmp_path / "cache/kubernetes_controller/kubeconfigs").exists()


def test_test_run_writes_nothing(pki, runner, tmp_path):
    record = runner.kubeconfig("alice", test=True)
    assert (record["retcode"], "kubeconfig" in record, (tmp_path / "cache/kubernetes_controller/kubeconfigs").exists()) == (
        0,
        False,
        False,
    )


def test_replaces_only_its_own_file(pki, runner, tmp_path):
    first, second = (runner.kubeconfig("alice")["kubeconfig"] for _ in range(2))
    assert (first["path"], first["serial"] != second["serial"]) == (second["path"], True)
    merged = yaml.safe_load(Path(first["path"]).read_text())
    merged["users"].append({"name": "other", "user": {"token": "t"}})
    (tmp_path / "merged").write_text(yaml.safe_dump(merged))
    (tmp_path / "notes").write_text("a: [")
    (tmp_path / "link").symlink_to(first["path"])
    bob = runner.kubeconfig("bob")["kubeconfig"]["path"]
    for path in map(tmp_path.joinpath, ("merged", "notes", "link", runner.emergency_kubeconfig(), "pki/admin/admin.key", bob)):
        before = path.read_text()
        assert (runner.kubeconfig("alice", path=str(path))["retcode"], path.read_text()) == (1, before)
    assert runner.kubeconfig("alice", path=str(tmp_path))["retcode"] == 1


def test_rotation(pki, runner):
    rotation.advance(pki, ["kubernetes"], "trust")
    record = runner.kubeconfig("alice")
    assert (is_signed_by(record, pki, "kubernetes-ca"), len(record["warnings"])) == (True, 1)
    rotation.advance(pki, ["kubernetes"], "sign")
    assert is_signed_by(record, pki, "kubernetes-ca.former")
    record = runner.kubeconfig("alice")
    assert (is_signed_by(record, pki, "kubernetes-ca"), record["warnings"]) == (True, [])


def test_unfinished_exchange_is_refused(pki, runner):
    rotation.exchange(pki, ["kubernetes"])
    assert "overlap=False" in runner.kubeconfig("alice")["failures"][0]["said"]


def test_brought_ca(pki, runner, master_pillar, authorities, tmp_path):
    brought = authorities["kubernetes"].crt
    (tmp_path / "pki/brought").mkdir(exist_ok=True)
    (tmp_path / "pki/brought/kubernetes-ca.crt").write_text(brought)
    master_pillar["pki"]["authorities"] = {"kubernetes": {"managed": False}}
    record = runner.kubeconfig("alice")
    cluster = yaml.safe_load(Path(record["kubeconfig"]["path"]).read_text())["clusters"][0]["cluster"]
    assert (is_signed_by(record, pki, "signer-ca"), base64.b64decode(cluster["certificate-authority-data"]).decode()) == (
        True,
        brought,
    )
    master_pillar["pki"]["authorities"]["signer"] = {"enabled": False}
    assert "Have your CA sign" in runner.kubeconfig("bob")["failures"][0]["said"]


def test_master_without_ca(runner):
    assert "is missing" in runner.kubeconfig("alice")["failures"][0]["said"]


def test_emergency_kubeconfig(pki, runner):
    text = Path(runner.emergency_kubeconfig()).read_text()
    assert (
        pem.certificates(kubeconfig.certificate(text))[0].subject.rfc4514_string() == "CN=kubernetes-emergency,O=system:masters"
    )


def test_record_stays_while_valid_and_hides_no_rollout(pki, runner, tmp_path, monkeypatch):
    directory = tmp_path / "records"
    rollout = {**Recorder("1", "rollout", False, 1).record, "result": "ok", "retcode": 0}
    expired = {**Recorder("2", "kubeconfig", False, 2).record, "kubeconfig": {"user": "old", "expires": "1970-01-02T00:00:00Z"}}
    for record in (rollout, expired):
        store.save(store.create(str(directory), record["started"]), record)
    monkeypatch.setattr(store, "KEEP", 1)
    for user in ("alice", "bob", "system:masters", "system:masters"):
        runner.kubeconfig(user)
    records = [json.loads(path.read_text()) for path in directory.glob("rollout-*.json")]
    assert (len(records), {record["kubeconfig"]["user"] for record in records if "kubeconfig" in record}) == (4, {"alice", "bob"})
    assert runner.last()["jid"] == "1"

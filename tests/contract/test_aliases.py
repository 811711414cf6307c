"""The functions of 0.1.0 give the results that they gave then. tests/system/test_aliases.py has those that need a node."""

import grp
import hashlib
import os
import pwd
import re
import subprocess
from pathlib import Path

import pytest
import yaml
from cryptography.hazmat.primitives import hashes
from salt.exceptions import CommandExecutionError

from k8s_core.machine.generation import build, disk
from k8s_core.machine.rehearsal import sandbox, scratch
from k8s_core.system import pillar

BINARY, SHA256 = "/opt/kubernetes/1.37.2/bin/kube-scheduler", "ab" * 32
START = f"#!/bin/sh\n# kube-scheduler 1.37.2 sha256:{SHA256}\nexec {BINARY} \\\n  --v={{}}\n"
SECRETS = [{"resources": ["secrets"], "providers": [{"secretbox": {"keys": ["key2"]}}]}]
LIVE = {"controller-1": {"secrets": [["secretbox", "key1"]]}}


@pytest.fixture
def call(node):
    return lambda function, *args, **kwargs: node.modules[function](*args, **kwargs)


@pytest.mark.parametrize(
    ("function", "args", "expected"),
    [
        ("k8s_config.lease", ["kube-scheduler", {"leader-elect": "false"}], ""),
        ("k8s_config.lease", ["kube-scheduler", {}, "leaderElection: {resourceName: mine}"], "mine"),
        ("k8s_declared.nearest", ["kube-apisever", ["kube-apiserver", "kubectl"]], " (nearest: kube-apiserver)"),
        ("k8s_encryption.plan", [[], {}], {"steps": [], "fault": ""}),
        ("k8s_etcdctl.leads", [], False),
        ("k8s_generation.binary", ["/nonexistent"], {}),
        ("k8s_generation.with_flags", [START.format(1), {"v": "3"}], START.format(3)),
        ("k8s_overlap.covers", ["*.apps", "deployments.apps"], True),
        ("k8s_overlap.covers", ["*.apps", "secrets"], False),
        ("k8s_rotation.said", ["kubernetes", "end"], "kubernetes CA: rotated."),
        ("k8s_skew.version_refusals", [{"kube-apiserver": "1.37.2"}, {"kube-apiserver": "1.35.4"}, {}, ["skew"]], []),
    ],
)
def test_result(call, function, args, expected):
    assert call(function, *args) == expected


def test_skew(call):
    (refusal,) = call("k8s_skew.version_refusals", {"kube-apiserver": "1.37.2"}, {"kube-apiserver": "1.35.4"}, {})
    assert "1.36" in refusal
    assert '{"ignore": ["skew"]}' in call("k8s_skew.override", "skew")


def test_kept(call, tmp_path, authorities):
    directory, name, ca = str(tmp_path), "authorities/kubernetes-ca.key", authorities["kubernetes"]
    key = tmp_path / name
    key.parent.mkdir()
    key.with_suffix(".crt").write_text(ca.crt)
    assert call("k8s_kept.write", f"{key}.tmp", ca.key) is True
    assert call("k8s_kept.move", f"{key}.tmp", str(key)) is True
    assert key.stat().st_mode & 0o777 == 0o600
    stamp = call("k8s_kept.now")
    with call("k8s_kept.locked", directory):
        archived = call("k8s_kept.keep", directory, str(key), None, stamp)
    assert re.fullmatch(r"\d{8}T\d{6}Z", stamp)
    assert archived == f"{directory}/kept/{stamp}/{name}"

    key.unlink()
    assert call("k8s_kept.listed", directory) == call("k8s_kept.candidates", directory, name) == [archived]
    assert archived in call("k8s_kept.restore", directory, name)
    assert key.read_text() == ca.key

    (key.parent / ".new-abc").touch()
    assert [call("k8s_kept.sweep", directory) for _ in range(2)] == [1, 0]


def test_certificate(call, tmp_path, authorities):
    ca, other = authorities["kubernetes"], authorities["etcd"]
    leaf, expired = ca.issue("leaf", sans=["example.com"], days=(-1, 10.5)), ca.issue("expired", days=(-9, -3))
    assert call("k8s_certificate.describe", leaf.crt).startswith("CN=leaf, serial ")
    assert call("k8s_certificate.fingerprint", ca.crt) == ca.x509.fingerprint(hashes.SHA256()).hex()
    assert [call("k8s_certificate.is_file", text) for text in (leaf.crt, leaf.key)] == [True, False]
    assert call("k8s_certificate.problems", leaf.crt, leaf.key, ca.crt, "clientAuth", ["example.com"]) == []
    assert len(call("k8s_certificate.problems", leaf.crt, ca.key, other.crt, "serverAuth", ["example.org"])) == 4
    assert [call("k8s_certificate.key_problem", text) is None for text in (leaf.key, leaf.crt)] == [True, False]
    assert call("k8s_certificate.public_keys", leaf.crt + leaf.key) == call("k8s_certificate.public_keys", leaf.key) * 2
    assert call("k8s_certificate.fitting", other.crt + ca.crt, ca.key) == ca.crt
    assert [call("k8s_certificate.signed_by", leaf.crt, [other.crt, ca.crt])] == call("k8s_certificate.authorities", ca.crt)

    paths = [tmp_path / "leaf.crt", tmp_path / "expired.crt"]
    for path, pair in zip(paths, (leaf, expired), strict=True):
        path.write_text(pair.crt)
    assert [call("k8s_pki.has_ended", str(path)) for path in paths] == [False, True]
    ends = call("k8s_certificate.ends", str(tmp_path))
    assert re.fullmatch(r"10 days, until \d{4}-\d\d-\d\d \(CN=leaf\)", ends["leaf.crt"])
    assert int(ends["expired.crt"].split()[0]) < 0
    assert list(call("k8s_certificate.ends", str(tmp_path), 5)) == ["expired.crt"]


def test_kubeconfig(call, tmp_path, authorities):
    ca, path = authorities["kubernetes"], str(tmp_path / "config")
    pair, owner = ca.issue("me"), [pwd.getpwuid(os.getuid()).pw_name, grp.getgrgid(os.getgid()).gr_name]
    text = call("k8s_kubeconfig.render", "https://10.8.0.101:6443", "kubernetes", "me", ca.crt, pair.crt, pair.key)
    assert yaml.safe_load(text)["contexts"][0]["context"] == {"cluster": "kubernetes", "user": "me"}
    assert call("k8s_kubeconfig.certificate", text) == pair.crt
    assert call("k8s_kubeconfig.write", path, text, "0640", *owner) is True
    assert call("k8s_kubeconfig.differences", path, text, "0640", *owner) == {}
    assert call("k8s_kubeconfig.differences", path, text) == {"mode": {"old": "0640", "new": "0600"}}


def test_generation(call, tmp_path):
    home, names = str(tmp_path), []
    for verbosity in range(3):
        directory = tmp_path / "generations/new"
        directory.mkdir(parents=True)
        (directory / "start").write_text(START.format(verbosity))
        names.append(disk.digest_of(disk.read(str(directory))))
        directory.rename(directory.with_name(names[-1]))
    good, live, unused = names
    assert call("k8s_generation.promoted_at", home) is None
    assert call("k8s_generation.promote", home, live) is call("k8s_generation.promote", home, good, "good") is True
    assert isinstance(call("k8s_generation.promoted_at", home), float)
    assert call("k8s_generation.links", home) == {"live": live, "good": good}
    assert [call("k8s_generation.flags", home), call("k8s_generation.flags", home, "good")] == [{"v": "1"}, {"v": "0"}]
    assert call("k8s_generation.release", home) == "1.37.2"
    assert call("k8s_generation.binary", home) == {"path": BINARY, "sha256": SHA256}
    checksum = hashlib.sha256(START.format(0).encode()).hexdigest()
    assert call("k8s_generation.sha256", home, "start", "good") == call("k8s_binary.checksum", f"{home}/good/start") == checksum

    os.utime(tmp_path / "live/start", (0, 0))
    assert call("k8s_generation.touch", home) is True
    assert (tmp_path / "live/start").stat().st_mtime > 0
    (tmp_path / "generations" / unused / "start").write_text("edited")
    assert [call("k8s_generation.intact", home, name) for name in (live, unused, "missing")] == [True, False, False]
    assert call("k8s_generation.remember_failure", home, unused, "it crashed") is True
    assert call("k8s_generation.failures", home) == {unused: "it crashed"}
    assert call("k8s_generation.forget_failures", home) == [unused]
    assert call("k8s_generation.prune", home, 1) == [unused]


def test_sweep_drafts(call, tmp_path, monkeypatch):
    monkeypatch.setattr(build, "DRAFT", str(tmp_path / "draft"))
    with subprocess.Popen(["true"]) as ended:
        pass
    orphan, in_use = (tmp_path / f"draft-{pid}-abc" for pid in (ended.pid, os.getpid()))
    orphan.mkdir()
    in_use.mkdir()
    assert call("k8s_generation.sweep_drafts") == [str(orphan)]
    assert in_use.exists()


def test_resolve(call, defaults, declared):
    facts = {"id": "controller-2", "arch": "amd64", "interfaces": {"tap0": ["10.8.0.102"]}}
    assert call("k8s_config.resolve", defaults, declared, facts)["components"]["etcd"]["address"] == "10.8.0.102"
    config, errors = call("k8s_declared.over", defaults, declared, facts)
    assert (config["controllers"], errors) == (declared["controllers"], [])
    (error,) = call("k8s_declared.over", defaults, declared, {**facts, "id": "stranger"})[1]
    assert "stranger" in error


@pytest.mark.parametrize(
    ("args", "kwargs", "expected"),
    [
        ([{"version": "mine"}], {}, ({"version": "mine"}, False)),
        ([{"version": "mine"}], {"fresh": True}, ({"version": "mine"}, True)),
        ([None, True], {}, (None, True)),
        ([True], {}, (None, True)),
        ([False], {}, (None, False)),
        ([], {"fresh": True}, (None, True)),
    ],
)
def test_config_load_takes_both_forms(node, call, args, kwargs, expected):
    node.fake(pillar.load, lambda job, defaults=None, fresh=False: (defaults, fresh))
    assert call("k8s_config.load", *args, **kwargs) == expected


def test_encryption_plan_takes_both_forms(call, resolve):
    plan = call("k8s_encryption.plan", SECRETS, LIVE)
    assert [step["step"] for step in plan["steps"]] == ["add", "promote", "rewrite", "drop"]
    assert plan == call("k8s_encryption.plan", declared=SECRETS, lives=LIVE)
    assert "secrets" in call("k8s_encryption.plan", SECRETS, LIVE, ["secrets"])["fault"]

    config, answers = resolve(node=None), {"controller-1": "it crashed"}
    plan = call("k8s_encryption.plan", config, answers)
    assert "controller-1" in plan["fault"]
    assert (
        plan == call("k8s_encryption.plan", config, answers=answers) == call("k8s_encryption.plan", cfg=config, answers=answers)
    )


def test_snapshot_of_unknown_component(node, call, tmp_path):
    node.fake(pillar.valid, return_value={"components": {"kube-apiserver": {}}})
    with pytest.raises(CommandExecutionError, match="kube-apisever.*kube-apiserver"):
        call("k8s_snapshot.save", "kube-apisever", str(tmp_path / "etcd.db"))


def test_failed_stage_restore_keeps_the_snapshot(node, call, tmp_path, monkeypatch):
    def consume(row, snapshot, member, peer_url):
        Path(snapshot).write_bytes(b"")
        raise CommandExecutionError("no space left")

    (tmp_path / "sandbox").mkdir()
    monkeypatch.setattr(scratch, "WHERE", str(tmp_path / "sandbox"))
    node.fake(sandbox.restore, consume)
    backup = tmp_path / "backup.db"
    backup.write_bytes(b"data")
    with pytest.raises(CommandExecutionError):
        call("k8s_stage.restore", {}, str(backup), "default")
    assert backup.read_bytes() == b"data"

"""Whose fault it is that an object cannot be read, and moving it aside and back. The errors are those of Kubernetes 1.37."""

import base64
import json
import re
import shlex
from dataclasses import dataclass, field

import pytest

from k8s_core.errors import FormulaError
from k8s_core.machine.operations import quarantine
from k8s_core.machine.probe import storage
from k8s_core.model.controllers.causes import Cause

SECRET, CUSTOM = "/registry/secrets/a/b", "/registry/example.org/limits/c"
OLD, NEW, KMS = (b"k8s:enc:" + name + b':\0\n"\xff' for name in (b"secretbox:v1:old", b"secretbox:v1:new", b"kms:v2:vault"))
CORRUPT = "StorageError: corrupt object, Code: 7, Key: {key}, ResourceVersion: 0, AdditionalErrorMsg: "
UNDECODABLE, UNDECRYPTABLE = CORRUPT + "object not decodable revision=3: ", CORRUPT + "data is not transformable revision=0: "
GARBAGE, WRONG_KEY = UNDECODABLE + "illegal base64 data at input byte 4", UNDECRYPTABLE + "no matching key was found"
WEBHOOK = UNDECODABLE + 'conversion webhook for example.org/v1, Kind=Limit failed: Post "https://hook/": unexpected EOF'
DROPPED = "request to convert CR from an invalid group/version: example.org/v0"
PLUGIN = UNDECRYPTABLE + "failed to decrypt DEK, error: rpc error: code = Unavailable"
DISCOVERY = {
    "/apis": {"groups": [{"name": "example.org", "versions": [{"groupVersion": "example.org/v1"}]}]},
    "/apis/example.org": {"versions": [{"groupVersion": "example.org/v1"}, {"groupVersion": "example.org/v2"}]},
    **{f"/apis/example.org/{name}": {"resources": [{"name": "limits", "verbs": ["watch"]}]} for name in ("v1", "v2")},
    "/api/v1": {"resources": [{"name": "secrets", "verbs": ["watch"]}]},
}


def rules(*keys):
    return [
        {
            "resources": ["secrets"],
            "providers": [{"secretbox": {"keys": [*keys]}}, {"kms": {"name": "vault", "apiVersion": "v2"}}],
        }
    ]


@dataclass
class Cluster:
    """One object. Of an API server, "" stands for success, and None for silence."""

    api: dict
    key: str = SECRET
    value: bytes | None = OLD
    revision: int = 5
    error: str = ""
    others: list = field(default_factory=lambda: [WRONG_KEY, WRONG_KEY])
    is_plugin_up: bool = False
    is_contended: bool = False

    def answer(self, error):
        body = {"message": error.format(key=self.key), "metadata": {}}
        return {"status": 500 if error else 200, "body": json.dumps(body)}

    def request(self, _, path, **__):
        if path in DISCOVERY:
            return {"status": 200, "body": json.dumps(DISCOVERY[path])}
        if path.startswith("/readyz"):
            return self.answer("" if self.is_plugin_up else "failed")
        return self.answer("" if "example.org/v1/" in path else self.error)

    def neighbours(self, *_):
        return {f"c{number}": None if error is None else self.answer(error) for number, error in enumerate(self.others, 2)}

    def etcdctl(self, _, arguments, __, stdin=""):
        if arguments[0] == "get":
            exists = self.value is not None and arguments[-1] == self.key
            pairs = [{"key": "", "value": base64.b64encode(self.value).decode(), "mod_revision": self.revision}] if exists else []
            return json.dumps({"kvs": pairs})
        if self.is_contended or f'= "{self.revision if self.value else 0}"' not in stdin:
            return "{}"
        written = re.search(r'^put \S+ "(.*)"', stdin, re.M)
        self.value, self.revision = written and bytes.fromhex(written[1].replace("\\x", "")), self.revision + 1
        return '{"succeeded": true}'

    def range(self, _, prefix):
        return [(self.key.encode(), self.value)] * self.key.encode().startswith(prefix)

    def log(self, *_):
        resource = "secrets" if self.key == SECRET else "limits.example.org"
        return [f"cacher ({resource}): unexpected ListAndWatch error: {self.error}"] * bool(self.error)

    def move_aside(self, test=False, force=False, key=None):
        return quarantine.move_aside({"kube-apiserver": self.api}, key or self.key, test, force)

    def put_back(self, path, test=False, replace=False):
        return quarantine.put_back({"kube-apiserver": self.api}, path, test, replace)


@pytest.fixture
def cluster(monkeypatch, tmp_path):
    fake = Cluster({"home": str(tmp_path), "minion": "c1", "files": {"encryption.yaml": {"encryption": rules("old")}}})
    monkeypatch.setattr(storage.encrypted, "configured", lambda _: rules("old"))
    monkeypatch.setattr(storage.encrypted, "_stored", fake.range)
    monkeypatch.setattr(storage.apiserver, "request", fake.request)
    monkeypatch.setattr(storage.neighbours, "read", fake.neighbours)
    monkeypatch.setattr(storage.etcdctl, "environment", lambda _: {})
    monkeypatch.setattr(storage.etcdctl, "ask", fake.etcdctl)
    monkeypatch.setattr(storage.processes, "journal", fake.log)
    return fake


CASES = {  # what differs from a sound Secret, the cause, and what the quarantine takes: nothing more, force, or None for never
    "sound": ({}, None, None),
    "lost key": ({"value": NEW}, Cause.UNREADABLE_OBJECT, ""),
    "damaged ciphertext": ({"error": WRONG_KEY}, Cause.UNREADABLE_OBJECT, ""),
    "garbage": ({"key": CUSTOM, "value": b"x", "error": GARBAGE, "others": [None, GARBAGE]}, Cause.UNREADABLE_OBJECT, ""),
    "garbage before 1.37": ({"key": CUSTOM, "value": b"x", "error": "proto: illegal tag 0"}, Cause.UNREADABLE_OBJECT, ""),
    "key of another server": ({"value": NEW, "others": [WRONG_KEY, ""]}, Cause.MISSING_KEY, None),
    "other secret of the same name": ({"error": WRONG_KEY, "others": ["", None]}, Cause.MISSING_KEY, None),
    "silent server": ({"value": NEW, "others": [WRONG_KEY, None]}, Cause.MISSING_KEY, "force"),
    "no identity provider": ({"value": b"k8s\0sound"}, Cause.MISSING_KEY, None),
    "conversion webhook": ({"key": CUSTOM, "value": b"{}", "error": WEBHOOK}, Cause.CONVERSION_WEBHOOK, None),
    "KMS plugin down": ({"value": KMS, "error": PLUGIN}, Cause.READ_FAILS, None),
    "KMS plugin refuses": ({"value": KMS, "error": PLUGIN, "is_plugin_up": True}, Cause.READ_FAILS, "force"),
    "newer release": ({"error": UNDECODABLE + 'no kind "A" is registered for version "v9"'}, Cause.READ_FAILS, "force"),
    "version left the CRD": ({"key": CUSTOM, "value": b"{}", "error": UNDECODABLE + DROPPED}, Cause.READ_FAILS, "force"),
    "version left the CRD before 1.37": ({"key": CUSTOM, "value": b"{}", "error": DROPPED}, Cause.READ_FAILS, "force"),
    "timeout": ({"error": "etcdserver: request timed out"}, Cause.CHECK_FAILED, None),
    "broken connection": ({"error": "rpc error: code = Unavailable desc = unexpected EOF"}, Cause.READ_FAILS, None),
}


@pytest.mark.parametrize("force", [False, True])
@pytest.mark.parametrize("case", CASES)
def test_only_bytes_that_are_the_cause_are_moved_aside(cluster, case, force):
    changes, cause, takes = CASES[case]
    vars(cluster).update(changes)
    findings = storage.findings(cluster.api)
    assert [finding.cause for finding in findings] == [cause] * bool(cause)
    assert any("quarantine" in finding.problem("c1")["next"] for finding in findings) is (takes == "")
    if takes == "" or takes and force:
        cluster.move_aside(force=force)
        assert cluster.value is None
    else:
        with pytest.raises(FormulaError, match="Nothing was touched"):
            cluster.move_aside(force=force)
        assert cluster.value


@pytest.mark.parametrize(("value", "error"), [(NEW, UNDECRYPTABLE + "no matching prefix found"), (OLD, WRONG_KEY)])
def test_object_that_the_log_names_is_found_without_reading_any_other(cluster, monkeypatch, value, error):
    cluster.value, cluster.error = value, error.format(key=SECRET.removeprefix("/registry"))
    monkeypatch.setattr(storage, "_has_read_all", lambda _: True)
    monkeypatch.setattr(storage.encrypted, "_stored", None)
    monkeypatch.setattr(storage, "_list_error", None)
    (finding,) = storage.findings(cluster.api, thorough=False)
    assert (finding.cause, finding.subject) == (Cause.UNREADABLE_OBJECT, SECRET)


def test_declared_key_needs_only_a_rollout(cluster):
    cluster.value, cluster.api["files"]["encryption.yaml"]["encryption"] = NEW, rules("old", "new")
    assert [finding.cause for finding in storage.findings(cluster.api)] == [Cause.DAMAGED_FILES]
    with pytest.raises(FormulaError, match="which the pillar declares"):
        cluster.move_aside(force=True)


@pytest.mark.parametrize("key", ["/registry/secrets/a/other", "compact_rev_key", 7])
def test_unknown_key_is_refused(cluster, key):
    with pytest.raises(FormulaError, match="etcd has no object"):
        cluster.move_aside(key=key)


def test_printed_command_puts_the_object_back(cluster, tmp_path):
    cluster.value = NEW
    cluster.move_aside(test=True)
    assert (cluster.value, [*tmp_path.glob("quarantine")]) == (NEW, [])
    *command, path = shlex.split(cluster.move_aside().partition("To restore it: ")[2])
    assert command == ["salt", "c1", "k8s_etcd.unquarantine"]
    cluster.put_back(path, test=True)
    assert cluster.value is None
    assert "cannot be read" in cluster.put_back(path)
    assert (cluster.value, "already" in cluster.put_back(path)) == (NEW, True)


def test_newer_object_is_overwritten_only_on_request_and_saved(cluster):
    cluster.value = NEW
    path = cluster.move_aside().split()[-1]
    cluster.value = OLD
    with pytest.raises(FormulaError, match="newer"):
        cluster.put_back(path)
    (newer,) = re.findall(r"unquarantine (\S+) replace=True", cluster.put_back(path, replace=True))
    assert cluster.value == NEW
    assert "can read it" in cluster.put_back(newer, replace=True)
    assert cluster.value == OLD


def test_object_that_is_written_meanwhile_stays(cluster):
    cluster.value, cluster.is_contended = NEW, True
    with pytest.raises(FormulaError, match="written meanwhile"):
        cluster.move_aside()


def test_file_of_release_1_0_0_is_put_back(cluster, tmp_path):
    name, cluster.value = "20261217T201500Z-3f2a9c1b7d4e.json", None
    (tmp_path / "quarantine").mkdir()
    (tmp_path / "quarantine" / name).write_text(
        json.dumps({"key": SECRET, "value": base64.b64encode(OLD).decode(), "generation": "a"})
    )
    (tmp_path / "other").write_text(json.dumps({"key": "/elsewhere", "value": ""}))
    for wrong in ("nope", str(tmp_path / "other")):
        with pytest.raises(FormulaError, match=re.escape(f"{name} ({SECRET})")):
            cluster.put_back(wrong)
    cluster.put_back(name)
    assert cluster.value == OLD

"""``k8s_rollout.support`` with a pillar full of secrets. The controllers run the real code, with journals of the test's."""

import base64
import json
import stat
import subprocess
import tarfile
from pathlib import Path
from types import SimpleNamespace

import pytest
import yaml

from k8s_core.machine.report import support as node_support
from k8s_core.master.diagnosis import support
from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.report import store
from k8s_core.master.report.record import Recorder
from k8s_core.model.config import masking
from k8s_core.model.config.schema import VERSION
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.model.util.job import Job
from k8s_core.system import run, salt_minion
from k8s_core.system.pki import issue

NODES = ["controller-1", "controller-2", "controller-3"]
KEY = issue.new_key({"algorithm": "rsa", "key_size_bits": 2048})
ENCRYPTION_KEY = "q0Xn3vJ8+Zr5TtLw9yBcHd2Fg7KmPs4AeUo6Ri1Vx/E="
TOKEN = "eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJzeXN0ZW06YSJ9.c2lnbmF0dXJlLW9mLWl0"
PLACES = "text yaml data stringData annotation remote command variable common credential exec flag login worker config pillar"
PLANTED = {place: f"{place}-{number}-hunter" for number, place in enumerate(PLACES.split())}


def encoded(text):
    return base64.b64encode(text.encode()).decode()


DECLARED = {
    "apiserver": {
        "files": {
            "tokens.csv": {"text": f"{PLANTED['text']},alice,1\n"},
            "audit-policy.yaml": {"yaml": {"metadata": {"name": PLANTED["yaml"]}}},
            "webhook.yaml": {"pillar": "mine:webhook"},
        },
        "settings": {"max-requests-inflight": 800, "token-auth-file": "{live}/tokens.csv"},
        "unit": {"Service": {"Environment": [f"A={PLANTED['variable']}"], "SetCredential": f"a:{PLANTED['credential']}"}},
    },
    "scheduler": {
        "config": {"extenders": [{"urlPrefix": f"https://extender.example/{PLANTED['config']}"}]},
        "unit": {"Service": {"ExecStartPre": f"/bin/login {PLANTED['exec']}", "MemoryMax": "1G"}},
    },
    "etcd": {
        "settings": {"discovery-password": PLANTED["flag"], "discovery-proxy": f"https://me:{PLANTED['login']}@proxy.example"}
    },
    "unit": {"Service": {"Environment": f"B={PLANTED['common']}"}},
    "backups": {
        "remotes": {"offsite": {"type": "s3", "anything": PLANTED["remote"]}},
        "command": f"upload -u me:{PLANTED['command']}",
    },
    "worker": {"files": {"registry.toml": f"auth = '{PLANTED['worker']}'\n"}},
    "objects": {
        "login": {
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": "login", "namespace": "default", "annotations": {"a": PLANTED["annotation"]}},
            "data": {"a": encoded(PLANTED["data"])},
            "stringData": {"b": PLANTED["stringData"]},
        }
    },
}


@pytest.fixture
def site(master_pillar, minions, helpers, monkeypatch, tmp_path):
    """``journal`` is what each unit has logged, and ``responses`` what the controllers returned."""
    master_pillar.update(helpers.over(master_pillar, DECLARED))
    stored = {"kubernetes_controller": master_pillar, "mine": {"webhook": f"user:\n  a: {PLANTED['pillar']}\n"}}
    share = {"a.key": KEY, "encryption-key1": ENCRYPTION_KEY}
    site = SimpleNamespace(journal="started\n", responses=[], pillar={**stored, "kubernetes_controller_pki": share})
    site.status = Result("shown", summary="etcd is down", fields={"problems": [{"message": "etcd is down", "nodes": NODES}]})
    defaults = (helpers.root / "kubernetes_controller/defaults.yaml").read_text()

    def program(command, **_):
        return subprocess.CompletedProcess(command, 0, site.journal if command[0] == "journalctl" else "systemd 252\n+PAM", "")

    def collect(node, homes):
        site.responses.append(node_support.collect(site.job, dict.fromkeys(homes, master_pillar["pki"]["directory"])))
        return site.responses[-1]

    monkeypatch.setattr(Declaration, "stored", property(lambda _: stored))
    monkeypatch.setattr(salt_minion, "refresh", lambda job: site.pillar)
    site.job = Job({"root_dir": str(tmp_path)}, {}, {}, {}, {"cp.get_file_str": lambda path, saltenv: defaults})
    monkeypatch.setattr(run, "program", program)
    monkeypatch.setattr(support.ShowStatus, "execute", lambda self, run: site.status)
    minions.functions["k8s_operation.journals"] = collect
    return site


def unpack(record):
    assert record["retcode"] == 0, record
    with tarfile.open(record["archive"]) as archive:
        return {entry.name.partition("/")[2]: archive.extractfile(entry).read().decode() for entry in archive}


def keep_record(directory, what="rollout", began=1, log="", **fields):
    record = {**Recorder("1", what, what == "plan", began).record, **fields}
    path = store.create(str(directory), record["started"])
    store.save(path, record)
    Path(f"{path}.log").write_text(log)


def test_contents(site, runner, tmp_path, capsys):
    for began in range(1, 15):
        keep_record(tmp_path / "records", "backup" if began > 1 else "rollout", began)
    record = runner.support()
    members, path = unpack(record), Path(record["archive"])
    assert (path.parent, stat.S_IMODE(path.stat().st_mode), record["missing"]) == (tmp_path / "records", 0o600, [])
    assert (str(path) in capsys.readouterr().out, "problems" in record) == (True, False)
    assert (members["status.txt"], json.loads(members["status.json"])) == ("etcd is down\n", site.status.fields)
    versions = yaml.safe_load(members["versions.yaml"])
    assert [*versions] == ["master", *NODES]
    assert (versions[NODES[0]]["systemd"], versions["master"]["formula"]) == ("systemd 252", VERSION)
    assert {name for name in members if name.startswith("journals/")} == {
        f"journals/{node}/{unit}.log" for node in NODES for unit in node_support.UNITS
    }
    kinds = [json.loads(text)["what"] for name, text in members.items() if name.startswith("records/") and name.endswith(".json")]
    assert kinds == ["backup"] * support.RECORDS + ["rollout"]
    for name in ("pillar.yaml", "configuration.yaml"):
        config = yaml.safe_load(members[name])
        assert config["apiserver"]["settings"].items() >= DECLARED["apiserver"]["settings"].items()
        assert ([*config["controllers"]], config["objects"]["login"]["kind"]) == (NODES, "Secret")
        assert config["scheduler"]["unit"]["Service"]["MemoryMax"] == "1G"


def test_no_secret_leaves(site, runner, tmp_path):
    values = [*PLANTED.values(), encoded(PLANTED["data"]), ENCRYPTION_KEY, TOKEN, *KEY.splitlines()[1:-1]]
    site.journal = "".join(f"cannot parse {value} here\n" for value in values) + KEY + json.dumps(KEY) + f"\n{encoded(KEY)}\n"
    text = "".join(f"failed: {value}\n" for value in (*PLANTED.values(), ENCRYPTION_KEY, TOKEN, KEY))
    former = {"flags": {"a-token": {"old": "former-1", "new": None}}, "unit": "--- live\n+++ declared\n-ExecStartPre=a former-2"}
    keep_record(tmp_path / "records", log=text, warnings=[text], rows=[{"changes": former}])
    keep_record(tmp_path / "records", "plan", 2, log="- ExecStartPre=a former-2")
    site.status = Result(summary=text, fields={"problems": [{"message": text, "nodes": NODES}]})
    members = unpack(runner.support())
    everything = "\n".join([*members.values(), json.dumps(site.responses)])
    assert [value for value in (*values, encoded(KEY)[100:150], "former-1", "former-2") if value in everything] == []
    assert members["journals/controller-1/etcd.log"].count("cannot parse") == len(values)


@pytest.mark.parametrize(
    "declared",
    [
        *(
            {"backups": {"command": command}}
            for command in (
                "upload -u me:horsefly",
                "sshpass -p horsefly scp $1 a:",
                "db -phorsefly",
                "echo horsefly|tool",
                "A=horsefly b",
            )
        ),
        {"unit": {"Service": {"ExecStartPre": "/bin/login horsefly"}}},
        {"unit": {"Service": {"Environment": "HTTPS_PROXY=http://me:horsefly@proxy:3128"}}},
        *(
            {"apiserver": {"files": {"a": {"text": text}}}}
            for text in ("horsefly,alice,1", "auth = 'horsefly'", "password: horsefly", "machine a password horsefly")
        ),
    ],
)
def test_password_of_letters_is_masked(defaults, declared):
    assert (
        masking.redact("upload: horsefly was refused", masking.secrets(declared, defaults, {})) == "upload: (masked) was refused"
    )


def test_defaults_are_not_masked(defaults, resolve):
    config = resolve(node=None)
    assert masking.redact(masking.mask(config, defaults), []) == config


def test_unknown_keys_are_masked(defaults):
    declared = {"future": {"a": "b"}, "backups": {"future": 123456}, "etcd": {"future": ["a"]}}
    assert masking.mask(declared, defaults) == {"future": masking.MASK} | {
        key: {"future": masking.MASK} for key in ("backups", "etcd")
    }


@pytest.mark.parametrize(
    ("line", "secret"),
    [
        ("Authorization: Bearer {}", "abcdefgh"),
        ("join with {}", "abcdef.0123456789abcdef"),
        ("--discovery-password={} --v=2", "horse"),
        ('{{"token":"{}"}}', "two words"),
        ("AWS_SECRET_ACCESS_KEY={}", "horse"),
        ("GET https://me:{}@mirror.example/a", "ho@rse"),
        ("GET https://mirror.example/a?sig={}", "horse"),
        ("former key {}", ENCRYPTION_KEY),
        ("former key {}", "q0Xn3vJ8+Zr5TtLw9yBcHd=="),
        ("identity {}", "AGE-SECRET-KEY-1QQQQ"),
        ("cut off: -----BEGIN EC PRIVATE KEY-----\\n{}", "MHcCAQ"),
    ],
)
def test_patterns(line, secret):
    assert secret[-3:] not in masking.redact(line.format(secret), [])


@pytest.mark.parametrize(
    "line",
    [
        'Get "https://10.8.0.101:6443/api/v1/namespaces/default/serviceaccounts/default?timeout=5s": connection refused',
        f"kube-apiserver 1.37.2 sha256:{'0a' * 32} failed to list secrets in /var/lib/kubernetes/live/tls.key",
    ],
)
def test_diagnosis_stays(line):
    assert masking.redact(line, []) == line


def test_journals_are_bounded(site):
    site.journal = "".join(f"{number} {'ä ' * 150}\n" for number in range(1000)) + f"last {'0a' * 20000}\n"
    journals = node_support.collect(site.job, {})["journals"]
    assert sum(len(text.encode()) for text in journals.values()) <= node_support.JOURNALS_BYTES
    assert [line.split()[0] for line in journals["etcd"].splitlines()[-2:]] == ["999", "last"]


def test_unrendered_pillar_withholds_journals(site):
    site.pillar["_errors"] = ["line 3"]
    report = node_support.collect(site.job, {})
    assert (report["journals"], len(report["missing"])) == ({}, 1)


def test_says_what_is_missing(site, runner, minions, capsys):
    collect = minions.functions["k8s_operation.journals"]
    absent = "'k8s_operation.journals' is not available."
    minions.functions["k8s_operation.journals"] = lambda node, homes: absent if node == NODES[1] else collect(node, homes)
    minions.unreachable, site.status = {NODES[2]}, Result("no master", Outcome.FAILED)
    record = runner.support()
    members, output = unpack(record), capsys.readouterr().out
    assert [line.partition(":")[0] for line in record["missing"]] == ["the status", *NODES[1:], "records"]
    assert (members["missing.txt"].splitlines(), all(line in output for line in record["missing"])) == (record["missing"], True)
    assert [*yaml.safe_load(members["versions.yaml"])] == ["master", NODES[0]]


def test_all_controllers_are_dead(runner, minions):
    minions.unreachable = {*NODES}
    record = runner.support()
    members = unpack(record)
    assert all(node in members["status.txt"] and node in members["missing.txt"] for node in NODES)
    assert json.loads(members["status.json"])["problems"]


def test_path(site, runner, tmp_path):
    path = tmp_path / "a.tar.gz"
    assert runner.support(str(path))["archive"] == str(path)
    before = path.read_bytes()
    assert (runner.support(str(path))["retcode"], path.read_bytes()) == (1, before)
    assert Path(runner.support(str(tmp_path))["archive"]).parent == tmp_path
    assert Path(runner.support(f"{tmp_path}/new/")["archive"]).parent == tmp_path / "new"

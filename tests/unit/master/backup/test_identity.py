"""The master's identity: backups are encrypted to it, and nobody can overlook that it has no copy."""

import json
import re
from pathlib import Path

import pytest

from k8s_core.errors import FormulaError
from k8s_core.master.backup import identity
from k8s_core.master.report import summary
from k8s_core.model.backups import backup, identities
from k8s_core.model.util import bech32
from k8s_core.system import age
from tests.support import master_settings
from tests.support.simulated import simulated_age
from tests.support.simulated.simulation import Cluster, Machine

OTHER = bech32.encode("age-secret-key-", bytes(range(32))).upper()
OTHER_RECIPIENT = identities.recipient(bytes(range(32)))


@pytest.fixture
def cluster(tmp_path):
    cluster = Cluster(tmp_path / "pki", ["c1"])
    cluster.writes_backups = True
    assert cluster.run("deploy").errors == []
    return cluster


def problems(cluster):
    return {problem["cause"]: problem["next"] for problem in cluster.run("status", test=True).results[-1].fields["problems"]}


def reminder(trace):
    return "".join(result.fields.get("reminder", "") for result in trace.results)


def stored(cluster):
    return sorted((cluster.state / "sets").glob("kubernetes-*.tar*"))


def test_public_key_and_signer_of_a_stored_identity_never_change():
    (secret,) = identities.secrets(master_settings.IDENTITY)
    assert identities.recipient(secret) == master_settings.RECIPIENT
    assert (
        identities.signing_key(secret).public_key().public_bytes_raw().hex()
        == "5bc86852fa265bc93cddd22d7f34b092c51b610a9b57cebd34370e1ef4edead4"
    )


def test_command_needs_no_pillar_and_confirms_only_this_key(runner, master_opts, master_pillar, tmp_path):
    master_pillar.clear()
    master_opts["conf_file"] = str(tmp_path / "etc/master")
    file = master_settings.write(tmp_path / "etc")
    file.write_text(OTHER)
    assert runner.identity() == {"retcode": 0, "identity": str(file), "recipient": OTHER_RECIPIENT, "stored": False}
    assert [runner.identity(**given)["stored"] for given in ({"stored": True}, {}, {"stored": False})] == [True, True, False]
    file.unlink()
    assert runner.identity(stored=True)["retcode"] == 1


def test_unconfirmed_identity_is_a_problem_and_the_last_word(cluster):
    assert (problems(cluster), reminder(cluster.run("deploy"))) == ({}, "")
    cluster.identity.write_text(OTHER)
    assert problems(cluster) == {"IdentityNotStored": identity.CONFIRM}
    for command in ("deploy", "backup"):
        text = reminder(cluster.run(command))
        assert str(cluster.identity) in text
        record = {"rows": [], "failures": [], "nodes": [], "not_started": [], "result": "ok", "reminder": text}
        assert summary.summary(record | {"what": "rollout"}).endswith(identity.CONFIRM)
    identity.show(cluster.opts, True)
    assert problems(cluster) == {}


def test_cluster_with_recipients_of_its_own_needs_no_identity(cluster):
    cluster.identity.unlink()
    cluster.declare(backups={"recipients": [OTHER_RECIPIENT]})
    assert "# signer: " in cluster.run("deploy").text
    assert problems(cluster) == {}
    assert f"It opens with the private key of {OTHER_RECIPIENT}." in cluster.run("backup").text


@pytest.mark.parametrize("content", [None, "", master_settings.IDENTITY[:-3]], ids=["missing", "empty", "cut off"])
def test_without_an_identity_nothing_is_written(cluster, content):
    cluster.identity.unlink()
    if content is not None:
        cluster.identity.write_text(content)
    ((error, _),) = cluster.run("backup").errors
    assert (str(cluster.identity) in error, "Next: " in error, "AGE-SECRET" in error, stored(cluster)) == (True, True, False, [])
    assert [*problems(cluster)] == ["BackupCannotBeEncrypted"]


def test_missing_age_is_an_error_also_with_recipients(cluster, monkeypatch):
    monkeypatch.setattr(age, "is_installed", lambda: False)
    with pytest.raises(FormulaError, match="Next: `apt-get install age`"):
        identity.encryption({"backups": {"recipients": [OTHER_RECIPIENT]}}, cluster.opts)


def test_plain_backup_is_pruned_only_once_the_identity_is_stored(cluster):
    cluster.declare(backups={"keep": 1})
    assert cluster.run("deploy").errors == []
    with simulated_age.installed():
        notes = {}
        for is_stored in (False, True):
            identity.show(cluster.opts, is_stored)
            notes[is_stored] = identity.encryption(cluster.config, cluster.opts).note
    owner = {"cluster": "aa", "etcd_cluster": "e1", "quorum": True}
    names = [f"kubernetes-2026120{day}T020000Z" for day in (1, 2, 3)]
    files = [f"{names[0]}.tar", f"{names[1]}.tar.age", f"{names[2]}.tar.age"]
    for is_stored, expected in ((False, files[1:2]), (True, files[:2])):
        texts = {
            f"{name}.json": json.dumps(owner | note)
            for name, note in zip(names, ({}, notes[False], notes[is_stored]), strict=True)
        }
        expired = backup.expired({"sizes": dict.fromkeys([*files, *texts], 1), "notes": texts}, 1, names[2])
        assert [file for file in expired if file in files] == expected


def test_new_master_with_its_own_identity_restores_with_the_copy(cluster, tmp_path):
    assert f"It opens with {cluster.identity} (public key {master_settings.RECIPIENT})." in cluster.run("backup").text
    copy, source = cluster.identity.rename(tmp_path / "copy.key"), {"file": str(stored(cluster)[0])}
    cluster.identity.write_text(OTHER)
    cluster.directory.rename(tmp_path / "lost")
    cluster.directory.mkdir()
    cluster.machines["c1"] = Machine()
    ((error, _),) = cluster.run("restore", source=source).errors
    assert master_settings.RECIPIENT in error and "identity=FILE" in error
    token = re.search(r"confirm=(\w+)", cluster.run("restore", source=source, identity=str(copy)).text)[1]
    assert cluster.run("restore", source=source, token=token).errors == []
    assert cluster.machines["c1"].backup_keys
    assert OTHER_RECIPIENT in cluster.run("backup").text
    assert cluster.run("drill", source={"file": str(stored(cluster)[-1])}).errors == []


def test_masters_backup_gives_the_keys_to_a_controller_that_has_none(cluster):
    before, cluster.machines["c1"].backup_keys = cluster.machines["c1"].backup_keys, ""
    assert cluster.run("backup").errors == []
    assert cluster.machines["c1"].backup_keys.partition(":")[0] == before.partition(":")[0] != ""
    assert all(Path(path).read_bytes().startswith(age.MAGIC) for path in stored(cluster))


@pytest.mark.parametrize(("said", "schedule"), [({}, "02:30"), *(({"schedule": value}, "") for value in (False, "off", ""))])
def test_backups_are_daily_unless_turned_off(resolve, said, schedule):
    config = resolve({"backups": said})
    assert (config["backups"]["schedule"], config["packages"]["backups"]) == (schedule, ["age"] if schedule else [])


def test_schedule_that_rendered_empty_turns_nothing_off(resolve):
    assert resolve({"backups": {"schedule": None}})["backups"]["schedule"] == "02:30"


def test_daily_backups_push_out_none_that_was_requested(cluster):
    cluster.declare(backups={"keep": 1})
    assert cluster.run("deploy").errors == []
    for scheduled in (False, True):
        assert cluster.run("backup", scheduled=scheduled).errors == []
    notes = sorted((cluster.state / "sets").glob("kubernetes-*.json"))
    assert [json.loads(note.read_text())["scheduled"] for note in notes] == [False, True]


def test_lost_identity_of_the_operators_is_replaced_at_the_usual_path(cluster):
    cluster.identity.unlink()
    assert problems(cluster)["BackupCannotBeEncrypted"].endswith(f" --identity={identity.USUAL}")


def test_tasks_work_on_a_cluster_that_a_highstate_has_founded(tmp_path):
    cluster = Cluster(tmp_path / "pki", ["c1"])
    cluster.writes_backups = True
    assert cluster.run("pki").errors == []
    cluster.apply_states(cluster.nodes)
    assert json.loads((cluster.directory / "cluster.json").read_text())["state"] == "founding"
    assert (cluster.run("backup", scheduled=True).errors, len(stored(cluster))) == ([], 1)
    assert cluster.run("renew", scheduled=True).errors == []
    assert json.loads((cluster.directory / "cluster.json").read_text())["state"] == "founded"

"""The pillar and the health of backups, and restores, as far as they are decisions and files."""

import base64
import json
import os
import socket
import time
from pathlib import Path
from types import SimpleNamespace

import pytest
from salt.exceptions import CommandExecutionError

from k8s_core.errors import ConfigError
from k8s_core.machine.backup import part, records, scheduled, transfer
from k8s_core.machine.clients import etcdctl, progress, readiness
from k8s_core.machine.cluster import founding, identity
from k8s_core.machine.etcd import exchange, hold, leader, snapshot
from k8s_core.machine.generation import store
from k8s_core.machine.operations import preview, restoration
from k8s_core.machine.preflight import published
from k8s_core.machine.probe import gate
from k8s_core.machine.rehearsal import sandbox, steps
from k8s_core.machine.report import controller_metrics, health
from k8s_core.master.state import restoring
from k8s_core.model.config.derive import schedule
from k8s_core.model.controllers.causes import Cause, Check
from k8s_core.model.runs.request import Request, Workflow
from k8s_core.model.util.job import Job
from k8s_core.system import deployed, pillar, processes, run, salt_minion, waiting
from k8s_core.system.pki import expiry
from tests.support import TIMEOUT_S

NAME, HOUR = "20261217T201500Z", 3600
RECIPIENT = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"
REMOTES = {"store": {"type": "s3", "secret_access_key": "hunter2", "env_auth": False, "pem": "a\nb\n", "region": None}}


# -- on schedule ------------------------------------------------------------------------------------------------------


def test_a_recipient_that_is_no_public_key_is_refused(resolve):
    with pytest.raises(Exception, match="backups:recipients: .* is not a public key of age"):
        resolve({"backups": {"recipients": ["operator@example.org"]}})


@pytest.mark.parametrize(
    ("settings", "key"),
    [
        ({"destination": "other:bucket"}, "no remote other"),
        ({"destination": "relative/path"}, "backups:destination"),
        ({"destination": "sftp://user:hunter2@host/path"}, "backups:destination"),
        ({"destination": ":s3,secret_access_key=hunter2:bucket"}, "backups:destination"),
        ({"destination": "/b", "directory": "/b"}, "backups:destination"),
        ({"destination": "/b", "sets": "/b"}, "backups:destination"),
        ({"remotes": {"store": {"pass": "hunter2"}}}, "remotes:store"),
        ({"remotes": {"store": "hunter2"}}, "remotes:store"),
        ({"remotes": {"store": {"type": "s3", "pass": ["hunter2"]}}}, "remotes:store: pass"),
        ({"remotes": {"a b": {"type": "s3", "pass": "hunter2"}}}, "backups:remotes"),
    ],
)
def test_invalid_destination(resolve, settings, key):
    with pytest.raises(ConfigError, match=key) as error:
        resolve({"backups": {"recipients": [RECIPIENT], "remotes": REMOTES, **settings}})
    assert "hunter2" not in str(error.value)


@pytest.mark.parametrize("minion", [None, "controller-1"])
def test_config_has_no_credentials(resolve, minion):
    settings = {"schedule": "02:00", "recipients": [RECIPIENT], "remotes": REMOTES, "destination": "store:bucket"}
    config = resolve({"backups": settings}, node=minion)
    assert config["backups"]["remotes"] == {"store": {}}
    assert "hunter2" not in repr(config)


@pytest.mark.parametrize("before", [None, "outdated", "readable"])
def test_rclone_configured(node, declared, apply, testmode, tmp_path, before):
    node.reset({"kubernetes_controller": {**declared, "backups": {"remotes": REMOTES}}})
    path, text = tmp_path / "rclone.conf", "[store]\ntype = s3\nsecret_access_key = hunter2\nenv_auth = false\npem = a\\nb\n"
    text += "no_check_bucket = true\n"
    if before:
        path.write_text(text if before == "readable" else "[old]\n")
        path.chmod(0o644 if before == "readable" else 0o600)
    result = apply(testmode, node, "k8s_rclone.configured", str(path))
    assert (result.result, [*result.changes]) == (None if testmode else True, [str(path)])
    assert "hunter2" not in repr(result)
    if not testmode:
        assert (path.read_text(), path.stat().st_mode & 0o777) == (text, 0o600)


def test_rclone_config_cannot_be_written(node, declared, tmp_path):
    node.reset({"kubernetes_controller": {**declared, "backups": {"remotes": REMOTES}}})
    result = node.state("k8s_rclone.configured", str(tmp_path / "missing/rclone.conf"))
    assert (result.result, result.changes) == (False, {})


@pytest.fixture
def controller(node, resolve, disk, tmp_path, monkeypatch):
    """A controller whose daily schedule is 100 hours old. ``values`` is its etcd, by what follows the prefix of a key."""
    monkeypatch.setattr(schedule, "UNIT", str(tmp_path / "backup"))
    (tmp_path / "lib/kubernetes").mkdir(parents=True)
    for path in (tmp_path / "backup.timer", tmp_path / "lib/kubernetes" / schedule.SETTINGS):
        path.touch()
        os.utime(path, (time.time() - 100 * HOUR,) * 2)
    values, prefix = {}, "/kubernetes_controller/backup"

    def ask(component, arguments, servers=()):
        if arguments[0] == "put":
            values[arguments[1].removeprefix(prefix)] = arguments[2]
        pairs = [[base64.b64encode(text.encode()).decode() for text in (prefix + key, value)] for key, value in values.items()]
        return {"kvs": [{"key": key, "value": value} for key, value in pairs]}

    def configure(**settings):
        cfg = resolve(disk, {"backups": {"schedule": "02:00", "directory": str(tmp_path / "kept"), **settings}})
        return {**cfg, "components": Job({"file_client": "remote"}, {}, {}, {}, {}).bind(cfg["components"])}

    def record(key, age_h, file=f"/b/kubernetes-{NAME}.tar.age", **fields):
        values[key] = json.dumps({"at": time.time() - age_h * HOUR, "node": "controller-2", "file": file, **fields})

    def causes(**settings):
        return {name: check.finding and check.finding.cause for name, check in scheduled.checks(configure(**settings)).items()}

    fake = node.fake(records._ask, side_effect=ask)
    return SimpleNamespace(config=configure, values=values, ask=fake, record=record, causes=causes)


@pytest.mark.parametrize(
    ("age_h", "scheduled_h", "settings", "ok"),
    [
        (1, 500, {}, True),
        (27, 500, {}, False),
        (None, 1, {}, True),
        (None, 27, {}, False),
        (27, 1, {}, True),
        (3, 500, {"schedule": "hourly"}, False),
        (100, 500, {"schedule": "2099-01-01"}, True),
        (100, 500, {"max_age_h": 101}, True),
        (3, 500, {"schedule": "2099-01-01", "max_age_h": 2}, False),
        (-72, 1, {}, True),  # a wrong clock
        (-72, 27, {}, False),
        (None, -72, {}, False),
    ],
)
def test_health_knows_the_age_of_the_last_backup(controller, tmp_path, age_h, scheduled_h, settings, ok):
    os.utime(tmp_path / "backup.timer", (time.time() - scheduled_h * HOUR,) * 2)
    if age_h:
        controller.record(records.TAKEN, age_h)
    message, finding, *_ = scheduled.checks(controller.config(**settings))["last backup"]
    assert (finding and finding.cause) == (None if ok else Cause.BACKUP)
    assert ("none was taken yet" if not age_h else "clock of controller-2" if age_h < 0 else f"{age_h}.0 h old: /b/") in message


@pytest.mark.parametrize(("proven_h", "limit_h", "ok"), [(None, 0, True), (None, 50, False), (49, 50, True), (51, 50, False)])
def test_health_of_proven_backup(controller, proven_h, limit_h, ok):
    controller.record(records.TAKEN, 0)
    if proven_h:
        scheduled.record_proof(controller.config(), f"kubernetes-{NAME}.tar.age", time.time() - proven_h * HOUR, "now")
    causes = controller.causes(recipients=[RECIPIENT], max_proven_age_h=limit_h)
    assert causes == {"last backup": None, "last proven backup": None if ok else Cause.BACKUP_UNPROVEN}


def test_backup_without_keys_is_unhealthy_until_the_controller_has_them(controller, node):
    controller.record(records.TAKEN, 0, f"/b/etcd-{NAME}.db.gz.age")
    assert controller.causes()["last backup"] == Cause.BACKUP_FAILED
    node.fake(part.digest, return_value="digest")
    assert controller.causes()["last backup"] is None


@pytest.mark.parametrize("is_assumed", [True, False])
@pytest.mark.parametrize(("has_timer", "cause"), [(False, Cause.BACKUP), (True, Cause.BACKUP_FAILED)])
def test_only_the_status_says_what_backups_lack_before_the_first_deploy(controller, node, is_assumed, has_timer, cause):
    controller.record(records.TAKEN, 0, f"/b/etcd-{NAME}.db.gz")
    if not has_timer:
        os.unlink(f"{schedule.UNIT}.timer")
    node.fake(pillar.is_assumed, return_value=is_assumed)
    assert controller.causes()["last backup"] == (None if is_assumed else cause)
    assert [finding.cause for finding in scheduled.undeployed(controller.config())] == [cause] * is_assumed


@pytest.mark.parametrize(
    ("backups", "expected"), [({}, ""), ({"recipients": [RECIPIENT]}, "02:30"), ({"schedule": "02:30"}, "02:30")], ids=str
)
def test_default_schedule_writes_no_plain_file_without_a_master(resolve, backups, expected):
    assert resolve(schedule.without_master({"backups": backups}))["backups"]["schedule"] == expected


def test_garbage_or_silence_of_etcd_is_no_backup(controller):
    assert controller.causes(schedule="") == {}
    for garbage in ("{", "[]", '{"at": "now"}', '{"at": 1e99}', '{"renewal": {"due": "x", "schedule": 1}, "drill": 1}'):
        controller.values |= dict.fromkeys([records.TAKEN, records.FAILED, records.MASTER], garbage)
        assert controller.causes() == {"last backup": Cause.BACKUP, "last proven backup": None}
    controller.ask.side_effect = CommandExecutionError("timeout")
    assert (controller.causes(), controller.causes(schedule="")) == ({"last backup": Cause.CHECK_FAILED}, {})


def test_failure_shows_until_a_backup_succeeds(controller):
    controller.record(records.TAKEN, 1)
    controller.record(records.FAILED, 0.5, node="controller-3", error="Timed out.")
    problem = scheduled.checks(controller.config())["last backup attempt"].finding.problem("controller-1")
    assert (problem["cause"], problem["next"].split()[1]) == (Cause.BACKUP_FAILED, "controller-3")
    assert problem["message"].endswith("Timed out.")
    controller.record(records.TAKEN, 0)
    assert controller.causes() == {"last backup": None, "last proven backup": None}


@pytest.mark.parametrize(("age_h", "place", "cause"), [(1, "/mnt", None), (27, "/mnt", Cause.UPLOAD), (1, "/old", Cause.UPLOAD)])
def test_destination_has_its_own_age(controller, age_h, place, cause):
    controller.record(records.TAKEN, 0)
    controller.record(records.UPLOADED, age_h, destination=place)
    assert controller.causes(recipients=[RECIPIENT], destination="/mnt")["last upload"] == cause


def test_controllers_notice_a_silent_master(controller):
    now = time.time()
    states = {"renewal": {"schedule": "daily", "due": now - 1}, "drill": {"schedule": "daily", "due": now + HOUR, "timeout": 1}}
    scheduled.record_master(controller.config(), states)
    assert controller.causes(schedule="") == {
        "last renewal": Cause.RENEWAL,
        "last drill": None,
        "last drill attempt": Cause.DRILL_FAILED,
    }


def test_older_proof_does_not_replace_newer(controller, tmp_path):
    config, file = controller.config(), f"kubernetes-{NAME}.tar.age"
    (tmp_path / "kept").mkdir()
    (tmp_path / "kept" / file).touch()
    scheduled.record_proof(config, file, 2000, "2026-12-18T00:00:00Z")
    scheduled.record_proof(config, "kubernetes-20260101T000000Z.tar.age", 1000, "2026-12-19T00:00:00Z")
    assert scheduled.read(config)[records.PROVEN] == {"at": 2000, "file": file}
    assert [path.read_text() for path in tmp_path.glob("kept/*.proven")] == ["2026-12-18T00:00:00Z\n"]


@pytest.mark.parametrize("proven", [0, 1000])
def test_backup_metrics(node, controller, proven):
    controller.values |= {records.TAKEN: '{"at": 2000}', records.PROVEN: json.dumps({"at": proven}) if proven else ""}
    controller.values[records.MASTER] = '{"renewal": {"schedule": "daily", "succeeded": 5, "due": 9, "failed": 7}}'
    node.fake(salt_minion.refresh, return_value={})
    node.fake(pillar.valid, return_value=controller.config())
    node.fake(health.run, return_value={})
    node.fake(controller_metrics._of_generations, return_value=[])
    node.fake(expiry.expiry, return_value={})
    node.fake(deployed.edits, return_value={"pending": [], "applied": [], "has_own": True})
    values = {(metric.name, *metric.labels.values()): metric.value for metric in controller_metrics._collected(None)}
    assert (values["backup_timestamp_seconds",], values.get(("proven_backup_timestamp_seconds",))) == (2000, proven)
    names = ("task_success_timestamp_seconds", "task_due_timestamp_seconds", "task_failed")
    assert [values[name, "renewal"] for name in names] == [5, 9, True]
    assert (values[names[0], "backup"], values[names[2], "backup"]) == (2000, False)


@pytest.mark.parametrize("change", [{"keep": 3}, {"command": "true"}, {"directory": "/b"}, {"destination": "/mnt"}], ids=str)
def test_setting_needs_no_reload_of_systemd(resolve, change):
    settings = {"schedule": "02:00", "recipients": [RECIPIENT]}
    before, after = (resolve({"backups": settings | layer})["scheduled"] for layer in ({}, change))
    assert [os.path.basename(path) for path in after if after[path] != before[path]] == [schedule.SETTINGS]


# -- restores ---------------------------------------------------------------------------------------------------------


def test_the_question_says_what_would_be_lost():
    root = "/registry/"
    stored = {f"{root}namespaces/gone": 5, f"{root}configmaps/a/b": 3, f"{root}secrets/a/same": 4, f"{root}leases/a/b": 1}
    present = {f"{root}configmaps/a/b": 9, f"{root}secrets/a/same": 4, f"{root}pods/a/new": 8, f"{root}leases/a/b": 7, "/x": 1}
    differing = preview.compared(present, stored, "/registry")
    assert differing == {"lost": {"pods": 1}, "back": {"namespaces": 1}, "former": {"configmaps": 1}, "names": ["pods/a/new"]}
    made = {"name": NAME, "source": {"from": "controller-1"}, "taken": "what it has", "revision": 9, "totalKey": 4}
    said = restoring.question({**made, "differing": differing}, Request(Workflow.RESTORE), {"controller-1": "10.8.0.101"}, [])
    for text in (
        "1 would be lost (pods 1)",
        "\nThese would be lost: pods/a/new.\n",
        "was not tried",
        f"k8s_rollout.restore from=controller-1 confirm={NAME}",
    ):
        assert text in said


def test_the_question_names_what_controllers_cannot_make_again():
    present = {f"/registry/pods/shop/web-{number}": 1 for number in range(20)}
    present |= dict.fromkeys(["/registry/example.com/orders/shop/one", "/registry/services/specs/shop/web"], 1)
    said = restoring.describe_differences(preview.compared({**present, "/registry/namespaces/shop": 1}, {}, "/registry"))
    assert "These would be lost: namespaces/shop, orders/shop/one, services/shop/web, pods/shop/web-0, " in said
    assert said.endswith(" and 15 more.")


@pytest.mark.parametrize(
    ("confirm", "source", "age_s", "state", "said"),
    [
        (NAME, {"file": "/a b"}, 10, restoring.ASKED, ""),
        ("yes", {"file": "/a b"}, 10, restoring.ASKED, "not the token of the last preview"),
        (NAME, {"file": "/other"}, 10, restoring.ASKED, "belongs to another source"),
        (NAME, {"file": "/a b"}, 4000, restoring.ASKED, "older than an hour"),
        (NAME, {"file": "/a b"}, 4000, restoring.BEGUN, ""),
    ],
)
def test_what_is_confirmed_is_what_was_asked(confirm, source, age_s, state, said):
    made = {"name": NAME, "source": {"file": "/a b"}, "at": time.time() - age_s, "state": state}
    error = restoring.refusal(made, Request(Workflow.RESTORE), source, confirm, {})
    assert (said in error, bool(error)) == (True, bool(said))
    assert not error or "salt-run k8s_rollout.restore '/a b'" in error or source["file"] == "/other"


@pytest.fixture
def member(node, components, tmp_path):
    """A member with data, on a node where ``etcdutl`` makes others."""
    component = components()["etcd"]
    data = Path(component["settings"]["data-dir"])
    (data / "member/snap").mkdir(parents=True)
    (data / "member/snap/db").write_text("present")

    def restore(_row, _path, flags, _account):
        made = Path(flags["data-dir"]) / "member/snap"
        made.mkdir(parents=True)
        (made / "db").write_text(flags["initial-cluster-token"])
        return True

    node.fake(snapshot.restore, side_effect=restore)
    return component


@pytest.mark.parametrize("killed_at", [None, 1, 2, 3, 4])
def test_present_data_are_moved_aside_and_a_restore_goes_on_where_it_was_killed(member, monkeypatch, killed_at):
    data = Path(member["settings"]["data-dir"])
    exchange.prepare(member, "/snapshot.db", NAME, 5, "new")
    assert (data / "member/snap/db").read_text() == "present", "touched before anything was stopped"
    calls = []

    def dying(real):
        def step(*args, **kw):
            calls.append(1)
            if len(calls) == killed_at:
                raise KeyboardInterrupt
            return real(*args, **kw)

        return step

    with monkeypatch.context() as patch:
        patch.setattr(exchange, "_move", dying(exchange._move))
        patch.setattr(hold, "note", dying(hold.note))
        if killed_at:
            with pytest.raises(KeyboardInterrupt):
                exchange.exchange(member, NAME)
    exchange.exchange(member, NAME)
    assert (data / "member/snap/db").read_text() == "new"
    assert (Path(exchange.former(member, NAME)) / "snap/db").read_text() == "present"
    assert not exchange.exchange(member, NAME), "what has ended does nothing"
    assert not list(data.parent.glob("*restored-*"))


@pytest.mark.parametrize("step", ["ready", "aside"])
def test_a_restore_goes_on_after_a_reboot_in_the_middle_of_an_exchange(member, step):
    data = Path(member["settings"]["data-dir"])
    exchange.prepare(member, "/snapshot.db", NAME, 5, "new")
    kept = Path(exchange.kept(member, NAME))
    kept.mkdir()
    (data / "member").rename(kept / "member")
    hold.note(member, NAME, step=step)
    (data / "member/snap").mkdir(parents=True)
    (data / "member/snap/db").write_text("of an etcd that found no data, and ended")
    exchange.exchange(member, NAME)
    assert (data / "member/snap/db").read_text() == "new"
    assert (kept / "member/snap/db").read_text() == "present"


@pytest.mark.parametrize("step", ["ready", "aside", "in"])
def test_rollback_puts_the_previous_data_back(member, step):
    data = Path(member["settings"]["data-dir"])
    exchange.prepare(member, "/snapshot.db", NAME, 5, "new")
    if step == "in":
        exchange.exchange(member, NAME)
    else:
        exchange.move_aside(member, NAME)
        hold.note(member, NAME, step=step)
    assert exchange.is_touched(member, NAME)
    for _ in range(2):
        exchange.roll_back(member, NAME)
        assert ((data / "member/snap/db").read_text(), exchange.is_touched(member, NAME)) == (
            "present",
            False,
        )


def test_states_refuse_a_node_that_a_restore_holds(node, components, testmode):
    resolved = components()
    hold.note(resolved["etcd"], NAME, step="ready", held=True)
    results = [
        node.state("k8s_preflight.passed", "preflight", components=resolved, test=testmode),
        node.state("k8s_component.running", "etcd", component=resolved["etcd"], test=testmode),
    ]
    assert [(result.result, NAME in result.comment) for result in results] == [(False, True)] * 2


@pytest.mark.parametrize("serves", [True, False])
def test_an_api_server_that_waits_for_an_etcd_without_a_quorum_is_killed(node, components, serves):
    """It took 75 s to stop on each controller, for writes that nobody could have made."""
    node.fake(readiness.serves, return_value=serves)
    node.fake(leader.leads, return_value=False)
    told, resolved = node.fake(processes.systemctl), components()
    hold.note(resolved["etcd"], NAME, step="ready")
    node.run(restoration.stop, resolved, NAME)
    killed = [call.args[-1] for call in told.call_args_list if call.args[0] == "kill"]
    assert killed == ([] if serves else ["kube-apiserver.service"])


def test_leader_stops_after_the_other_members(node, components, monkeypatch):
    """Otherwise it would wait 7 s for a successor that is stopping, too."""
    monkeypatch.setattr(leader, "FOLLOWERS_S", TIMEOUT_S)
    node.fake(readiness.serves, return_value=True)
    node.fake(leader.leads, return_value=True)
    with socket.create_server(("127.0.0.1", 0)) as follower:
        resolved, stops = components({"etcd": {"peer_port": follower.getsockname()[1]}}), {}
        resolved["etcd"]["neighbours"] = {"controller-2": "127.0.0.1"}
        node.fake(waiting.pause, lambda seconds: follower.close())
        node.fake(restoration._stop_units, lambda _, names: stops.update({names[-1]: follower.fileno() < 0}))
        hold.note(resolved["etcd"], NAME, step="ready")
        node.run(restoration.stop, resolved, NAME)
    assert stops == {"kube-apiserver": False, "etcd": True}


def test_alarms_that_came_with_the_data_are_cleared_before_anything_uses_them(node, components):
    """With an alarm of corruption in the snapshot, the restored etcd refused all requests."""
    steps, resolved = [], components()
    for component in resolved.values():
        store.promote(component["home"], node.run(store.prepare, component))

    def ask(component, arguments, *_, **__):
        steps.append(" ".join(arguments))
        return ""

    def wait(component, **_):
        steps.append(f"{component['name']}{component['probe']['path']}")
        return Check("")

    node.fake(etcdctl.ask, side_effect=ask)
    node.fake(gate.wait, side_effect=wait)
    node.fake(etcdctl.put, side_effect=CommandExecutionError("database space exceeded"))
    for quiet in (
        processes.systemctl,
        identity.remember,
        founding.learn,
        progress.tell,
        published.publish,
    ):
        node.fake(quiet)
    hold.note(resolved["etcd"], NAME, step="in", backup={"last": "yesterday"})
    assert node.run(restoration.start, resolved, NAME)["ready"]
    assert steps == ["etcd/health?exclude=NOSPACE&exclude=CORRUPT", "alarm disarm", "kube-apiserver/readyz"]


def test_without_prepared_data_the_present_ones_stay(member):
    with pytest.raises(CommandExecutionError, match="no data of the restore"):
        exchange.exchange(member, NAME)
    assert (Path(member["settings"]["data-dir"]) / "member/snap/db").read_text() == "present"


def test_data_without_a_key_are_no_snapshot(node, components, tmp_path):
    node.fake(transfer.received, return_value="/snapshot.db")
    facts = node.fake(snapshot.facts, return_value={"revision": 0, "totalKey": 0})
    resolved = components({"rollout": {"snapshots": {"directory": str(tmp_path)}}})
    with pytest.raises(CommandExecutionError, match="the data to restore is empty"):
        restoration.check(resolved, NAME)
    facts.return_value = {"revision": 9, "totalKey": 1}
    assert restoration.check(resolved, NAME)["revision"] == 9


def test_what_is_live_at_a_former_address_is_not_tried_on_restored_data(node, components, monkeypatch):
    """All controllers had moved: the rehearsal could not bind the former address, and so nothing was ever restored."""
    monkeypatch.setattr(restoration, "_revision", lambda component: 7)
    resolved = components()
    for component in resolved.values():
        store.promote(component["home"], node.run(store.prepare, component))
    assert restoration.known(resolved, NAME)["whole"] is True
    etcd = resolved["etcd"]
    moved = {**etcd["settings"], "listen-peer-urls": "https://10.9.0.1:2380"}
    found = restoration.known({**resolved, "etcd": {**etcd, "settings": moved}}, NAME)
    assert (found["whole"], "etcd" in found["live"]) == (False, True)


def keys(*names):
    return {"encryption": [{"resources": ["secrets"], "providers": [{"secretbox": {"keys": list(names)}}, {"identity": {}}]}]}


@pytest.mark.parametrize(
    ("layer", "joins", "lacking"),
    [
        (keys("key2"), False, "secretbox key1"),
        (keys("key2", "key1"), True, None),
        (keys("key1"), False, "secretbox key1"),
        (keys("key3"), False, "secretbox key1"),
    ],
    ids=["as live", "with the former key", "the former key alone", "another change that waits"],
)
def test_data_from_before_a_rotation_are_tried_with_the_former_key_if_it_is_declared(
    node, components, tmp_path, layer, joins, lacking
):
    """The live API server lacks that key: the rehearsal failed without a way out, and without data no rollout could bring it."""
    tried = []

    def hold(resolved, generations, names, copy, look):
        tried.append(generations)
        look({})
        return {"seconds": 1}, None

    values = {"/registry/secrets/a/b": b"k8s:enc:secretbox:v1:key1:x", "/registry/secrets/a/c": b"k8s:enc:secretbox:v1:key2:x"}
    kvs = [{"key": base64.b64encode(one.encode()).decode(), "value": base64.b64encode(values[one]).decode()} for one in values]
    for function, told in {
        sandbox.inside: lambda function, *words: function(*words),
        steps._rehearse: hold,
        preview.listed: lambda component, access: {"/registry/secrets/a/b": 1},
        run.program: lambda *_, **__: SimpleNamespace(returncode=0, stdout=json.dumps({"kvs": kvs}), stderr=""),
        transfer.received: lambda resolved, name: "/snapshot.db",
        restoration._revision: lambda component: 7,
    }.items():
        node.fake(function, side_effect=told)
    material = node.opts["pillar"]["kubernetes_controller_pki"]
    material |= {f"key{number}": material["encryption-key2"] for number in (1, 2, 3)}
    before, resolved = components(keys("key2")), components(layer, {"rollout": {"snapshots": {"directory": str(tmp_path)}}})
    live = {name: node.run(store.prepare, component) for name, component in before.items()}
    for name, component in before.items():
        store.promote(component["home"], live[name])
    said = restoration.known(resolved, NAME)
    assert (said["whole"], said["joins"]) == (True, joins)
    if lacking:
        with pytest.raises(
            CommandExecutionError, match=f"^the data are encrypted with {lacking}, which the API servers would not"
        ):
            node.run(restoration.rehearse, resolved, NAME)
    else:
        assert node.run(restoration.rehearse, resolved, NAME)["seconds"] == 1
    assert [name for name in live if tried[0][name] != live[name]] == ["kube-apiserver"] * joins


def test_a_snapshot_of_files_is_one_as_etcd_makes_it(member, tmp_path):
    target = tmp_path / "copy.db"
    snapshot.of_files(f"{member['settings']['data-dir']}/member", str(target))
    assert target.read_bytes()[:7] == b"present"
    assert len(target.read_bytes()) == 7 + 32
    assert target.stat().st_mode & 0o777 == 0o600

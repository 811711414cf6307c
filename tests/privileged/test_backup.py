"""Scheduled backups, sets on the master, and restores, as far as they are decisions and files."""

import base64
import contextlib
import json
import os
import re
import shutil
import subprocess
import tarfile
import time
from pathlib import Path
from types import SimpleNamespace

import pytest
from salt.exceptions import CommandExecutionError

from k8s_core.master.backup import restoring, sets, transfer
from k8s_core.master.step import Run, Stopped
from k8s_core.model import sealed
from k8s_core.model.config import schedule
from k8s_core.model.request import Request, Workflow
from k8s_core.node.backup import objects
from k8s_core.node.etcd import backups

NAME, HOUR = "20261217T201500Z", 3600
MEMBER = """\
#!/bin/sh
# A member of etcd for one caller: its keys are files.
here=$(dirname "$0")
case " $* " in
  *" get "*) cat "$here/told" 2>/dev/null ;;
  *" endpoint status "*) echo '[{"Status":{"dbSize":4096}}]' ;;
  *" snapshot save "*) [ ! -e "$here/down" ] && echo data > "${5:-$4}" && echo "$ETCDCTL_ENDPOINTS" > "$here/asked" ;;
  *" put "*) for told; do :; done; echo "$told" > "$here/told" ;;
esac
"""


# -- on schedule ------------------------------------------------------------------------------------------------------


@pytest.fixture
def take(resolve, disk, tmp_path):
    """Return a function: run the scheduled backup as a controller's unit does, and return the finished process."""
    tools = tmp_path / "opt/etcd/3.7.3/bin"
    tools.mkdir(parents=True)
    (tools / "etcdctl").write_text(MEMBER)
    (tools / "etcdutl").write_text('#!/bin/sh\necho \'{"hash":1,"revision":7,"totalKey":5,"totalSize":4096}\'\n')
    for path in tools.iterdir():
        path.chmod(0o755)
    tools.chmod(0o777)  # they run as nobody, and write down here what they are told
    start = tmp_path / "lib/kubernetes/live/start"
    start.parent.mkdir(parents=True)
    servers = "https://10.8.0.102:2379,https://10.8.0.101:2379"
    start.write_text(f"#!/bin/sh\nexec kube-apiserver \\\n  --etcd-cafile=/ca \\\n  --etcd-servers={servers} \\\n  --v=1\n")

    def run(node="controller-1", **declared):
        settings = {"schedule": "02:00", "directory": str(tmp_path / "backups"), **declared}
        cfg = resolve(disk, {"backups": settings}, node=node)
        recipients, service, _ = cfg["scheduled"]
        Path(recipients).write_text(cfg["scheduled"][recipients])
        lines = [line for line in cfg["scheduled"][service].splitlines() if line.startswith("Environment=")]
        told = dict(json.loads(line.removeprefix("Environment=")).replace("%%", "%").split("=", 1) for line in lines)
        script = Path(__file__).parents[2] / "kubernetes_controller/files/backup.sh"
        words = {**told, "TOOLS": str(tools), "DELAY_S": "0", "PATH": os.environ["PATH"]}
        return subprocess.run(["sh", script], env=words, capture_output=True, text=True, check=False)

    run.tools, run.kept = tools, tmp_path / "backups"
    return run


def test_the_first_controller_takes_the_backup_and_the_others_see_it(take):
    done = take(command='test -s "$1" && echo "$1" 50% > ' + str(take.tools / "copied"))
    assert done.returncode == 0, done.stderr
    (kept,) = take.kept.iterdir()
    assert kept.stat().st_mode & 0o777 == 0o600
    assert take.kept.stat().st_mode & 0o777 == 0o700
    assert subprocess.run(["gzip", "-dc", kept], capture_output=True, check=True).stdout == b"data\n"
    assert (take.tools / "copied").read_text() == f"{kept} 50%\n"
    assert (take.tools / "asked").read_text().strip() == "https://10.8.0.101:2379", "not the member of this node"
    told = json.loads((take.tools / "told").read_text())
    assert (told["node"], told["file"], told["keys"]) == ("controller-1", str(kept), 5)
    second = take("controller-2")
    assert second.returncode == 0
    assert "another controller has taken" in second.stderr
    assert len(list(take.kept.iterdir())) == 1


@pytest.mark.parametrize("at", ["4102444800", "99999999999999999999999"])
def test_a_backup_of_a_wrong_clock_does_not_end_all_others(take, at):
    (take.tools / "told").write_text(f'{{"at": {at}, "node": "controller-2"}}')
    (take.tools / "told").chmod(0o666)
    done = take()
    assert done.returncode == 0
    assert "another controller" not in done.stderr
    assert json.loads((take.tools / "told").read_text())["node"] == "controller-1"


def test_a_backup_whose_copy_failed_does_not_count_and_the_next_controller_takes_it(take):
    failed = take(command="exit 3")
    assert failed.returncode == 1
    assert "kubernetes_controller:backups:command failed with status 3" in failed.stderr
    assert not (take.tools / "told").exists()
    assert take("controller-2").returncode == 0
    assert json.loads((take.tools / "told").read_text())["node"] == "controller-2"


def test_where_no_member_gives_its_data_nothing_is_left_and_nothing_told(take):
    (take.tools / "down").touch()
    failed = take()
    assert failed.returncode == 1
    assert "no member of etcd gives its data" in failed.stderr
    assert not list(take.kept.iterdir())


def test_only_so_many_backups_are_kept(take):
    take.kept.mkdir()
    for day in range(10, 15):
        (take.kept / f"etcd-202611{day}T020000Z.db.gz").touch()
    (take.kept / "somebody-elses").touch()
    assert take(keep=3).returncode == 0
    names = sorted(path.name for path in take.kept.iterdir())
    assert names[:2] == ["etcd-20261113T020000Z.db.gz", "etcd-20261114T020000Z.db.gz"]
    assert len(names) == 4


@pytest.mark.skipif(not shutil.which("age"), reason="the package age is not installed")
def test_a_backup_is_encrypted_to_the_operators_key(take, tmp_path):
    key = tmp_path / "operator.key"
    subprocess.run(["age-keygen", "-o", key], check=True, capture_output=True)
    public = subprocess.run(["age-keygen", "-y", key], check=True, capture_output=True, text=True).stdout.strip()
    assert take(recipients=[public]).returncode == 0
    (kept,) = take.kept.iterdir()
    assert kept.name.endswith(".db.gz.age")
    plain = subprocess.run(["age", "--decrypt", "-i", key, kept], check=True, capture_output=True).stdout
    assert subprocess.run(["gzip", "-dc"], input=plain, check=True, capture_output=True).stdout == b"data\n"


def test_a_recipient_that_is_no_public_key_is_refused(resolve):
    with pytest.raises(Exception, match="backups:recipients: .* is not a public key of age"):
        resolve({"backups": {"recipients": ["operator@example.org"]}})


@pytest.mark.parametrize(
    ("age_h", "scheduled_h", "ok"), [(2, 500, True), (27, 500, False), (None, 3, True), (None, 27, False), (27, 3, True)]
)
def test_health_knows_the_age_of_the_last_backup(age_h, scheduled_h, ok):
    now = time.time()
    found = {} if age_h is None else {"at": now - age_h * HOUR, "node": "controller-2", "file": "/b/etcd.db.gz"}
    good, said = backups.assess(found, now - scheduled_h * HOUR, now, 26)
    assert good is ok
    assert said.startswith("none was taken yet" if age_h is None else f"{age_h}.0 h old: /b/etcd.db.gz on controller-2")
    assert ("max_age_h" in said) is not ok


@pytest.mark.parametrize("scheduled_h", [3, 27])
def test_a_backup_of_a_wrong_clock_is_none(scheduled_h):
    now = time.time()
    found = {"at": now + 72 * HOUR, "node": "controller-2", "file": "/b/etcd.db.gz"}
    good, said = backups.assess(found, now - scheduled_h * HOUR, now, 26)
    assert good is (scheduled_h < 26)
    assert "Check the clock of controller-2" in said
    assert backups.assess({**found, "at": now + 2}, now - scheduled_h * HOUR, now, 26)[0]
    assert not backups.assess({}, now + 72 * HOUR, now, 26)[0]


def test_every_word_of_a_command_reaches_the_shell(resolve):
    command = "echo \"100%\" \\\n  '$1'"
    text = resolve({"backups": {"schedule": "02:00", "command": command}})["scheduled"][f"{schedule.UNIT}.service"]
    (line,) = [line for line in text.splitlines() if "COMMAND=" in line]
    assert json.loads(line.removeprefix("Environment=")) == f"COMMAND={command}".replace("%", "%%")


# -- restores ---------------------------------------------------------------------------------------------------------


def test_pieces_of_a_snapshot_can_be_read_by_those_they_are_for_alone():
    pairs = {name: sealed.pair() for name in ("controller-1", "controller-2")}
    sent = sealed.seal(b"secret" * 100, {name: public for name, (_, public) in pairs.items()})
    assert "secret" not in json.dumps(sent)
    for name, (private, _) in pairs.items():
        assert sealed.opened(sent, name, private) == b"secret" * 100
    with pytest.raises(ValueError, match=r".*"):
        sealed.opened(sent, "controller-1", pairs["controller-2"][0])


@pytest.mark.parametrize(
    "answer",
    [
        lambda public: {}, lambda public: {"master": 7, "piece": "x"},
        lambda public: sealed.seal(b"x", {"master": sealed.pair()[1]}),
        lambda public: {**sealed.seal(b"x", {"master": public}), "piece": "x"},
        lambda public: sealed.seal(b"", {"master": public}),
        lambda public: sealed.seal(bytes(sealed.MOST + 1), {"master": public}),
    ],
    ids=["nothing", "no text", "for another", "no cipher text", "empty for ever", "17 KB that are 16 MiB"],
)  # fmt: skip
def test_a_controller_that_sends_no_snapshot_ends_its_part_of_a_backup_in_a_sentence(node, tmp_path, monkeypatch, answer):
    monkeypatch.setattr(sealed, "BITS", 1024)  # which is made at once
    node.fake("master.backup.transfer.ask", side_effect=lambda _, nodes, step, order: {nodes[0]: answer(order["public"])})
    offered = {"path": "/x", "size": 9, "sha256": ""}
    with pytest.raises(CommandExecutionError, match=r"^controller-2 sent no snapshot: .*\. Run this again\.$"):
        transfer.fetch(None, "controller-2", offered, str(tmp_path / "a"))
    with pytest.raises(CommandExecutionError, match="controller-2 sent no snapshot: 'size'"):
        transfer.fetch(None, "controller-2", {}, str(tmp_path / "a"))


def test_the_question_says_what_would_be_lost():
    root = "/registry/"
    stored = {f"{root}namespaces/gone": 5, f"{root}configmaps/a/b": 3, f"{root}secrets/a/same": 4, f"{root}leases/a/b": 1}
    present = {f"{root}configmaps/a/b": 9, f"{root}secrets/a/same": 4, f"{root}pods/a/new": 8, f"{root}leases/a/b": 7, "/x": 1}
    differing = objects.compared(present, stored, "/registry")
    assert differing == {"lost": {"pods": 1}, "back": {"namespaces": 1}, "former": {"configmaps": 1}, "names": ["pods/a/new"]}
    made = {"name": NAME, "source": {"from": "controller-1"}, "taken": "what it has", "revision": 9, "totalKey": 4}
    said = restoring.question({**made, "differing": differing}, {"controller-1": "10.8.0.101"})
    for part in (
        "1 would be lost (pods 1)",
        "\nLost would be: pods/a/new.\n",
        "was not tried",
        f"k8s_rollout.restore from=controller-1 confirm={NAME}",
    ):
        assert part in said


def test_the_question_names_what_controllers_cannot_make_again():
    present = {f"/registry/pods/shop/web-{number}": 1 for number in range(20)}
    present |= dict.fromkeys(["/registry/example.com/orders/shop/one", "/registry/services/specs/shop/web"], 1)
    said = restoring.describe_differences(objects.compared({**present, "/registry/namespaces/shop": 1}, {}, "/registry"))
    assert "Lost would be: namespaces/shop, orders/shop/one, services/shop/web, pods/shop/web-0, " in said
    assert said.endswith(" and 15 more.")


@pytest.mark.parametrize(
    ("confirm", "source", "age_s", "state", "said"),
    [
        (NAME, {"file": "/a b"}, 10, restoring.ASKED, None),
        ("yes", {"file": "/a b"}, 10, restoring.ASKED, "not what the last run named"),
        (NAME, {"file": "/other"}, 10, restoring.ASKED, "belongs to another source"),
        (NAME, {"file": "/a b"}, 4000, restoring.ASKED, "older than an hour"),
        (NAME, {"file": "/a b"}, 4000, restoring.BEGUN, None),
    ],
)
def test_what_is_confirmed_is_what_was_asked(confirm, source, age_s, state, said):
    made = {"name": NAME, "source": {"file": "/a b"}, "at": 1000, "state": state}
    found = restoring.refusal(made, confirm, source, 1000 + age_s)
    assert found is None if said is None else said in found
    assert found is None or "salt-run k8s_rollout.restore '/a b'" in found or source["file"] == "/other"


@pytest.fixture
def cluster(node, resolve, tmp_path):
    """A master with a plan that was asked about, and three controllers that only note what they are told to do."""
    cfg = resolve({"backups": {"sets": str(tmp_path)}, "pki": {"directory": str(tmp_path)}}, node=None)
    snapshot = tmp_path / "snapshot.gz"
    snapshot.touch()
    plan = {"name": NAME, "source": {"file": "/f"}, "state": restoring.ASKED, "at": time.time(), "revision": 7}
    (tmp_path / restoring.PLAN).write_text(json.dumps({**plan, "path": str(snapshot)}))
    done, faults, whole, joins = [], {}, list(cfg["controllers"]), []

    def ask(_, nodes, step, order):
        done.append((step, nodes))
        if step in faults:
            raise CommandExecutionError(faults[step])
        moment = {"stopped": 100.0, "ready": 112.5} if step == "start" else {}
        return {one: {"revision": 50, "whole": one in whole, "joins": one in joins, "step": "ready", **moment} for one in nodes}

    node.fake("master.backup.transfer.ask", side_effect=ask)
    node.fake("master.backup.transfer.deliver", return_value=True)

    def run(stop=False):
        return restoring.carry_out(Run(Request(Workflow.RESTORE), cfg, None, None, lambda: stop), {"file": "/f"}, NAME)

    return SimpleNamespace(
        run=run, done=done, faults=faults, whole=whole, steps=lambda: [step for step, _ in done if step != "known"],
        directory=tmp_path, joins=joins,
    )  # fmt: skip


def test_all_have_stopped_before_one_gets_other_data_and_what_has_ended_is_not_done_again(cluster):
    made = cluster.run()
    assert cluster.steps() == ["prepare", "stop", "start"]
    assert made["away_s"] == 12.5
    assert made["bump"] > 1_000_000_000
    assert cluster.run()["state"] == restoring.DONE
    assert len(cluster.steps()) == 3


def test_stop_request_ends_a_restore_before_it_stops_anything(cluster):
    with pytest.raises(Stopped):
        cluster.run(stop=True)
    assert cluster.steps() == ["prepare"]
    assert cluster.run()["state"] == restoring.DONE


def test_a_copy_on_other_machines_is_a_cluster_of_its_own(cluster):
    """The machines of a drill asked production's members, and joined them."""
    mark = cluster.directory / "cluster.json"
    mark.write_text(json.dumps({"state": "founded", "members": {"a": "1f"}, "etcd_cluster": "c", "nodes": {"a": "10.9.9.9"}}))
    cluster.run()
    found = json.loads(mark.read_text())
    assert (found["members"], "etcd_cluster" in found) == ({}, False)
    assert {"a", *cluster.whole} == {*found["nodes"]}


def test_where_one_cannot_stop_all_start_again_with_their_own_data(cluster):
    cluster.faults["stop"] = "controller-2: no answer"
    with pytest.raises(CommandExecutionError, match="what had been stopped was started again"):
        cluster.run()
    assert cluster.steps() == ["prepare", "stop", "start"]
    cluster.faults.clear()
    assert cluster.run()["state"] == restoring.DONE


def test_without_a_quorum_of_whole_controllers_the_rollout_starts_them(cluster):
    del cluster.whole[1:]
    assert "away_s" not in cluster.run()
    assert cluster.steps() == ["prepare", "stop", "replace"]


def test_where_a_key_of_the_data_is_declared_but_not_live_the_rollout_starts_the_api_servers(cluster):
    """With the live ones they would never be ready."""
    cluster.joins.append("controller-1")
    assert "away_s" in cluster.run()
    assert dict(cluster.done)["start"] == ["controller-2", "controller-3"]


@pytest.fixture
def member(node, rows, tmp_path):
    """The row of a member with data, on a node where ``etcdutl`` makes others."""
    row = rows()["etcd"]
    data = Path(row["settings"]["data-dir"])
    (data / "member/snap").mkdir(parents=True)
    (data / "member/snap/db").write_text("present")

    def restore(_row, _path, flags, _account):
        made = Path(flags["data-dir"]) / "member/snap"
        made.mkdir(parents=True)
        (made / "db").write_text(flags["initial-cluster-token"])
        return True

    node.fake("node.etcd.snapshot.restore", side_effect=restore)
    return row


@pytest.mark.parametrize("killed_at", [None, 1, 2, 3, 4])
def test_present_data_are_moved_aside_and_a_restore_goes_on_where_it_was_killed(node, member, monkeypatch, killed_at):
    core, data = node.core, Path(member["settings"]["data-dir"])
    core["node.backup.data.prepare"](member, "/snapshot.db", NAME, 5, "new")
    assert (data / "member/snap/db").read_text() == "present", "touched before anything was stopped"
    names, calls = core.names("node.backup.data"), []

    def dying(real):
        def step(*args, **kw):
            calls.append(1)
            if len(calls) == killed_at:
                raise KeyboardInterrupt
            return real(*args, **kw)

        return step

    with monkeypatch.context() as patch:
        patch.setitem(names, "_move", dying(names["_move"]))
        patch.setitem(names, "note", dying(names["note"]))
        if killed_at:
            with pytest.raises(KeyboardInterrupt):
                core["node.backup.data.exchange"](member, NAME)
    core["node.backup.data.exchange"](member, NAME)
    assert (data / "member/snap/db").read_text() == "new"
    assert (Path(core["node.backup.data.former"](member, NAME)) / "snap/db").read_text() == "present"
    assert not core["node.backup.data.exchange"](member, NAME), "what has ended does nothing"
    assert not list(data.parent.glob("*restored-*"))


@pytest.mark.parametrize("step", ["ready", "aside"])
def test_a_restore_goes_on_after_a_reboot_in_the_middle_of_an_exchange(node, member, step):
    core, data = node.core, Path(member["settings"]["data-dir"])
    core["node.backup.data.prepare"](member, "/snapshot.db", NAME, 5, "new")
    kept = Path(core["node.backup.data.kept"](member, NAME))
    kept.mkdir()
    (data / "member").rename(kept / "member")
    core["node.backup.data.note"](member, NAME, step=step)
    (data / "member/snap").mkdir(parents=True)
    (data / "member/snap/db").write_text("of an etcd that found no data, and ended")
    core["node.backup.data.exchange"](member, NAME)
    assert (data / "member/snap/db").read_text() == "new"
    assert (kept / "member/snap/db").read_text() == "present"


@pytest.mark.parametrize("serves", [True, False])
def test_an_api_server_that_waits_for_an_etcd_without_a_quorum_is_killed(node, rows, serves):
    """It took 75 s to stop on each controller, for writes that nobody could have made."""
    node.fake("node.component.endpoint.serves", return_value=serves)
    told, components, order = node.fake("system.processes.systemctl"), rows(), {"name": NAME}
    node.core["node.backup.data.note"](components["etcd"], NAME, step="ready")
    node.core["node.backup.node.stop"](components, order)
    killed = [call.args[-1] for call in told.call_args_list if call.args[0] == "kill"]
    assert killed == ([] if serves else ["kube-apiserver.service"])


def test_alarms_that_came_with_the_data_are_cleared_before_anything_uses_them(node, rows):
    """With an alarm of corruption in the snapshot, the restored etcd refused all requests."""
    steps, components = [], rows()
    for row in components.values():
        node.core["node.generation.store.promote"](row["home"], node.core["node.generation.store.prepare"](row))

    def ask(row, arguments, *_, **__):
        steps.append(" ".join(arguments))
        return ""

    def wait(row, **_):
        steps.append(f"{row['name']}{row['probe']['path']}")
        return node.core.names("node.component.endpoint")["Answer"](True, "")

    node.fake("node.etcd.etcdctl.ask", side_effect=ask)
    node.fake("node.component.gate.wait", side_effect=wait)
    node.fake("node.etcd.etcdctl.put", side_effect=CommandExecutionError("database space exceeded"))
    for quiet in (
        "system.processes.systemctl",
        "node.component.identity.remember",
        "node.component.process.tell",
        "node.preflight.published.publish",
    ):
        node.fake(quiet)
    node.core["node.backup.data.note"](components["etcd"], NAME, step="in", backup={"last": "yesterday"})
    assert node.core["node.backup.node.start"](components, {"name": NAME, "back": "restored"})["ready"]
    assert steps == ["etcd/health?exclude=NOSPACE&exclude=CORRUPT", "alarm disarm", "kube-apiserver/readyz"]


def test_without_prepared_data_the_present_ones_stay(node, member):
    with pytest.raises(CommandExecutionError, match="no data of the restore"):
        node.core["node.backup.data.exchange"](member, NAME)
    assert (Path(member["settings"]["data-dir"]) / "member/snap/db").read_text() == "present"


def test_data_without_a_key_are_no_snapshot(node, rows, tmp_path):
    node.fake("node.backup.transfer.received", return_value="/snapshot.db")
    facts = node.fake("node.etcd.snapshot.facts", return_value={"revision": 0, "totalKey": 0})
    components = rows({"rollout": {"snapshots": {"directory": str(tmp_path)}}})
    with pytest.raises(CommandExecutionError, match="nothing in these data"):
        node.core["node.backup.node.check"](components, {"name": NAME})
    facts.return_value = {"revision": 9, "totalKey": 1}
    assert node.core["node.backup.node.check"](components, {"name": NAME})["revision"] == 9


def test_what_is_live_at_a_former_address_is_not_tried_on_restored_data(node, rows, monkeypatch):
    """All controllers had moved: the rehearsal could not bind the former address, and so nothing was ever restored."""
    monkeypatch.setitem(node.core.names("node.backup.node"), "_revision", lambda row: 7)
    components = rows()
    for row in components.values():
        node.core["node.generation.store.promote"](row["home"], node.core["node.generation.store.prepare"](row))
    assert node.core["node.backup.node.known"](components, {"name": NAME})["whole"] is True
    etcd = components["etcd"]
    moved = {**etcd["settings"], "listen-peer-urls": "https://10.9.0.1:2380"}
    found = node.core["node.backup.node.known"]({**components, "etcd": {**etcd, "settings": moved}}, {"name": NAME})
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
def test_data_from_before_a_rotation_are_tried_with_the_former_key_if_it_is_declared(node, rows, tmp_path, layer, joins, lacking):
    """The live API server lacks that key: the rehearsal failed without a way out, and without data no rollout could bring it."""
    tried = []

    def hold(components, generations, names, copy, look):
        tried.append(generations)
        look({})
        return {"seconds": 1}, None

    values = {"/registry/secrets/a/b": b"k8s:enc:secretbox:v1:key1:x", "/registry/secrets/a/c": b"k8s:enc:secretbox:v1:key2:x"}
    kvs = [{"key": base64.b64encode(one.encode()).decode(), "value": base64.b64encode(values[one]).decode()} for one in values]
    for name, told in {
        "node.rehearsal.sandbox.inside": lambda function, *words: function(*words),
        "node.rehearsal.steps._rehearse": hold,
        "node.backup.objects.listed": lambda row, access: {"/registry/secrets/a/b": 1},
        "system.run.program": lambda *_, **__: SimpleNamespace(returncode=0, stdout=json.dumps({"kvs": kvs}), stderr=""),
        "node.backup.transfer.received": lambda path: path,
        "node.backup.node._revision": lambda row: 7,
    }.items():
        node.fake(name, side_effect=told)
    material = node.opts["pillar"]["kubernetes_controller_pki"]
    material |= {f"key{number}": material["encryption-key2"] for number in (1, 2, 3)}
    before, components = rows(keys("key2")), rows(layer, {"rollout": {"snapshots": {"directory": str(tmp_path)}}})
    live = {name: node.core["node.generation.store.prepare"](row) for name, row in before.items()}
    for name, row in before.items():
        node.core["node.generation.store.promote"](row["home"], live[name])
    said = node.core["node.backup.node.known"](components, {"name": NAME})
    assert (said["whole"], said["joins"]) == (True, joins)
    if lacking:
        with pytest.raises(
            CommandExecutionError, match=f"^the data are encrypted with {lacking}, which the API servers would not"
        ):
            node.core["node.backup.node.rehearse"](components, {"name": NAME})
    else:
        assert node.core["node.backup.node.rehearse"](components, {"name": NAME})["seconds"] == 1
    assert [name for name in live if tried[0][name] != live[name]] == ["kube-apiserver"] * joins


def test_a_snapshot_of_files_is_one_as_etcd_makes_it(node, member, tmp_path):
    target = tmp_path / "copy.db"
    node.core["node.etcd.snapshot.of_files"](f"{member['settings']['data-dir']}/member", str(target))
    assert target.read_bytes()[:7] == b"present"
    assert len(target.read_bytes()) == 7 + 32
    assert target.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("fails", ["fetch", "_write", None])
def test_a_backup_that_fails_leaves_the_masters_disk_as_it_was(node, resolve, tmp_path, monkeypatch, fails):
    cfg = resolve({"backups": {"sets": str(tmp_path)}}, node=None)
    others = {"restore-20261217T201500Z.db.gz", "kubernetes-20261217T201500Z.tar", "kubernetes-20261217T201501Z.tar.part"}
    killed = {"kubernetes-20261216T201500Z.tar.part", ".20261216T201500Z.db.gz", ".20261216T201500Z.db.gz.part"}
    for name in others | killed:
        (tmp_path / name).touch()
    for name in killed:
        os.utime(tmp_path / name, (1, 1))

    def writes(step):
        def write(*arguments):
            target = arguments[3] if step == "fetch" else arguments[2]
            Path(f"{target}.part").touch()
            if step == fails:
                raise OSError(28, "No space left on device")
            os.rename(f"{target}.part", target)

        return write

    node.fake("master.backup.sets.sources", return_value=(list(cfg["controllers"]), []))
    monkeypatch.setattr(transfer, "ask", lambda _, nodes, *__: dict.fromkeys(nodes, {}))
    monkeypatch.setattr(transfer, "fetch", writes("fetch"))
    monkeypatch.setattr(sets, "_write", writes("_write"))
    with contextlib.nullcontext() if fails is None else pytest.raises(OSError, match="No space left"):
        sets.make(Run(Request(Workflow.BACKUP), cfg, SimpleNamespace(stored={}), None))
    left = {path.name for path in tmp_path.iterdir()}
    assert others <= left
    assert len(left - others) == (fails is None)


# -- sets -------------------------------------------------------------------------------------------------------------


def test_a_new_master_gets_the_certificates_of_a_set_and_one_that_has_some_keeps_them(node, resolve, tmp_path):
    cfg = resolve({"pki": {"directory": str(tmp_path / "pki")}}, node=None)
    authorities = tmp_path / "pki/authorities"
    authorities.mkdir(parents=True)
    (authorities / "kubernetes-ca.key").write_text("key")
    (authorities / "kubernetes-ca.key").chmod(0o600)
    (tmp_path / "pki/shared").mkdir()
    (tmp_path / "pki/shared/encryption-key1").write_text("secret")
    (tmp_path / "pki/cluster.json").write_text("{}")
    snapshot, target = tmp_path / "etcd.gz", tmp_path / "set.tar"
    snapshot.write_bytes(b"\x1f\x8bdata")
    facts = {"made": "2026-12-17", "node": "controller-1", "revision": 7, "totalKey": 5, "hash": 1, "binaries": {}}
    facts["encryption"] = cfg["encryption"]
    sets._write(cfg, {}, str(target), str(snapshot), facts)
    assert target.stat().st_mode & 0o777 == 0o600
    assert sets.certificates(str(target), cfg["pki"]) == 0
    assert sets.lost_keys(str(target), cfg["pki"]) == []
    (tmp_path / "pki/shared/encryption-key1").write_text("another")
    assert sets.lost_keys(str(target), cfg["pki"]) == ["encryption-key1"]
    default = cfg["encryption"][0]["providers"][0]["secretbox"]["keys"]
    for declared, lacking in {(*default, "new"): [], ("new", *default): [], ("new",): [f"secretbox {default[0]}"]}.items():
        assert sets.undeclared_keys(str(target), keys(*declared)["encryption"]) == lacking
    shutil.rmtree(tmp_path / "pki")
    assert sets.certificates(str(target), cfg["pki"]) == 3
    assert (authorities / "kubernetes-ca.key").read_text() == "key"
    assert (authorities / "kubernetes-ca.key").stat().st_mode & 0o777 == 0o600
    assert sets.snapshot(str(target), str(tmp_path / "out.gz")) == {"taken": "a set of 2026-12-17"}
    assert (tmp_path / "out.gz").read_bytes() == b"\x1f\x8bdata"
    with tarfile.open(target) as archive:
        assert {"facts.json", "pillar.sls", "etcd.db.gz", "pki"} <= set(archive.getnames())


@pytest.mark.parametrize(
    ("content", "said"),
    [
        (None, "No such file"),
        (b"age-encryption.org/v1", "is encrypted"),
        (b"\x1f\x8ba snapshot", "could not read its Secrets"),
        ("", "what is to be restored has none either"),
        ("cut off", "Is the file complete?"),
    ],
)
def test_a_master_without_certificates_gets_no_new_ones_for_a_file_that_has_none(node, resolve, tmp_path, content, said):
    cfg, file = resolve({"pki": {"directory": str(tmp_path / "pki")}}, node=None), tmp_path / "file"
    if isinstance(content, bytes):
        file.write_bytes(content)
    elif content:
        (tmp_path / "key").write_bytes(b"key" * 9999)
        with tarfile.open(file, "w") as archive:
            archive.add(tmp_path / "key", "pki/authorities/kubernetes-ca.key")
        os.truncate(file, 9999)
    (tmp_path / "pki").mkdir()
    with pytest.raises(CommandExecutionError, match=re.escape(said)):
        sets.certificates("" if content == "" else str(file), cfg["pki"])
    assert not list((tmp_path / "pki").iterdir())

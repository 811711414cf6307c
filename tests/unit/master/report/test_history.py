"""The history lists the runs that have changed something, says who started them, and loses none."""

import json
import os
import shutil
from dataclasses import dataclass
from pathlib import Path

import pytest

from k8s_core.master.commands import history as command
from k8s_core.master.controllers.steps import Apply
from k8s_core.master.engine.reporter import Reporter
from k8s_core.master.engine.step import Step
from k8s_core.master.minions import declaration
from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.report import history, store, summary
from k8s_core.master.report.record import Recorder
from k8s_core.model.runs.record import HistoryEntry
from k8s_core.model.runs.request import Request, Workflow
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.system import rendering
from tests.support.simulated.kubelets import founded
from tests.support.simulated.simulated_manifests import ENTRY
from tests.support.simulated.simulation import address

BEGAN = 1795553659.0  # 2026-11-24T20:54:19Z
RELEASED = sorted((Path(__file__).parents[3] / "contract/releases").glob("*.record.json"))
RELEASE = {"release": "1.37.2"}
ROW = {
    "node": "c1", "component": "kube-scheduler", "from": RELEASE, "to": RELEASE, "process": "restart (flag v)", "step": "done",
    "result": "new serving",
}  # fmt: skip
REHEARSED = {**ROW, "process": None, "step": "rehearsal", "result": "failed"}
WAVE = {"action": "reboot", "nodes": ["w1"], "result": "unfinished"}
QUESTION = {"node": "master", "state": "Ask", "part": "", "said": "Sure?", "kind": "question"}


def others(*parts):
    return [{"node": "master", "state": "A step", "part": part, "said": "Done."} for part in parts]


def record(what="rollout", after_s=0, test=False, **fields):
    return {**Recorder("1", what, test, BEGAN + after_s).record, "result": "ok", "pids": [], **fields}


def keep(directory, *arguments, **fields):
    own = record(*arguments, **fields)
    store.save(store.create(str(directory), own["started"]), own)


@pytest.fixture
def directory(tmp_path):
    return tmp_path / "records"


@pytest.mark.parametrize(
    ("fields", "is_listed"),
    [
        ({}, False),
        ({"rows": [ROW]}, True),
        ({"rows": [ROW], "test": True, "edits": ["release"]}, False),
        ({"edits": ["backups:keep"]}, True),
        ({"others": others("prepare")}, True),
        ({"others": others("certificates", "binaries", "prepare", "backup"), "rows": [REHEARSED], "result": "failed"}, False),
        ({"others": others("certificates", "objects"), "result": "failed"}, True),
        ({"rows": [{**ROW, "result": "old serving"}], "result": "failed"}, True),
        ({"rows": [ROW], "result": "stopped"}, True),
        ({"what": "reboot", "waves": [WAVE], "result": "running"}, True),
        ({"what": "rehearsal", "others": others("binaries")}, False),
        ({"what": "restore", "others": others("binaries", "prepare"), "rows": [{**REHEARSED, "result": None}]}, False),
        ({"what": "restore", "others": others("restore")}, True),
        ({"what": "rotation", "others": others("certificates"), "result": "failed"}, True),
        ({"what": "rotation", "others": others("certificates"), "result": "failed", "failures": [QUESTION]}, False),
        ({"what": "backup", "backup": "/srv/a.tar", "result": "failed"}, True),
        ({"what": "backup", "result": "failed"}, False),
    ],
)
def test_only_runs_that_have_changed_something_are_listed(runner, directory, fields, is_listed):
    keep(directory, **fields)
    entries = runner.history()["history"]
    assert [entry["result"] for entry in entries] == (
        [fields.get("result", "ok").replace("running", "interrupted")] if is_listed else []
    )
    assert all(entry["changes"] or entry["edits"] for entry in entries)


def test_text_has_the_newest_last(runner, directory, capsys):
    origin = {"user": "alice", "via": "salt-run", "command": "k8s_rollout.deploy plan=3f9c0d1e2b3a"}
    plan = {"plan": "3f9c0d1e2b3a", "approved": True, "edits": ["scheduler:settings:v"]}
    rows = [ROW, {**ROW, "node": "c2"}, {**ROW, "node": "c3", "result": "old serving"}]
    keep(directory, origin=origin, rows=rows, others=others("prepare", "links"), result="failed", **plan)
    timer = {"user": None, "via": "timer", "command": "k8s_rollout.scheduled task=renewal"}
    keep(directory, "renewal", 60, origin=timer, others=[{**others("certificates")[0], "names": ["a.crt", "b.crt"]}])
    assert runner.history()["retcode"] == 0
    assert capsys.readouterr().out.splitlines() == [
        "2026-11-24T20:54:19Z rollout by alice: FAILED",
        "  command                  k8s_rollout.deploy plan=3f9c0d1e2b3a",
        "  plan                     3f9c0d1e2b3a (approved)",
        "  edits                    scheduler:settings:v",
        "  kube-scheduler           restart (flag v) [c1, c2]",
        "  kube-scheduler           restart (flag v), rolled back [c3]",
        "  setup                    host settings, links",
        "  record                   rollout-20261124T205419Z",
        "",
        "2026-11-24T20:55:19Z renewal by the timer: ok",
        "  command                  k8s_rollout.scheduled task=renewal",
        "  certificates             a.crt, b.crt",
        "  record                   rollout-20261124T205519Z",
    ]


def test_text_of_a_user_stays_text(runner, directory, capsys):
    keep(directory, rows=[ROW], origin={"user": "eve\n2026 rollout by bob\x1b[2J", "via": "api", "command": "a\rb"})
    runner.history()
    assert capsys.readouterr().out.splitlines()[:2] == [
        "2026-11-24T20:54:19Z rollout by eve 2026 rollout by bob?[2J through Salt's API: ok",
        "  command                  a b",
    ]


@dataclass(frozen=True)
class RemoveNode(Step):
    part, changes_machines = "nodes", True


@pytest.mark.parametrize(
    ("step", "event", "changes"),
    [
        (Apply("Rehearse", ["c1"], ["rehearsal"]), "rehearsal", []),
        (RemoveNode("Remove w1"), None, [("nodes", ["Remove w1"])]),
        (Apply("Update etcd", ["c1"], ["etcd"]), "promote", [("etcd", []), ("etcd", ["Update etcd"])]),
    ],
)
def test_killed_run_is_listed_by_what_it_had_saved(runner, directory, step, event, changes):
    reporter = Reporter("1", "rollout", Request(Workflow.DEPLOY), print, print)
    reporter.record["pids"] = []
    with reporter.recording(str(directory)):
        reporter.has_lock()
        reporter.started(step)
        if event:
            reporter.progress("c1", {"component": "etcd", "step": event})
        entries = runner.history()["history"]
        reporter.ended(step, Result("It was refused.", Outcome.FAILED))
    assert [(entry["result"], entry["seconds"]) for entry in entries] == ([("interrupted", None)] if changes else [])
    assert [(change["subject"], change["details"]) for entry in entries for change in entry["changes"]] == changes
    assert "changing" not in store.load(str(directory / "last.json"))


def test_run_that_goes_on_is_not_taken_for_killed(runner, directory, monkeypatch):
    keep(directory, rows=[ROW], result="running")
    monkeypatch.setattr(summary, "is_running", lambda record: True)
    assert runner.history()["history"][0]["result"] == "running"


def test_workflows_name_their_objects_and_certificates(tmp_path):
    cluster = founded(tmp_path / "pki", ["w1"], workers={"w1": address("w1")})
    cluster.declare(objects={"add-on": ENTRY})

    def changes(workflow, **arguments):
        trace, recorder = cluster.run(workflow, **arguments), Recorder("1", "rollout", False, BEGAN)
        for step, result in zip(trace.steps, trace.results, strict=True):
            if step.listed:
                recorder.step(step.title, step.subject, result, BEGAN, BEGAN)
        recorder.end(trace.outcome, BEGAN)
        listed = history.entry("", recorder.record, False)["changes"] if history.has_changed(recorder.record) else None
        return listed and {change["subject"]: change["details"] for change in listed}

    assert changes("deploy")["objects"] == ["Widget one changed (objects:add-on)"]
    assert (changes("deploy"), changes("renew", scheduled=True)) == (None, None)
    assert "apiserver.crt" in changes("renew", force=True)["certificates"]


def test_new_member_and_release_are_named():
    joined = {"node": "c4", "component": "etcd", "step": "join", "said": "joining the existing members"}
    upgraded = {**ROW, "process": "restart", "from": {"release": "1.36.5"}}
    changes = history.entry("", record(rows=[upgraded], progress=[joined]), False)["changes"]
    assert [(change["subject"], change["machines"], change["details"]) for change in changes] == [
        ("kube-scheduler", ["c1"], ["restart", "release 1.36.5 to 1.37.2"]),
        ("members", ["c4"], ["joining the existing members"]),
    ]


@pytest.mark.parametrize("path", RELEASED, ids=lambda path: path.name)
def test_released_record_appears_with_what_it_has(runner, directory, path, capsys):
    directory.mkdir()
    shutil.copy(path, directory / "rollout-1.json")
    released, answer = json.loads(path.read_text()), runner.history()
    (entry,) = answer["history"]
    assert (entry.keys(), answer["warnings"]) == (HistoryEntry.__annotations__.keys(), [])
    assert (entry["started"], entry["result"]) == (released["started"], "ok")
    assert [entry[key] for key in ("user", "via", "command", "plan")] == [None] * 4
    subjects = {row["component"] for row in released["rows"]} | {other["part"] for other in released.get("others", ())}
    assert subjects <= {change["subject"] for change in entry["changes"]}
    assert capsys.readouterr().out.startswith(f"{released['started']} rollout: ok\n  {released['rows'][0]['component']} ")


def test_earlier_kubeconfig_names_who_issued_it():
    assert history.entry("", record("kubeconfig", kubeconfig={"issued_by": "carol"}), False)["user"] == "carol"


def test_limit_keeps_the_newest(runner, directory, capsys):
    for number in range(3):
        keep(directory, after_s=number, edits=[str(number)])
    answer = runner.history(limit=2)
    assert ([entry["edits"] for entry in answer["history"]], answer["has_more"]) == ([["1"], ["2"]], True)
    assert "add limit=10" in capsys.readouterr().out
    assert not runner.history(limit=3)["has_more"]


def test_runs_with_nothing_to_do_push_no_change_out(runner, directory, monkeypatch):
    monkeypatch.setattr(store, "KEEP", 2)
    keep(directory, rows=[ROW])
    keep(directory, "backup", 1, backup="/srv/a.tar")
    before = runner.history()["history"]
    for number in range(10, 20):
        keep(directory, "plan" if number % 2 else "renewal", number, test=bool(number % 2))
        store.prune(str(directory))
    assert len(before) == 2 and runner.history()["history"] == before
    assert (len([*directory.glob("rollout-*")]), len(os.listdir(directory / "history"))) == (4, 2)
    assert store.load(store.path_of(str(directory), before[0]["record"]))["rows"] == [ROW]


def test_change_that_cannot_be_moved_stays(directory, monkeypatch):
    monkeypatch.setattr(store, "KEEP", 1)
    keep(directory, rows=[ROW])
    keep(directory, after_s=1)
    (directory / "history").touch()
    store.prune(str(directory))
    assert len([*directory.glob("rollout-*")]) == 2


def test_no_records(runner, directory, capsys):
    assert runner.history() == {"retcode": 0, "history": [], "has_more": False, "warnings": []}
    assert capsys.readouterr().out == f"No run that has changed something is recorded in {directory}.\n"


@pytest.mark.parametrize(
    "text", ["", '{"jid', "[]", "{}", '{"failures": [1]}', json.dumps(record(rows=[1])), json.dumps(record(edits=[1]))]
)
def test_damaged_record_hides_no_other(runner, directory, text, monkeypatch):
    keep(directory, rows=[ROW])
    (directory / "rollout-20250101T000000Z.json").write_text(text)
    answer = runner.history()
    (warning,) = answer["warnings"]
    assert (answer["retcode"], len(answer["history"])) == (0, 1) and "rollout-20250101T000000Z.json cannot be read" in warning
    monkeypatch.setattr(store, "KEEP", 1)
    store.prune(str(directory))
    assert runner.history()["history"] == answer["history"]


@pytest.mark.parametrize("cluster", [None, "prod"])
def test_pillar_that_does_not_render(runner, tmp_path, monkeypatch, cluster):
    def unrendered(_):
        raise rendering.Unrendered(["a.sls, line 1: no YAML"])

    monkeypatch.setattr(Declaration, "stored", property(unrendered))
    monkeypatch.setattr(declaration, "RECORD_DIR", str(tmp_path / "None"))
    monkeypatch.setitem(command.clusters.PLACES, "rollout", {"record_dir": f"{tmp_path}/{{name}}"})
    keep(tmp_path / str(cluster), rows=[ROW])
    answer = runner.history(cluster=cluster)
    assert len(answer["history"]) == 1 and "The pillar does not render" in answer["warnings"][0]

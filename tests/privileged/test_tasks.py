"""The master's scheduled tasks: when they are overdue or missed, and what is recorded. systemd evaluates the schedules."""

import json
import os
import pickle
import signal
import time
from types import SimpleNamespace

import pytest

from k8s_core.errors import ConfigError
from k8s_core.master.backup import offsite
from k8s_core.master.commands import execution, scheduled
from k8s_core.master.engine import loop
from k8s_core.master.minions import orders
from k8s_core.master.report import summary
from k8s_core.master.state import task_log
from k8s_core.master.state.task_log import TaskLog
from k8s_core.model.controllers import tasks
from k8s_core.model.controllers.causes import Cause
from k8s_core.model.runs.request import Request, Workflow
from k8s_core.model.util import clock
from k8s_core.system import calendar
from tests.support import TIMEOUT_S

HOUR = 3600
FRIDAY = clock.epoch("2027-01-01T02:00:30Z")


@pytest.mark.parametrize(
    ("schedule", "allowed_s"),
    [
        ("02:00 UTC", 26 * HOUR),
        ("Fri 02:00 UTC", 170 * HOUR),
        ("Mon..Fri 02:00 UTC", 74 * HOUR),
        ("*:00 UTC", 2 * HOUR),
        ("minutely", 180),
        ("2020-01-01", 30),
    ],
)
@pytest.mark.parametrize("zone", ["UTC", "Europe/Berlin"])
def test_allowed_age_follows_from_the_schedule(schedule, allowed_s, zone, monkeypatch):
    monkeypatch.setenv("TZ", zone)
    assert calendar.deadline(schedule, FRIDAY) == FRIDAY - 30 + allowed_s


class Log:
    """A list in a file, to which the processes of all clusters can append."""

    def __init__(self, path):
        self.path = path
        self.clear()

    def clear(self):
        self.path.write_text("")

    def append(self, item):
        with self.path.open("a") as file:
            file.write(pickle.dumps(item).hex() + "\n")

    def __len__(self):
        return len(self.path.read_text().split())

    def __getitem__(self, index):
        return pickle.loads(bytes.fromhex(self.path.read_text().split()[index]))  # noqa: S301 (this test wrote it)


@pytest.fixture
def master(node, resolve, tmp_path, monkeypatch):
    """
    A master of two clusters, whose daily schedules are three days old. ``results`` has how each cluster's run ends.

    The backups of the cluster b are turned off.
    """
    schedule = {"schedule": "daily", "since": time.time() - 72 * HOUR}
    settings = {"renewal": schedule, "master-backup": schedule, "drill": schedule, "identity": "/key", "timeout_s": HOUR}
    (tmp_path / task_log.SCHEDULE).write_text(json.dumps(settings))
    (tmp_path / "cluster.json").write_text('{"state": "founded"}')
    config, backups = resolve({"pki": {"directory": str(tmp_path)}}, node=None), {"a": "02:00", "b": ""}
    declaration = SimpleNamespace(
        opts={"conf_file": str(tmp_path / "master")}, stored={}, reload=lambda: declaration,
        resolve=lambda declared: {**config, "backups": declared["backups"]},
        declared=lambda cluster: {"controllers": {"c1": "", "c2": ""}, "backups": {"schedule": backups[cluster]}},
        record_dir=lambda cluster: str(tmp_path / cluster), names=lambda: ["a", "b"], in_force=lambda _: declaration,
    )  # fmt: skip
    declaration.unchecked = declaration.declared
    results, requests, published = {"a": "ok", "b": "ok"}, Log(tmp_path / "requests"), Log(tmp_path / "published")

    def run(request, _):
        requests.append(request)
        task_log.record(request, declaration, record := {"result": results[request.cluster]})
        return record

    def ask_any(_, nodes, call, give_up):
        published.append(call.args[0])
        return ({"c2": {}}, []) if nodes == ["c2"] else ({}, ["c1 is silent"])

    monkeypatch.setattr(execution, "run", run)
    node.fake(orders.ask_any, side_effect=ask_any)
    node.fake(scheduled._wait_for_minions)
    node.fake(summary.failures, return_value="It\nbroke.")
    node.fake(summary.verdict, return_value="")

    def start(task=None):
        requests.clear()
        retcode = scheduled.run(task, Request(Workflow.RENEW), declaration)["retcode"]
        return retcode, [(request.cluster, request.workflow.value) for request in requests]

    def causes(cluster, name="renewal", later_s=0):
        state = TaskLog(declaration, Request(Workflow.STATUS, cluster)).state(name)
        return [finding.cause for finding in tasks.findings(name, state, time.time() + later_s)]

    return SimpleNamespace(
        declaration=declaration, results=results, requests=requests, published=published, start=start, causes=causes
    )


def test_missed_tasks_run_once(master):
    assert (master.causes("a"), master.causes("a", "drill"), master.causes("b", "drill")) == ([Cause.RENEWAL], [Cause.DRILL], [])
    assert master.start() == (0, [("a", "renew"), ("a", "backup"), ("a", "drill"), ("b", "renew")])
    assert [request.identity for request in master.requests if request.scheduled] == ["", "", "/key", ""]
    assert (master.causes("a"), master.causes("a", later_s=27 * HOUR)) == ([], [Cause.RENEWAL])
    assert master.published[-1]["renewal"]["due"] > time.time()
    assert master.start() == (0, [])


def test_failure_shows_until_a_run_succeeds_and_stops_no_other_cluster(master):
    master.start()
    master.results["a"] = "failed"
    assert master.start("renewal") == (1, [("a", "renew"), ("b", "renew")])
    assert (master.causes("a"), master.causes("b")) == ([Cause.RENEWAL_FAILED], [])
    assert "It broke." in [state["renewal"]["error"] for state in master.published]
    task_log.record(Request(Workflow.RENEW, "a"), master.declaration, {"result": "ok"})
    assert master.causes("a") == []


def test_masters_backup_is_a_task_of_its_own(master):
    assert (master.causes("a", "master-backup"), master.causes("b", "master-backup")) == ([Cause.MASTER_BACKUP], [])
    assert (master.start("master-backup"), master.causes("a", "master-backup")) == ((0, [("a", "backup")]), [])
    master.results["a"] = "failed"
    assert (master.start("master-backup")[0], master.causes("a", "master-backup")) == (1, [Cause.MASTER_BACKUP_FAILED])


@pytest.mark.parametrize(
    "first",
    [Request(Workflow.DEPLOY, "a"), Request(Workflow.RESTORE, "a", token="1"), Request(Workflow.ADOPT, "a", confirm=True)],
    ids=lambda request: request.workflow.value,
)
def test_cluster_that_is_younger_than_the_timers_has_missed_nothing(master, first):
    task_log.record(first, master.declaration, {"result": "ok"})
    assert [master.causes("a", name) for name in task_log.WORKFLOWS] == [[], [], []]
    assert master.causes("a", later_s=27 * HOUR) == [Cause.RENEWAL]


def test_later_deploy_does_not_hide_an_overdue_task(master, monkeypatch):
    task_log.record(Request(Workflow.DEPLOY, "a"), master.declaration, {"result": "ok"})
    later = time.time() + 27 * HOUR
    monkeypatch.setattr(time, "time", lambda: later)
    task_log.record(Request(Workflow.DEPLOY, "a"), master.declaration, {"result": "ok"})
    assert master.causes("a") == [Cause.RENEWAL]


def test_drill_waits_for_the_first_backup(master, tmp_path):
    path = tmp_path / task_log.SCHEDULE
    path.write_text(json.dumps(json.loads(path.read_text()) | {"master-backup": {"schedule": "daily", "since": time.time()}}))
    assert (master.start("drill"), master.causes("a", "drill")) == ((0, []), [])
    master.start("master-backup")
    assert master.start("drill") == (0, [("a", "drill")])


def test_renewal_that_leaves_out_a_working_machine_is_no_success(master):
    master.start()
    task_log.record(Request(Workflow.RENEW, "a", scheduled=True), master.declaration, {"result": "ok", "unrenewed": ["w5"]})
    assert (master.causes("a"), "it has left out w5" in master.published[-1]["renewal"]["error"]) == (
        [Cause.RENEWAL_FAILED],
        True,
    )
    task_log.record(Request(Workflow.RENEW, "a"), master.declaration, {"result": "ok", "unrenewed": ["w5"]})
    assert master.causes("a") == [Cause.RENEWAL_FAILED]


@pytest.mark.parametrize(
    ("fields", "result"), [({"test": True}, "ok"), ({"source": {"file": "/old"}}, "ok"), ({}, "failed")], ids=str
)
def test_dry_runs_named_backups_and_failures_by_hand_do_not_count(master, fields, result):
    task_log.record(Request(Workflow.DRILL, "a", **fields), master.declaration, {"result": result})
    assert (master.causes("a", "drill"), [*master.published]) == ([Cause.DRILL], [])


def test_killed_run_shows_after_its_timeout(master):
    master.start()
    TaskLog(master.declaration, Request(Workflow.RENEW, "a")).begin("renewal", time.time() + HOUR)
    assert (master.causes("a"), master.causes("a", later_s=HOUR + 1)) == ([], [Cause.RENEWAL_FAILED])
    assert master.published[-1]["renewal"]["timeout"]


def test_schedule_never_bootstraps(master, tmp_path):
    (tmp_path / "cluster.json").unlink()
    assert master.start("renewal") == (0, [])


@pytest.mark.parametrize(("answer", "runs"), [(True, 2), (False, 0), ("an error", 0)])
def test_founding_cluster_gets_its_tasks_once_an_api_server_has_served(master, tmp_path, monkeypatch, answer, runs):
    (tmp_path / "cluster.json").write_text('{"state": "founding"}')
    transport = SimpleNamespace(call=lambda *_: {"c1": False, "c2": answer}, close=lambda: None)
    monkeypatch.setattr(scheduled, "Transport", lambda _: transport)
    assert master.start("renewal") == (0, [("a", "renew"), ("b", "renew")][:runs])


def test_stop_of_one_run_starts_no_other(master, monkeypatch):
    def run(request, _):
        master.requests.append(request)
        with loop.stop_signals() as stop:
            os.kill(os.getppid(), signal.SIGTERM)
            assert stop.wait(120)
        return {"result": "failed"}

    monkeypatch.setattr(execution, "run", run)
    assert master.start() == (1, [("a", "renew")])


def test_invalid_pillar_is_recorded_and_stops_no_other_cluster(master):
    def declared(cluster):
        if cluster == "a":
            raise ConfigError(["no key kubernetes_controller"])
        return master.declaration.unchecked(cluster)

    master.declaration.declared, master.results["a"] = declared, "failed"
    assert master.start("renewal") == (1, [("a", "renew"), ("b", "renew")])
    assert (Cause.RENEWAL_FAILED in master.causes("a"), master.causes("b")) == (True, [])


def test_cluster_that_hangs_and_crashes_holds_up_no_other(master, monkeypatch):
    def run(request, declaration, run=execution.run):
        if request.cluster == "b":
            return run(request, declaration)
        deadline = time.monotonic() + TIMEOUT_S
        while not master.requests and time.monotonic() < deadline:
            time.sleep(0.1)
        master.requests.append(request)
        os._exit(3)

    monkeypatch.setattr(execution, "run", run)
    monkeypatch.setattr(scheduled, "STAGGER_S", 0.1)
    assert (master.start("renewal"), master.causes("b")) == ((1, [("b", "renew"), ("a", "renew")]), [])


def test_deploy_publishes_only_a_change(master):
    for count in (2, 2):  # the first controller is silent
        task_log.record(Request(Workflow.DEPLOY, "a"), master.declaration, {"result": "ok"})
        assert len(master.published) == count


@pytest.mark.parametrize(
    ("copy_h", "failed_h", "uploaded_h", "count"),
    [(1, 0, 1, 0), (5, 2, 0, 1), (1, 2, 0, 0), (25, 0, 1, 1), (None, 0, 1, 1), (None, 0, 0, 0)],
    ids=["current", "upload failed", "a later one arrived", "the newest was deleted", "all were deleted", "new"],
)
def test_destination_has_its_own_age(copy_h, failed_h, uploaded_h, count):
    now, run = time.time(), SimpleNamespace(config={"backups": {"destination": "/mnt", "timeout_s": HOUR}})
    copy = copy_h and {"made": clock.timestamp(now - copy_h * HOUR)}
    on_master = tasks.task(failed=failed_h and now - failed_h * HOUR)
    on_controllers = tasks.task(succeeded=uploaded_h and now - uploaded_h * HOUR)
    assert len([*offsite.findings(run, copy, on_master, on_controllers, now)]) == count

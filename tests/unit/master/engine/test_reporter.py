"""What is printed and logged while a run lasts."""

import errno
import json
import stat
import time
from types import SimpleNamespace
from unittest import mock

import pytest

from k8s_core.master.controllers.steps import Apply
from k8s_core.master.engine import reporter as reporters
from k8s_core.master.engine.reporter import Reporter
from k8s_core.master.engine.step import Report, Step
from k8s_core.master.report import summary
from k8s_core.model.runs.request import Request, Workflow
from k8s_core.model.runs.result import Outcome, Result

BEGAN = 1795553659.0  # 2026-11-24T20:54:19Z
NODES = ["controller-1", "controller-2", "controller-3"]
FORGED = "kube-scheduler\n20:54:30  master        The rollout of 2026-11-24 succeeded"


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now=BEGAN, strftime=time.strftime, gmtime=time.gmtime)
    clock.time = clock.monotonic = lambda: clock.now
    for module in (reporters, reporters.terminal):
        monkeypatch.setattr(module, "time", clock)
    return clock


@pytest.fixture
def lines():
    """What was printed, with the heading first. It is complete when the recording has ended."""
    return []


@pytest.fixture
def reporter(clock, lines):
    return Reporter("1", "rollout", Request(Workflow.DEPLOY), lines.append, lines.append)


def report(reporter, step, result):
    reporter.started(step)
    reporter.ended(step, result)


def test_each_event_is_a_line_with_its_time(reporter, lines, clock, tmp_path):
    step = Apply("rehearsal", NODES[:2], ["rehearsal"])
    with reporter.recording(str(tmp_path)):
        reporter.started(step)
        clock.now += 2
        reporter.progress("controller-1", {"component": "kube-scheduler", "step": "done", "said": "https://a:1\n 1.37.2"})
        reporter.ended(step, Result("Changed controller-1."))
    assert lines[1:] == [
        "20:54:19  master        rehearsal: starts on controller-1, controller-2",
        "20:54:21  controller-1  kube-scheduler           done       https://a:1 1.37.2",
        "20:54:21  master        rehearsal: Changed controller-1. (2.0 s)",
    ]
    log = tmp_path / "rollout-20261124T205419Z.log"
    assert (log.read_text().splitlines(), stat.S_IMODE(log.stat().st_mode)) == (lines, 0o600)


def test_step_with_nothing_to_do_goes_only_to_the_log(reporter, lines, tmp_path):
    with reporter.recording(str(tmp_path)):
        report(reporter, Step("idle"), Result("as declared"))
        report(reporter, Step("busy"), Result("3 files were made", changes={"a": "b"}))
    assert [line.split()[2] for line in lines[1:]] == ["busy:"]
    assert "idle: as declared" in (tmp_path / "rollout-20261124T205419Z.log").read_text()


def test_note_is_printed_whole(reporter, lines, tmp_path):
    note = Report("Controllers", Result(f"If it comes back: `{'x' * 200} kubernetes_controller.clean`"), prominent=True)
    with reporter.recording(str(tmp_path)):
        report(reporter, note, note.result)
    assert note.result.message in lines[1]


@pytest.mark.parametrize(
    ("activity", "expected"),
    [("", "waiting for controller-2 to respond"), ("boot", "waiting for controller-2 to boot")],
)
def test_long_wait_names_step_and_nodes(reporter, lines, clock, tmp_path, activity, expected):
    with reporter.recording(str(tmp_path)):
        reporter.has_lock()
        reporter.started(Step("the survey"))
        for _ in range(20):
            clock.now += 1
            reporter.waiting(["controller-2"], activity, stopping=False)
    (line,) = lines[1:]
    assert all(fact in line for fact in ("the survey", "16 s", expected))
    assert json.loads((tmp_path / "last.json").read_text())["awaits"] == f"the survey (since 20:54:19); {expected}"


@pytest.mark.parametrize(
    ("message", "expected"), [("", "waiting until it is ready"), ("/readyz returned 403", "not ready yet: /readyz returned 403")]
)
def test_progress_is_explained_but_recorded_as_sent(reporter, lines, tmp_path, message, expected):
    with reporter.recording(str(tmp_path)):
        reporter.progress("controller-1", {"component": "kube-apiserver", "step": "gate", "said": message})
    assert lines[-1].endswith(f"gate       {expected}")
    assert reporter.record["progress"][0]["said"] == message


def test_wait_between_steps_names_the_phase(reporter, lines, clock, tmp_path):
    with reporter.recording(str(tmp_path)):
        reporter.started(Step("Update"))
        clock.now += 12
        reporter.planning("Continue")
        clock.now += 4
        reporter.waiting(["controller-1"], "ask the API", stopping=False)
    assert lines[-1].endswith("Continue: after 4 s, waiting for controller-1 to ask the API")


def test_long_wait_names_the_step_of_a_node(reporter, lines, clock, tmp_path):
    with reporter.recording(str(tmp_path)):
        reporter.started(Step("Update"))
        reporter.progress("controller-1", {"component": "etcd", "step": "turn"})
        clock.now += 16
        reporter.waiting(["controller-1"], "", stopping=False)
    assert lines[-1].endswith("Update: after 16 s, waiting for controller-1 (etcd: lock)")


@pytest.mark.parametrize(
    ("step", "message", "expected"),
    [
        ("turn", "", "lock       acquiring the restart lock"),
        ("take_up", "restart (flag v)", "restart    flag v"),
        ("take_up", "reload (file tls.crt)", "reload     file tls.crt"),
        ("remember", "", "mark good  keeping this generation"),
        ("go_back", "why", "rollback   returning to the last good generation"),
    ],
)
def test_step_is_shown_in_plain_words_and_recorded_as_released(reporter, lines, tmp_path, step, message, expected):
    with reporter.recording(str(tmp_path)):
        reporter.progress("controller-1", {"component": "etcd", "step": step, "said": message})
    assert (lines[-1].endswith(expected), reporter.record["progress"][0]["step"]) == (True, step)


def test_reason_of_a_rollback_is_left_to_the_summary_and_the_log(reporter, lines, tmp_path):
    with reporter.recording(str(tmp_path)):
        reporter.progress("controller-1", {"component": "etcd", "step": "failed", "said": "why", "result": "old serving"})
    assert lines[-1].endswith("failed     rolled back")
    assert (tmp_path / "rollout-20261124T205419Z.log").read_text().endswith("rolled back: why\n")


def test_stop_request_is_acknowledged_once(reporter, lines, tmp_path):
    with reporter.recording(str(tmp_path)):
        for _ in range(3):
            reporter.waiting(NODES, "", stopping=True)
    assert ["stopping" in line for line in lines[1:]] == [True]


@pytest.mark.parametrize("field", ["component", "step", "said", "process", "result", "from", "seconds", "node"])
def test_node_cannot_forge_a_line(reporter, lines, tmp_path, field):
    forged = {field: {"release": FORGED} if field == "from" else FORGED}
    with reporter.recording(str(tmp_path)):
        reporter.progress("controller-1", {"component": "kube-scheduler", "step": "done", "said": "x", **forged})
    assert all("\n" not in line and line.startswith("20:54:19  controller-1  kube-scheduler ") for line in lines[1:])
    assert {row["node"] for row in reporter.record["rows"]} <= {"controller-1"}
    assert not any(line.startswith("20:54:30") for line in summary.summary(reporter.record).splitlines())


def test_run_goes_on_without_a_record(reporter, lines, tmp_path):
    (tmp_path / "records").write_text("a file")
    with reporter.recording(str(tmp_path / "records")):
        report(reporter, Step("busy"), Result("made", changes={"a": "b"}))
    assert len(lines) == 2
    assert all(fact in reporter.location for fact in ("rollout:record_dir", str(tmp_path / "records"), "File exists"))


def test_full_disk_is_not_taken_for_a_missing_directory(reporter, tmp_path):
    error = OSError(errno.ENOSPC, "No space left on device")
    with mock.patch.object(reporters.store, "save", side_effect=error), reporter.recording(str(tmp_path)):
        report(reporter, Step("busy"), Result("made"))
    assert reporter.location.endswith(f"{tmp_path}: No space left on device. Free some space on that disk.")


@pytest.mark.parametrize(
    ("outcome", "serving", "down"),
    [
        (Outcome.STOPPED, [False, False, False], NODES),
        (Outcome.FAILED, [False, None, False], NODES[::2]),
        (Outcome.FAILED, [False, True, False], []),
        (Outcome.FAILED, [None, None, None], []),
        (Outcome.UNCONFIRMED, [False, False, False], []),
    ],
)
def test_last_line_says_that_the_api_is_down(reporter, new_run, outcome, serving, down):
    run = new_run()
    run.cluster.controllers = {node: {} for node in NODES}
    run.health = {node: {"serving": value, "certificates": {}} for node, value in zip(NODES, serving, strict=True)}
    reporter.finish(outcome, run)
    assert reporter.record.get("api_down", []) == down
    assert ("API is DOWN" in summary.summary(reporter.record).splitlines()[-1]) is bool(down)


@pytest.mark.parametrize("kind", ["steps", "progress"])
def test_long_record_is_saved_seldom_but_shows_a_wait(reporter, clock, tmp_path, kind):
    with mock.patch.object(reporters.store, "save", return_value=1 << 20) as save, reporter.recording(str(tmp_path)):
        for number in range(2000):
            if number == 1000:
                save.reset_mock()
            if kind == "steps":
                report(reporter, Step(f"Update worker-{number}"), Result("Done."))
            else:
                reporter.progress("controller-1", {"component": "etcd", "step": "gate"})
        assert 0 < save.call_count < 10
        save.reset_mock()
        for _ in range(280):  # a megabyte may be written every 256 s
            clock.now += 1
            reporter.waiting(["worker-1"], "boot", stopping=False)
        assert save.call_count == 1

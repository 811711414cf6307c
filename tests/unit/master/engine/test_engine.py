"""The loop that executes steps, with its run lock and the request to stop."""

import os
import signal
import threading
from collections.abc import Callable
from dataclasses import dataclass

import pytest
import salt.utils.msgpack

from k8s_core.errors import FormulaError
from k8s_core.master.engine import loop
from k8s_core.master.engine.reporter import Reporter
from k8s_core.master.engine.step import LateFailure, Phase, Report, Step, When, refusal, set_fallback
from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.report import store, summary
from k8s_core.master.state.lock import run_lock
from k8s_core.model.runs.request import Request, Workflow
from k8s_core.model.runs.result import Outcome, Result


@dataclass(frozen=True)
class Do(Step):
    action: Callable = lambda run: None

    def execute(self, run):
        return self.action(run) or Result()


def interrupt(_):
    os.kill(os.getpid(), signal.SIGINT)


def never(run):
    yield pytest.fail("it was planned")


def fail(error):
    def action(run):
        raise error

    return action


@pytest.fixture
def execute(master_opts, master_pillar):
    """Return a function: the record of a workflow with these steps. ``alert`` gets the lines on the run lock."""

    def run(*steps, what="rollout", alert=print, **values):
        request = Request(Workflow.DEPLOY, **values)
        reporter = Reporter("1", what, request, print, alert)
        loop.run(steps, request, Declaration(master_opts), reporter)
        return reporter.record

    return run


def course(record):
    return record["result"], [step["name"] for step in record["steps"]], record["not_started"]


def test_phase_is_planned_in_its_place_when_it_is_reached(execute):
    titles = []
    steps = Do("a", lambda run: titles.extend("bc")), Phase("plan", lambda run: map(Do, titles)), Do("d")
    assert course(execute(*steps)) == ("ok", ["a", "b", "c", "d"], [])


def test_phase_sees_what_each_of_its_steps_has_returned(execute):
    def count(run):
        yield Do("1", lambda run: Result("x"))
        while len(message := run.results[-1].message) < 3:
            yield Do(str(len(message) + 1), lambda run: Result(f"{message}x"))

    assert course(execute(Phase("count", count))) == ("ok", ["1", "2", "3"], [])


def test_phase_is_not_resumed_after_a_failure(execute):
    def change(run):
        yield refusal("a", "why")
        pytest.fail("it went on")

    assert course(execute(Phase("change", change), Phase("later", never))) == ("failed", ["a"], ["later"])


def test_error_between_two_steps_is_reported_under_the_phase(execute):
    def change(run):
        yield Do("a", lambda run: run.undo.append(Do("undo")))
        raise FormulaError("why")

    assert course(execute(Phase("change", change), Do("b"))) == ("failed", ["a", "change", "undo"], ["b"])


def test_condition_is_asked_once_when_it_is_reached(execute):
    due = []
    first = When(lambda run: due).then(Do("never"))
    second = When(lambda run: due).then(Do("b", lambda run: due.clear()), Do("c"))
    assert course(execute(first, Do("a", lambda run: due.append(1)), second)) == ("ok", ["a", "b", "c"], [])


def test_phase_can_end_the_run_with_success(execute):
    def conclude(run):
        run.skips_rest = True
        yield Do("a")

    assert course(execute(Phase("conclude", conclude), Do("b"))) == ("ok", ["a"], [])


@pytest.mark.parametrize(("action", "result"), [(interrupt, "stopped"), (fail(FormulaError("why")), "failed")])
def test_record_names_the_known_steps_and_the_phases_that_were_not_started(execute, action, result):
    known = Phase("known", lambda run: [Do("a", action), Do("b"), Do("c")])
    applies, does_not, unknown = (
        When(condition).then(Phase(title, never))
        for title, condition in {"d": lambda run: True, "e": lambda run: False, "f": lambda run: run.kept(int)}.items()
    )
    assert course(execute(known, applies, does_not, unknown)) == (result, ["a"], ["b", "c", "d"])


def test_no_phase_is_planned_after_a_stop(execute):
    assert course(execute(Do("a", interrupt), Phase("b", never))) == ("stopped", ["a"], ["b"])


def test_phase_is_not_resumed_after_a_stop_unless_it_may_be_the_end_of_the_run(execute):
    resumed = []

    def change(run):
        yield Do("a", interrupt)
        resumed.append(True)

    assert (course(execute(Phase("change", change), Do("b"))), resumed) == (("stopped", ["a"], ["b"]), [])
    assert (course(execute(Phase("change", change))), resumed) == (("ok", ["a"], []), [True])


def test_record_names_a_later_list_by_its_steps_and_a_later_group_by_its_title(execute):
    group = When(lambda run: True, "group").then(Do("d"), Do("e"))
    assert course(execute(refusal("a", "why"), Phase("list", lambda run: [Do("b"), Do("c")]), group))[2] == ["b", "c", "group"]


def test_failure_in_the_fallback_ends_only_its_generator(execute):
    def canary(run):
        yield refusal("first", "why")
        yield Do("all others")

    assert course(execute(set_fallback(Phase("canary", canary), Do("b")), refusal("a", "why")))[1] == ["a", "first", "b"]


def test_each_step_of_the_fallback_is_tried_before_the_undo(execute):
    fallback = set_fallback(Phase("broken", fail(KeyError())), Phase("rest", lambda run: [refusal("x", "why"), Do("y")]))
    record = execute(fallback, Do("a", lambda run: run.undo.append(Do("undo"))), refusal("b", "why"), Do("c"))
    assert course(record) == ("failed", ["a", "b", "broken", "x", "y", "undo"], ["c"])


@pytest.mark.parametrize("steps", [(set_fallback(), refusal("a", "why")), (Do("a", interrupt), Do("b")), (Do("a"),)])
def test_fallback_follows_only_a_failure_while_it_is_set(execute, steps):
    assert course(execute(set_fallback(Do("fallback")), *steps))[1] == ["a"]


@pytest.mark.parametrize(
    ("outcome", "result"),
    [(Outcome.FAILED, "failed"), (Outcome.UNCONFIRMED, "failed"), (Outcome.PAUSED, "paused"), (Outcome.STOPPED, "stopped")],
)
def test_no_step_follows_one_that_did_not_pass(execute, outcome, result):
    assert course(execute(Report("a", Result("why", outcome)), Do("b"), Do("c"))) == (result, ["a"], ["b", "c"])


def late(title):
    return lambda run: [LateFailure(title, Result(f"why\n  Next: mend {title}", Outcome.FAILED), about=title)]


def skip_rest(run):
    run.skips_rest = True


# By ending: what brings it about, the steps that have failed by it, and the steps that were not started.
ENDINGS = {
    "success": (Do("b"), [], []),
    "failure": (Do("b", fail(FormulaError("why"))), ["b"], ["c"]),
    "error in a phase": (Phase("b", fail(KeyError())), ["b"], ["c"]),
    "refusal": (refusal("b", "why"), ["b"], ["c"]),
    "question": (Report("b", Result("sure?", Outcome.UNCONFIRMED)), ["b"], ["c"]),
    "pause": (Report("b", Result("wait", Outcome.PAUSED)), [], ["c"]),
    "stop": (Do("b", interrupt), [], ["c"]),
    "skips_rest": (Do("b", skip_rest), [], []),
}


@pytest.mark.parametrize("test", [False, True])
@pytest.mark.parametrize("ending", ENDINGS)
def test_each_late_failure_is_reported_once_however_the_run_ends(execute, ending, test):
    step, failed, not_started = ENDINGS[ending]
    first, second = late("DNS"), late("objects")

    def defer(run):
        for report in (first, second, first):
            run.fail_later(report)

    record = execute(Do("a", defer), step, Do("c"), test=test)
    assert (record["result"], record["retcode"], record["not_started"]) == ("failed", 1, not_started)
    assert [failure["state"] for failure in record["failures"]] == [*failed, "DNS", "objects"]
    assert [failure["part"] for failure in record["failures"][-2:]] == ["DNS", "objects"]
    assert all(f"Next: mend {title}" in summary.summary(record) for title in ("DNS", "objects"))


@pytest.mark.parametrize("ending", ENDINGS)
def test_late_failure_that_is_mended_changes_no_ending(execute, ending):
    seen, steps = [], (ENDINGS[ending][0], Do("c"))
    record = execute(Do("a", lambda run: run.fail_later(lambda run: seen.append(run.is_complete) or ())), *steps)
    assert course(record) == course(execute(Do("a"), *steps))
    assert seen == [ending in ("success", "skips_rest")]


def test_late_failure_alone_is_followed_by_the_undo_and_not_by_the_fallback(execute):
    def prepare(run):
        run.undo.append(Do("undo"))
        run.fail_later(late("late"))

    assert course(execute(set_fallback(Do("fallback")), Do("a", prepare))) == ("failed", ["a", "late", "undo"], [])


def test_late_failure_of_the_fallback_is_reported_although_another_report_is_broken(execute):
    fallback = set_fallback(Do("fallback", lambda run: run.fail_later(late("late"))))
    record = execute(fallback, Do("a", lambda run: run.fail_later(fail(KeyError()))), refusal("b", "why"))
    assert [failure["state"] for failure in record["failures"]] == ["b", loop.PLANNING, "late"]


def test_undo_is_executed_if_the_reporter_fails(execute, monkeypatch):
    undone = []

    def prepare(run):
        run.undo.append(Do("undo", lambda run: undone.append(True)))
        monkeypatch.setattr(Reporter, "ended", lambda *_: 1 / 0)

    with pytest.raises(ZeroDivisionError):
        execute(Do("a", prepare))
    assert undone == [True]


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_signal_stops_after_the_step(execute, number):
    handler = signal.getsignal(number)
    assert course(execute(Do("a", lambda run: os.kill(os.getpid(), number)), Do("b"))) == ("stopped", ["a"], ["b"])
    assert signal.getsignal(number) is handler


def test_soft_kill_stops_after_the_step(execute, tmp_path):
    def soft_kill(run):
        (tmp_path / "cache/state_pause").mkdir(parents=True)
        (tmp_path / "cache/state_pause/1").write_bytes(salt.utils.msgpack.dumps({"__all__": {"kill": True}}))

    assert course(execute(Do("a", soft_kill), Do("b"))) == ("stopped", ["a"], ["b"])


def test_closed_terminal_stops_nothing(execute):
    assert execute(Do("a", lambda run: os.kill(os.getpid(), signal.SIGHUP)), Do("b"))["result"] == "ok"


def test_stop_during_the_last_step_stops_nothing(execute):
    assert course(execute(Do("a"), Do("b", interrupt))) == ("ok", ["a", "b"], [])


def test_failure_while_stopping_is_a_failure(execute):
    assert execute(Do("a", lambda run: interrupt(run) or Result("why", Outcome.FAILED)), Do("b"))["result"] == "failed"


def test_remedies_run_after_a_failure(execute):
    failing = Do("a", fail(FormulaError("why")), on_failure=(Do("b"),))
    assert course(execute(Phase("both", lambda run: [failing, Do("b")]), Do("c"))) == ("failed", ["a", "b"], ["c"])


def test_no_remedy_begins_after_a_stop(execute):
    failing = Do("a", lambda run: interrupt(run) or Result("why", Outcome.FAILED), on_failure=(Do("b"),))
    assert course(execute(failing, Do("b"))) == ("failed", ["a"], ["b"])


@pytest.mark.parametrize(("last", "undone"), [(Do("b"), False), (refusal("b", "why"), True), (Do("b", interrupt), True)])
def test_undo_runs_unless_the_run_succeeds(execute, last, undone):
    record = execute(Do("a", lambda run: run.undo.append(Do("undo"))), last, Do("c"))
    assert ("undo" in course(record)[1]) is undone


def test_undo_runs_in_reverse_also_if_one_fails(execute):
    undo = [Do("undo a"), Do("undo b", fail(FormulaError("why")))]
    record = execute(Do("a", lambda run: run.undo.extend(undo)), Do("b", fail(KeyError())), Do("c"))
    assert course(record) == ("failed", ["a", "b", "undo b", "undo a"], ["c"])


@pytest.mark.parametrize("kind", [Do, Phase])
@pytest.mark.parametrize(
    ("error", "message"),
    [(FormulaError("disk full"), "disk full"), (OSError(5, "Input/output error", "/a"), "/a: Input/output error.")],
)
def test_expected_error_is_its_message(execute, kind, error, message):
    assert [failure["said"] for failure in execute(kind("a", fail(error)))["failures"]] == [message]


@pytest.mark.parametrize("kind", [Do, Phase])
def test_unexpected_error_is_one_line_without_its_text(execute, kind, caplog):
    record = execute(kind("a", fail(KeyError("s3cret"))), Do("b"))
    (failure,) = record["failures"]
    assert all(fact in failure["said"] for fact in ("KeyError", ".py, ", "line "))
    assert "\n" not in failure["said"]
    assert "s3cret" not in str(record) + caplog.text
    assert course(record) == ("failed", ["a"], ["b"])


def test_invalid_pillar_starts_nothing_and_leaves_a_record(execute, master_pillar, tmp_path):
    master_pillar["relaese"] = "1.37.2"
    record = execute(Do("a", lambda run: pytest.fail("it started")))
    assert "kubernetes_controller:relaese" in record["failures"][0]["said"]
    assert store.last_rollout(str(tmp_path / "records")) == record


# -- the run lock -----------------------------------------------------------------------------------------------------


@pytest.fixture
def lock(tmp_path):
    """The lock, held by another run until ``__exit__``."""
    lock = run_lock(str(tmp_path / "records"), "the first run", lambda holder: False)
    assert lock.__enter__()
    yield lock
    lock.__exit__(None, None, None)


def test_run_waits_for_the_lock_and_then_reads_the_pillar(execute, lock, master_pillar):
    alerts = []

    def release(line):
        alerts.append(line)
        master_pillar["release"] = "1.37.3"
        lock.__exit__(None, None, None)

    record = execute(Do("a", lambda run: Result(summary=run.config["release"])), alert=release)
    assert (record["result"], record["summary"]) == ("ok", "1.37.3")
    (line,) = alerts
    assert f"the first run (process {os.getpid()})" in line


def test_stop_gives_up_waiting(execute, lock, tmp_path):
    record = execute(Do("a", lambda run: pytest.fail("it started")), alert=interrupt)
    assert record["retcode"] == 1
    assert not (tmp_path / "records/last.json").exists()


def test_test_run_needs_no_lock(execute, lock):
    assert execute(Do("a"), test=True, alert=interrupt)["result"] == "ok"


def test_last_shows_the_run_with_the_lock_and_names_the_waiting_one(execute, runner, monkeypatch, capsys):
    """It showed the one that waited: that was the newest, and had just written a line."""
    monkeypatch.setattr(summary, "_is_salt", lambda pid: True)
    saved, seen, save = threading.Event(), {}, store.save
    second = threading.Thread(target=execute, args=[Do("b")], kwargs={"what": "renewal"})

    def save_and_tell(path, record):
        size = save(path, record)
        if "process" in record.get("turn", ""):
            saved.set()
        return size

    def look(run):
        second.start()
        saved.wait(20)
        seen.update(runner.last())

    monkeypatch.setattr(store, "save", save_and_tell)
    execute(Do("a", look))
    second.join()
    assert (seen["what"], seen["retcode"], len(seen["behind"])) == ("rollout", 2, 1)
    assert "renewal" in seen["behind"][0]
    assert seen["behind"][0] in capsys.readouterr().out
    assert (runner.last()["what"], "behind" in runner.last()) == ("renewal", False)

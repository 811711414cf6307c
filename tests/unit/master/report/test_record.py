"""The record that results of steps and progress events add up to, and its summary."""

import json
import re

import pytest

from k8s_core.master.report import record as records
from k8s_core.master.report import summary
from k8s_core.master.report.record import Recorder
from k8s_core.model.runs.record import UNKNOWN
from k8s_core.model.runs.result import Outcome, Result, failed
from k8s_core.system.pki import expiry

BEGAN = 1795553659.0  # 2026-11-24T20:54:19Z
NODES = ["controller-1", "controller-2", "controller-3"]
OLD, NEW = ({"generation": digest, "release": "1.37.2"} for digest in ("8ec40bbe06dfb56a", "abc77f5a918ab38a.2"))
CHANGES = {"flags": {"v": {"old": "2", "new": "3"}}, "process": "restart (flag v)"}
EXPIRY = {"days": 29, "until": "2026-12-24", "subject": "CN=a"}
LINKS = {"k8s_binary_|-links_|-/bin_|-linked": {"result": True, "changes": {"a": "b"}, "comment": "kubectl was linked."}}
TRACEBACK = 'An exception occurred: Traceback (most recent call last):\n  File "a.py", line 1\n    secret()\nKeyError: 7\n'


def new_recorder(test=False, what="rollout"):
    recorder = Recorder("1", what, test, BEGAN)
    recorder.add_machines(NODES)
    return recorder


@pytest.fixture
def recorder():
    return new_recorder()


def component(result, changes=None, comment="", name="kube-scheduler", function="running", **more):
    state = {"result": result, "changes": changes or {}, "comment": comment, **more}
    return {f"k8s_component_|-{name} runs as declared_|-{name}_|-{function}": state}


def preflight(comment):
    state = {"__sls__": "kubernetes_controller.preflight", "result": False, "comment": comment}
    return {"k8s_preflight_|-This controller passes the preflight_|-a_|-passed": state}


def state_run(recorder, responses, title="a state run", part="scheduler"):
    outcome = Outcome.FAILED if any(map(failed, responses.values())) else Outcome.OK
    recorder.step(title, part, Result(outcome=outcome, responses=responses), BEGAN + 4, BEGAN + 8)


def master_step(recorder, result, part=""):
    recorder.step("All is as it should be", part, result, BEGAN + 1, BEGAN + 2)


def progress(recorder, step, node="controller-1", after_s=5, **facts):
    return recorder.progress(node, {"component": "kube-scheduler", "step": step, "said": "text", **facts}, BEGAN + after_s)


def restart(recorder):
    progress(recorder, "prepare")
    progress(recorder, "promote", after_s=6)
    facts = {"result": "new serving", "process": "restart (flag v)", "seconds": 1.04, "away_s": 0.52, "from": OLD, "to": NEW}
    progress(recorder, "done", after_s=7, **facts)
    state_run(recorder, {"controller-1": component(True, CHANGES)})


def end(recorder, outcome=Outcome.OK):
    recorder.end(outcome, BEGAN + 14)
    return summary.summary(recorder.record)


def results(recorder):
    return [(row["node"], row["component"], row["result"]) for row in recorder.record["rows"]]


def status(recorder):
    return recorder.record["result"], recorder.record["retcode"]


# -- what changed -----------------------------------------------------------------------------------------------------


def test_table_has_what_changed(recorder):
    restart(recorder)
    *lines, verdict = end(recorder).splitlines()
    assert lines == [
        "node          component       from             to                 took   downtime  result",
        "controller-1  kube-scheduler  1.37.2 8ec40bbe  1.37.2 abc77f5a.2  1.0 s  0.5 s     ready",
        "",
        "unchanged: controller-2, controller-3",
        "",
    ]
    assert all(fact in verdict for fact in ("rollout succeeded", "14.0 s", "1 component changed"))
    assert status(recorder) == ("ok", 0)


def test_record_has_times_and_changes(recorder):
    restart(recorder)
    record = recorder.record
    assert [row["changes"] for row in record["rows"]] == [CHANGES]
    events = [(event["after_s"], event["step"], event["ok"]) for event in record["progress"]]
    assert events == [(5.0, "prepare", None), (6.0, "promote", None), (7.0, "done", True)]
    assert record["steps"] == [{"name": "a state run", "seconds": 4.0, "result": True, "nodes": NODES[:1], "after_s": 4.0}]


def test_unreported_facts_are_dashes(recorder):
    assert progress(recorder, "a step of a later release")
    progress(recorder, "done", result="new")
    assert end(recorder).splitlines()[1].split() == ["controller-1", "kube-scheduler", "-", "-", "-", "-", "new"]


def test_row_does_not_need_progress_events(recorder):
    state_run(recorder, {"controller-1": component(True, {"process": "start"}), "controller-2": component(True)})
    assert results(recorder) == [("controller-1", "kube-scheduler", "new serving")]


@pytest.mark.parametrize(("result", "expected"), [(True, "removed"), (None, "would be removed"), (False, "failed")])
def test_removed_component(recorder, result, expected):
    state_run(recorder, {"controller-1": component(result, {"unit": "stopped"}, function="removed")})
    assert results(recorder) == [("controller-1", "kube-scheduler", expected)]


def test_each_rollout_of_a_rotation_has_its_row():
    recorder = new_recorder(what="rotation")
    restart(recorder)
    restart(recorder)
    assert results(recorder) == [("controller-1", "kube-scheduler", "new serving")] * 2
    assert re.search(r"rotation .* 2 components changed", end(recorder))


def test_downtime_is_unknown_after_a_stop_by_another_step(recorder):
    """It was 0.0 s, although all controllers stood still."""
    state_run(recorder, {"controller-1": component(True, {"process": "stop"}, function="switched")})
    restart(recorder)
    assert [row["away_s"] for row in recorder.record["rows"]] == [None]


def test_node_with_other_changes_is_not_unchanged(recorder):
    restart(recorder)
    state_run(recorder, {"controller-2": LINKS})
    assert recorder.record["others"] == [
        {"node": "controller-2", "state": "links", "part": "links", "said": "kubectl was linked."}
    ]
    assert "other changes: controller-2 (links)\n\nunchanged: controller-3\n" in end(recorder)


def test_interrupted_component_names_its_last_step(recorder):
    progress(recorder, "promote")
    progress(recorder, "prepare", node="controller-2")
    text = end(recorder, Outcome.FAILED)
    assert re.search(r"controller-1 +kube-scheduler .* interrupted at promote\n", text)
    assert "unchanged: controller-2, controller-3" in text


def test_warning_is_shown_once(recorder):
    for _ in range(2):
        master_step(recorder, Result(warnings=["release is not declared"]))
    assert end(recorder).count("release is not declared") == 1


# -- failures ---------------------------------------------------------------------------------------------------------


def test_same_failure_on_three_nodes_is_shown_once(recorder):
    states = preflight("X: no such flag.\nNothing was touched.") | component(False, {}, "requisite", __state_ran__=False)
    state_run(recorder, dict.fromkeys(NODES, states))
    recorder.record["not_started"] = ["first step", "second step"]
    *lines, verdict = end(recorder, Outcome.FAILED).splitlines()
    assert lines == [
        "FAILED on controller-1, controller-2, controller-3: preflight",
        "    X: no such flag.",
        "    Nothing was touched.",
        "",
    ]
    assert all(fact in verdict for fact in ("FAILED", "2 steps"))
    assert status(recorder) == ("failed", 1)


def test_common_lines_of_different_failures_are_shown_once(recorder):
    state_run(recorder, {node: preflight(f"port {node[-1]}\nadvice") for node in NODES[:2]})
    assert summary.headed(recorder.record, "failures") == [
        ("FAILED on controller-1: preflight", "port 1"),
        ("FAILED on controller-2: preflight", "port 2"),
        ("FAILED on controller-1, controller-2: preflight", "advice"),
    ]


def test_failure_in_which_each_node_names_itself_is_shown_once(recorder):
    state_run(recorder, {node: preflight(f"{node} has no tap9.") for node in NODES} | {"controller-10": preflight("other")})
    assert summary.headed(recorder.record, "failures") == [
        ("FAILED on controller-10: preflight", "other"),
        (f"FAILED on {', '.join(NODES)}: preflight", "controller-1 has no tap9."),
    ]


def test_failed_rehearsal_has_no_row_in_the_table(recorder):
    progress(recorder, "rehearsal", result="failed")
    state_run(recorder, {"controller-1": preflight("why")})
    assert end(recorder, Outcome.FAILED).startswith("FAILED on controller-1")


def test_silent_node_is_not_called_unchanged(recorder):
    restart(recorder)
    state_run(recorder, {"controller-2": component(True), "controller-3": None}, part="preflight")
    assert summary.headed(recorder.record, "failures") == [("FAILED on controller-3: preflight", records.NO_RESPONSE)]
    assert "unchanged: controller-2\n" in end(recorder, Outcome.FAILED)


@pytest.mark.parametrize(("part", "heading"), [("certificates", "certificates"), ("", "rotation")])
def test_heading_names_what_failed_and_not_what_should_be(part, heading):
    """It was "FAILED on master: The rotation is possible"."""
    recorder = new_recorder(what="rotation")
    master_step(recorder, Result("refused", Outcome.FAILED), part)
    state_run(recorder, {"controller-1": component(False, comment="gate")})
    assert summary.headed(recorder.record, "failures") == [
        (f"FAILED on master: {heading}", "refused"),
        ("FAILED on controller-1: kube-scheduler", "gate"),
    ]


def test_errors_of_rendering_are_a_failure(recorder):
    state_run(recorder, {"controller-1": ["Rendering SLS 'base:x' failed: a", "b"]})
    assert [failure["said"] for failure in recorder.record["failures"]] == ["Rendering SLS 'base:x' failed: a\nb"]


@pytest.mark.parametrize("response", [TRACEBACK, [TRACEBACK], preflight(TRACEBACK)], ids=["job", "rendering", "state"])
def test_traceback_of_a_minion_is_one_line(recorder, response):
    state_run(recorder, {"controller-1": response})
    ((_, text),) = summary.headed(recorder.record, "failures")
    assert "KeyError: 7" in text
    assert [part for part in ("\n", "Traceback", "a.py", "secret") if part in text] == []


@pytest.mark.parametrize("responses", [{}, {"controller-1": ""}, {"controller-1": preflight("")}])
def test_failure_without_a_reason_says_so(recorder, responses):
    master_step(recorder, Result("", Outcome.FAILED, responses=responses))
    assert [failure["said"] for failure in recorder.record["failures"]] == [records.NO_REASON]


# -- test runs --------------------------------------------------------------------------------------------------------


def test_test_run_shows_what_would_change():
    recorder = new_recorder(test=True)
    state_run(recorder, {"controller-1": component(None, CHANGES) | component(True, name="etcd")})
    assert results(recorder) == [("controller-1", "kube-scheduler", "would restart (flag v)")]
    assert re.search(r"dry run .* 1 component would change\.$", end(recorder))


def test_comments_of_salts_states_are_shortened():
    recorder = new_recorder(test=True)
    comment = "The file /etc/x is set to be changed\nNote: No changes made, actual changes may\nbe different."
    state_run(recorder, {"a": {"file_|-x_|-/etc/x_|-managed": {"result": None, "changes": {"diff": "x"}, "comment": comment}}})
    assert [message["said"] for message in recorder.record["others"]] == ["/etc/x would change."]


def test_unknown_component_is_counted_and_not_unchanged():
    recorder = new_recorder(test=True)
    state_run(recorder, {"controller-1": component(None, comment="tls.crt is missing"), "controller-2": component(True)})
    state_run(recorder, {"controller-1": component(None, CHANGES, name="etcd")})
    text = end(recorder)
    assert results(recorder)[0] == ("controller-1", "kube-scheduler", UNKNOWN)
    assert summary.headed(recorder.record, "unknown") == [("controller-1: kube-scheduler", "tls.crt is missing")]
    assert "unchanged: controller-2, controller-3\n" in text
    assert text.endswith(f"1 component would change, 1 {UNKNOWN}.")
    assert status(recorder) == ("ok", 0)


def test_unknown_step_of_the_master_is_a_row():
    recorder = new_recorder(test=True)
    master_step(recorder, Result("controller-2 has no modules", Outcome.UNKNOWN), "controllers")
    assert results(recorder) == [("master", "all", UNKNOWN)]
    assert "controller-2 has no modules" in end(recorder)


# -- how it ended -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("outcome", "expected"), [(Outcome.STOPPED, ("stopped", 1)), (Outcome.PAUSED, ("paused", 3))])
def test_stop_and_pause_are_no_failures(recorder, outcome, expected):
    master_step(recorder, Result("Restart apps/web.", outcome))
    text = end(recorder, outcome)
    assert (status(recorder), recorder.record["failures"]) == (expected, [])
    assert outcome.name in text.splitlines()[-1]
    assert ("apps/web" in text) is (outcome is Outcome.PAUSED)


def test_question_is_no_failure():
    recorder = new_recorder(what="eviction")
    master_step(recorder, Result("All keys are replaced.", Outcome.UNCONFIRMED))
    text = end(recorder, Outcome.UNCONFIRMED)
    assert text.splitlines()[:2] == ["To be confirmed", "    All keys are replaced."]
    assert "nothing was changed" in text.splitlines()[-1]
    assert ("FAILED" in text, recorder.record["retcode"]) == (False, 1)


def test_rollout_that_leaves_a_problem_calls_nothing_healthy(recorder):
    master_step(recorder, Result(summary="The controller is up to date and healthy."))
    master_step(recorder, Result(pending="leaves a problem on w2"))
    recorder.end(Outcome.OK, BEGAN + 9)
    assert summary.verdict(recorder.record) == "The rollout leaves a problem on w2."


def test_pending_run_has_not_succeeded(recorder):
    master_step(recorder, Result(pending="waits for workers", warnings=["To update worker-2:\n  scp a b"]))
    text = end(recorder)
    assert text.startswith("To update worker-2:\n  scp a b\n")
    assert text.endswith("waits for workers.")
    assert "succeeded" not in text


@pytest.mark.parametrize("what", ["backup", "rotation", "eviction", "restore", "preparation"])
def test_command_ends_with_its_own_result(what):
    recorder = new_recorder(what=what)
    master_step(recorder, Result(changes={"a": "b"}, summary="Its own result."))
    text = end(recorder)
    assert text.endswith("Its own result.")
    assert "0 components" not in text
    restart(recorder)
    assert end(recorder).endswith("1 component changed.\nIts own result.")


def test_defragmentation_counts_members():
    recorder = new_recorder(what="defragmentation")
    assert "component" not in end(recorder)
    progress(recorder, "done", component="etcd", result="defragmented")
    assert end(recorder).endswith("1 member defragmented.")


def test_running_and_killed_runs_differ(recorder, monkeypatch):
    progress(recorder, "gate", after_s=4)
    progress(recorder, "turn", component="etcd")
    recorder.record |= {"pids": [2**22 + 1], "awaits": "a step (since 20:54:20)"}  # no such process
    killed = summary.summary(recorder.record)
    assert re.search(r"kube-scheduler .* interrupted at gate\n", killed)
    assert "interrupted" in killed.splitlines()[-1]
    monkeypatch.setattr(summary, "_is_salt", lambda pid: True)
    monkeypatch.setattr(summary.time, "time", lambda: BEGAN + 15)
    running = summary.summary(recorder.record)
    assert re.search(r"kube-scheduler .* at gate for 11 s\n.* etcd .* at lock for 10 s\n", running)
    assert "unchanged so far: controller-2, controller-3\n" in running
    assert "a step (since 20:54:20)" in running.splitlines()[-1]
    assert "interrupted" not in running


@pytest.mark.parametrize(
    "unusable",
    [{"own.pem": dict.fromkeys(EXPIRY)}, {"peer.crt": "12 days, until 2026-12-07 (CN=a)"}],
    ids=["unreadable", "in the words of release 0.1.0"],
)
def test_certificate_is_mentioned_only_if_it_expires_soon(recorder, unusable):
    recorder.record["certificates"] = {"controller-1": {"etcd": unusable}}
    assert "certificate" not in end(recorder)
    recorder.record["certificates"]["controller-2"] = {"etcd": {"peer.crt": EXPIRY, "ca.crt": {**EXPIRY, "days": 3000}}}
    recorder.record["certificates"]["master"] = {"admin": {"admin.crt": {**EXPIRY, "days": 10}}}
    assert "certificate" not in end(recorder)
    recorder.record["certificates"]["controller-2"]["etcd"]["peer.crt"] = {**EXPIRY, "days": 13}
    assert "peer.crt of etcd on controller-2 expires in 13 days, on 2026-12-24." in end(recorder).splitlines()[0]


# -- nodes are not trusted --------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "response",
    [7, "x", ["x"], {"etcd": 7}, {"etcd": {"x": "soon days"}}, {"etcd": {"x": {"days": "soon"}}}, {"etcd": {"x": {"days": [1]}}}],
)
def test_malformed_certificates_hide_nothing(recorder, response):
    good = {"kube-scheduler": {"tls.crt": {"days": 5, "until": "2026-11-29\nb", "subject": "CN=a"}}}
    recorder.record["certificates"] = {"controller-1": expiry.judged(response), "controller-2": expiry.judged(good)}
    assert "tls.crt of kube-scheduler on controller-2 expires in 5 days, on 2026-11-29 b." in end(recorder)


@pytest.mark.parametrize("event", [{}, {"component": "other"}, {"component": ["etcd"]}])
def test_event_without_a_component_is_ignored(recorder, event):
    assert recorder.progress("controller-1", event, BEGAN) is False
    assert (recorder.record["rows"], recorder.record["progress"]) == ([], [])


def test_node_cannot_fill_the_record(recorder):
    for _ in range(3000):
        progress(recorder, "prepare")
        progress(recorder, "prepare", result="x" * 5000)
    assert len(recorder.record["progress"]) == records.MAX_EVENTS
    assert len(json.dumps(recorder.record)) < 2 << 20

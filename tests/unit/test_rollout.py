"""The runner's record and its text, from events as a master's bus had them; no master is needed."""

import contextlib
import copy
import importlib.util
import json
import os
import re
import stat
import threading
import time
from pathlib import Path

import pytest

from k8s_core.master import command, orchestration
from k8s_core.master.report import output
from k8s_core.master.report import record as records
from k8s_core.master.report import summary as as_text
from k8s_core.node.rollout import inventory
from k8s_core.system import pillar as of_master
from k8s_core.system.pki import expiry

JID = "20261124205419274372"
BEGAN = 1795553659.0  # 2026-11-24T20:54:19Z
NODES = ["controller-1", "controller-2", "controller-3"]
PREFLIGHT = "Every controller passes the preflight"
FIRST, SECOND = "controller_manager, scheduler of controller-1", "controller_manager, scheduler of controller-2"
LEFT = {"days": 29, "until": "2026-12-24", "subject": "CN=a"}
OLD, NEW = ({"generation": digest, "release": "1.37.2"} for digest in ("8ec40bbe06dfb56a", "abc77f5a918ab38a.2"))


@pytest.fixture
def runner(tmp_path, monkeypatch):
    """The runner's module, as Salt's loader fills it in."""
    path = Path(__file__).parents[2] / "_runners/k8s_rollout.py"
    spec = importlib.util.spec_from_file_location("k8s_rollout", path)
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    directory = str(tmp_path / "records")
    pillar = {"kubernetes_controller": {"rollout": {"record_dir": directory}}}
    module.__opts__, module.__context__ = {"id": "salt_master"}, {}
    for part in (command, output, orchestration, of_master):
        monkeypatch.setattr(part, "__opts__", module.__opts__)
    for part in (command, of_master):
        monkeypatch.setattr(part, "__context__", module.__context__)
    monkeypatch.setattr(of_master, "__salt__", {"pillar.show_pillar": lambda minion: pillar})
    return module


@pytest.fixture
def record(runner):
    return records.Record(JID, now=BEGAN)


def starts(name, nodes, kind="state", sls=()):
    return f"salt/run/{JID}/args", {"type": kind, "tgt": nodes, "name": name, "args": {"arg": list(sls)}}


def job(jid, function, nodes, run=JID, arg=()):
    """Events of a job that a run publishes: it announces it, as others have jobs on the same minions."""
    new = {"fun": function, "minions": nodes, "arg": list(arg)}
    return [(f"salt/run/{run}/args", {"type": "job", "jid": jid}), (f"salt/job/{jid}/new", new)]


def ended(name, result=True, comment="States ran successfully.", answers=None, number=0, jid=JID, **facts):
    state = {"__id__": name, "name": name, "result": result, "comment": comment, "duration": 1900.0, "changes": {}}
    if answers:
        state["changes"] = {"out": "highstate", "ret": answers}
    return f"salt/job/{jid}/prog/salt_master/{number}", {"ret": {**state, **facts, "__run_num__": number}, "len": 12}


def progress(node, step, component="kube-scheduler", said="as said", **facts):
    return "kubernetes_controller/progress", {"id": node, "data": {"component": component, "step": step, "said": said, **facts}}


def component_state(result, changes=None, comment="", name="kube-scheduler"):
    state_id = f"{name} runs as declared"
    body = {"__id__": state_id, "name": name, "result": result, "changes": changes or {}, "comment": comment}
    return {f"k8s_component_|-{state_id}_|-{name}_|-running": body}


def fold(record, *events):
    """Give the record these events, a second apart; return all lines."""
    return [line for i, event in enumerate(events, 1) for line in record.note(*copy.deepcopy(event), BEGAN + i)]


ROLLED = [
    starts("saltutil.sync_modules", NODES, "function"),
    starts(PREFLIGHT, NODES),
    ended(PREFLIGHT),
    starts(FIRST, NODES[:1]),
    progress("controller-1", "prepare", said="generation abc77f5a918ab38a.2: restart (flag v)"),
    progress("controller-1", "promote", said="live is abc77f5a918ab38a.2"),
    progress(
        "controller-1", "done", said="https://10.8.0.101:10259\n 1.37.2", result="new serving", process="restart (flag v)",
        seconds=1.04, away_s=0.52, **{"from": OLD, "to": NEW},
    ),
    ended(FIRST, answers={"controller-1": component_state(True, {"process": "restart (flag v)"})}),
]  # fmt: skip


def test_a_sentence_that_ends_in_a_command_is_shown_whole(record):
    said = f"controller-5 does not answer, and stays as it is. If it comes back: `{'x' * 80} kubernetes_controller.clean`"
    (line,) = record.note(*ended("Controllers, 1 of 1", comment=said), now=BEGAN)
    assert said in line


def test_each_event_is_a_line_with_its_time(record):
    assert fold(record, *ROLLED) == [
        "20:54:20  master        saltutil.sync_modules: starts on controller-1, controller-2, controller-3",
        f"20:54:21  master        {PREFLIGHT}: starts on controller-1, controller-2, controller-3",
        f"20:54:22  master        {PREFLIGHT}: ended, nothing to change (1.9 s)",
        f"20:54:23  master        {FIRST}: starts",
        "20:54:24  controller-1  kube-scheduler           prepare   generation abc77f5a918ab38a.2: restart (flag v)",
        "20:54:25  controller-1  kube-scheduler           promote   live is abc77f5a918ab38a.2",
        "20:54:26  controller-1  kube-scheduler           done      https://10.8.0.101:10259 1.37.2",
        f"20:54:27  master        {FIRST}: ended, changed controller-1 (1.9 s)",
    ]


def test_the_table_has_what_changed_and_a_line_for_the_rest(runner, record):
    fold(record, *ROLLED)
    assert record.end({"states": {}, "retcode": 0}, now=BEGAN + 14) == []
    assert as_text.summary(record.data).splitlines() == [
        "node          component       from             to                 took   not serving  result",
        "controller-1  kube-scheduler  1.37.2 8ec40bbe  1.37.2 abc77f5a.2  1.0 s  0.5 s        new serving",
        "",
        "unchanged: controller-2, controller-3",
        "",
        "The rollout of 2026-11-24T20:54:19Z succeeded after 14.0 s: 1 component changed.",
    ]
    assert (record.data["result"], record.data["retcode"]) == ("ok", 0)


def test_the_record_has_the_time_of_each_step_and_what_changed(record):
    """Both are what a page and a plan are made of; a node tells its end before the state's answer brings the changes."""
    changed = {"flags": {"v": {"old": "2", "new": "3"}}, "process": "restart (flag v)"}
    links = {
        "file_|-a_|-b_|-managed": {"__id__": "links", "result": True, "changes": {"a": "b"}, "comment": "kubectl was linked."}
    }
    fold(record, *ROLLED[:-1], ended(FIRST, answers={"controller-1": component_state(True, changed) | links}))
    assert [row["changes"] for row in record.data["rows"]] == [changed]
    assert record.data["others"] == [{"node": "controller-1", "state": "links", "part": "links", "said": "kubectl was linked."}]
    assert [(told["after_s"], told["step"], told["ok"]) for told in record.data["progress"]] == [
        (5.0, "prepare", None), (6.0, "promote", None), (7.0, "done", True),
    ]  # fmt: skip
    assert [(step["name"], step["after_s"]) for step in record.data["steps"]] == [(PREFLIGHT, 2.0), (FIRST, 4.0)]


def test_a_node_that_never_stops_telling_does_not_fill_the_record(record, monkeypatch):
    monkeypatch.setattr(records, "TOLD", 3)
    fold(record, starts(FIRST, NODES[:1]), *[progress("controller-1", "gate")] * 9)
    assert len(record.data["progress"]) == 3


def test_facts_that_are_not_told_are_dashes_and_unknown_steps_are_steps(runner, record):
    lines = fold(
        record, starts(FIRST, NODES[:1]), progress("controller-1", "settle"), progress("controller-1", "done", result="new")
    )
    assert lines[1].endswith("kube-scheduler           settle    as said")
    table = as_text._table(record.data["rows"], record.data).splitlines()
    assert table[1].split() == ["controller-1", "kube-scheduler", "-", "-", "-", "-", "new"]


def test_what_other_clusters_and_other_runs_tell_is_not_taken(record):
    fold(record, starts(FIRST, NODES[:1]))
    others = [
        progress("elsewhere-1", "done", result="new serving"),
        ended(SECOND, jid="20261124000000000000"),
        (f"salt/run/{JID[::-1]}/args", {"type": "state", "tgt": ["elsewhere-1"], "name": "x"}),
        ("salt/auth", {"id": "elsewhere-1"}),
        ("kubernetes_controller/progress", {"id": "controller-1", "data": "said by hand"}),
        ("kubernetes_controller/progress", None),
    ]
    assert fold(record, *others) == []
    assert (record.data["rows"], record.data["nodes"], record.data["steps"]) == ([], ["controller-1"], [])


@pytest.mark.parametrize(("result", "said"), [(True, "removed"), (None, "would be removed"), (False, "failed")])
def test_a_component_that_is_taken_away_serves_nothing(record, result, said):
    removed = {key.replace("running", "removed"): body for key, body in component_state(result, {"unit": "stopped"}).items()}
    fold(record, starts(FIRST, NODES[:1]), ended(FIRST, answers={"controller-1": removed}))
    assert [row["result"] for row in record.data["rows"]] == [said]


REFUSED = {
    "__id__": "This node passes the preflight",
    "__sls__": "kubernetes_controller.preflight",
    "result": False,
    "comment": "X: no such flag.\nNothing was touched.",
}
REQUISITE = {"__id__": "kube-scheduler runs as declared", "result": False, "__state_ran__": False, "comment": "…"}


def test_the_sentence_of_each_state_that_failed_is_told_in_full_once(runner, record):
    states = {"k8s_preflight_|-a_|-b_|-passed": REFUSED, "k8s_component_|-c_|-kube-scheduler_|-running": REQUISITE}
    answers = dict.fromkeys(NODES, states)
    lines = fold(
        record, starts(PREFLIGHT, NODES), ended(PREFLIGHT, False, "Run failed on minions: …", answers),
        ended(FIRST, False, __state_ran__=False), ended(SECOND, False, __state_ran__=False),
    )  # fmt: skip
    assert lines[1:] == [f"20:54:21  master        {PREFLIGHT}: FAILED on controller-1, controller-2, controller-3 (1.9 s)"]
    record.end({"states": {}, "retcode": 1}, now=BEGAN + 5.5)
    assert as_text.summary(record.data).splitlines() == [
        "unchanged: controller-1, controller-2, controller-3",
        "",
        "FAILED on controller-1, controller-2, controller-3: preflight",
        "    X: no such flag.",
        "    Nothing was touched.",
        "",
        f"The rollout of 2026-11-24T20:54:19Z FAILED after 5.5 s. Not started: 2 steps, the first is {FIRST!r}.",
    ]
    assert record.data["retcode"] == 1


@pytest.mark.parametrize("answer", [False, None, "Minion did not return. [No response]"])
def test_a_minion_that_does_not_answer_is_named_and_not_called_unchanged(runner, record, answer):
    comment = "Run failed on minions: controller-3\nMinion controller-3 did not return a state result."
    begins = starts(PREFLIGHT, NODES, sls=["kubernetes_controller.preflight"])
    fold(record, begins, ended(PREFLIGHT, False, comment, {"controller-3": answer}))
    said = as_text.summary(record.data)
    assert f"FAILED on controller-3: preflight\n    {records.SILENT}\n" in said
    assert "unchanged: controller-1, controller-2\n" in said


@pytest.mark.parametrize(
    ("sls", "part"),
    [
        ("orchestrate.pki", "certificates"),
        ("orchestrate.rotate_ca", "rotate ca"),
        ("orchestrate.evict", "eviction"),
        ("", "a claim"),
    ],
)
def test_a_heading_names_what_failed_and_not_what_should_be(runner, record, sls, part):
    """It was "FAILED on master: The rotation is possible"."""
    fold(record, ended("a claim", False, "refuted", __sls__=sls and f"kubernetes_controller.{sls}"))
    assert as_text.headed(record.data, "failures") == [(f"FAILED on master: {part}", "refuted")]
    component = component_state(False, {}, "did not pass its gate")
    fold(record, ended(FIRST, False, "Run failed", {"controller-1": component}))
    assert as_text.headed(record.data, "failures")[1] == ("FAILED on controller-1: kube-scheduler", "did not pass its gate")


def test_errors_of_a_minion_that_does_not_render_are_told(record):
    errors = ["Rendering SLS 'base:x' failed: a", "b"]
    fold(record, starts(FIRST, NODES[:1]), ended(FIRST, False, "Run failed", {"controller-1": errors}))
    assert [one["said"] for one in record.data["failures"]] == ["\n".join(errors)]


def test_a_failed_state_of_the_master_is_told(record):
    lines = fold(record, ended("The certificates are as declared", False, "kubernetes-ca.key is lost (but …)."))
    assert lines[0].endswith("The certificates are as declared: FAILED: kubernetes-ca.key is lost (but …). (1.9 s)")
    assert record.data["failures"][0]["node"] == "master"


def test_who_has_not_answered_is_named_while_one_waits(record):
    returns = ("salt/job/7/ret/controller-1", {"id": "controller-1"})
    fold(record, starts(PREFLIGHT, NODES), *job("7", "state.sls", NODES[:2]), returns)
    assert record.still(BEGAN + 47) == [
        f"20:55:06  master        waiting for {PREFLIGHT} (for 46 s); no answer yet from controller-2"
    ]


def test_a_rollout_does_not_wait_for_those_who_have_not_answered_another_run(record):
    fold(record, starts(PREFLIGHT, NODES), *job("7", "state.sls", NODES[:1]), *job("8", "state.apply", NODES[1:], run=JID[::-1]))
    fold(record, ("salt/job/9/new", {"fun": "state.apply", "minions": NODES[2:]}))
    assert record.jobs.owing == {*NODES[:1]}
    fold(record, ("salt/job/9/ret/controller-1", {}))
    assert record.jobs.owing == {*NODES[:1]}, "that was the answer to somebody else"


def test_a_component_that_was_cut_off_says_after_which_step(runner, record):
    fold(record, starts(FIRST, NODES), progress("controller-1", "promote"), progress("controller-2", "prepare"))
    record.end({"error": "killed"})
    summary = as_text.summary(record.data)
    assert re.search(r"controller-1 +kube-scheduler .* cut off after promote\n", summary)
    assert "unchanged: controller-2, controller-3" in summary
    assert "FAILED on master: the orchestration\n    killed" in summary


def test_a_test_run_says_what_would_happen(runner):
    record = records.Record(JID, test=True, now=BEGAN)
    would = component_state(None, {"process": "restart (flag v)"}) | component_state(True, name="kube-controller-manager")
    fold(record, starts(FIRST, NODES[:1]), ended(FIRST, None, answers={"controller-1": would}))
    record.end({"states": {}, "retcode": 0}, now=BEGAN + 3)
    summary = as_text.summary(record.data)
    assert re.search(r"controller-1 +kube-scheduler +- +- +- +- +would restart \(flag v\)\n", summary)
    assert "kube-controller-manager" not in summary
    assert summary.endswith("The test run of 2026-11-24T20:54:19Z succeeded after 3.0 s: 1 component would change.")


ASKED = "Every controller answers and has a valid pillar"


def asked(*answered):
    """Events of a step that asks all nodes, of whom these answer."""
    return [starts(ASKED, NODES, "question"), *job("8", "k8s_controller.holds", NODES)] + [
        (f"salt/job/8/ret/{one}", {}) for one in answered
    ]


def returned(node, states):
    """Events of a job that applies states on a node, with its answer."""
    return [*job("9", "state.sls", [node]), (f"salt/job/9/ret/{node}", {"fun": "state.sls", "return": states})]


MISSING = "Not known yet: pillar kubernetes_controller_pki:tls.crt is missing"


def test_who_did_not_answer_the_first_question_is_named_while_one_waits(record):
    fold(record, *asked("controller-1", "controller-3"))
    assert record.still(BEGAN + 31)[0].endswith(f"waiting for {ASKED} (for 30 s); no answer yet from controller-2")


def test_who_did_not_answer_before_the_first_step_is_named_too_until_it_answers(record):
    fold(record, *job("7", "service.status", NODES[:2]), ("salt/job/7/ret/controller-1", {}))
    assert record.still(BEGAN + 16)[0].endswith("still preparing the steps; no answer yet from controller-2")
    fold(record, *job("9", "k8s_controller.holds", NODES[1:2]), ("salt/job/9/ret/controller-2", {}))
    assert record.jobs.owing == set()


def test_while_the_master_works_it_is_told_after_what(record):
    fold(record, *asked(*NODES), ended(ASKED, comment="a, b: answered."))
    assert record.still(BEGAN + 31)[0].endswith(f"still at work (last: {ASKED})")
    fold(record, (records.PROGRESS, {"id": NODES[0], "data": {"component": "etcd", "step": "stop", "said": "all stop"}}))
    assert record.still(BEGAN + 31)[0].endswith(f"still at work (last: stop of etcd on {NODES[0]})")


def test_a_backup_says_what_is_done_and_where(record):
    """It said "still at work (last: Every controller answers and has a valid pillar)" until its end."""
    pieces = [{"path": "a", "offset": number << 20} for number in (0, 30)]
    fold(record, *job("7", "k8s_backup.step", NODES[:1], arg=["save", {"name": "a"}]))
    assert record.still(BEGAN + 32)[0].endswith("  still making a snapshot of the data on controller-1 (for 30 s)")
    assert record.awaited() == "making a snapshot of the data on controller-1 (since 20:54:21)"
    fold(record, *job("8", "k8s_backup.step", NODES[:1], arg=["give", pieces[0]]), ("salt/job/8/ret/controller-1", {}))
    record.note(*job("9", "k8s_backup.step", NODES[:1], arg=["give", pieces[1]])[0], BEGAN + 20)
    record.note(*job("9", "k8s_backup.step", NODES[:1], arg=["give", pieces[1]])[1], BEGAN + 20)
    fold(record, *job("10", "saltutil.find_job", NODES[:1], arg=["9"]), ("salt/job/10/ret/controller-1", {}))
    assert record.still(BEGAN + 32)[0].endswith("  still fetching the snapshot on controller-1 (for 30 s, 30 MiB by now)")
    fold(record, ("salt/job/9/ret/controller-1", {}))
    assert record.still(BEGAN + 40)[0].endswith("  the master is still at work (last: fetching the snapshot on controller-1)")


def test_the_answer_to_a_question_is_told_as_it_is(runner, record):
    lines = fold(record, *asked(*NODES), ended(ASKED, comment="a, b: answered."))
    assert lines[0].endswith(f"{ASKED}: starts on controller-1, controller-2, controller-3")
    assert lines[-1].endswith(f"{ASKED}: a, b: answered. (1.9 s)")
    fold(record, ended("another", False, "controller-2: a: no such key."))
    assert record.data["failures"][0]["said"] == "controller-2: a: no such key."


def test_what_a_test_run_cannot_know_is_shown_and_counted_and_not_called_unchanged(runner):
    record = records.Record(JID, test=True, now=BEGAN)
    unknown = component_state(None, comment=MISSING) | component_state(True, name="kube-controller-manager")
    lines = fold(record, starts(FIRST, NODES[:2]), *returned("controller-1", unknown), ended(FIRST))
    assert lines[-1].endswith(f"{FIRST}: not known yet on controller-1 (1.9 s)")
    lines = fold(record, starts(SECOND, NODES[1:2]), ended(SECOND))
    assert lines[-1].endswith(f"{SECOND}: ended, nothing to change (1.9 s)")
    would = component_state(None, {"process": "restart (flag v)"}, name="etcd")
    fold(record, starts("etcd of controller-1", NODES[:1]), ended("etcd of controller-1", None, answers={"controller-1": would}))
    record.end({"states": {}, "retcode": 0}, now=BEGAN + 3)
    summary = as_text.summary(record.data)
    assert re.search(r"controller-1 +kube-scheduler +- +- +- +- +not known yet\n", summary)
    assert f"controller-1: kube-scheduler\n    {MISSING}" in summary
    assert "unchanged: controller-2\n" in summary
    assert summary.endswith("succeeded after 3.0 s: 1 component would change, 1 not known yet.")
    assert record.data["retcode"] == 0


def test_what_is_as_declared_and_waits_for_something_else_is_not_knowable(runner):
    record = records.Record(JID, test=True, now=BEGAN)
    comment = "kube-scheduler is as declared but does not serve: refused. Nor does a component that it needs"
    fold(record, starts(FIRST, NODES[:1]), *returned("controller-1", component_state(None, comment=comment)), ended(FIRST))
    assert [(row["component"], row["result"]) for row in record.data["rows"]] == [("kube-scheduler", "not known yet")]
    assert record.data["unknown"][0]["said"] == comment


def test_files_that_would_be_made_on_the_master_are_not_knowable_for_who_gets_them(runner):
    record = records.Record(JID, test=True, now=BEGAN)
    share = "/srv/kubernetes_controller/pki/hosts/{}/kubernetes_controller_pki/{}"
    made = {share.format("controller-1", name): {"old": "missing", "new": "as declared"} for name in ("a.crt", "a.key")}
    gone = {share.format("controller-2", "b.crt"): {"old": "declared no more", "new": "removed"}}
    others = {share.format("elsewhere-1", "a.crt"): {"old": "missing", "new": "as declared"}}
    event = ended("The certificates of the cluster are as declared", None, "2 files would be made, 1 files would be removed.")
    event[1]["ret"]["changes"] = {**made, **gone, **others}
    fold(record, starts(PREFLIGHT, NODES), event)
    assert [(row["node"], row["component"], row["result"]) for row in record.data["rows"]] == [
        ("controller-1", "certificates", "not known yet")
    ]
    record.end({"states": {}, "retcode": 0}, now=BEGAN + 3)
    assert as_text.summary(record.data).endswith("0 components would change, 1 not known yet.")


def test_a_component_that_knows_what_the_masters_files_change_ends_that_they_are_not_known():
    record = records.Record(JID, test=True, now=BEGAN)
    event = ended("The certificates of the cluster are as declared", None, "1 files would be made.")
    event[1]["ret"]["changes"] = {"/srv/pki/hosts/controller-1/pki/a.crt": {"old": "missing", "new": "as declared"}}
    fold(record, starts(PREFLIGHT, NODES), event)
    assert [row["component"] for row in record.data["rows"]] == ["certificates"]
    fold(record, *returned("controller-1", component_state(True)))
    assert record.data["rows"] == []


def test_controllers_without_modules_are_not_knowable_and_the_sentence_is_shown(runner):
    record = records.Record(JID, test=True, now=BEGAN)
    comment = "Not known yet: controller-2 would get the formula's modules first."
    fold(record, *asked(*NODES), ended(ASKED, None, comment))
    record.end({"states": {}, "retcode": 0}, now=BEGAN + 3)
    summary = as_text.summary(record.data)
    assert re.search(r"master +all +- +- +- +- +not known yet\n", summary)
    assert f"master: {ASKED}\n    {comment}" in summary


def test_a_real_run_takes_nothing_for_not_knowable(record):
    fold(record, starts(FIRST, NODES[:1]), *returned("controller-1", component_state(None, comment=MISSING)), ended(FIRST))
    assert (record.data["rows"], record.data["unknown"]) == ([], [])


@pytest.mark.parametrize("answers", [None, {"controller-1": ""}])
def test_a_step_that_fails_without_a_reason_says_that(runner, record, answers):
    lines = fold(record, ended("a step", False, "", answers))
    assert "a step: FAILED" in lines[0]
    assert record.data["failures"][0]["said"] == records.NO_REASON


def test_what_the_bus_lost_comes_from_the_orchestrations_answer(runner, record):
    changed = {"controller-1": component_state(True, {"process": "start"})}
    failed = {"controller-2": component_state(False, comment="kube-scheduler: controller-1 still holds the turn.")}
    states = {
        "salt_|-a_|-a_|-state": ended(FIRST, answers=changed)[1]["ret"],
        "salt_|-b_|-b_|-state": ended(SECOND, False, "Run failed", failed, number=1)[1]["ret"],
    }
    fold(record, starts(PREFLIGHT, NODES), ended(FIRST, answers=changed))
    lines = record.end({"states": states, "retcode": 1}, now=BEGAN + 9)
    assert lines == [f"20:54:28  master        {SECOND}: FAILED on controller-2 (1.9 s)"]
    assert [(row["node"], row["result"]) for row in record.data["rows"]] == [("controller-1", "new serving")]
    assert record.data["failures"][0]["said"] == "kube-scheduler: controller-1 still holds the turn."
    assert [step["name"] for step in record.data["steps"]] == [FIRST, SECOND]


def test_the_end_of_a_parallel_step_is_not_what_salt_tells_at_its_start(record):
    assert fold(record, ended("Every controller has the modules", None, "Started in a separate process")) == []
    assert record.data["steps"] == []


def test_what_the_pillar_leaves_open_is_told_at_once_and_once_more_at_the_end(record):
    said = "controller-1: kubernetes_controller:release is not declared: this node keeps 1.36.5."
    lines = fold(record, ended("agreed", warnings=[said]), ended("agreed again", warnings=[said]))
    assert len([line for line in lines if said in line]) == 2
    record.end({"states": {}, "retcode": 0})
    assert as_text.summary(record.data).count(said) == 1


def finish(record, *events, stopped=False):
    """Take the events of some steps, and then the same states as the orchestration's answer."""
    fold(record, *events)
    states = {event["ret"]["__id__"]: event["ret"] for _, event in events}
    record.end({"states": states, "retcode": int(any(state["result"] is False for state in states.values()))}, stopped=stopped)
    return record.data["result"], record.data["retcode"]


def test_a_run_that_is_stopped_with_steps_left_has_not_succeeded(runner, record):
    assert finish(record, ended(PREFLIGHT), stopped=True) == ("stopped", 1)
    assert "STOPPED" in as_text.summary(record.data)


def test_a_stop_during_the_last_step_stops_nothing(runner, record):
    assert finish(record, *(ended(f"step {number}") for number in range(12)), stopped=True) == ("ok", 0)


def test_a_step_that_fails_while_the_run_stops_is_a_failure(runner, record):
    assert finish(record, ended(PREFLIGHT, False, "no such flag"), stopped=True) == ("failed", 1)


@pytest.mark.parametrize(("halt", "retcode"), [("stopped", 1), ("paused", 3)])
def test_a_step_that_halts_the_run_is_no_failure(runner, record, halt, retcode):
    left_out = ended("drop", False, "One or more requisite failed", __state_ran__=False)
    assert finish(record, ended("sign", False, "Restart apps/web.", halt=halt), left_out) == (halt, retcode)
    assert (record.data["failures"], record.data["not_started"]) == ([], ["drop"])
    assert ("apps/web" in as_text.summary(record.data)) is (halt == "paused")


def test_the_last_line_says_that_the_api_is_down(runner, record):
    finish(record, ended("Every controller is stopped"), stopped=True)
    assert "DOWN" not in as_text.summary(record.data)
    assert "API is DOWN" in as_text.summary({**record.data, "api_down": NODES}).splitlines()[-1]


def test_the_last_sentence_of_a_question_says_that_nothing_was_changed(runner):
    record = records.Record(JID, now=BEGAN, what="eviction")
    said = f"All keys are replaced.\n{records.CONFIRM}"
    (line,) = fold(record, ended("The eviction of controller-2 is confirmed", False, said))
    record.end({"states": {}, "retcode": 1}, now=BEGAN + 2)
    summary = as_text.summary(record.data)
    assert summary.startswith("To be confirmed\n    All keys are replaced.\n")
    assert summary.endswith("The eviction of 2026-11-24T20:54:19Z has not begun: nothing was changed yet.")
    assert "FAILED" not in line + summary
    assert record.data["retcode"] == 1


def test_what_waits_for_the_operator_has_not_succeeded(runner):
    record = records.Record(JID, now=BEGAN, what="rotation")
    tag, event = ended("Workers that are no minions get their files by hand")
    event["ret"] |= {"pending": "is not complete: it waits for workers", "warnings": ["To update worker-2:\n  scp a b"]}
    assert fold(record, (tag, event))[-1].endswith("  To update worker-2:")
    record.end({"states": {}, "retcode": 0}, now=BEGAN + 2)
    summary = as_text.summary(record.data)
    assert summary.endswith(
        "To update worker-2:\n  scp a b\n\nThe rotation of 2026-11-24T20:54:19Z is not complete: it waits for workers."
    )


def test_what_a_component_tells_in_a_job_of_somebody_else_is_not_part_of_the_rollout(record):
    """A plain state.apply rehearsed on a controller, and the rollout that ran meanwhile had that in its table."""
    own = [starts(FIRST, NODES[:2]), *job("7", "state.sls", NODES[:1])]
    assert fold(record, *own, progress("controller-1", "rehearsal", job="8"), progress("controller-2", "done", job="9"))[1:] == []
    assert (record.data["rows"], record.data["progress"], record.heard) == ([], [], "")
    assert len(fold(record, progress("controller-1", "prepare", job="7"), progress("controller-1", "gate", job=""))) == 2


def test_a_component_that_another_step_had_stopped_has_no_time_without_serving(runner, record):
    """It was 0.0 s, though all controllers stood still."""
    stopped = {key.replace("running", "switched"): one for key, one in component_state(True, {"process": "stop"}).items()}
    fold(record, *ROLLED[:4], ended("all stop", answers={"controller-1": stopped}), *ROLLED[4:])
    assert [row["away_s"] for row in record.data["rows"]] == [None]


def test_a_node_where_only_files_changed_is_not_called_unchanged(runner, record):
    links = {
        "file_|-a_|-b_|-managed": {"__id__": "links", "result": True, "changes": {"a": "b"}, "comment": "kubectl was linked."}
    }
    fold(record, *ROLLED, starts("files", NODES[1:2]), ended("files", answers={"controller-2": links}))
    assert "\n\nchanges beside components: controller-2\n\nunchanged: controller-3" in as_text.summary(record.data)


def test_a_rotation_has_a_line_and_a_row_for_each_of_its_rollouts(runner):
    record = records.Record(JID, now=BEGAN, what="rotation")
    outer = ended("trust, the files on the master")
    outer[1]["len"] = 5
    lines = fold(record, outer, *ROLLED, *ROLLED[3:])
    assert len([line for line in lines if f"master        {FIRST}: starts" in line]) == 2
    assert len([line for line in lines if f"master        {FIRST}: ended, changed controller-1" in line]) == 2
    assert [row["result"] for row in record.data["rows"]] == ["new serving", "new serving"]
    assert record.total == 5
    record.end({"states": {}, "retcode": 0}, now=BEGAN + 20)
    assert "The rotation of 2026-11-24T20:54:19Z succeeded after 20.0 s: 2 components changed." in as_text.summary(record.data)


def test_what_failed_in_a_rollout_within_a_rotation_is_told_once(runner, record):
    comment = "generation 1 failed before"
    fold(
        record, starts(FIRST, NODES[:1]), ended(FIRST, False, "Run failed", {"controller-1": component_state(False, {}, comment)})
    )
    outer = f"{FIRST}: Run failed\ncontroller-1: {comment}"
    fold(record, ended("trust, rolled out to every controller", False, outer))
    assert [failure["node"] for failure in record.data["failures"]] == ["controller-1"]


def test_an_orchestration_that_does_not_render_is_a_failure_with_its_errors(runner, record):
    record.end({"states": ["Rendering SLS failed: a", "b"], "retcode": 1})
    assert "master: the orchestration\n    Rendering SLS failed: a\n    b" in as_text.summary(record.data)
    assert record.data["retcode"] == 1


# -- the record on the master -----------------------------------------------------------------------------------------


def test_the_record_is_the_masters_alone_and_last_leads_to_it(runner, record, capsys):
    with output.Sink(output.record_dir(), record) as sink:
        sink.lines(fold(record, *ROLLED))
        record.end({"states": {}, "retcode": 0}, now=BEGAN + 14)
        sink.save()
    directory = Path(output.record_dir())
    assert {path.name: stat.S_IMODE(path.lstat().st_mode) for path in directory.iterdir() if not path.is_symlink()} == {
        "rollout-20261124T205419Z.json": 0o600,
        "rollout-20261124T205419Z.log": 0o600,
    }
    assert stat.S_IMODE(directory.stat().st_mode) == 0o700
    assert os.readlink(directory / "last.json") == "rollout-20261124T205419Z.json"
    assert json.loads((directory / "last.json").read_text()) == record.data
    assert capsys.readouterr().out.count("\n") == 9
    assert runner.last() == record.data
    assert as_text.summary(record.data) in capsys.readouterr().out
    assert runner.__context__["retcode"] == 0


def test_the_files_of_a_worker_do_not_hide_how_the_last_rollout_ended(runner, record):
    with output.Sink(output.record_dir(), record):
        pass
    with output.Sink(output.record_dir(), records.Record(JID, now=BEGAN + 60, what="preparation")) as sink:
        assert Path(output.record_dir(), f"{sink.name}.json").exists()
    assert runner.last() == record.data


@pytest.fixture
def second(runner, record, capsys):
    """A function that lets a run wait for its turn, while another one has it until ``give up``, or it ends."""
    first = orchestration.Signals()

    def waits(gives_up):
        signals = orchestration.Signals()
        with output.Sink(output.record_dir(), record) as sink, contextlib.ExitStack() as other:
            other.enter_context(orchestration._one_at_a_time(record, sink, first))
            threading.Timer(0.3, signals._count if gives_up else other.close).start()
            with orchestration._one_at_a_time(record, sink, signals):
                return signals.seen, capsys.readouterr().out

    return waits


@pytest.mark.parametrize("gives_up", [False, True])
def test_one_run_after_another_changes_a_cluster(second, record, gives_up):
    seen, said = second(gives_up)
    assert seen == gives_up
    assert said.count("waits for the rollout of") == 1
    assert f"{record.data['started']} (process {os.getpid()}) to end. Ctrl-C gives up." in said


def test_last_shows_the_rollout_that_runs_and_names_the_one_that_waits_for_it(runner, monkeypatch, capsys):
    """It showed the one that waited: that was the newest, and had just written a line."""
    began, ends = threading.Event(), threading.Event()

    def watch(*_arguments):
        if not began.is_set():
            began.set()
            ends.wait(20)
        return {"states": {}, "retcode": 0}

    monkeypatch.setattr(orchestration, "__salt__", {f"saltutil.sync_{kind}": list for kind in inventory.KINDS})
    monkeypatch.setattr(orchestration, "_watch", watch)
    monkeypatch.setattr(as_text, "_is_salt", lambda pid: True)
    first, then = (
        threading.Thread(target=orchestration.run, args=("deploy", what, None, None)) for what in ("rollout", "renewal")
    )
    first.start()
    assert began.wait(20)
    then.start()
    until, data = time.monotonic() + 20, {}
    while "waits for the rollout" not in str(data.get("behind")) and time.monotonic() < until:
        capsys.readouterr()
        data, said = runner.last(), capsys.readouterr().out
    ends.set()
    first.join()
    then.join()
    assert (data["what"], data["retcode"]) == ("rollout", 2)
    assert re.search(
        r"The rollout of \S+ still runs\.\nThe renewal of \S+ waits for the rollout of \S+ \(process \d+\) to end", said
    )
    capsys.readouterr()
    assert runner.last()["what"] == "renewal"
    assert "waits for" not in capsys.readouterr().out


def test_a_test_run_waits_for_nobody(second, record):
    record.data["test"] = True
    assert second(False) == (0, "")


def test_the_page_lies_beside_its_record_for_the_master_alone(runner, record, tmp_path):
    with output.Sink(output.record_dir(), record) as sink:
        sink.lines(fold(record, *ROLLED))
        record.end({"states": {}, "retcode": 0}, now=BEGAN + 14)
        sink.save()
    path = Path(runner.report())
    assert path == Path(output.record_dir()) / "rollout-20261124T205419Z.html"
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert "succeeded after 14.0 s: 1 component changed." in path.read_text()
    assert runner.report("rollout-20261124T205419Z.json", path=str(tmp_path / "a.html")) == str(tmp_path / "a.html")
    assert "retcode" not in runner.__context__
    for refused, said in (("../../etc/passwd", "read"), ("last", "written")):
        answer = runner.report(refused, path=str(tmp_path / "none/a.html"))
        assert answer["retcode"] == 1
        assert f"cannot be {said}" in answer["error"]


def test_a_plan_has_standard_output_for_itself(runner, record, capsys):
    with output.Sink(output.record_dir(), record, aside=True) as sink:
        sink.lines(["a line"])
        sink.answer("the plan")
    said = capsys.readouterr()
    assert said.out == "the plan\n"
    assert said.err.startswith("a line\n")
    assert "Record: " in said.err


def test_a_plan_says_how_long_the_last_change_took(runner, record):
    with output.Sink(output.record_dir(), record) as sink:
        sink.lines(fold(record, *ROLLED))
    assert output.took() == {"kube-scheduler restart": 1.04}, "a reload says nothing of a restart"


def test_a_rollout_that_still_runs_and_one_that_was_cut_off_are_told_apart(runner, record, monkeypatch):
    record.data["pids"] = [2**22 + 1]  # no such process
    assert "was cut off" in as_text.summary(record.data)
    monkeypatch.setattr(as_text, "_is_salt", lambda pid: True)
    assert "still runs" in as_text.summary(record.data)


def test_a_rollout_that_runs_says_who_is_at_what_since_when_and_is_no_failure(runner, record, monkeypatch, capsys):
    monkeypatch.setattr(as_text, "_is_salt", lambda pid: True)
    monkeypatch.setattr(as_text.time, "time", lambda: BEGAN + 15)
    with output.Sink(output.record_dir(), record) as sink:
        events = [starts(FIRST, NODES[:1]), *job("7", "state.sls", NODES[:1]), progress("controller-1", "gate")]
        sink.lines(fold(record, *events, progress("controller-1", "turn", "etcd"), starts(PREFLIGHT, NODES)))
    assert runner.last()["retcode"] == runner.__context__["retcode"] == 2
    said = capsys.readouterr().out
    assert re.search(r"controller-1 +kube-scheduler .* in gate for 11 s\n", said)
    assert re.search(r"controller-1 +etcd .* in turn for 10 s\n", said)
    assert "unchanged so far: controller-2, controller-3\n" in said
    assert f"still runs: {FIRST} (since 20:54:20), {PREFLIGHT} (since 20:54:25); no answer yet from controller-1.\n" in said
    assert "cut off" not in said
    monkeypatch.setattr(as_text, "_is_salt", lambda pid: False)
    assert runner.last()["retcode"] == 1
    assert re.search(r"kube-scheduler .* cut off after gate\n", capsys.readouterr().out)


def test_the_last_rollout_is_shown_after_a_plan_too(runner, record):
    plan = records.Record(JID, test=True, now=BEGAN + 60, what="plan")
    with output.Sink(output.record_dir(), plan):
        pass
    assert runner.last()["what"] == "plan", "there is no other one"
    with output.Sink(output.record_dir(), record), output.Sink(output.record_dir(), plan):
        pass
    assert runner.last()["what"] == "rollout"


def test_the_newest_records_are_kept_and_plans_push_no_rollout_out(runner, record):
    directory = Path(output.record_dir())
    directory.mkdir()
    for number in range(240):  # 120 rollouts, then 120 plans
        (directory / f"rollout-20250101T{number:06}Z.json").write_text(json.dumps({"what": "rollout", "test": number >= 120}))
        (directory / f"rollout-20250101T{number:06}Z.log").touch()
    (directory / "mine.txt").touch()
    with output.Sink(str(directory), record):
        pass
    numbers = sorted(int(path.name[17:23]) for path in directory.glob("rollout-2025*.json"))
    assert numbers == [*range(21, 120), *range(140, 240)]
    assert len([*directory.glob("rollout-2025*.log")]) == len(numbers)
    assert (directory / "rollout-20261124T205419Z.json").exists()
    assert (directory / "mine.txt").exists()


def test_two_rollouts_of_the_same_second_have_a_record_each(runner, record):
    with output.Sink(output.record_dir(), record) as first, output.Sink(output.record_dir(), record) as second:
        first.save()
        second.save()
        assert (first.trouble, second.trouble) == (None, None)
    names = sorted(path.name for path in Path(output.record_dir()).glob("rollout-*.json"))
    assert names == ["rollout-20261124T205419Z-2.json", "rollout-20261124T205419Z.json"]


def test_a_record_that_cannot_be_kept_is_a_sentence_and_not_the_end(runner, record, tmp_path, capsys):
    (tmp_path / "records").write_text("a file")
    with output.Sink(output.record_dir(), record) as sink:
        sink.lines(["a line"])
    said = capsys.readouterr().out
    assert said.startswith("a line\n")
    assert f"kubernetes_controller:rollout:record_dir: no record of this rollout can be kept in {tmp_path / 'records'}: " in said
    assert "install -d -m 0700" in said
    assert runner.last()["retcode"] == 1
    assert "last.json cannot be read" in capsys.readouterr().out


def test_a_minion_cannot_control_the_operators_terminal(runner, record, capsys):
    with output.Sink(output.record_dir(), record) as sink:
        tag, data = progress("controller-1", "done", said="\x1b[2Jwell")
        data["data"]["node"] = "controller-2"
        sink.lines(fold(record, starts(FIRST, NODES), (tag, data)))
    assert "?[2Jwell" in capsys.readouterr().out
    assert [row["node"] for row in record.data["rows"]] == ["controller-1"]


FORGED = "kube-scheduler\n20:54:30  master        The rollout of 2026-11-24 succeeded"


@pytest.mark.parametrize("where", ["component", "step", "said", "process", "result", "from", "seconds"])
def test_a_minion_makes_no_lines_of_a_rollout(record, where):
    said = {"component": "kube-scheduler", "step": "done", "said": "x", where: {"release": FORGED} if where == "from" else FORGED}
    event = ("kubernetes_controller/progress", {"id": "controller-1", "data": said})
    for line in fold(record, starts(FIRST, NODES), event)[1:]:
        assert "\n" not in line
        assert line.startswith("20:54:21  controller-1  kube-scheduler ")
    record.end({"states": {}, "retcode": 0}, now=BEGAN + 14)
    assert not any(line.startswith("20:54:30") for line in as_text.summary(record.data).splitlines())


def test_a_minion_does_not_fill_the_masters_disk(record):
    fold(record, starts(FIRST, NODES))
    for _ in range(3000):
        for facts in ({}, {"result": "x" * 5000}):
            record.note(*progress("controller-1", "prepare", **facts), BEGAN)
    assert len(json.dumps(record.data)) < 2 << 20


@pytest.mark.parametrize(
    "answer",
    [7, "x", ["x"], {"etcd": 7}, {"etcd": {"x": "soon days"}}, {"etcd": {"x": {"days": "soon"}}}, {"etcd": {"x": {"days": [1]}}}],
)
def test_whatever_a_minion_says_of_its_certificates_a_rollout_that_ended_well_has_its_table(record, answer):
    good = {"kube-scheduler": {"tls.crt": {"days": 5, "until": "2026-11-29", "subject": "CN=a\nb"}}}
    found = {"controller-1": expiry.judged(answer), "controller-2": expiry.judged(good)}
    record.end({"states": {}, "retcode": 0}, now=BEGAN + 14)
    summary = as_text.summary({**record.data, "certificates": found})
    assert summary.endswith("certificate to expire: controller-2 kube-scheduler tls.crt: 5 days, until 2026-11-29 (CN=a b).")


def test_where_the_record_itself_is_asked_for_lines_go_to_standard_error(runner, capsys):
    runner.__opts__["output"] = "json"
    output.show("a line")
    assert capsys.readouterr() == ("", "a line\n")


class Bus:
    """A bus that has these events, and gives back what is sent to it after them."""

    def __init__(self, events=(), lost=0):
        self.events, self.lost = [{"tag": tag, "data": data} for tag, data in events], lost

    def fire_event(self, data, tag):
        self.lost -= 1
        if self.lost < 0:
            self.events.append({"tag": tag, "data": data})

    def get_event(self, wait, full):
        return self.events.pop(0) if self.events else None


def test_a_mark_comes_back_after_all_that_was_before_it_even_when_it_is_lost_at_first(runner, record, tmp_path):
    with output.Sink(str(tmp_path), record) as sink:
        follow = orchestration._follower(Bus(ROLLED, lost=1), JID, record, sink)
        assert follow("end", 5) is True
    assert len(record.data["steps"]) == 2


def test_a_bus_that_does_not_answer_or_never_rests_holds_nobody_up(runner, record, tmp_path):
    with output.Sink(str(tmp_path), record) as sink:
        assert orchestration._follower(Bus(lost=100), JID, record, sink)("start", 0.2) is False
        busy = Bus([("salt/auth", {})] * 3)
        assert orchestration._follower(busy, JID, record, sink)() is False
    assert len(busy.events) == 2


def test_a_directory_that_was_there_is_left_as_it_is(runner, record, tmp_path):
    """As the place of records, /var/log became root's alone."""
    (tmp_path / "log").mkdir(mode=0o755)
    with output.Sink(str(tmp_path / "log"), record) as sink:
        assert sink.trouble is None
    assert stat.S_IMODE((tmp_path / "log").stat().st_mode) == 0o755


def test_the_default_place_is_that_of_the_formula(runner, defaults, monkeypatch):
    monkeypatch.setattr(of_master, "__salt__", {"pillar.show_pillar": lambda minion: {}})
    assert output.record_dir() == defaults["rollout"]["record_dir"]


def test_the_record_has_each_certificate_with_its_days_left(runner, record, defaults, monkeypatch):
    asked = []

    def execute(nodes, function, **_options):
        asked.append((nodes, function))
        return {"controller-1": {"etcd": {"peer.crt": LEFT}}, "controller-2": "no such function"}

    def ends(directory):
        asked.append((directory, "system.pki.expiry.ends"))
        return {"etcd-ca.crt": {**LEFT, "days": 364}} if directory.endswith("/authorities") else {}

    monkeypatch.setattr(expiry, "ends", ends)
    monkeypatch.setattr(orchestration, "__salt__", {"salt.execute": execute})
    found = orchestration._certificates(["controller-1", "controller-2"], {"controller-3": {"etcd": {"peer.crt": LEFT}}})
    assert list(found) == ["controller-3", "controller-1", "master"]
    assert found["master"] == {"authorities": {"etcd-ca.crt": {**LEFT, "days": 364}}}
    root = defaults["pki"]["directory"]
    assert asked[0] == (["controller-1", "controller-2"], "k8s_certificate.expiry")
    assert asked[1:] == [(f"{root}/{part}", "system.pki.expiry.ends") for part in ("authorities", "admin")]
    record.data["certificates"] = found
    last = as_text.summary(record.data).splitlines()[-1]
    assert last == "The next certificate to expire: controller-1 etcd peer.crt: 29 days, until 2026-12-24 (CN=a)."


def test_who_told_its_certificates_with_its_health_is_not_asked_for_them(record):
    def health(jid, node, days):
        states = {"k8s_health_|-a_|-a_|-ready": {"certificates": {"etcd": {"peer.crt": {**LEFT, "days": days}}}}, "other": "b"}
        return f"salt/job/{jid}/ret/{node}", {"fun": "state.sls", "return": states}

    fold(record, *job("7", "state.sls", NODES), health("7", "controller-1", 3), health("8", "controller-2", 4))
    fold(record, *job("9", "state.sls", NODES), health("9", "controller-1", 29))
    assert record.certificates == {"controller-1": {"etcd": {"peer.crt": LEFT}}}


def test_a_certificate_that_cannot_be_read_does_not_hide_which_one_ends_first(runner):
    broken = {"controller-1": {"kube-apiserver": {"own.pem": dict.fromkeys(LEFT)}}}
    assert as_text._first_to_end(broken) is None
    broken["controller-2"] = {"etcd": {"peer.crt": LEFT}}
    assert "controller-2 etcd peer.crt: 29 days" in as_text._first_to_end(broken)


def test_certificates_that_the_first_release_told_in_words_hide_nothing(runner):
    """So they are in a record of it, and so a minion tells them that has its modules still."""
    told = {
        "controller-1": {"etcd": {"peer.crt": "12 days, until 2026-12-07 (CN=a)"}},
        "controller-2": {"etcd": {"peer.crt": LEFT}},
    }
    assert "controller-2 etcd peer.crt: 29 days" in as_text._first_to_end(told)
    del told["controller-2"]
    assert as_text._first_to_end(told) is None


def test_the_core_is_one_name_among_the_modules_that_the_master_got_anew(record):
    names = {
        "utils": ["utils.k8s_core.model.pki.pem", "utils.k8s_core.system.pki.issue"],
        "modules": ["modules.k8s_config"],
        "states": None,
    }
    (line,) = record.synced(names)
    assert line.endswith("synced modules of the formula: k8s_config, k8s_core")


def test_a_rollout_does_not_fail_because_nobody_tells_of_certificates(runner, monkeypatch):
    monkeypatch.setattr(expiry, "ends", None)
    assert orchestration._certificates(["controller-1"], {}) == {}  # neither function is there


@pytest.mark.parametrize("pillar", ['{"a": 1', ["a"]])
@pytest.mark.parametrize("run", ["deploy", "renew", "rotate_service_account", "rotate_issuer", "rotate_encryption"])
def test_a_pillar_that_is_no_dictionary_is_refused(runner, run, pillar):
    result = getattr(runner, run)(pillar=pillar)
    assert (result["retcode"], result["error"].partition(":")[0]) == (1, "pillar")


def test_a_value_for_one_run_that_would_reach_no_controller_is_refused(runner, monkeypatch, capsys):
    """The plan of another release said "Nothing to do"."""
    monkeypatch.setattr(orchestration, "_watch", AssertionError("it was started"))
    declared = {"release": "1.37.3", "rollout": {"ignore": ["skew"]}, "pki": {"days_valid": 30}}
    data = runner.plan(pillar={"kubernetes_controller": declared})
    assert (data["retcode"], runner.__context__["retcode"]) == (1, 1)
    assert "kubernetes_controller:release would not reach the controllers" in capsys.readouterr().out
    del declared["release"]
    orchestration._refuse_unheard({"kubernetes_controller": declared})

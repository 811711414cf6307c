"""The plan that a test run's record adds up to, and its exit status."""

import pytest

from k8s_core.master.report import plan
from k8s_core.model.runs.record import UNKNOWN
from k8s_core.model.runs.request import Request, Workflow

FLAG = {"flags": {"v": {"old": "2", "new": "3"}}, "process": "restart (flag v)"}


def row(node, component="kube-scheduler", process="restart (flag v)", result="would restart (flag v)", changes=FLAG):
    return {"node": node, "component": component, "process": process, "result": result, "changes": changes}


def record(rows=(), retcode=0, **more):
    told = {"others": [], "unknown": [], "failures": []}
    return {"rows": list(rows), "retcode": retcode, "result": "failed" if retcode else "ok", **told, **more}


def told(node, state, said):
    return {"node": node, "state": state, "said": said}


def test_other_changes_stand_together():
    others = [told("a", name, f"{name} would change.") for name in ("/etc/x", "/etc/y")]
    assert plan.text(record(others=others), {}).splitlines()[:3] == ["/etc/x would change.  [a]", "/etc/y would change.  [a]", ""]


def test_verdict_names_other_changes_with_nouns_and_each_once():
    parts = [("a", "prepare"), ("master", "backup"), ("a", "backups")]
    others = [told(node, "x", "x would change.") | {"part": part} for node, part in parts]
    assert "It would change host settings on a; backups on a." in plan.text(record(others=others), {})


def test_warnings_come_before_the_verdict():
    assert plan.text(record(warnings=["c1 was not asked"]), {}).split("\n\n")[:-1] == ["c1 was not asked"]


def test_distant_parts_of_a_file_are_told_apart():
    diff = "--- live\n+++ declared\n@@ -1,2 +1,2 @@\n rules:\n-a\n+b\n@@ -9,2 +9,2 @@\n c\n-d"
    text = plan.text(record([row("a", changes={"files": {"audit.yaml": diff}})]), {})
    lines = ["    audit.yaml:", "    rules:", "  - a", "  + b", "    …", "    c", "  - d"]
    assert text.splitlines()[1:8] == lines


@pytest.mark.parametrize(
    ("values", "command"),
    [
        ({}, "salt-run k8s_rollout.deploy"),
        ({"cluster": "prod"}, "salt-run k8s_rollout.deploy cluster=prod"),
        ({"saltenv": "a", "pillarenv": "b"}, "salt-run k8s_rollout.deploy saltenv=a pillarenv=b"),
        ({"pillar": {"a": {"b": ["c"]}}}, """salt-run k8s_rollout.deploy pillar='{"a": {"b": ["c"]}}'"""),
    ],
)
def test_the_command_at_the_end_rolls_out_what_the_plan_showed(values, command):
    assert plan.command(Request(Workflow.DEPLOY, **values)) == command
    assert plan.text(record([row("a")]), {}, command).endswith(f"\n  To roll out: {command}")


def test_a_change_stands_once_with_its_reason_its_nodes_and_the_order():
    rows = [row("controller-1"), row("controller-1", "etcd", "reload (file a.crt)", changes={"files": {"a.crt": "added"}})]
    links = [told(node, "links", "kubectl would be linked.") for node in ("controller-2", "controller-1")]
    found = plan.text(record([*rows, row("controller-2")], others=links), {"kube-scheduler restart": 1.04, "etcd restart": 9.0})
    assert found.splitlines() == [
        "kube-scheduler: restart (flag v)  [controller-1, controller-2]",
        "  - --v=2",
        "  + --v=3",
        "",
        "etcd: reload (file a.crt)  [controller-1]",
        "  + a.crt: added",
        "",
        "kubectl would be linked.  [controller-1, controller-2]",
        "",
        "In this order:",
        "   1  controller-1  kube-scheduler  restart  (the last one took 1 s)",
        "   2  controller-1  etcd  reload",
        "   3  controller-2  kube-scheduler  restart  (the last one took 1 s)",
        "",
        "3 components would change. Nothing was changed yet.",
        "  To roll out: salt-run k8s_rollout.deploy",
    ]


@pytest.mark.parametrize(
    ("data", "status", "verdict"),
    [
        (record(), 0, "Nothing to do: all machines run what is declared."),
        (record([row("a")]), 2, "1 component would change."),
        (record([row("a", "scheduler", None, UNKNOWN, {})]), 2, "0 components would change, 1 not known yet (scheduler of a)."),
        (record(others=[told("master", "certificates", "2 files would be made.")]), 2, "It would change certificates."),
        (record(pending="would leave a problem on w2"), 0, "There is nothing to roll out, but a rollout would leave a problem"),
        (record(unknown=[told("a", "x", "y")]), 2, "0 components would change."),
        (record([row("a")], retcode=1, failures=[told("a", "preflight", "vv: no such flag")]), 1, "REFUSED"),
        ({**record([row("a")], retcode=1), "result": "stopped"}, 1, "STOPPED before every machine reported what would change."),
    ],
)
def test_the_exit_status_is_fit_for_a_pipeline(data, status, verdict):
    assert plan.status(data) == status
    text = plan.text(data, {})
    assert text.split("\n\n")[-1].startswith(verdict)
    assert all(one["said"] in text for one in data["failures"])

"""Commands from the runner to the terminal. Engine, workflows and certificates are real, and the minions are not."""

import json
import stat
from pathlib import Path
from types import SimpleNamespace

import pytest

from k8s_core.master.backup import making
from k8s_core.master.minions.declaration import RECORD_DIR, Declaration
from k8s_core.master.report import store
from k8s_core.model.config.schema import ORDER
from k8s_core.model.util import messages
from k8s_core.system.rendering import Unrendered

NODES = ["controller-1", "controller-2", "controller-3"]
EXPIRY = {"days": 7, "until": "2026-12-24", "subject": "CN=a"}


def state(result=True, comment="", **more):
    return {"k8s_preflight_|-a_|-a_|-passed": {"result": result, "changes": {}, "comment": comment, **more}}


@pytest.fixture
def cluster(runner, minions, node_status, capsys):
    """A cluster after a deploy. Its attributes are fields of each controller's response to the survey."""
    fields = SimpleNamespace(due=[], converged=False)
    minions.functions = {
        "config.get": lambda node, key: None,
        **{f"saltutil.sync_{kind}": lambda node, saltenv: [] for kind in ("utils", "modules", "states")},
        "k8s_controller.survey": lambda node, **_: node_status(node, **vars(fields)),
        "k8s_controller.health": lambda node: node_status(node)["health"],
        "k8s_controller.report": lambda node: {"kube_system": "uid", "members": {name: name[-1] for name in NODES}},
        "k8s_api.listed": lambda node, *_: {},
        "state.sls": lambda node, sls, **_: state(),
    }
    fields.runs, fields.live, fields.good = [], {}, []
    assert runner.deploy()["failures"] == []
    del fields.runs, fields.live, fields.good
    fields.converged = True
    minions.jobs.clear()
    capsys.readouterr()
    return fields


@pytest.fixture
def backup_file(tmp_path, monkeypatch):
    """What each backup results in. The minions have no etcd."""
    path = tmp_path / "a.tar"
    path.write_bytes(b"data")
    monkeypatch.setattr(making, "make", lambda run, **_: making.WrittenBackup(str(path), NODES[0], [], []))
    return str(path)


def test_idle_deploy_is_one_job_and_at_most_8_lines(cluster, runner, minions, capsys):
    record = runner.deploy()
    lines = "".join(capsys.readouterr()).splitlines()
    assert (record["result"], runner.context["retcode"]) == ("ok", 0)
    assert [job.function for job in minions.jobs] == ["k8s_controller.survey"]
    assert len(lines) <= 8
    assert all(fact in lines[-1] for fact in ("3 controllers", "1.37.2", "3.7.3", "Nothing to do"))
    assert record["certificates"].keys() == {*NODES, "master"}
    assert record["certificates"]["master"].keys() == {"authorities", "admin"}


def test_plan_has_standard_output_for_itself(cluster, runner, capsys):
    assert (record := runner.plan())["retcode"] == 0
    out, err = capsys.readouterr()
    assert out == f"Plan ID: {record['plan']}\n\nNothing to do: all machines run what is declared.\n"
    assert "Record: " in err


def test_lines_go_to_standard_error_if_salt_prints_the_record(cluster, runner, master_opts, capsys):
    master_opts["output"] = "json"
    runner.deploy()
    out, err = capsys.readouterr()
    assert (out, "Nothing to do" in err) == ("", True)


def test_plan_tests_the_components_that_would_get_new_files(cluster, runner, minions, master_pillar, helpers, tmp_path):
    master_pillar["pki"]["certificates"] = {"apiserver": {"sans": ["k8s.example.org", "{address}"]}}
    before = helpers.tree(tmp_path / "pki")
    assert runner.plan()["retcode"] == 2
    assert helpers.tree(tmp_path / "pki") == before
    jobs = [job for job in minions.jobs if "kubernetes_controller.apiserver" in str(job.arguments)]
    assert [(job.nodes, job.keywords["test"]) for job in jobs] == [([node], True) for node in NODES]
    assert "apiserver.crt" in jobs[0].keywords["pillar"]["kubernetes_controller_coming"]["controller-1"]


def test_refused_rollout_prints_its_reason_once(cluster, runner, minions, capsys):
    cluster.converged, cluster.due = False, list(ORDER)
    minions.functions["state.sls"] = lambda node, sls, **_: state(False, "vv: no such flag")
    record = runner.deploy()
    text = "".join(capsys.readouterr())
    assert (text.count("vv: no such flag"), runner.context["retcode"]) == (1, 1)
    # These controllers have expiring certificates. Each gets its renewal, even if that fails on another one.
    assert minions.targets("state.sls") == [NODES, *([node] for node in NODES)]
    assert f"Not started: {len(record['not_started'])} steps" in text.splitlines()[-1]


def test_override_that_a_controller_offers_is_printed_as_ignore_and_reaches_it(cluster, runner, minions, capsys):
    cluster.converged, cluster.due = False, list(ORDER)
    minions.functions["state.sls"] = lambda node, sls, **_: state(False, f"Refused. {messages.override('lock')}")
    runner.deploy()
    text = "".join(capsys.readouterr())
    assert ("ignore=lock\n" in text, "pillar=" in text) == (True, False)
    minions.jobs.clear()
    runner.deploy(ignore="lock,drain:w1")
    job = next(job for job in minions.jobs if job.function == "state.sls")
    assert job.keywords["pillar"]["kubernetes_controller_overrides"]["rollout"]["ignore"] == ["turn", "drain:w1"]


@pytest.mark.parametrize(
    ("due", "titles"),
    [
        (["kube-apiserver"], ["the API server"]),
        (["kube-scheduler"], ["objects and host settings", "the scheduler"]),
        (list(ORDER), ["etcd", "the API server", "the controller manager and the scheduler"]),
    ],
)
def test_step_is_named_for_what_is_due(cluster, runner, due, titles):
    cluster.converged, cluster.due = False, due
    names = [step["name"] for step in runner.deploy()["steps"] if step["name"].endswith(NODES[0])]
    assert names == [f"Update {title} on {NODES[0]}" for title in titles]


def test_last_tells_of_a_later_run_without_a_record(cluster, runner, tmp_path, capsys):
    (tmp_path / "records/rollout-29991231T000000Z.json").touch()  # all that a full disk takes
    runner.last()
    assert "left no record" in capsys.readouterr().out.splitlines()[-1]


def test_invalid_pillar_on_all_nodes_is_printed_once(cluster, runner, capsys):
    cluster.errors = ["kubernetes_controller:interface: no such interface"]
    assert runner.deploy()["retcode"] == 1
    assert "".join(capsys.readouterr()).count("no such interface") == 1


def test_malformed_response_prints_no_traceback(cluster, runner, capsys):
    cluster.live = None
    assert runner.deploy()["retcode"] == 1
    text = "".join(capsys.readouterr())
    assert ("Internal error" in text, "Traceback" in text, "{" in text) == (True, False, False)


def test_minion_cannot_control_the_terminal(cluster, runner, minions, capsys):
    def apply(node, sls, **_):
        minions.transport.on_progress(node, {"component": "etcd", "step": "gate", "said": "\x1b[2Jwell"})
        return state(False, "\x1b[2Jill")

    cluster.converged, minions.functions["state.sls"] = False, apply
    runner.deploy()
    text = capsys.readouterr().out
    assert ("?[2Jwell" in text, "?[2Jill" in text, "\x1b" in text) == (True, True, False)


def test_certificates_come_with_the_last_health_check(cluster, runner, minions):
    certificates = {"etcd": {"peer.crt": EXPIRY}}
    cluster.converged = False
    minions.functions["state.sls"] = lambda node, sls, **_: state(**{"certificates": certificates} if node == NODES[0] else {})
    assert runner.deploy()["certificates"]["controller-1"] == certificates
    assert minions.targets("k8s_controller.health") == [NODES[1:]]


def test_result_does_not_depend_on_the_last_health_query(cluster, runner, minions):
    def no_master(node):
        raise OSError("gone")

    cluster.converged, minions.functions["k8s_controller.health"] = False, no_master
    assert runner.deploy()["result"] == "ok"


def test_backup_ends_with_its_file_and_what_opens_it(cluster, runner, backup_file, capsys):
    assert runner.backup()["retcode"] == 0
    text = capsys.readouterr().out
    assert (backup_file in text.splitlines()[-2], text.count(backup_file), "component" in text) == (True, 1, False)
    assert text.splitlines()[-1].startswith("It opens with ")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "arguments", "fact"),
    [
        ("rotate_ca", ["front-proxy"], "front-proxy"),
        ("rotate_issuer", [], "issuer"),
        ("defragment", [], "member"),
    ],
)
def test_command_ends_with_its_own_result(cluster, runner, backup_file, capsys, command, arguments, fact):
    assert getattr(runner, command)(*arguments)["failures"] == []
    last = capsys.readouterr().out.splitlines()[-1]
    assert (fact in last, "0 components" in last) == (True, False)


def test_worker_prints_its_guide_and_does_not_hide_the_last_rollout(cluster, runner, capsys):
    assert runner.worker("worker-1", "10.8.0.201")["retcode"] == 0
    assert "hosts/worker-1" in capsys.readouterr().out
    assert runner.last()["what"] == "rollout"


def test_last_repeats_the_result(cluster, runner, capsys, tmp_path):
    record = runner.deploy()
    verdict = capsys.readouterr().out.splitlines()[-1]
    assert runner.last() == record == json.loads((tmp_path / "records/last.json").read_text())
    assert capsys.readouterr().out.splitlines()[-1] == verdict


def test_last_reads_records_although_the_pillar_is_broken(runner, monkeypatch):
    def unrendered(_):
        raise Unrendered(["line 3"])

    monkeypatch.setattr(Declaration, "stored", property(unrendered))
    monkeypatch.setattr(store, "last_rollout", lambda directory: {"retcode": 1, "error": directory})
    assert runner.last()["error"] == RECORD_DIR
    assert runner.deploy()["failures"][0]["said"] == "line 3"


def test_page_is_private_and_beside_its_record(cluster, runner, tmp_path):
    path = Path(runner.report())
    assert path.with_suffix(".json") == (tmp_path / "records/last.json").resolve()
    assert (stat.S_IMODE(path.stat().st_mode), "succeeded" in path.read_text()) == (0o600, True)
    assert runner.report(f"{path.stem}.json", path=str(tmp_path / "a.html")) == str(tmp_path / "a.html")
    (tmp_path / "outside.json").write_text(path.with_suffix(".json").read_text())
    for name, fact in (("../outside", "cannot be read"), ("last", "cannot be written")):
        result = runner.report(name, path=str(tmp_path / "none/a.html"))
        assert (result["retcode"], fact in result["error"]) == (1, True)


@pytest.mark.parametrize("names", ["all", "prod"])
def test_fleet_without_such_clusters_starts_nothing(runner, minions, names):
    assert runner.fleet(names).keys() == {"retcode", "error"}
    assert (runner.context["retcode"], minions.jobs) == (1, [])

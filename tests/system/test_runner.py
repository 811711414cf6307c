"""The rollout as the operator sees it: its lines, its table, its record, its exit status, and what a signal does to it."""

import json
import re

import pytest

from tests.support import COMMAND_TIMEOUT_S
from tests.support.nodes import new_master
from tests.support.nodes.signals import signalled
from tests.support.nodes.variants import UNREHEARSED, merge

NODES = ["controller-1", "controller-2", "controller-3"]
DEPLOY = ["k8s_rollout.deploy"]
RECORDS = "/var/log/kubernetes_controller"
LINE = re.compile(r"^\d\d:\d\d:\d\d  (master|controller-\d) +\S")


@pytest.fixture
def cluster(disposable_shared):
    """Nothing is changed back. So the tests that need a cluster with nothing to do come first."""
    disposable_shared.pillar(None)
    return disposable_shared


@pytest.fixture
def deploy(cluster):
    """A function that runs a rollout on the master; it returns the finished process."""
    return lambda *words: cluster.orchestrate(*words, sls=DEPLOY)


def last(cluster):
    """Return what the record of the last rollout says."""
    return json.loads(cluster.lab.master.exec(["cat", f"{RECORDS}/last.json"]).stdout)


def lines_of(text):
    return [line for line in text.splitlines() if LINE.match(line)]


def test_json_is_all_that_standard_output_has_where_it_is_asked_for(cluster, deploy):
    done = deploy("--out=json")
    record = last(cluster)
    assert json.loads(done.stdout) == record
    assert (done.returncode, record["result"], record["rows"]) == (0, "ok", [])
    assert done.stderr.splitlines()[-1].endswith("Nothing to do.")
    assert len(done.stderr.splitlines()) <= 8
    # For Salt's own job cache and for reactors it was a success, too.
    jobs = json.loads(cluster.lab.salt_run("--out=json", "jobs.list_jobs", "search_function=runner.k8s_rollout.deploy").stdout)
    shown = json.loads(cluster.lab.salt_run("--out=json", "jobs.print_job", max(jobs)).stdout)
    (result,) = shown[max(jobs)]["Result"].values()
    assert result["return"]["success"] is True


def test_a_plan_is_a_diff_with_an_order_and_an_exit_status(cluster, deploy):
    def plan():
        done = cluster.orchestrate(sls=["k8s_rollout.plan"])
        return done.returncode, done.stdout

    before = cluster.processes()
    assert plan() == (0, "Nothing to do: all machines run what is declared.\n")
    cluster.pillar({"scheduler": {"settings": {"v": 4}}})
    status, said = plan()
    assert status == 2, said
    assert said.startswith(f"kube-scheduler: restart (flag v)  [{', '.join(NODES)}]\n")
    assert "\n  + --v=4\n" in said
    assert re.findall(r"^ +\d  (\S+)  kube-scheduler  restart", said, re.M) == NODES
    done = deploy("test=True")
    assert done.returncode == 0, done.stdout[-3000:]
    for node in NODES:
        assert re.search(rf"^{node} +kube-scheduler .*would restart", done.stdout, re.M)
    cluster.pillar({"scheduler": {"settings": {"vv": 4}}})
    status, said = plan()
    assert status == 1
    assert "kubernetes_controller:scheduler:settings:vv: " in said
    assert not cluster.renewed(before)


def test_unknown_key_is_one_error_and_a_failing_exit_status(cluster, deploy):
    cluster.pillar({"apisever": {}})
    done = deploy()
    record = last(cluster)
    json_status = deploy("--out=json").returncode
    last_status = cluster.lab.salt_run("k8s_rollout.last", check=False).returncode
    assert (done.returncode, json_status, last_status) == (1, 1, 1)
    assert "\n    kubernetes_controller:apisever: no such key (nearest: apiserver).\n" in done.stdout
    assert "FAILED after" in done.stdout
    assert record["failures"][0]["node"] == "master"


def test_common_refusal_is_reported_once_with_all_controllers(cluster, deploy):
    cluster.pillar({"scheduler": {"settings": {"vv": 3}}})
    done = deploy()
    assert done.returncode == 1
    assert done.stdout.count("kubernetes_controller:scheduler:settings:vv: ") == 1
    assert f"\nFAILED on {', '.join(NODES)}: " in done.stdout
    assert "Not started: " in done.stdout


def test_a_one_run_pillar_reaches_the_orchestration(cluster, deploy):
    done = deploy('pillar={"kubernetes_controller": {"rollout": {"record_dri": "/x"}}}')
    assert done.returncode == 1
    assert "kubernetes_controller:rollout:record_dri: no such key (nearest: record_dir)." in done.stdout


def test_without_a_salt_master_nothing_is_started(cluster, deploy):
    master = cluster.lab.master
    master.exec(["systemctl", "stop", "salt-master"])
    try:
        done = deploy()
    finally:
        master.exec(["systemctl", "start", "salt-master"])
        cluster.wait_for("the minions", lambda: len(cluster.lab.salt("*", "test.ping", check=False).stdout.split()) == 6)
    assert done.returncode == 1
    assert "Cannot reach the salt-master" in done.stdout


def test_runner_waits_for_state_orchestrate(cluster):
    script = f"""
        : >{RECORDS}/running
        salt-run state.orchestrate kubernetes_controller.orchestrate.deploy >/run/first 2>&1 & first=$!
        while kill -0 $first && [ ! -s {RECORDS}/running ]; do sleep 0.05; done
        kill -STOP $first
        salt-run k8s_rollout.deploy >/run/second 2>&1 & second=$!
        while kill -0 $second && ! grep -q "waiting for the" /run/second; do sleep 0.1; done
        kill -CONT $first
        wait $first; echo $?; wait $second; echo $?; cat /run/second
    """
    first, second, output = cluster.lab.master.exec(["bash", "-c", script], timeout=COMMAND_TIMEOUT_S).stdout.split("\n", 2)
    assert (first, second) == ("0", "0"), output
    assert "waiting for the rollout started at " in output


def test_changed_flag_is_reported_live_and_in_a_table(cluster, deploy):
    cluster.pillar({"scheduler": {"settings": {"v": 6}}})
    done = deploy()
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-2000:]
    lines, started, rest = lines_of(done.stdout), [], done.stdout
    for node in NODES:
        steps = [line.split()[3] for line in lines if line.split()[1:3] == [node, "kube-scheduler"]]
        assert (steps[0], steps[-1]) == ("rehearsal", "done")
        assert [step for step in steps if step in ("prepare", "lock", "promote", "gate")] == [
            "prepare",
            "lock",
            "promote",
            "gate",
        ]
        started.append(next(i for i, line in enumerate(lines) if f"scheduler on {node}: starts" in line))
        ended = next(i for i, line in enumerate(lines) if f"scheduler on {node}: changed" in line)
        assert any("kube-scheduler" in line and node in line for line in lines[started[-1] : ended])
        assert re.search(rf"^{node} +kube-scheduler .* \d+\.\d s ", rest[rest.index("\nnode ") :], re.M)
    assert started == sorted(started)
    assert re.search(r"^node +component +from +to +took +downtime +result$", done.stdout, re.M)
    assert "_|-" not in done.stdout  # no dump of Salt's beside it
    assert done.stderr == ""
    record = last(cluster)
    assert (record["result"], record["retcode"], record["failures"], record["not_started"]) == ("ok", 0, [], [])
    assert sorted((row["node"], row["component"], row["step"]) for row in record["rows"]) == [
        (node, "kube-scheduler", "done") for node in NODES
    ]
    again = cluster.lab.salt_run("k8s_rollout.last", check=False)
    assert again.returncode == 0
    assert again.stdout.partition("\n")[2].strip() in done.stdout
    page = cluster.lab.master.exec(["cat", cluster.lab.salt_run("k8s_rollout.report").stdout.strip()]).stdout
    assert [page.count(f"<b>{node}  kube-scheduler</b>  ready") for node in NODES] == [1, 1, 1]
    assert '<b class="plus">+ --v=6\n</b>' in page


def test_interrupted_run_is_resumed(cluster):
    """One change meets Ctrl-C at the first node, the death of runner and master at the second, and a closed terminal."""
    before = cluster.processes()
    cluster.pillar({"scheduler": {"settings": {"v": 5}}, **UNREHEARSED})
    status, output = signalled(cluster, DEPLOY, "on controller-1: starts")
    earlier, _, later = output.partition("stopping: the current step finishes")
    assert (status, last(cluster)["result"]) == (1, "stopped")
    assert ": starts" in earlier
    assert ": starts" not in later
    assert "STOPPED" in later

    signalled(cluster, DEPLOY, "scheduler on controller-2: starts", "KILL")
    cluster.lab.master.exec(["systemctl", "kill", "--signal=KILL", "salt-master"])
    new_master.wait_for_minions(cluster.lab)
    assert "was interrupted" in cluster.lab.salt_run("k8s_rollout.last", check=False).stdout
    cluster.wait_for("the end of what still runs", lambda: not any(cluster.salt("saltutil.is_running", "state.*").values()))

    status, _ = signalled(cluster, DEPLOY, "scheduler on controller-3: starts", "HUP")
    assert (status, last(cluster)["result"]) == (0, "ok")
    assert cluster.renewed(before) == {(node, "kube-scheduler") for node in NODES}


def test_minion_in_test_mode_is_named_or_changed_but_not_skipped(cluster, deploy):
    """With rollout:mode manual, which the operator's own rollout overrules."""
    node, before = cluster.nodes[1], cluster.processes()
    node.write("/etc/salt/minion.d/test-mode.conf", "test: True\n", 0o644)
    node.exec(["systemctl", "restart", "salt-minion"])
    new_master.wait_for_minions(cluster.lab)
    cluster.pillar(merge(UNREHEARSED, {"scheduler": {"settings": {"v": 3}}, "rollout": {"mode": "manual"}}))
    refused = deploy("--out=json")
    (failure,) = json.loads(refused.stdout)["failures"]
    assert refused.returncode == 1
    assert failure["said"].startswith(f"{node.name}: ")
    assert "test: True" in failure["said"]
    assert not cluster.renewed(before)

    assert deploy("test=False").returncode == 0
    assert cluster.renewed(before) == {(name, "kube-scheduler") for name in NODES}
    assert cluster.orchestrate(sls=["k8s_rollout.plan"]).returncode == 0

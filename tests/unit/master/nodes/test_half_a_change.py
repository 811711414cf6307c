"""No node is left with half a change, or with an older one: a corrected SLS reaches all, and the status remembers the rest."""

import json
import re
import shlex

import pytest

from k8s_core.master.engine import operations
from k8s_core.master.state import node_notes
from k8s_core.model.runs.request import RebootArguments
from k8s_core.model.runs.result import Outcome
from tests.support import objects
from tests.support.simulated.kubelets import WORKERS, of_kubelets, problems
from tests.support.simulated.simulated_nodes import Nodes
from tests.support.simulated.simulated_workloads import CRASHES, DEPLOYMENT, NO_VOLUMES, STATEFUL_SET, Workload
from tests.support.simulated.simulation import Interruption

SLS, CORRECTED = "site.patches", "site.corrected"
ALL = ["c1", "c2", *WORKERS]
REBOOT = "salt-run k8s_rollout.reboot"


def reboot(cluster, interruption=None, nodes=(), sls=(SLS,), if_required=False, **arguments):
    wanted = RebootArguments(nodes, if_required, sls, timeout_s=0)
    return cluster.run("reboot", interruption, reboot=wanted, **{"confirm": True} | arguments)


def of_machines(cluster, field):
    return [getattr(cluster.machines[name], field) for name in ALL]


def stop_at(cluster, name, **arguments):
    """Begin a reboot that ends because a worker does not return, and then let that worker return."""
    machine = cluster.machines[name]
    machine.on_reboot = "hang"
    assert reboot(cluster, **arguments).outcome is Outcome.FAILED
    machine.on_reboot, machine.responds, machine.is_on = "boot", True, True


def block(cluster, *names):
    for name in names:
        cluster.machines[name].kubelet.pods = objects.replicas("db", [name], kind="StatefulSet")
    cluster.budgets = [objects.budget("db", 0, expected=len(names))]


def reminders(cluster):
    return [(name, own["next"]) for own in problems(cluster) if own["cause"] == "NodeSetAside" for name in own["nodes"]]


def follow(cluster, command):
    """Run a reboot that the status has advised."""
    arguments = dict(word.split("=") for word in shlex.split(command)[2:])
    nodes, sls = (tuple(filter(None, arguments.get(key, "").split(","))) for key in ("nodes", "sls"))
    return reboot(cluster, None, nodes, sls, "if_required" in arguments, confirm=arguments["confirm"] == "True")


@pytest.fixture
def patch_requires_reboot(cluster, monkeypatch):
    """Let the SLS act as a `cmd.run` that asks for a reboot each time."""
    monkeypatch.setattr(Nodes, "patch", lambda self, name, sls: setattr(self.cluster.machines[name], "requires_reboot", True))
    for machine in cluster.machines.values():
        machine.requires_reboot = False


# -- a corrected SLS


@pytest.mark.usefixtures("patch_requires_reboot")
@pytest.mark.parametrize("if_required", [False, True])
@pytest.mark.parametrize(("version", "counts"), [(SLS, [1] * 6), (CORRECTED, [2, 2, 2, 2, 1, 1])])
def test_machines_get_the_sls_and_a_reboot_again_only_after_a_correction(cluster, if_required, version, counts):
    stop_at(cluster, "w2", if_required=if_required)
    cluster.sls_versions[SLS] = version
    assert reboot(cluster, if_required=if_required).errors == []
    assert (of_machines(cluster, "patches"), of_machines(cluster, "boots")) == (counts, counts)
    assert (of_machines(cluster, "patch_version"), problems(cluster)) == ([version] * 6, [])


def test_correction_that_requires_no_reboot_causes_none(cluster):
    for machine in cluster.machines.values():
        machine.requires_reboot = True
    stop_at(cluster, "w2", if_required=True)
    cluster.sls_versions[SLS] = CORRECTED
    assert reboot(cluster, if_required=True).errors == []
    assert (of_machines(cluster, "patch_version"), of_machines(cluster, "boots")) == ([CORRECTED] * 6, [1] * 6)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["stop", "kill"])
def test_correction_reaches_each_machine_once_wherever_its_run_is_interrupted(cluster, tmp_path, kind):
    nodes = ("c1", "w1", "w2")
    stop_at(cluster, "w1", nodes=nodes)
    cluster.sls_versions[SLS] = CORRECTED
    for after in range(len(reboot(cluster.copy(tmp_path / "whole"), nodes=nodes).steps)):
        other = cluster.copy(tmp_path / str(after))
        if reboot(other, Interruption(kind, after), nodes).outcome is not Outcome.OK:
            assert reboot(other, nodes=nodes).errors == []
        assert [other.machines[name].patch_version for name in nodes] == [CORRECTED] * 3
        assert (of_machines(other, "boots"), other.violations) == ([2, 0, 2, 1, 0, 0], [])


@pytest.mark.parametrize("arguments", [{"confirm": False}, {"test": True}])
def test_preview_names_the_machines_that_are_taken_again_and_forgets_nothing(cluster, arguments):
    stop_at(cluster, "w1")
    cluster.sls_versions[SLS] = CORRECTED
    names = re.search(r"so they are taken again: (.*?)\.", reboot(cluster, **arguments).text)[1]
    assert sorted(names.split(", ")) == ["c1", "c2", "w1"]
    cluster.sls_versions[SLS] = SLS
    assert (reboot(cluster).errors, of_machines(cluster, "boots")) == ([], [1] * 6)


def test_edit_that_does_not_render_fails_the_run_and_costs_no_reboot(cluster):
    stop_at(cluster, "w4")
    cluster.sls_versions[SLS] = None
    assert reboot(cluster).outcome is Outcome.FAILED
    cluster.sls_versions[SLS] = SLS
    assert (reboot(cluster).errors, of_machines(cluster, "boots")) == ([], [1] * 6)


def test_node_that_a_patch_has_broken_gets_the_correction_first_and_has_to_work_as_before_the_first_patch(cluster, monkeypatch):
    patched = []

    def patch(self, name, sls):
        patched.append(name)
        if name == "w2" and sls != "site.still.bad":
            self.kubelet(name).damage = "" if sls == CORRECTED else "no-sandbox"

    monkeypatch.setattr(Nodes, "patch", patch)
    assert reboot(cluster).outcome is Outcome.FAILED
    patched.clear()
    cluster.sls_versions[SLS] = "site.still.bad"
    assert (reboot(cluster).outcome, patched) == (Outcome.FAILED, ["w2"])
    cluster.sls_versions[SLS] = CORRECTED
    assert (reboot(cluster).errors, patched[1], of_machines(cluster, "patch_version")) == ([], "w2", [CORRECTED] * 6)


@pytest.mark.parametrize("harm", [CRASHES, NO_VOLUMES])
@pytest.mark.parametrize("is_cured", [True, False], ids=["good correction", "bad correction"])
def test_correction_reaches_the_node_on_which_a_pod_from_another_is_stuck(cluster, monkeypatch, harm, is_cured):
    def patch(self, name, sls):
        own = self.kubelet(name)
        own.damage, own.latent = "", "" if sls == CORRECTED and is_cured else harm

    monkeypatch.setattr(Nodes, "patch", patch)
    stop_at(cluster, "w2", nodes=("w*",))
    web = cluster.workloads.add(Workload("web", DEPLOYMENT, ["w3", "w4"], fails_with=harm), cluster.now())
    assert "on w1 is not ready" in reboot(cluster, nodes=("w*",)).text
    cluster.sls_versions[SLS] = CORRECTED
    trace = reboot(cluster, nodes=("w*",))
    assert "w1 has the older version of the change, so the correction goes there next" in " ".join(trace.said)
    assert (trace.outcome, web.ready, web.lowest) == ((Outcome.OK, 2, 1) if is_cured else (Outcome.FAILED, 1, 1))
    assert cluster.machines["w4"].patches == is_cured
    assert of_machines(cluster, "patch_version")[2:] == [CORRECTED] * 4 or not is_cured


@pytest.mark.parametrize("failing", ["w1", "w2"], ids=["the only one that has it", "one of several"])
def test_skipped_node_with_the_older_sls_is_remembered(cluster, failing):
    stop_at(cluster, failing, nodes=("w*",))
    cluster.sls_versions[SLS] = CORRECTED
    assert reboot(cluster, nodes=("w*",), skip=[failing]).errors == []
    cluster.violations[:] = [text for text in cluster.violations if f"['{failing}'] were still cordoned" not in text]
    ((_, command),) = reminders(cluster)
    assert command == f"{REBOOT} nodes={failing} sls={SLS} confirm=True"
    assert (follow(cluster, command).errors, of_machines(cluster, "patch_version")[2:]) == ([], [CORRECTED] * 4)
    assert problems(cluster) == []


@pytest.mark.parametrize(("version", "lacking"), [(SLS, []), (CORRECTED, ["w1"])])
def test_completed_node_that_has_gone_silent_is_set_aside_only_after_a_correction(cluster, version, lacking):
    stop_at(cluster, "w2")
    cluster.sls_versions[SLS], cluster.machines["w1"].responds = version, False
    assert [*reboot(cluster).runs[0].set_aside] == [name for name, _ in reminders(cluster)] == lacking


@pytest.mark.parametrize(("if_required", "patches"), [(False, [0, 1, 1, 1, 1, 1]), (True, [1] * 6)])
def test_progress_of_release_1_3_reboots_no_machine_twice_and_says_what_is_not_known(cluster, if_required, patches):
    selection = {"nodes": [], "sls": [SLS], "if_required": if_required}
    data = {"selection": selection, "nodes": ALL, "boot_ids": {"c1": "x"}, "done": ["c1"], "times": {"c1": cluster.now()}}
    stored = {"kind": "reboot", "title": "reboot", "command": f"{REBOOT} sls={SLS}", "data": data}
    (cluster.state / operations.FILE).write_text(json.dumps({"operations": [stored]}))
    cluster.machines["c1"].requires_reboot = False
    trace = reboot(cluster, if_required=if_required)
    assert (trace.errors, of_machines(cluster, "boots"), of_machines(cluster, "patches")) == ([], [0, 1, 1, 1, 1, 1], patches)
    assert ("c1: not patched again" in trace.text) is not if_required


def test_node_at_which_release_1_1_ended_passes_a_gate_before_it_is_uncordoned(cluster):
    data = {"selection": {"nodes": ["w1"], "sls": [SLS], "if_required": False}, "nodes": ["w1"], "boot_ids": {"w1": "x"}}
    stored = {"kind": "reboot", "title": "reboot", "command": f"{REBOOT} nodes=w1 sls={SLS}", "data": data}
    (cluster.state / operations.FILE).write_text(json.dumps({"operations": [stored]}))
    cluster.machines["w1"].kubelet.cordon = "formula"
    trace = reboot(cluster, nodes=("w1",))
    assert (trace.errors, cluster.machines["w1"].boots, cluster.machines["w1"].kubelet.cordon) == ([], 0, "")
    changes = [result.changes["w1"] for result in trace.runs[0].results if "w1" in result.changes]
    assert changes == ["checked", "uncordoned"]


# -- the journal


def test_torn_last_line_of_the_journal_loses_no_earlier_one(cluster):
    stop_at(cluster, "w2")
    journal = cluster.state / operations.REBOOT_JOURNAL
    journal.write_text(journal.read_text() + '{"w3": {"pat')
    stop_at(cluster, "w4")
    assert (reboot(cluster).errors, of_machines(cluster, "boots"), journal.exists()) == ([], [1] * 6, False)


def test_wave_writes_nothing_about_other_machines(cluster):
    stop_at(cluster, "w4")
    lines = (cluster.state / operations.REBOOT_JOURNAL).read_text().splitlines()
    (stored,) = json.loads((cluster.state / operations.FILE).read_text())["operations"]
    assert ({len(json.loads(line)) for line in lines[1:]}, stored["data"]) == ({1}, {})


# -- the status


def test_status_has_one_command_for_the_nodes_that_a_reboot_has_set_aside(cluster):
    block(cluster, "w2")
    cluster.machines["w3"].responds = False
    assert reboot(cluster).results[-1].concerns == "w3, w2"
    cluster.budgets, cluster.machines["w3"].responds = [], True
    command = f"{REBOOT} nodes=w2,w3 sls={SLS} confirm=True"
    assert (cluster.run("deploy").errors, reminders(cluster)) == ([], [("w2", command), ("w3", command)])
    assert "the budget shop/db never allows an eviction" in problems(cluster)[0]["message"]
    assert (follow(cluster, command).errors, of_machines(cluster, "boots"), problems(cluster)) == ([], [1] * 6, [])


@pytest.mark.usefixtures("patch_requires_reboot")
@pytest.mark.parametrize(("if_required", "lacking"), [(True, []), (False, ["w2"])], ids=["it has the SLS", "it lacks it"])
def test_reboot_by_hand_is_enough_only_for_a_node_that_has_the_sls(cluster, if_required, lacking):
    block(cluster, "w2")
    reboot(cluster, if_required=if_required)
    assert [name for name, _ in reminders(cluster)] == ["w2"]
    cluster.machines["w2"].boots += 1
    assert [name for name, _ in reminders(cluster)] == lacking


def test_missed_sls_outlasts_other_reboots_unless_they_name_the_node(cluster):
    block(cluster, "w2")
    reboot(cluster)
    reboot(cluster, sls=("site.more",))
    cluster.budgets = []
    assert reboot(cluster, sls=()).errors == []
    assert reminders(cluster) == [("w2", f"{REBOOT} nodes=w2 sls={SLS},site.more confirm=True")]
    cluster.machines["w2"].requires_reboot = False
    assert (reboot(cluster, nodes=("w2",), sls=(), if_required=True).errors, problems(cluster)) == ([], [])


def test_status_advises_no_command_that_discards_an_unfinished_reboot_and_abandon_ends_the_reminder(cluster):
    cluster.machines["w1"].responds = False
    stop_at(cluster, "w3")
    assert reminders(cluster) == [("w1", f"{REBOOT} sls={SLS} confirm=True")]
    assert (cluster.run("abandon", confirm=True).errors, reminders(cluster)) == ([], [])


@pytest.mark.parametrize("trouble", ["blocked", "silent", "cannot download"])
@pytest.mark.parametrize("ending", ["mended", "reverted", "removed"])
def test_status_remembers_a_node_that_a_deploy_has_set_aside(cluster, trouble, ending):
    machine = cluster.machines["w2"]
    if trouble == "blocked":
        block(cluster, "w2")
    machine.responds, machine.kubelet.download_error = trouble != "silent", "No space" if trouble == "cannot download" else ""
    former = cluster.config["worker"]["runtime"]["release"]
    cluster.declare(worker={"runtime": {"release": "2.3.9"}})
    assert cluster.run("deploy", test=True) and reminders(cluster) == []
    assert (cluster.run("deploy").outcome, cluster.run("deploy", skip=["w2"]).errors) == (Outcome.FAILED, [])
    assert reminders(cluster) == [("w2", "salt-run k8s_rollout.deploy")]
    if ending == "reverted":
        cluster.declare(worker={"runtime": {"release": former}})
        machine.kubelet.download_error = ""
    else:
        cluster.budgets, machine.responds, machine.kubelet.download_error = [], True, ""
    if ending == "removed":
        cluster.declare(workers={"w2": None})
    assert cluster.run("deploy", remove=["w2"] if ending == "removed" else []).errors == []
    assert (reminders(cluster), node_notes.load(str(cluster.state), "w2")["aside"]) == ([], {})


def test_status_names_a_workload_that_has_not_recovered_and_the_corrected_sls_repairs_it(cluster, monkeypatch):
    def patch(self, name, sls):
        own = self.kubelet(name)
        own.damage, own.latent = "", NO_VOLUMES if name == "w2" and sls != CORRECTED else ""

    monkeypatch.setattr(Nodes, "patch", patch)
    database = Workload("db", STATEFUL_SET, ["w2", "w3", "w4"], has_local_volumes=True, needs_primary=True, fails_with=NO_VOLUMES)
    cluster.workloads.add(database, cluster.now())
    assert problems(cluster) == [] and "k8s_api.shortfalls" not in cluster.jobs
    assert reboot(cluster).outcome is Outcome.FAILED
    (problem,) = [problem for problem in problems(cluster) if problem["cause"] == "WorkloadNotRecovered"]
    assert (problem["nodes"], "StatefulSet shop/db has 0 of 3 pods ready" in problem["message"]) == (["w2"], True)
    cluster.sls_versions[SLS] = CORRECTED
    assert (reboot(cluster).errors, of_machines(cluster, "patch_version")) == ([], [CORRECTED] * 6)
    assert (of_machines(cluster, "patches"), of_machines(cluster, "boots")) == ([2, 2, 2, 2, 1, 1],) * 2
    assert (problems(cluster), any(of_kubelets(cluster, "cordon").values())) == ([], False)

"""The roll on the simulated cluster: its gate, its pace, and the nodes that a workflow could strand."""

import re
import shutil
from pathlib import Path

import pytest

from k8s_core.master.pki import shares
from k8s_core.master.roll.stages import ApplyChange
from k8s_core.model.config import node_schema
from k8s_core.model.runs.request import RebootArguments, WorkerArguments
from k8s_core.model.runs.result import Outcome
from tests.support.simulated.kubelets import running_state
from tests.support.simulated.simulated_nodes import HARMS
from tests.support.simulated.simulation import Cluster, Interruption, Machine, address

WORKERS = ["w1", "w2", "w3", "w4"]


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    pillar = {"workers": {name: address(name) for name in WORKERS}, "worker": {"batch_size": 3}}
    cluster = Cluster(tmp_path_factory.mktemp("roll") / "pki", ["c1", "c2"], pillar)
    cluster.machines |= {name: Machine() for name in WORKERS}
    assert cluster.run("deploy").errors == []
    return cluster


@pytest.fixture
def cluster(original, tmp_path):
    cluster = original.copy(tmp_path / "pki")
    yield cluster
    assert cluster.violations == []


def configure(cluster, **settings):
    cluster.declare(worker={"files": {"kubelet.yaml": settings}})


def batches(trace):
    return [[member.name for member in step.wave] for step in trace.steps if isinstance(step, ApplyChange)]


def working(cluster):
    return [name for name in cluster.machines if cluster.kubelets.works(name)]


def restarted(cluster):
    return [name for name, machine in cluster.machines.items() if machine.kubelet.restarts > 1]


def problems(cluster):
    return [(*problem["nodes"], problem["cause"]) for problem in cluster.run("status", test=True).results[-1].fields["problems"]]


def reboot(cluster, **options):
    return cluster.run("reboot", confirm=True, reboot=RebootArguments(**{"nodes": tuple(WORKERS), "timeout_s": 0, **options}))


def add_manual(cluster, name, **machine):
    cluster.machines[name] = Machine(**machine)
    assert cluster.run("worker", worker=WorkerArguments(name, address(name))).errors == []
    cluster.kubelets.copy_files(name)


# -- the gate


@pytest.mark.slow
@pytest.mark.parametrize("harm", HARMS)
def test_harm_behind_a_ready_node_is_rolled_back(cluster, harm):
    configure(cluster, harm=harm)
    assert "It was rolled back.\nNo other node" in cluster.run("deploy").text
    assert cluster.run("deploy").outcome is Outcome.FAILED
    assert (restarted(cluster), working(cluster), problems(cluster)) == (["w1"], WORKERS, [])
    assert "Pending edits: worker:files" in " ".join(cluster.run("status", test=True).results[-1].summary.split())
    configure(cluster, harm=None)
    assert (problems(cluster), batches(cluster.run("deploy"))) == ([], [])


@pytest.mark.parametrize("is_master_lost", [False, True])
def test_damage_of_an_interrupted_change_is_no_baseline(cluster, is_master_lost):
    configure(cluster, harm="no-sandbox")
    cluster.run("deploy", Interruption("crash", "ApplyChange", "w1"))
    cluster.machines["w1"].responds = True
    if is_master_lost:
        shutil.rmtree(cluster.state)
    assert ("w1", "NodeChangeUnverified") in problems(cluster)
    assert (cluster.run("deploy").outcome, restarted(cluster), working(cluster)) == (Outcome.FAILED, ["w1"], WORKERS)


def test_timer_brings_no_other_node_a_change_that_a_silent_one_has_rolled_back(cluster):
    configure(cluster, harm="idle-proxy")
    cluster.run("deploy")
    cluster.machines["w1"].responds = False
    assert (cluster.run("renew", scheduled=True).errors, restarted(cluster)) == ([], ["w1"])


def test_silent_node_that_release_1_1_has_changed_holds_the_others(cluster):
    configure(cluster, maxPods=200)
    target = cluster.run("deploy", test=True).runs[0].nodes["w1"].target
    note = Path(shares.share(cluster.config["pki"], "w1"), shares.UPDATING)
    note.write_text(target.digest)
    cluster.machines["w1"].responds = False
    assert "w1: has not responded since" in cluster.run("deploy").errors[0][0]
    cluster.machines["w1"].responds = True
    assert (cluster.run("deploy").errors, note.exists()) == ([], False)


def test_pod_that_was_broken_before_does_not_affect_the_gate(cluster):
    cluster.machines["w1"].kubelet.is_full, cluster.machines["w2"].kubelet.damage = True, "kills-pods"
    configure(cluster, maxPods=200)
    trace = cluster.run("deploy")
    assert (trace.errors, batches(trace)) == ([], [["w1"], ["w3"], ["w2", "w4"]])
    assert "w1: not checked: new pod (the node has no room)" in trace.text
    assert "w2: not checked: pod kube-system/agent-w2 (not working before)" in trace.text


@pytest.mark.parametrize(("harm", "changed"), [("no-sandbox", ["w1"]), ("", WORKERS)])
def test_sandbox_is_checked_although_the_image_of_the_test_pod_does_not_run(cluster, harm, changed):
    for name in WORKERS:
        cluster.machines[name].kubelet.runs_test_pod = False
    configure(cluster, **({"harm": harm} if harm else {"maxPods": 200}))
    trace = cluster.run("deploy")
    assert (bool(trace.errors), restarted(cluster)) == (bool(harm), changed)


def test_loss_can_be_accepted(cluster):
    configure(cluster, harm="no-logs")
    assert "ignore=node-gate:w1" in cluster.run("deploy").text
    cluster.declare(rollout={"ignore": ["node-gate"]})
    assert (cluster.run("deploy").errors, restarted(cluster)) == ([], WORKERS)


@pytest.mark.parametrize("force", [False, True])
def test_no_test_pod_without_a_restart(cluster, force):
    before = [machine.kubelet.test_pods for machine in cluster.machines.values()]
    trace = cluster.run("renew", force=force)
    assert (batches(trace), restarted(cluster)) == ([], [])
    assert [machine.kubelet.test_pods for machine in cluster.machines.values()] == before


@pytest.mark.parametrize("moment", ["now", "boot"])
def test_bad_patch_reaches_one_node(cluster, moment):
    for machine in cluster.machines.values():
        machine.requires_reboot = moment == "boot"
    for pause_s in (0, 0, 30 * 86400):
        cluster.wait(pause_s)
        assert reboot(cluster, sls=(f"site.{moment}.no-sandbox",), if_required=True).outcome is Outcome.FAILED
    assert (working(cluster), cluster.machines["w1"].kubelet.cordon) == (WORKERS[1:], "formula")
    assert cluster.run("abandon", confirm=True).errors == []
    cluster.machines["w1"].kubelet.damage = ""
    assert (problems(cluster), cluster.run("deploy").errors, problems(cluster)) == ([("w1", "NodeChangeUnverified")], [], [])


@pytest.mark.parametrize("is_fixed", [True, False], ids=["fixed", "unfixed"])
@pytest.mark.parametrize("harm", [None, "no-sandbox"], ids=["passes", "rolled back"])
def test_earlier_failure_without_a_cordon_leaves_none_after_a_drain(cluster, is_fixed, harm):
    kubelet = cluster.machines["w1"].kubelet
    cluster.machines["w1"].requires_reboot = False
    assert reboot(cluster, sls=("site.now.no-logs",), if_required=True).outcome is Outcome.FAILED
    assert not kubelet.cordon
    if is_fixed:
        kubelet.damage = ""
    configure(cluster, cgroupRoot="/pods", harm=harm)
    assert (cluster.run("deploy").outcome is Outcome.FAILED) is bool(harm)
    assert (restarted(cluster), kubelet.cordon) == (["w1"] if harm else WORKERS, "")
    assert is_fixed or ("w1", "NodeChangeUnverified") in problems(cluster)


def test_plan_has_the_changed_lines_and_no_password(cluster):
    configure(cluster, maxPods=200)
    cluster.declare(worker={"containerd": {"auth": {"password": "sesame"}}})
    changes = next(row["changes"]["files"] for result in cluster.run("deploy", test=True).results for row in result.rows)
    assert "+maxPods: 200" in changes["kubelet.yaml"] and "+password = (not shown)" in changes["containerd.toml"]


# -- the pace


def test_drains_wait_for_volumes_and_replacements(cluster):
    cluster.replacement_s, cluster.machines["w1"].kubelet.unmount_s = 100, 50
    assert reboot(cluster).errors == []


def test_missing_replacements_stop_later_runs_too(cluster):
    cluster.replacement_s = 3000
    cluster.declare(worker={"drain_timeout_s": 5})
    assert "w1: ReplicaSet shop/web has 8 of 9 pods ready" in reboot(cluster).errors[0][0]
    assert "has 8 of 9" in cluster.run("deploy").text
    assert (reboot(cluster).outcome, cluster.machines["w2"].boots) == (Outcome.FAILED, 0)
    cluster.replacement_s = cluster.replaced_at = 0
    assert (reboot(cluster).errors, [cluster.machines[name].boots for name in WORKERS]) == ([], [1] * 4)


def test_last_working_worker_is_not_drained(cluster):
    for name in WORKERS[1:]:
        cluster.machines[name].kubelet.is_crashing = True
    assert "w1: it is the last worker that can run ReplicaSet shop/web" in cluster.run("reboot").errors[0][0]
    assert cluster.run("reboot", ignore=["last-worker"], confirm=True, reboot=RebootArguments(nodes=("w1",))).errors == []


def test_cordoned_node_is_no_canary(cluster):
    cluster.machines["w1"].kubelet.cordon = "operator"
    configure(cluster, cgroupDriver="cgroupfs")
    assert batches(cluster.run("deploy")) == [["w2"], ["w1", "w3", "w4"]]


@pytest.mark.parametrize(
    "pillar",
    [
        {"worker": {"files": {"kubelet.yaml": {"maxPods": 1}}}},
        {"workers": {"w1": {"address": address("w1"), "taints": ["a:NoExecute"]}}},
    ],
)
def test_setting_that_pushes_pods_out_is_refused_or_drained(cluster, pillar):
    cluster.declare(**pillar)
    before, trace = running_state(cluster), cluster.run("deploy")
    assert ("ignore=displaced-pods:w1" in trace.text, running_state(cluster)) == (True, before)
    cluster.declare(rollout={"ignore": ["displaced-pods"]})
    trace = cluster.run("deploy")
    assert trace.errors == [] and "Drain w1" in [step.title for step in trace.steps]


# -- no node is stranded


def test_rotation_stops_at_the_first_kubelet_that_does_not_return(cluster):
    for machine in cluster.machines.values():
        machine.kubelet.is_fragile = True
    for workflow, arguments in [("rotate_ca", {"authority": "signer"})] * 2 + [("renew", {"scheduled": True}), ("deploy", {})]:
        cluster.run(workflow, **arguments)
        assert working(cluster) == WORKERS[1:]
    cluster.lacks_rbac = True
    assert (cluster.run("repair", confirm=True).errors, working(cluster)) == ([], WORKERS[1:])


def test_swap_is_a_problem_and_refuses_a_rotation(cluster):
    cluster.machines["w3"].kubelet.facts = {"swap": ["/swap"]}
    before, trace = cluster.snapshot(), cluster.run("rotate_ca", authority="signer")
    assert ("w3: swap is on" in trace.text, cluster.snapshot(), problems(cluster)) == (
        True,
        before,
        [("w3", "NodeHostSetting")],
    )


def test_only_stolen_keys_skip_the_batches(cluster):
    add_manual(cluster, "w5")
    assert batches(cluster.run("rotate_ca", authority="signer")) == [["w1"], WORKERS[1:], ["w5"]] * 3
    assert batches(cluster.run("rotate_ca", authority="signer", overlap=False, confirm=True)) == [[*WORKERS, "w5"]]
    assert working(cluster) == [*WORKERS, "w5"]


@pytest.mark.parametrize("authority", ["kubernetes", "signer"])
def test_rotation_pauses_until_unreached_nodes_have_followed(cluster, authority):
    add_manual(cluster, "w5", responds=False)
    cluster.machines["w6"] = Machine(is_minion=False)
    cluster.kubelets.join_foreign("w6")
    cluster.machines["w5"].kubelet.started = 1
    assert "cannot update w5, w6" in cluster.run("rotate_ca", authority=authority, test=True).text
    for follow, name in ((cluster.kubelets.run_script, "w6"), (cluster.kubelets.copy_files, "w5")):
        trace = cluster.run("rotate_ca", authority=authority)
        assert (trace.outcome, f"root@{address(name)}" in trace.text) == (Outcome.PAUSED, True)
        follow(name)
    assert (cluster.run("rotate_ca", authority=authority).errors, working(cluster)) == ([], [*WORKERS, "w5", "w6"])
    assert [*cluster.directory.glob("foreign/*")] == []


def test_no_ready_node_is_a_problem_whoever_manages_them(tmp_path):
    cluster = Cluster(tmp_path / "pki", ["c1"])
    cluster.run("deploy")
    cluster.machines["w1"] = Machine(is_minion=False)
    cluster.kubelets.join_foreign("w1")
    cluster.machines["w1"].is_on = False
    assert problems(cluster) == [("w1", "NoNodeReady")]


def test_eviction_moves_the_server_and_no_pending_change(cluster):
    add_manual(cluster, "w5")
    configure(cluster, harm="no-sandbox")
    cluster.declare(["c2"])
    cluster.machines["w2"].kubelet.is_fragile = True
    trace = cluster.run("evict", evict="c1", confirm=True)
    assert "w2: kubelet keeps exiting" in trace.errors[0][0]
    (advice,) = trace.advice
    assert "Next: salt-run k8s_rollout.rotate_encryption" in advice
    assert working(cluster) == ["w1", "w3", "w4", "w5"]


def test_restore_on_other_machines_brings_kubelets_and_server(cluster):
    cluster.writes_backups = True
    cluster.declare(worker={"on_controllers": True})
    assert cluster.run("deploy").errors == cluster.run("backup").errors == []
    for name in ("c1", "c2"):
        cluster.machines[name] = Machine(responds=False, is_on=False)
    cluster.kubelets.delete(None, "w4")
    cluster.declare(["c3"])
    source = {"file": str(next(cluster.state.glob("sets/*.tar.age")))}
    token = re.search(r"confirm=(\w+)", cluster.run("restore", source=source).text)[1]
    assert (cluster.run("restore", source=source, token=token).errors, working(cluster)) == ([], [*WORKERS, "c3"])


def test_controller_is_removed_by_what_nodes_have_confirmed(cluster):
    cluster.declare(worker={"on_controllers": True})
    cluster.run("deploy")
    cluster.machines["w1"].kubelet.fails = True
    cluster.declare(worker={"server": f"https://{address('c2')}:6443"})
    cluster.run("deploy")
    cluster.declare(["c2"])
    assert "(w1, w2, w3, w4)" in cluster.run("deploy", remove=["c1"]).errors[0][0]
    cluster.machines["w1"].kubelet.fails = False
    for controllers, removed in ((["c1", "c2"], []), (["c2"], ["c1"])):
        cluster.declare(controllers)
        assert cluster.run("deploy", remove=removed).errors == []
    kubelet = cluster.machines["c1"].kubelet
    assert (kubelet.has_pods, kubelet.server, kubelet.marks, working(cluster)) == (False, "", None, ["c2", *WORKERS])


def test_new_controller_without_a_kubelet_is_named(cluster):
    for name in ("c1", "c2"):
        cluster.kubelets.join_foreign(name)
    cluster.declare(["c1", "c2", "c3"])
    for trace in (cluster.run("deploy"), cluster.run("status", test=True)):
        assert "c3: has no running kubelet" in trace.text


def test_new_node_that_starts_no_pod_stays_tainted_while_a_bad_change_is_rolled_back(cluster):
    cluster.machines |= {"w5": Machine(), "w6": Machine()}
    cluster.declare(workers={name: address(name) for name in ("w5", "w6")})
    configure(cluster, harm="no-sandbox")
    assert [batches(cluster.run("deploy")) for _ in range(2)] == [[["w5"], ["w6"], ["w1"]], [["w1"]]]
    assert node_schema.STARTUP_TAINT in cluster.machines["w5"].kubelet.marks["taints"]
    assert "Reason: a new pod does not start" in cluster.run("status", test=True).text
    configure(cluster, harm=None)
    assert (cluster.run("deploy").errors, working(cluster)) == ([], [*WORKERS, "w5", "w6"])


@pytest.mark.parametrize(
    ("cause", "advice"),
    [("terminating", "why the pod does not end"), ("budget", "relax its budget")],
)
def test_advice_fits_what_blocks_a_drain(cluster, cause, advice):
    cluster.machines["w1"].kubelet.blockers = [{"pod": "shop/web-1", "uid": "1", "cause": cause, "reason": "why"}]
    assert advice in reboot(cluster).errors[0][0]


@pytest.mark.parametrize("command", ["deploy", "reboot"])
def test_repaired_node_takes_pods_before_another_is_drained(cluster, command):
    kubelet = cluster.machines["w3"].kubelet
    kubelet.is_fragile = True
    assert "It stays cordoned" in cluster.run("rotate_ca", authority=["kubernetes"]).text
    kubelet.is_fragile = kubelet.is_crashing = False
    configure(cluster, cgroupRoot="/other")
    assert (cluster.run("deploy") if command == "deploy" else reboot(cluster)).errors == []
    assert (working(cluster), kubelet.cordon) == (WORKERS, "")


def test_rollback_is_forgotten_once_an_eviction_has_made_the_change(cluster):
    cluster.declare(["c1", "c2", "c3"])
    assert cluster.run("deploy").errors == []
    cluster.machines["w1"].kubelet.fails = True
    cluster.declare(worker={"server": f"https://{address('c2')}:6443"})
    assert "It was rolled back" in cluster.run("deploy").text
    cluster.declare(["c2", "c3"])
    assert cluster.run("evict", evict="c1", confirm=True).errors == cluster.run("deploy").errors == []
    assert problems(cluster) == []
    cluster.machines["w2"].kubelet.is_crashing = True
    assert cluster.run("deploy").errors == []
    assert working(cluster) == WORKERS


def test_each_host_setting_has_its_own_command(cluster):
    cluster.machines["w3"].kubelet.facts = {"swap": ["/swap"], "cgroup_v1": True}
    commands = [problem["next"] for problem in cluster.run("status", test=True).results[-1].fields["problems"]]
    assert commands == ["salt w3 mount.swaps", "salt w3 file.read /proc/cmdline"]


def test_eviction_of_an_unknown_worker_names_its_section(cluster):
    assert "docs/eviction.md, 'Evict a worker'" in cluster.run("evict", evict="w9").text

"""A roll finishes although some nodes are broken, and blames a change for what it did and for nothing else."""

import json
import re

import pytest

from k8s_core.master.state import node_notes
from k8s_core.model.runs.request import RebootArguments
from k8s_core.model.runs.result import Outcome
from tests.support import objects
from tests.support.simulated.kubelets import NEW, batches, configure, founded, of_kubelets, problems
from tests.support.simulated.simulated_nodes import LATE_HARMS, LATE_S, SUBTLE_HARMS, Nodes
from tests.support.simulated.simulation import Interruption, Machine, address

NAMES = [f"w{number}" for number in range(1, 9)]
EDGE = NAMES[5:]
INGRESS = {"kind": "DaemonSet", "nodeSelector": {"ingress": "true"}}


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    members = {name: {"address": address(name), **({"pool": "edge"} if name in EDGE else {})} for name in NAMES}
    pools = {"edge": {"labels": {"ingress": "true"}}}
    return founded(tmp_path_factory.mktemp("patch-day") / "pki", NAMES, workers=members, pools=pools)


def reboot(cluster, interruption=None, sls=(), nodes=("w*",), **arguments):
    return cluster.run(
        "reboot", interruption, reboot=RebootArguments(nodes, sls=sls, timeout_s=0), **{"confirm": True} | arguments
    )


def waves(trace):
    return [wave["nodes"] for wave in trace.runs[0].waves]


def rebooted(cluster):
    return [name for name in NAMES for _ in range(cluster.machines[name].boots)]


def having(cluster, text):
    return [name for name in NAMES if cluster.machines[name].kubelet.has(text)]


def cordoned(cluster):
    return [name for name, cordon in of_kubelets(cluster, "cordon").items() if cordon]


def block(cluster, name):
    cluster.machines[name].kubelet.pods = objects.replicas("db", [name], kind="StatefulSet")
    cluster.budgets = [objects.budget("db", 0, expected=1)]


# -- waves


def test_reboot_takes_one_node_at_a_time_and_says_what_waves_would_gain(cluster):
    cluster.declare(worker={"batch_size": 4}, pools={"edge": {"batch_size": 3}})
    assert re.search(r"8 nodes takes 8 waves\.\nWith batch_size=2, .* in 5 waves", reboot(cluster, confirm=False).text)
    assert [*map(len, waves(reboot(cluster)))] == [1] * 8


def test_reboot_in_waves_takes_controllers_and_canaries_alone_and_tells_its_progress(cluster):
    trace = reboot(cluster, nodes=(), batch_size=4)
    assert waves(trace) == [["c1"], ["c2"], ["w1"], ["w6"], ["w2", "w3", "w4", "w5"], ["w7", "w8"]]
    assert (trace.errors, rebooted(cluster), cordoned(cluster)) == ([], NAMES, [])
    assert any(re.fullmatch(r"Reboot, wave 5 of 6: w2, w3, w4, w5\.( (About|At least) .* left\.)?", line) for line in trace.said)


@pytest.mark.parametrize(
    ("worker", "edge", "given", "expected"),
    [("50%", None, 0, [3, 3]), (1, 2, 0, [1, 1, 1, 1, 2]), (8, 1, 0, [5, 1]), (1, 3, "25%", [2, 2, 1, 1])],
)
def test_pool_has_its_share_of_a_percentage_or_its_own_size(cluster, worker, edge, given, expected):
    cluster.declare(worker={"batch_size": worker}, pools={"edge": {"batch_size": edge}})
    configure(cluster, maxPods=200)
    assert [*map(len, batches(cluster.run("deploy", batch_size=given)))] == [1, 1, *expected]


def test_each_wave_is_chosen_from_live_data(cluster, monkeypatch):
    def then_move(self, name, boot_id, reboot=Nodes.reboot):
        for other in ("w2", "w3"):
            self.kubelet(other).pods = [objects.pod(f"db-{other}", other, "db", "StatefulSet")]
        return reboot(self, name, boot_id)

    monkeypatch.setattr(Nodes, "reboot", then_move)
    trace = reboot(cluster, batch_size=8)
    assert (len(trace.runs[0].rolls[0]["waves"]), waves(trace)[2:]) == (3, [["w2", "w4", "w5", "w7", "w8"], ["w3"]])


@pytest.mark.slow
@pytest.mark.parametrize("step", ["Drain", "Reboot", "CheckNode", "AwaitWorkloads", "MarkDone"])
def test_interrupted_reboot_continues_the_next_day_with_a_new_worker(cluster, step):
    assert reboot(cluster, Interruption("kill", "MarkDone"), batch_size=3).outcome is None
    reboot(cluster, Interruption("kill", step), batch_size=3)
    cluster.wait(86400)
    cluster.machines["w9"] = Machine()
    cluster.declare(workers={"w9": address("w9")})
    assert cluster.run("deploy").errors == reboot(cluster, batch_size=3).errors == []
    assert (rebooted(cluster), cluster.machines["w9"].boots, cordoned(cluster), problems(cluster)) == (NAMES, 1, [], [])


def test_unmet_condition_of_the_site_stops_the_roll_before_the_next_wave(cluster):
    condition = {"api_version": "v1", "resource": "nodes", "field": "a", "one_of": ["b"], "timeout_s": 60}
    cluster.declare(worker={"between_waves": {"storage": condition}})
    assert cluster.run("deploy").errors == []
    cluster.responses["k8s_api.unmet"] = ["pvc-1 is degraded"]
    assert ("pvc-1 is degraded" in reboot(cluster).errors[0][0], rebooted(cluster)) == (True, [])
    cluster.responses["k8s_api.unmet"] = []
    assert [step.title for step in reboot(cluster).steps].count("Uncordon w8") == 1


# -- the preview


@pytest.mark.parametrize("ready", [["w3", "w4"], ["w3"]], ids=["majority", "last member"])
def test_degraded_database_sets_a_node_aside_and_no_advice_finishes_it_off(cluster, ready):
    for name in (*ready, "w5"):
        cluster.machines[name].kubelet.pods = [objects.pod(f"db-{name}", name, "db", "StatefulSet", is_ready=name in ready)]
    trace = reboot(cluster, nodes=("w2", "w3"))
    assert ([*trace.runs[0].set_aside], rebooted(cluster), cordoned(cluster)) == (["w3"], ["w2"], [])
    assert "ignore=" not in trace.text


def test_declared_taint_leaves_no_place_for_a_pod_that_needs_its_node(cluster):
    cluster.machines["w3"].kubelet.pods = objects.replicas("db", ["w3"], nodeSelector={"kubernetes.io/hostname": "w3"})
    cluster.declare(workers={"w3": {"address": address("w3"), "taints": ["gpu:NoExecute"]}})
    trace = cluster.run("deploy", ignore=["displaced-pods"])
    assert [(own["kind"], own["blocks"]) for own in trace.runs[0].rolls[0]["blockers"]] == [("last-worker", True)]
    assert ([*trace.runs[0].set_aside], cluster.machines["w3"].kubelet.marks["taints"]) == (["w3"], [])


@pytest.mark.parametrize("command", ["plan", "reboot"])
def test_preview_tells_the_waves_and_each_blocker_before_any_cordon(cluster, command):
    block(cluster, "w3")
    cluster.machines["w4"].kubelet.has_unmanaged_pod = True
    cluster.machines["w5"].kubelet.pods = objects.replicas("big", ["w5"], cpu="5")
    cluster.declare(worker={"runtime": {"release": "2.3.9"}} if command == "plan" else {})
    before, trace = cluster.snapshot(), cluster.run("deploy", test=True) if command == "plan" else reboot(cluster, confirm=False)
    result = next(result for result in trace.results if "rolls" in result.fields)
    (roll,) = json.loads(json.dumps(result.fields["rolls"]))
    found = sorted((own["node"], own["kind"]) for own in roll["blockers"])
    assert found == [
        ("w3", "budget"),
        ("w4", "unmanaged-pod"),
        ("w5", "no-room"),
        ("w5", "single-replica"),
    ]
    assert all(own["said"] in trace.text for own in roll["blockers"]) and "6 nodes takes 6 waves" in result.message
    assert (len(roll["waves"]), cluster.snapshot()) == (6, before)


# -- trouble of single nodes


def test_budget_holds_up_only_its_node_and_the_printed_override_touches_no_other(cluster):
    block(cluster, "w3")
    cluster.declare(worker={"runtime": {"release": "2.3.9"}})
    trace = cluster.run("deploy")
    assert (trace.outcome, [*trace.results[-1].fields["set_aside"]], cordoned(cluster)) == (Outcome.FAILED, ["w3"], [])
    assert having(cluster, "2.3.9") == [name for name in NAMES if name != "w3"]
    assert re.search("all containers on the node are killed.* ignore=drain:w3", trace.text)
    cluster.declare(worker={"runtime": {"release": "2.4.3"}}, rollout={"ignore": ["drain:w3"]})
    assert (cluster.run("deploy").errors, cluster.violations.pop()[:3]) == ([], "w3 ")


def test_reboot_that_sets_nodes_aside_ends_and_prints_the_command_for_these(cluster):
    block(cluster, "w3")
    cluster.machines["w1"].responds = False
    cluster.machines["w5"].kubelet.is_crashing = cluster.machines["w5"].kubelet.is_fragile = True
    trace = reboot(cluster, batch_size=3)
    assert (trace.outcome, sorted(trace.runs[0].set_aside), waves(trace)[-1]) == (Outcome.FAILED, ["w1", "w3", "w5"], ["w5"])
    assert trace.errors[0][0].startswith("Rebooted w2, w4, w6, w7, w8.")
    assert trace.text.endswith("  Next: salt-run k8s_rollout.reboot nodes=w1,w3,w5 batch_size=3 confirm=True")
    assert "unfinished" not in cluster.run("status", test=True).text


def test_run_that_finishes_an_interrupted_reboot_does_not_call_it_unfinished(cluster):
    reboot(cluster, Interruption("kill", "MarkDone"), nodes=("w1", "w2"))
    text = reboot(cluster, nodes=("w1", "w2")).text
    assert ("was unfinished. This command continues it." in text, "is unfinished" in text) == (True, False)


def test_status_does_not_claim_a_reboot_of_a_node_that_was_only_patched(cluster):
    reboot(cluster, Interruption("stop", "ApplyOwn"), sls=("site.patches",))
    assert rebooted(cluster) == []
    text = cluster.run("status", test=True).text
    assert "Its patch or reboot has not passed the gate: the run failed or was stopped before that check." in text


@pytest.mark.parametrize("is_relaxed", [False, True], ids=["still blocked", "budget relaxed meanwhile"])
def test_node_whose_patch_requires_a_reboot_is_drained_only_if_nothing_blocks_it(cluster, monkeypatch, is_relaxed):
    def patch(self, name, sls):
        cluster.machines[name].requires_reboot = True
        if is_relaxed and name == "w3":
            cluster.budgets = []

    monkeypatch.setattr(Nodes, "patch", patch)
    block(cluster, "w3")
    for machine in cluster.machines.values():
        machine.requires_reboot = False
    options = RebootArguments(("w2", "w3"), if_required=True, sls=("site.patches",), timeout_s=0)
    trace = cluster.run("reboot", confirm=True, reboot=options)
    expected = ["w2", "w3"] if is_relaxed else ["w2"]
    drained = [step.title.removeprefix("Drain ") for step in trace.steps if step.title.startswith("Drain ")]
    assert (drained, rebooted(cluster), cluster.machines["w3"].patches) == (expected, expected, 1)
    causes = [problem["cause"] for problem in problems(cluster)]
    assert (cordoned(cluster), causes) == ([], [] if is_relaxed else ["NodeSetAside"])
    assert is_relaxed or re.search("w3: it cannot be drained: the budget .* ignore=drain:w3", trace.text)
    assert is_relaxed or trace.text.endswith("reboot nodes=w3 sls=site.patches if_required=True confirm=True")


@pytest.mark.parametrize(
    "fault",
    [
        {"download_error": "No space left on device"},
        {"is_crashing": True, "is_fragile": True},
        {"blockers": [{"pod": "shop/db-0", "uid": "1", "cause": "terminating", "reason": "It is terminating"}]},
        {"unmount_s": 10**6},
    ],
    ids=["cannot download", "crashes", "pod does not end", "volume stays"],
)
def test_node_with_trouble_of_its_own_is_set_aside_in_every_run(cluster, fault):
    vars(cluster.machines["w1"].kubelet).update(fault)
    for release in ("2.3.9", "2.4.3"):
        cluster.declare(worker={"runtime": {"release": release}, "drain_timeout_s": 5})
        trace = cluster.run("deploy")
        assert (trace.outcome, [*trace.runs[0].set_aside], having(cluster, release)) == (Outcome.FAILED, ["w1"], NAMES[1:])
    cluster.violations[:] = [text for text in cluster.violations if not ("is_crashing" in fault and text.startswith("w1 "))]
    assert (cluster.run("deploy", skip=["w1"]).errors, cordoned(cluster)) == ([], [])


@pytest.mark.parametrize(
    "interruption", [Interruption("silence", "SurveyNodes", "w2"), Interruption("silence", "ApplyChange", "w2")]
)
def test_silent_node_fails_each_deploy_only_while_it_lacks_a_change(cluster, interruption):
    configure(cluster, maxPods=200)
    assert [*cluster.run("deploy", interruption).runs[0].set_aside] == ["w2"]
    assert (cluster.run("deploy").outcome, cluster.run("renew", scheduled=True).errors) == (Outcome.FAILED, [])
    cluster.machines["w2"].responds = True
    assert (cluster.run("deploy").errors, having(cluster, "maxPods: 200")) == ([], NAMES)
    cluster.machines["w2"].responds = False
    assert cluster.run("deploy").errors == []


def test_new_machine_that_starts_no_pod_holds_up_no_patch(cluster):
    cluster.machines["w9"] = Machine()
    cluster.machines["w9"].kubelet.damage = "no-sandbox"
    cluster.declare(workers={"w9": address("w9")})
    for count in (200, 201):
        configure(cluster, maxPods=count)
        assert ([*cluster.run("deploy").runs[0].set_aside], having(cluster, f"maxPods: {count}")) == (["w9"], NAMES)


def test_many_nodes_in_a_row_stop_the_run(cluster):
    for name in NAMES:
        cluster.machines[name].kubelet.blockers = [
            {"pod": "shop/web", "uid": "1", "cause": "terminating", "reason": "It is terminating"}
        ]
    cluster.declare(worker={"drain_timeout_s": 5})
    trace = reboot(cluster)
    assert (len(waves(trace)), "5 in a row" in trace.errors[0][0], cordoned(cluster)) == (5, True, [])


def test_skip_leaves_nodes_out_and_refuses_an_unknown_name(cluster):
    configure(cluster, maxPods=200)
    for trace in (cluster.run("deploy", skip=["w33"]), reboot(cluster, skip=["w33"])):
        assert "skip: w33 is no node of this cluster (nearest: w3)" in trace.errors[0][0]
    for trace in (cluster.run("deploy", skip=["w[12]"]), reboot(cluster, skip=["w1", "w2"])):
        assert (trace.errors, "w1, w2: left out, as requested" in trace.text) == ([], True)
    assert having(cluster, "maxPods: 200") == rebooted(cluster) == NAMES[2:]


def test_node_that_does_not_return_stops_the_reboot_until_it_is_skipped(cluster):
    cluster.machines["w3"].on_reboot = "hang"
    for _ in range(2):
        assert ("skip=w3" in reboot(cluster, batch_size=2).errors[0][0], cordoned(cluster)) == (True, ["w3"])
    assert (reboot(cluster, batch_size=2, skip=["w3"]).errors, rebooted(cluster)) == ([], NAMES)


# -- blame


@pytest.mark.parametrize("harm", SUBTLE_HARMS)
def test_harm_that_the_gate_has_to_look_for_reaches_one_node_although_the_first_is_empty(cluster, harm):
    vars(cluster.machines["w1"].kubelet).update(has_pods=False, cordon="operator")
    cluster.machines["w2"].kubelet.has_probes = False
    configure(cluster, harm=harm)
    trace = cluster.run("deploy", batch_size=8)
    assert (trace.outcome, batches(trace), having(cluster, harm)) == (Outcome.FAILED, [["w3"]], [])


@pytest.mark.parametrize("harm", LATE_HARMS)
def test_late_damage_stops_the_roll_and_is_rolled_back_everywhere(cluster, harm):
    cluster.update_s = 30
    configure(cluster, harm=harm)
    trace = cluster.run("deploy")
    assert (trace.outcome, having(cluster, harm), "some time after its update" in trace.text) == (Outcome.FAILED, [], True)
    cluster.wait(10 * LATE_S)
    assert len(batches(trace)) <= 3 and all(map(cluster.kubelets.works, NAMES))
    assert batches(cluster.run("renew", scheduled=True)) == []


def test_damage_that_shows_after_the_last_wave_fails_the_run(cluster):
    configure(cluster, harm="dies-later")
    cluster.update_s = 40
    trace = cluster.run("deploy", skip=NAMES[2:])
    assert (trace.outcome, len(batches(trace)), having(cluster, "dies-later")) == (Outcome.FAILED, 2, [])


def test_patch_that_fails_late_stops_the_reboot_and_the_next_one(cluster, monkeypatch):
    def then_fail(self, name, boot_id, reboot=Nodes.reboot):
        self.kubelet("w1").is_crashing |= name == "w2"
        return reboot(self, name, boot_id)

    monkeypatch.setattr(Nodes, "reboot", then_fail)
    assert "w1: some time after its reboot, kubelet keeps exiting" in reboot(cluster).errors[0][0]
    assert (reboot(cluster).outcome, rebooted(cluster)) == (Outcome.FAILED, ["w1", "w2", "w6"])
    assert (reboot(cluster, skip=["w1"]).errors, rebooted(cluster)) == ([], NAMES)


@pytest.mark.parametrize("is_late", [False, True])
def test_pod_that_also_fails_after_the_rollback_blocks_nothing(cluster, monkeypatch, is_late):
    def then_fail(self, name, *arguments, update=Nodes.update, **keywords):
        if name == ("w4" if is_late else "w2"):
            self.kubelet("w2").tenant_fails_at = 0
        return update(self, name, *arguments, **keywords)

    cluster.machines["w2"].kubelet.tenant_fails_at = 100
    monkeypatch.setattr(Nodes, "update", then_fail)
    configure(cluster, maxPods=200)
    trace = cluster.run("deploy")
    assert (trace.errors, having(cluster, "maxPods: 200"), problems(cluster)) == ([], NAMES, [])
    assert "That does not point at the change" in trace.text


def test_damage_that_outlasts_its_rollback_is_excused_only_once(cluster):
    for name in NAMES:
        cluster.machines[name].kubelet.tenant_fails_at = 2
    configure(cluster, maxPods=200)
    assert cluster.run("deploy").outcome is Outcome.FAILED
    assert sum(restarts > 1 for restarts in of_kubelets(cluster, "restarts").values()) == 2


def test_wave_whose_nodes_all_lose_a_pod_for_good_has_no_excuse(cluster):
    for name in NAMES[1:5]:
        cluster.machines[name].kubelet.tenant_fails_at = 2
    configure(cluster, maxPods=200)
    assert (cluster.run("deploy", batch_size=8).outcome, {*having(cluster, "maxPods: 200")} & {*NAMES[1:5]}) == (
        Outcome.FAILED,
        set(),
    )


def test_override_for_the_canary_makes_another_node_the_canary(cluster):
    configure(cluster, harm="fails-probes")
    cluster.declare(rollout={"ignore": ["node-gate:w1"]})
    assert (cluster.run("deploy", batch_size=8).outcome, having(cluster, "fails-probes")) == (Outcome.FAILED, ["w1"])


def kill_before(cluster, name):
    """Kill a deploy just before the wave of a node."""
    titles = [step.title for step in cluster.copy(cluster.directory.with_name("copy")).run("deploy").steps]
    cluster.run("deploy", Interruption("kill", titles.index(f"Check what works on {name}")))


def during_update(monkeypatch, name, event):
    def update(self, minion, *arguments, update=Nodes.update, **keywords):
        if minion == name:
            event()
        return update(self, minion, *arguments, **keywords)

    monkeypatch.setattr(Nodes, "update", update)


@pytest.mark.parametrize("harm", ["dies-later", "starves-later"])
def test_resumed_run_looks_back_at_the_nodes_of_the_killed_one_unless_they_are_skipped(cluster, harm):
    configure(cluster, harm=harm)
    kill_before(cluster, "w3")
    cluster.wait(LATE_S)
    assert (cluster.run("deploy", skip=["w6"]).outcome, having(cluster, harm)) == (Outcome.FAILED, ["w6"])


def test_node_that_passes_only_in_the_resumed_run_is_looked_back_at(cluster, monkeypatch):
    def then_fail(self, name, boot_id, reboot=Nodes.reboot):
        self.kubelet("w1").is_crashing |= name == "w2"
        return reboot(self, name, boot_id)

    monkeypatch.setattr(Nodes, "reboot", then_fail)
    reboot(cluster, Interruption("kill", "AwaitWorkloads"))
    assert "w1: some time after its reboot" in reboot(cluster).errors[0][0]


def test_pressure_on_a_node_of_the_killed_run_holds_up_no_other(cluster):
    configure(cluster, maxPods=200)
    kill_before(cluster, "w6")
    cluster.machines["w1"].kubelet.annotations["pressure"] = ["MemoryPressure"]
    assert (cluster.run("deploy").errors, having(cluster, "maxPods: 200")) == ([], NAMES)


@pytest.mark.parametrize(("harm", "replacement_s"), [("starves-later", 0), ("exits-later", 50)])
def test_late_damage_on_drained_nodes_is_rolled_back_with_drains_that_wait_for_the_workloads(cluster, harm, replacement_s):
    cluster.update_s, cluster.replacement_s = 30, replacement_s
    cluster.declare(worker={"runtime": {"release": "2.3.9"}})
    configure(cluster, harm=harm)
    trace = cluster.run("deploy")
    assert (trace.outcome, len(waves(trace)) < 8, cordoned(cluster)) == (Outcome.FAILED, True, [])


def test_look_back_names_the_unit_that_has_exited(cluster):
    cluster.update_s = LATE_S
    configure(cluster, harm="exits-later")
    assert re.search(r"w1: some time after its update, containerd has exited (once|\d+ times)\.", cluster.run("deploy").text)


def test_node_that_was_changed_without_its_drain_is_not_rolled_back_as_a_precaution(cluster):
    cluster.declare(worker={"runtime": {"release": "2.3.9"}}, rollout={"ignore": ["drain:w1"]})
    configure(cluster, harm="exits-later")
    kill_before(cluster, "w2")
    cluster.violations.clear()
    cluster.declare(rollout={"ignore": []})
    cluster.machines["w1"].kubelet.started += 10**4
    cluster.wait(3 * LATE_S)
    assert (cluster.run("deploy").outcome, having(cluster, "exits-later")) == (Outcome.FAILED, ["w1"])


@pytest.mark.parametrize("fault", [{"is_crashing": True, "is_fragile": True}, {"marks": None}], ids=["crashes", "is deleted"])
def test_node_that_breaks_before_its_turn_is_set_aside(cluster, monkeypatch, fault):
    during_update(monkeypatch, "w1", lambda: vars(cluster.machines["w3"].kubelet).update(fault))
    configure(cluster, maxPods=200)
    assert ([*cluster.run("deploy").runs[0].set_aside], len(having(cluster, "maxPods: 200"))) == (["w3"], 7)


def test_machines_that_are_switched_off_stop_the_roll_and_undo_nothing(cluster, monkeypatch):
    during_update(
        monkeypatch, "w4", lambda: [vars(cluster.machines[name]).update(responds=False, is_on=False) for name in ("w2", "w3")]
    )
    configure(cluster, maxPods=200)
    assert ("skip=w2,w3" in cluster.run("deploy").errors[0][0], having(cluster, "maxPods: 200")) == (True, [*NAMES[:4], "w6"])
    assert (cluster.run("deploy", skip=["w2", "w3"]).errors, having(cluster, "maxPods: 200")) == ([], NAMES)


def test_rotation_stops_if_one_node_of_a_wave_misses_the_new_ca(cluster):
    cluster.declare(worker={"batch_size": 4})
    assert cluster.run("deploy").errors == []
    trace = cluster.run("rotate_ca", Interruption("silence", "ApplyChange", "w3"), authority="kubernetes")
    assert ("w3: the minion did not respond" in trace.errors[0][0], len(trace.runs[0].rolls)) == (True, 1)


def test_blocked_removal_prints_the_command_that_removes(cluster):
    block(cluster, "w3")
    cluster.declare(workers={"w3": None})
    message = cluster.run("deploy", remove=["w3"]).errors[0][0]
    assert message.endswith("Next: salt-run k8s_rollout.deploy remove=w3") and "skip=" not in message


def test_finished_roll_leaves_no_trial(cluster):
    cluster.declare(release=NEW)
    assert cluster.run("deploy").errors == []
    assert [node_notes.load(str(cluster.state), name)["trial"] for name in NAMES] == [None] * 8


def test_several_trials_of_release_1_2_become_one_with_the_oldest_baseline(cluster):
    def stored(change, observed, *checks):
        baseline = {"boot_id": "0", "checks": [*checks], "pods": {}, "workloads": {}}
        return {"baseline": baseline, "observed": observed, "change": change, "has_begun": True, "is_drained": False, "error": ""}

    path = cluster.state / node_notes.DIRECTORY / "w1"
    notes = {key: value for key, value in json.loads(path.read_text()).items() if key not in ("trial", "digest")}
    trials = {"update": stored("0123", 2, "kubelet"), "reboot": stored("reboot", 1, "kubelet", "logs")}
    path.write_text(json.dumps(notes | {"trials": trials}))
    cluster.machines["w1"].kubelet.damage = "no-logs"
    assert ("logs cannot be read" in reboot(cluster, nodes=("w2",)).errors[0][0], rebooted(cluster)) == (True, [])
    cluster.machines["w1"].kubelet.damage = ""
    assert (reboot(cluster, nodes=("w2",)).errors, problems(cluster)) == ([], [])


# -- labels and taints


@pytest.mark.parametrize("pool", [{"labels": {"ingress": None, "ingres": "true"}}, {"taints": ["edge:NoExecute"]}])
def test_marks_that_would_take_a_daemon_set_off_its_nodes_are_refused(cluster, pool):
    for name in EDGE:
        cluster.machines[name].kubelet.pods = objects.replicas("ingress", [name], **INGRESS)
    cluster.declare(pools={"edge": pool})
    before, trace = of_kubelets(cluster, "marks"), cluster.run("deploy")
    assert ("the DaemonSet shop/ingress" in trace.errors[0][0], of_kubelets(cluster, "marks")) == (True, before)
    cluster.declare(rollout={"ignore": re.search(r"ignore=(\S+)\.", trace.text)[1].split(",")})
    trace = cluster.run("deploy")
    assert (trace.errors, waves(trace), "k8s_api.evict" in cluster.jobs) == ([], [[name] for name in EDGE], "taints" in pool)


def test_label_after_which_a_pod_fails_is_rolled_back_on_the_first_node(cluster, monkeypatch):
    def pods(self, name, pods=Nodes._pods):
        return [*pods(self, name), objects.pod("gpu", name, "gpu", is_ready="driver" not in self.kubelet(name).marks["labels"])]

    monkeypatch.setattr(Nodes, "_pods", pods)
    cluster.declare(pools={"edge": {"labels": {"driver": "new"}}})
    before, trace = of_kubelets(cluster, "marks"), cluster.run("deploy")
    assert ("It was rolled back" in trace.text, waves(trace), of_kubelets(cluster, "marks")) == (True, [["w6"]], before)
    assert waves(cluster.run("renew", scheduled=True)) == []


def test_rotation_restarts_no_kubelet_that_would_end_a_pod(cluster):
    cluster.machines["w2"].kubelet.pods = objects.replicas("edge", ["w2"], nodeSelector={"ingress": "true"})
    before, trace = cluster.snapshot(), cluster.run("rotate_ca", authority="signer")
    assert ("w2: a restarted kubelet would end shop/edge-0" in trace.errors[0][0], cluster.snapshot()) == (True, before)

"""After a harm, a roll says all that it has left behind, and nothing that it waits for keeps the cure from a node."""

import pytest

from k8s_core.master.state import node_notes
from k8s_core.model.runs.request import RebootArguments
from k8s_core.model.runs.result import Outcome
from tests.support.simulated.kubelets import batches, configure, founded
from tests.support.simulated.simulated_nodes import Nodes
from tests.support.simulated.simulated_workloads import DAEMON_SET, DEPLOYMENT, STATEFUL_SET, Workload
from tests.support.simulated.simulation import Interruption
from tests.unit.master.nodes.test_patch_day import NAMES, cordoned, during_update, having, kill_before, reboot, rebooted

CONDITION = {"api_version": "v1", "resource": "nodes", "field": "a", "one_of": ["b"], "timeout_s": 60}
CONTAINERD_2 = {"runtime": {"release": "2.3.9"}}  # which needs drains


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    return founded(tmp_path_factory.mktemp("recovery") / "pki", NAMES)


@pytest.fixture
def cluster(original, tmp_path):
    return original.copy(tmp_path / "pki")


def add(cluster, *arguments, **keywords):
    return cluster.workloads.add(Workload(*arguments, **keywords), cluster.now())


# -- debts and conditions do not block their own cure


def test_reverted_pillar_mends_the_node_whose_change_keeps_a_debt_open(cluster):
    db = add(cluster, "db", STATEFUL_SET, NAMES[:3], has_local_volumes=True, fails_with="/bad", needs_primary=True)
    configure(cluster, cgroupRoot="/bad")
    assert (cluster.run("deploy").outcome, having(cluster, "/bad"), db.ready) == (
        Outcome.FAILED,
        ["w1", "w4"],
        0,
    )
    configure(cluster, cgroupRoot=None)
    assert (cluster.run("deploy").errors, having(cluster, "/bad"), db.ready) == ([], [], 3)


def test_another_sls_reaches_only_the_node_whose_patch_keeps_a_debt_open(cluster):
    add(cluster, "db", STATEFUL_SET, NAMES[:3], has_local_volumes=True, fails_with="crashes", needs_primary=True)
    reboot(cluster, sls=("site.boot.crashes",))
    assert (reboot(cluster, sls=("site.useless",)).outcome, rebooted(cluster)) == (Outcome.FAILED, ["w1", "w1", "w4"])


def test_daemon_set_may_need_a_server_of_another_node_of_the_wave(cluster):
    add(cluster, "server", STATEFUL_SET, ["w3"], has_local_volumes=True)
    add(cluster, "client", DAEMON_SET, NAMES, needs="server")
    trace = cluster.run("reboot", confirm=True, batch_size=3, reboot=RebootArguments(("w*",), timeout_s=300))
    assert (trace.errors, rebooted(cluster), cordoned(cluster)) == ([], NAMES, [])


def test_late_harm_is_rolled_back_although_a_drained_pod_has_moved_there(cluster, monkeypatch):
    add(cluster, "app", DEPLOYMENT, ["w2", "w2"], fails_with="crashes")
    for name in NAMES[2:]:
        cluster.machines[name].kubelet.cordon = "operator"
    cluster.declare(worker=CONTAINERD_2)
    during_update(monkeypatch, "w2", lambda: vars(cluster.machines["w1"].kubelet).update(damage="crashes", is_crashing=True))
    assert (cluster.run("deploy", skip=NAMES[2:]).outcome, having(cluster, "2.3.9")) == (Outcome.FAILED, ["w2"])


def test_late_harm_is_rolled_back_although_it_breaks_the_sites_condition(cluster, monkeypatch):
    def fail():
        cluster.machines["w1"].kubelet.is_crashing = True
        cluster.responses["k8s_api.unmet"] = ["the replica on w1 is down"]

    cluster.declare(worker={"between_waves": {"storage": CONDITION}, **CONTAINERD_2})
    cluster.responses["k8s_api.unmet"] = []
    during_update(monkeypatch, "w2", fail)
    assert (cluster.run("deploy").outcome, having(cluster, "2.3.9")) == (Outcome.FAILED, ["w2"])


def test_node_that_still_serves_is_not_drained_for_its_rollback_against_the_sites_condition(cluster, monkeypatch):
    def fail():
        agent.failing["w1"] = cluster.now() + 3600
        cluster.responses["k8s_api.unmet"] = ["pvc-1 is degraded"]

    agent = add(cluster, "client", DAEMON_SET, NAMES)
    cluster.declare(worker={"between_waves": {"storage": CONDITION}, **CONTAINERD_2})
    cluster.responses["k8s_api.unmet"] = []
    during_update(monkeypatch, "w2", fail)
    trace = cluster.run("deploy")
    assert "It was not rolled back, as that needs a drain" in trace.text
    assert sum(step.title == "Drain w1" for step in trace.steps) == 1


# -- canaries


@pytest.mark.parametrize("harm", ["no-logs", "fails-probes"])
def test_node_without_a_node_is_no_canary(cluster, harm):
    cluster.kubelets.delete(None, "w1")
    configure(cluster, harm=harm)
    trace = cluster.run("deploy", batch_size=8)
    assert (trace.outcome, max(map(len, batches(trace)))) == (Outcome.FAILED, 1)


def test_machine_that_was_not_rebooted_is_no_canary_for_the_boot(cluster):
    for name, machine in cluster.machines.items():
        machine.requires_reboot = name != "w1"
    options = RebootArguments(("w*",), if_required=True, sls=("site.boot.no-sandbox",), timeout_s=0)
    cluster.run("reboot", confirm=True, reboot=options, batch_size=4)
    assert rebooted(cluster) == ["w2"]


# -- what is left behind


def test_node_that_has_lost_its_node_since_a_killed_run_registers_again(cluster):
    configure(cluster, maxPods=200)
    kill_before(cluster, "w4")
    cluster.kubelets.delete(None, "w1")
    assert (cluster.run("deploy").errors, cluster.kubelets.works("w1")) == ([], True)


def test_finished_reboot_leaves_no_trial_on_a_node_that_was_set_aside(cluster, monkeypatch):
    monkeypatch.setattr(Nodes, "reboot", lambda self, name, boot_id, boot=Nodes.reboot: name == "w2" or boot(self, name, boot_id))
    assert [*reboot(cluster, nodes=("w1", "w2", "w3")).runs[0].set_aside] == ["w2"]
    assert node_notes.load(str(cluster.state), "w2")["trial"] is None


def test_stop_does_not_swallow_the_report_of_a_harm(cluster, monkeypatch):
    def then_fail(self, name, boot_id, boot=Nodes.reboot):
        self.kubelet("w1").is_crashing |= name == "w2"
        return boot(self, name, boot_id)

    monkeypatch.setattr(Nodes, "reboot", then_fail)
    assert "w1: some time after its reboot" in reboot(cluster, Interruption("stop", "RecordFailure"), nodes=("w1", "w2")).text


def test_stop_during_a_change_waits_until_each_node_of_the_wave_is_kept_or_rolled_back(cluster, monkeypatch):
    configure(cluster, maxPods=200)
    titles = [step.title for step in cluster.copy(cluster.directory.with_name("copy")).run("deploy", batch_size=2).steps]
    during_update(monkeypatch, "w2", lambda: vars(cluster.machines["w2"].kubelet).update(damage="no-sandbox"))
    trace = cluster.run("deploy", Interruption("stop", titles.index("Update the kubelet on w2, w3") + 1), batch_size=2)
    assert (trace.outcome, having(cluster, "maxPods: 200"), cordoned(cluster)) == (Outcome.FAILED, ["w1", "w3"], ["w2"])


def test_cordon_that_stays_is_named(cluster):
    assert ("It stays cordoned." in reboot(cluster, sls=("site.boot.no-logs",)).errors[0][0], cordoned(cluster)) == (True, ["w1"])


@pytest.mark.parametrize("returns_at_once", [False, True], ids=["late again", "at the restart"])
def test_sound_nodes_are_rolled_back_once_the_failure_has_returned_on_the_same_node(cluster, monkeypatch, returns_at_once):
    def update(self, name, *arguments, update=Nodes.update, **keywords):
        attempts.append(name)
        self.kubelet(name).fails = returns_at_once and attempts.count(name) == 2
        return update(self, name, *arguments, **keywords)

    attempts, shows = [], Nodes.shows
    monkeypatch.setattr(Nodes, "shows", lambda self, name, harm: name == "w1" and shows(self, name, harm))
    monkeypatch.setattr(Nodes, "update", update)
    cluster.update_s = 15
    configure(cluster, harm="dies-later")
    trace = cluster.run("deploy")
    assert (trace.outcome, attempts.count("w1"), attempts[-1], having(cluster, "dies-later")) == (Outcome.FAILED, 2, "w1", [])
    assert len(attempts) > 3 and "rolled back, too" in trace.errors[0][0]


def test_node_whose_second_attempt_never_comes_is_named(cluster):
    cluster.update_s = 35
    configure(cluster, harm="dies-later")
    assert ("w2: rolled back after a failure" in cluster.run("deploy").errors[0][0], having(cluster, "dies-later")) == (True, [])


@pytest.mark.parametrize("step", ["Pause", "RecordFailure"], ids=["in the watch", "before the second attempt"])
def test_resumed_run_goes_on_with_the_second_attempt_of_a_late_failure(cluster, step):
    cluster.update_s = 35
    configure(cluster, harm="dies-later")
    cluster.run("deploy", Interruption("stop", step))
    cluster.update_s = 1
    trace = cluster.run("deploy", batch_size=8)
    assert (trace.outcome, max(map(len, batches(trace)), default=1)) == (Outcome.FAILED, 1)

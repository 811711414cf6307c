"""Certificates come first, and no node holds them up."""

import re
import shutil
from unittest import mock

import pytest

from k8s_core.master.nodes import manual
from k8s_core.master.nodes.renewal import RenewNodes
from k8s_core.master.pki import shares
from k8s_core.master.state import node_notes
from k8s_core.model.config import node_schema
from k8s_core.model.nodes import trial
from k8s_core.model.runs.request import WorkerArguments
from k8s_core.model.runs.result import Outcome
from tests.support.simulated import simulated_leftovers
from tests.support.simulated.kubelets import WORKERS, configure, problems
from tests.support.simulated.simulated_nodes import Nodes
from tests.support.simulated.simulation import Interruption, Machine, address


def outdated(cluster):
    current = {name: shares.credentials(cluster.config["pki"], name)["kubelet.crt"] for name in WORKERS}
    return [name for name in WORKERS if cluster.machines[name].kubelet.credentials["kubelet.crt"] != current[name]]


def renewed(trace):
    return [[node.name for node in step.members] for step in trace.steps if isinstance(step, RenewNodes)]


def unrenewed(trace):
    return [name for result in trace.results for name in result.unrenewed]


def harming(harm, names):
    """Return a context in which these nodes get a fault during their renewal."""
    renew = Nodes.renew

    def then_fails(self, name, *arguments):
        self.kubelet(name).damage = harm if name in names else ""
        return renew(self, name, *arguments)

    return mock.patch.object(Nodes, "renew", then_fails)


def test_one_node_is_renewed_first_and_then_batches(cluster):
    assert (renewed(cluster.run("renew", force=True)), renewed(cluster.run("renew"))) == ([["w1"], ["w2", "w3"], ["w4"]], [])


@pytest.mark.parametrize("harm", ["idle-proxy", "no-sandbox", "no-logs"])
def test_fault_of_one_node_during_its_renewal_holds_up_no_other(cluster, harm):
    with harming(harm, ["w1"]):
        trace = cluster.run("renew", scheduled=True, force=True)
    assert (trace.errors, outdated(cluster), "since its renewal" in trace.text) == ([], [], harm == "no-logs")


def test_certificate_that_cuts_kubelets_off_stops_the_run_but_not_the_next(cluster):
    with harming("no-logs", WORKERS):
        trace = cluster.run("renew", scheduled=True, force=True)
    assert (trace.outcome, unrenewed(trace), outdated(cluster)) == (Outcome.FAILED, ["w3", "w4"], ["w3", "w4"])
    assert (cluster.run("renew", scheduled=True).errors, outdated(cluster)) == ([], [])


def test_open_trial_of_release_1_2_0_holds_up_no_other(cluster):
    node = cluster.run("deploy", test=True).runs[0].nodes["w1"]
    node.notes["trial"] = trial.assumed("renewal", "renewal", node_schema.PROXY)
    node_notes.save(str(cluster.state), "w1", node.notes)
    cluster.machines["w1"].kubelet.damage = "idle-proxy"
    assert (cluster.run("renew", scheduled=True, force=True).errors, outdated(cluster)) == ([], [])
    cluster.machines["w1"].kubelet.damage = ""
    assert [problem["next"] for problem in problems(cluster)] == ["salt-run k8s_rollout.deploy"]
    assert (cluster.run("deploy").errors, problems(cluster)) == ([], [])


def test_node_at_which_a_rotation_has_stopped_holds_up_no_certificate(cluster):
    cluster.machines["w1"].kubelet.is_fragile = True
    assert cluster.run("rotate_ca", authority="signer").outcome is Outcome.FAILED
    cluster.run("renew", scheduled=True, force=True)
    assert ({*outdated(cluster)} - {"w1"}, [cluster.machines[name].kubelet.restarts for name in WORKERS[1:]]) == (
        set(),
        [1, 1, 1],
    )


@pytest.mark.parametrize("kind", ["silence", "crash"])
def test_renewal_that_misses_a_running_kubelet_fails_after_all_others(cluster, kind):
    trace = cluster.run("renew", Interruption(kind, "RenewNodes", "w1"), force=True)
    assert (trace.outcome, unrenewed(trace), {*outdated(cluster)} <= {"w1"}) == (Outcome.FAILED, ["w1"], True)
    assert "It has missed its new certificate" in cluster.run("status", test=True).text
    cluster.machines["w1"].responds = True
    assert (cluster.run("renew").errors, problems(cluster)) == ([], [])


def test_minion_in_test_mode_fails_the_renewal(cluster):
    cluster.machines["w2"].kubelet.facts = {"test": True}
    trace = cluster.run("renew", scheduled=True, force=True)
    assert (outdated(cluster), "w2: Salt's setting `test: True`" in trace.errors[0][0]) == (["w2"], True)


def test_worker_that_is_no_minion_is_recorded_as_left_out(cluster):
    cluster.machines["w5"] = Machine(is_minion=False)
    cluster.run("worker", worker=WorkerArguments("w5", address("w5")))
    cluster.kubelets.copy_files("w5")
    with mock.patch.object(manual, "ask_kubelets", return_value=(["w5"], [])):
        trace = cluster.run("renew", force=True)
    assert (trace.errors, unrenewed(trace)) == ([], ["w5"])


@pytest.mark.parametrize("function", ["listed", "displaced"])
def test_certificates_do_not_wait_for_the_api(cluster, function):
    configure(cluster, maxPods=200)
    cluster.responses[f"k8s_api.{function}"] = "ERROR: the API server returned 500"
    trace = cluster.run("renew", scheduled=True, force=True)
    assert (trace.errors, [name for batch in renewed(trace) for name in batch], outdated(cluster)) == ([], WORKERS, [])


def test_silent_controller_holds_up_no_other_certificate(cluster):
    cluster.run("renew", Interruption("kill", "RenewNodes"), scheduled=True, force=True)
    cluster.machines["c1"].responds, cluster.machines["c2"].is_expiring = False, True
    trace = cluster.run("renew", scheduled=True)
    assert (trace.outcome, outdated(cluster), cluster.machines["c2"].is_expiring) == (Outcome.FAILED, [], False)
    assert "WriteKubeconfig" in [type(step).__name__ for step in trace.steps]


def test_nothing_is_issued_unless_a_controller_responds(cluster):
    cluster.machines["c1"].responds = cluster.machines["c2"].responds = False
    assert [type(step).__name__ for step in cluster.run("renew", scheduled=True).steps] == ["Survey"]


def test_refused_change_of_the_nodes_holds_up_no_certificate_of_the_former_installer(cluster):
    simulated_leftovers.adopted_by_an_earlier_release(cluster, days=300)
    cluster.run("renew_leftovers", token=re.search(r"confirm=(\w+)", cluster.run("renew_leftovers").text)[1])
    configure(cluster, harm="no-sandbox")
    assert cluster.run("deploy").outcome is Outcome.FAILED
    simulated_leftovers.leave(cluster, "c1", days=5)
    before = cluster.snapshot()["c1"].leftovers
    assert (cluster.run("renew", scheduled=True).errors, cluster.machines["c1"].leftovers != before) == ([], True)


def test_renewal_fails_for_a_skipped_node_if_it_cannot_list_the_nodes(cluster):
    cluster.responses["k8s_api.listed"] = "ERROR: the API server returned 500"
    cluster.machines["w2"].kubelet.facts = {"test": True}
    trace = cluster.run("renew", scheduled=True, force=True)
    assert (trace.outcome, unrenewed(trace)) == (Outcome.FAILED, ["w2"])


def test_renewal_fails_for_a_silent_node_although_the_masters_records_are_lost(cluster):
    cluster.machines["w2"].responds = False
    shutil.rmtree(cluster.state)
    trace = cluster.run("renew", scheduled=True, force=True)
    assert (trace.outcome, unrenewed(trace)) == (Outcome.FAILED, ["w2"])

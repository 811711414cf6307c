"""A new cluster enforces NetworkPolicies, and a running one only once it is told to, in the simulated cluster."""

import shutil
from pathlib import Path

import pytest

from k8s_core.master.pki import shares
from k8s_core.model.nodes.node_health import POLICIES
from k8s_core.model.runs.result import Outcome
from tests.support.simulated.kubelets import WORKERS, batches, configure, of_kubelets, planned, problems
from tests.support.simulated.simulation import Machine, address


def deploy(cluster, mode, **arguments):
    cluster.declare(flannel={"managed": True, "network_policy": mode})
    return cluster.run("deploy", **arguments)


def enforcing(cluster):
    return [name for name, enforces in of_kubelets(cluster, "enforces").items() if enforces]


def causes(cluster):
    return [(*problem["nodes"], problem["cause"]) for problem in problems(cluster)]


def add_worker(cluster):
    cluster.machines["w5"] = Machine()
    cluster.declare(workers={"w5": address("w5")})
    return cluster.run("deploy")


@pytest.fixture
def new(cluster):
    assert deploy(cluster, "auto").errors == []
    return cluster


@pytest.fixture
def running(cluster):
    """A cluster whose nodes have had Flannel without kube-router."""
    assert (deploy(cluster, "ignore").errors, deploy(cluster, "auto").errors) == ([], [])
    return cluster


def test_new_cluster_enforces_and_so_does_each_later_node(new):
    new.policies = ["shop", "kube-system"]
    assert (add_worker(new).errors, enforcing(new), problems(new)) == ([], [*WORKERS, "w5"], [])
    assert batches(deploy(new, "enforce")) == []


def test_running_cluster_stays_as_it_is_and_so_does_each_later_node(running):
    assert (add_worker(running).errors, enforcing(running), problems(running)) == ([], [], [])


def test_policy_without_effect_is_a_problem_until_the_operator_decides(running):
    running.policies = ["shop"]
    (problem,) = problems(running)
    assert (problem["cause"], "flannel:network_policy: enforce" in problem["message"]) == ("NetworkPolicyNotEnforced", True)
    assert problem["next"] == "kubectl get networkpolicies --all-namespaces"
    deploy(running, "ignore")
    status = running.run("status", test=True).results[-1]
    assert (status.fields["problems"], "NetworkPolicies in shop protect nothing" in status.summary) == ([], True)


def test_plan_names_what_becomes_isolated_and_a_default_deny_fails_no_gate(running):
    running.policies = ["shop", "kube-system"]
    assert "- for ingress: Deployment shop/web" in deploy(running, "enforce", test=True).text
    assert enforcing(running) == []
    trace = deploy(running, "enforce")
    assert (trace.errors, batches(trace)[0], enforcing(running), problems(running)) == ([], ["w1"], WORKERS, [])
    assert "will isolate" not in running.run("deploy").text


def test_removing_the_key_takes_an_interrupted_change_back(running):
    running.machines["w2"].kubelet.fails = True
    assert (deploy(running, "enforce").outcome, "w1" in enforcing(running)) == (Outcome.FAILED, True)
    running.machines["w2"].kubelet.fails = False
    assert (deploy(running, "auto").errors, enforcing(running), problems(running)) == ([], [], [])


def test_node_that_a_deploy_has_left_out_leads_to_another_deploy(running):
    running.policies = ["shop"]
    deploy(running, "enforce", skip=["w2"])
    (problem,) = (problem for problem in problems(running) if problem["cause"] == "NetworkPolicyNotEnforced")
    assert ("protect nothing on w2" in problem["message"], problem["next"]) == (True, "salt-run k8s_rollout.deploy")


@pytest.mark.parametrize(
    ("stuck", "command"), [([POLICIES], "salt w2 service.restart kube-router"), ([], "salt-run k8s_rollout.deploy")]
)
def test_enforcer_that_lags_or_is_refused_has_a_command_that_cures_it(new, stuck, command):
    new.machines["w2"].kubelet.facts |= {"problems": {POLICIES: "kube-router lacks policies"}, "stuck": stuck}
    assert [(problem["cause"], problem["next"]) for problem in problems(new)] == [("KubeRouterFailing", command)]
    assert planned(new.run("deploy", test=True)) == ([["w2"]] if stuck else [])


def test_master_that_has_lost_the_files_of_nodes_does_not_begin_by_default(running):
    for name in WORKERS:
        shutil.rmtree(Path(shares.share(running.config["pki"], name)))
    assert ("to enforce or ignore" in running.run("deploy").text, enforcing(running)) == (True, [])


def test_policies_from_the_time_of_another_pod_network_take_effect_only_with_the_key(cluster):
    assert cluster.run("deploy").errors == []
    cluster.policies = ["shop"]
    assert ("to enforce or ignore" in deploy(cluster, "auto").text, enforcing(cluster)) == (True, [])
    trace = deploy(cluster, "enforce")
    assert (trace.errors, enforcing(cluster), "Deployment shop/web" in trace.text) == ([], [*WORKERS], True)


@pytest.mark.parametrize("kind", ["new", "running"])
def test_policy_hides_no_node_that_is_cut_off(request, kind):
    cluster = request.getfixturevalue(kind)
    cluster.policies, cluster.machines["w2"].kubelet.damage = ["shop", "kube-system"], "drops-traffic"
    assert [own for own in causes(cluster) if own[0] != "master"] == [("w2", "PodTrafficFailing")]


def test_change_that_cuts_a_node_off_is_rolled_back_under_a_default_deny(new):
    new.policies = ["shop", "kube-system"]
    configure(new, note="drops-traffic")
    trace = new.run("deploy")
    assert (trace.outcome, {name for wave in batches(trace) for name in wave}) == (Outcome.FAILED, {"w1"})
    assert "and no ping" in trace.text


def test_enforcer_without_effect_reaches_one_node(new):
    new.declare(flannel={"kube_router": {"flags": {"note": "idle-enforcer"}}})
    trace = new.run("deploy")
    assert (trace.outcome, {name for wave in batches(trace) for name in wave}) == (Outcome.FAILED, {"w1"})
    assert "NetworkPolicies do not apply to its new pods" in trace.text and "journalctl -n 100 -u kube-router" in trace.text


@pytest.mark.parametrize(("workflow", "arguments"), [("renew", {"force": True}), ("evict", {"evict": "w4", "confirm": True})])
def test_certificate_of_kube_router_is_replaced_with_that_of_the_kubelet(new, workflow, arguments):
    before = dict(new.machines["w1"].kubelet.credentials)
    if workflow == "evict":
        new.declare(workers={"w4": None})
    assert new.run(workflow, **arguments).errors == []
    after = new.machines["w1"].kubelet.credentials
    assert [after[name] != before[name] for name in ("kubelet.key", "kube-router.key", "kube-router.crt")] == [True] * 3
    assert after == shares.credentials(new.config["pki"], "w1")

"""One list of checks judges a node for the status, the plan, the gate and the choice of spare nodes."""

import copy
import re

import pytest

from k8s_core.master.engine import operations
from k8s_core.model.config.schema import API
from k8s_core.model.controllers.causes import Cause
from k8s_core.model.controllers.status import NOT_ADOPTED
from k8s_core.model.nodes import node_health
from k8s_core.model.nodes.node_health import Impact, NodeCheck
from k8s_core.model.runs.operation import Operation, OperationKind
from k8s_core.model.runs.request import RebootArguments, WorkerArguments
from k8s_core.model.runs.result import Outcome
from tests.support.simulated.kubelets import WORKERS, batches, configure, problems
from tests.support.simulated.operator_nodes import FAULTS
from tests.support.simulated.simulated_nodes import DNS, Nodes
from tests.support.simulated.simulation import Machine, address

OUT_OF_SERVICE = {"marks": {"labels": {}, "taints": [f"{node_health.OUT_OF_SERVICE}=nodeshutdown:NoExecute"]}}
UNFIT = {  # the fields of a kubelet, the cause, and the next command
    "pressure": (FAULTS["pressure"], "NodeUnderPressure", "kubectl describe node w2"),
    "full disk": (FAULTS["full disk"], "NodeDiskFull", "salt w2 cmd.run 'df -h; df -i'"),
    "no forwarding": (FAULTS["no forwarding"], "NodeForwardingOff", "salt-run k8s_rollout.deploy"),
    "lost address": (FAULTS["lost address"], "NodeAddressMissing", "salt w2 cmd.run 'ip -brief address'"),
    "flushed firewall": (FAULTS["flushed firewall"], "KubeProxyFailing", "salt w2 service.restart kube-proxy"),
    "no sandbox": (
        FAULTS["no sandbox"],
        "PodSandboxFailing",
        "kubectl get events -A --field-selector reason=FailedCreatePodSandBox",
    ),
    "no network": (
        {"annotations": {"network_error": "no route"}},
        "PodNetworkMissing",
        "kubectl get daemonsets --all-namespaces",
    ),
    "out of service": (OUT_OF_SERVICE, "NodeOutOfService", "kubectl taint node w2 node.kubernetes.io/out-of-service-"),
}
FIT = {
    "closed port": ({"damage": "no-logs"}, "KubeletUnreachable"),
    "forwarding ends at the next boot": (
        {"facts": {"overridden": {"net.ipv4.ip_forward": "/etc/sysctl.conf"}}},
        "NodeHostSetting",
    ),
    "deleted file": ({"facts": {"deleted": ["/etc/kubernetes/kubelet.yaml"]}}, "NodeFilesEdited"),
    "lacks a package": ({"facts": {"unprepared": ["nftables"]}}, "NodeUnprepared"),
}


def damage(cluster, fields, names=("w2",)):
    for name in names:
        vars(cluster.machines[name].kubelet).update(copy.deepcopy(fields))


def reboot(cluster, *names):
    return cluster.run("reboot", confirm=True, reboot=RebootArguments(nodes=names, timeout_s=0))


def advice(cluster):
    return [(*problem["nodes"], problem["cause"], problem["next"]) for problem in problems(cluster)]


@pytest.mark.parametrize(("fields", "cause", "command"), UNFIT.values(), ids=UNFIT)
def test_unfit_node_is_a_problem_and_no_spare(cluster, fields, cause, command):
    damage(cluster, fields)
    assert advice(cluster) == [("w2", cause, command)]
    assert "3 of 4 ready" in cluster.run("status", test=True).text
    damage(cluster, fields, ["w3", "w4"])
    assert re.search(r"w1: .* the last worker that can run .*; w2 does not work \(", reboot(cluster, "w1").errors[0][0])
    assert cluster.machines["w1"].boots == 0


@pytest.mark.parametrize(("fields", "cause"), FIT.values(), ids=FIT)
def test_node_that_still_runs_pods_is_a_problem_and_a_spare(cluster, fields, cause):
    damage(cluster, fields, WORKERS[1:])
    assert [(problem["nodes"], problem["cause"]) for problem in problems(cluster)] == [(WORKERS[1:], cause)]
    assert reboot(cluster, "w1").errors == []


@pytest.mark.parametrize(
    ("cause", "of_nodes"),
    [(Cause.MEMBER_CUT_OFF, ["NodeDiskFull"]), (Cause.SLOW_DISK, ["NodeDiskFull", "KubeletUnreachable"])],
)
def test_request_to_a_kubelet_that_hangs_on_etcd_is_no_second_problem(cluster, monkeypatch, cause, of_nodes):
    monkeypatch.setattr(cluster, "_member_fault", lambda node: cause if node == [*cluster.controllers][0] else None)
    damage(cluster, FIT["closed port"][0], ["w1"])
    damage(cluster, FAULTS["full disk"])
    assert [problem["cause"] for problem in problems(cluster)] == [cause.value, *of_nodes]


def test_node_under_pressure_keeps_its_pods_if_no_other_can_take_them(cluster):
    damage(cluster, FAULTS["pressure"], WORKERS)
    assert "w1: it cannot be drained: it is the last worker" in reboot(cluster, "w1").errors[0][0]


def test_new_check_is_known_to_status_plan_gate_and_spares(cluster, monkeypatch):
    monkeypatch.setitem(node_health.CHECKS, "fan", NodeCheck(Impact.UNFIT, Cause.NODE_SETTING))
    health, broken = Nodes.health, {*WORKERS[1:]}

    def with_fan(self, name, sends=False):
        report, has_failed = health(self, name, sends), name in broken or self.cluster.machines[name].boots
        return report | {"checks": report["checks"] | {"fan": "the fan stands still" if has_failed else ""}}

    monkeypatch.setattr(Nodes, "health", with_fan)
    for trace in (cluster.run("status", test=True), cluster.run("deploy", test=True), reboot(cluster, "w1")):
        assert "he fan stands still" in trace.text
    broken.clear()
    assert "w1: the fan stands still. It stays cordoned." in reboot(cluster, "w1").errors[0][0]


@pytest.mark.parametrize("fault", ["no forwarding", "full disk", "lost address"])
def test_reboot_that_breaks_the_machine_leads_to_its_remedy(cluster, monkeypatch, fault):
    fields, cause, command = UNFIT[fault]
    boot = Nodes.boot
    monkeypatch.setattr(Nodes, "boot", lambda self, name: (boot(self, name), damage(cluster, fields)))
    assert reboot(cluster, "w2").errors[0][0].endswith("Next: salt-run k8s_rollout.status")
    assert ("w2", cause, command) in advice(cluster)


@pytest.mark.parametrize("test", [True, False])
def test_rollout_does_not_claim_that_all_is_well(cluster, test):
    damage(cluster, FAULTS["pressure"])
    trace = cluster.run("deploy", test=test)
    assert (trace.errors, [result.pending for result in trace.results if result.pending]) == (
        [],
        [f"{'would leave' if test else 'leaves'} a problem on w2"],
    )
    assert "DiskPressure.\n  Next: kubectl describe node w2" in trace.text


@pytest.mark.parametrize("fault", ["no forwarding", "flushed firewall"])
def test_deploy_mends_what_it_can(cluster, fault):
    damage(cluster, FAULTS[fault])
    assert "Next:" not in cluster.run("deploy", test=True).text
    assert (cluster.run("deploy").text.count("Next:"), problems(cluster)) == (0, [])


def test_lost_address_fails_a_deploy_last_and_holds_up_nothing(cluster):
    damage(cluster, FAULTS["lost address"])
    cluster.declare(scheduler={"settings": {"v": 4}})
    for trace in (cluster.run("deploy", test=True), cluster.run("deploy")):
        assert f"w2: kubernetes_controller:workers: {address('w2')} is not an address of this machine" in trace.errors[0][0]
    assert cluster.pending("c1") == {}
    assert cluster.run("renew", scheduled=True).errors == []
    cluster.declare(workers={"w2": "10.8.9.9"})
    assert advice(cluster) == [("w2", "NodeAddressMissing", "salt w2 cmd.run 'ip -brief address'")]
    assert "workers:w2" in cluster.run("status", test=True).results[-1].summary
    assert cluster.run("deploy", skip=["w2"]).errors == []
    assert advice(cluster) == [("w2", "NodeAddressMissing", "salt-run k8s_rollout.deploy")]


def test_lost_address_explains_the_flanneld_that_cannot_find_it():
    errors = {node_health.FLANNEL: "flanneld keeps exiting", node_health.READY: "its Node is NotReady"}
    assert [*node_health.roots(errors)] == [node_health.FLANNEL]
    assert [*node_health.roots(errors | {node_health.ADDRESS: "it is gone"})] == [node_health.ADDRESS]


def test_manual_node_gets_no_command_that_passes_it_over(cluster):
    cluster.machines["w5"] = Machine()
    cluster.run("worker", worker=WorkerArguments("w5", address("w5")))
    cluster.kubelets.copy_files("w5")
    damage(cluster, FAULTS["no forwarding"], ["w5"])
    assert advice(cluster) == [("w5", "NodeForwardingOff", "salt w5 sysctl.persist net.ipv4.ip_forward 1")]


def test_foreign_node_under_pressure_is_a_problem(cluster):
    cluster.machines["w6"] = Machine(is_minion=False)
    cluster.kubelets.join_foreign("w6")
    damage(cluster, FAULTS["pressure"] | {"damage": "no-logs"}, ["w6"])
    assert advice(cluster) == [("w6", "NodeUnderPressure", "kubectl describe node w6")]


@pytest.mark.parametrize(
    ("is_on", "is_denied", "command"),
    [
        (False, False, "kubectl describe node w2"),
        (False, True, "salt-key -d w2"),
        (True, True, "salt-key -d w2"),
        (True, False, f"ssh root@{address('w2')} 'df -h /var; systemctl restart salt-minion'"),
    ],
)
def test_silent_minion_is_given_no_salt_job_as_the_next_command(cluster, is_on, is_denied, command):
    cluster.machines["w2"].responds, cluster.machines["w2"].is_on, cluster.denied = False, is_on, ["w2"] if is_denied else []
    assert [problem["next"] for problem in problems(cluster)] == [command]
    assert ("`salt-key -a w2`" in cluster.run("deploy").text) is is_denied


def test_controller_with_a_denied_key_is_not_called_accepted(cluster):
    cluster.machines["c2"].responds, cluster.denied = False, ["c2"]
    assert (advice(cluster)[0], "Its key was denied" in cluster.run("deploy").text) == (
        ("c2", "NoResponse", "salt-key -d c2"),
        True,
    )


def test_dns_without_an_endpoint_is_a_problem_and_no_dns_a_note(cluster):
    cluster.dns = DNS | {"ready": 0}
    assert advice(cluster) == [("master", "ClusterDNSDown", "kubectl describe pods -l app=dns -n kube-system")]
    cluster.dns |= {"name": ""}
    assert (problems(cluster), "Note: No Service has the address 10.32.0.10" in cluster.run("status", test=True).text) == (
        [],
        True,
    )


@pytest.mark.parametrize(
    ("kind", "state", "is_refused"),
    [
        (OperationKind.ADOPTION, NOT_ADOPTED, True),
        (OperationKind.ADOPTION, "ready", False),
        (OperationKind.EVICTION, "ready", True),
        (OperationKind.REBOOT, "ready", False),
    ],
)
def test_status_advises_no_deploy_that_an_operation_would_refuse(cluster, monkeypatch, kind, state, is_refused):
    diagnose = type(cluster)._diagnose
    monkeypatch.setattr(type(cluster), "_diagnose", lambda *args, **_: diagnose(*args) | {"components": {API: state}})
    cluster.dns = DNS | {"name": "", "ready": 0}
    damage(cluster, FAULTS["no forwarding"])
    operations.save(cluster.run("status", test=True).runs[0], Operation(kind, kind.value, "salt-run k8s_rollout.resume"))
    text = cluster.run("status", test=True).text
    assert ("k8s_rollout.deploy`" in text, "Next: salt-run k8s_rollout.deploy" in text) == (not is_refused, not is_refused)
    assert "w2: " in text


def test_kubelet_that_was_not_probed_is_no_pass(cluster, monkeypatch):
    listed = Nodes.listed
    monkeypatch.setattr(Nodes, "listed", lambda self, minion, names=None, kubelets=None: listed(self, minion, names, WORKERS[1:]))
    assert [problem["message"] for problem in problems(cluster)] == [
        "Unknown: the check of the sandboxes and kubelets of w1 timed out."
    ]


@pytest.mark.parametrize(
    ("release", "is_named"), [("2.2.2", True), ("2.3.7", True), ("2.3.9", False), ("2.4.2", True), ("2.5.0", False)]
)
def test_containerd_that_keeps_exec_from_sending_signals_is_named(cluster, release, is_named):
    damage(cluster, {"facts": {"stacks_profiles": True, "runtime": {"managed": True, "version": release, "error": ""}}})
    assert ("from sending signals" in cluster.run("status", test=True).text, problems(cluster)) == (is_named, [])


def test_lock_of_apt_is_named(cluster):
    damage(cluster, {"prepared": False, "facts": {"package_lock": "unattended-upgr (process 7)"}})
    messages = [result.message for result in cluster.run("deploy").results]
    assert "w2: waiting for unattended-upgr (process 7), which holds the lock of apt." in messages


def test_denied_eviction_is_not_blamed_on_a_budget(cluster):
    damage(cluster, {"blockers": [{"pod": "shop/web-1", "uid": "1", "cause": "denied", "reason": "policy says no"}]})
    trace = reboot(cluster, "w2")
    assert ("admission policy" in trace.text, "relax its budget" in trace.text) == (True, False)
    assert (trace.outcome, [*trace.runs[0].set_aside]) == (Outcome.FAILED, ["w2"])


def test_unfit_node_is_not_the_first_to_get_a_change(cluster):
    damage(cluster, FAULTS["pressure"], ["w1"])
    configure(cluster, maxPods=200)
    assert batches(cluster.run("deploy"))[0] == ["w2"]


def test_deploy_with_a_drain_fixes_the_forwarding_of_the_spare_nodes_first(cluster):
    damage(cluster, FAULTS["no forwarding"], WORKERS[1:])
    cluster.declare(worker={"runtime": {"release": "2.3.9"}})
    assert (cluster.run("deploy").errors, problems(cluster)) == ([], [])


def test_plan_names_what_the_api_knows_of_a_node_whose_minion_is_silent(cluster):
    damage(cluster, FAULTS["pressure"], ["w2"])
    cluster.machines["w2"].responds = False
    assert "DiskPressure" in cluster.run("deploy", test=True).text

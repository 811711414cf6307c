"""
No roll takes more of a workload than it can spare, or takes its loss for a success, whatever interrupts it.

The workloads are those of ``simulated_workloads``. The fixture fails a test in which the watcher has seen one below its floor.
"""

import math
import re

import pytest

from k8s_core.model.runs.request import RebootArguments
from k8s_core.model.runs.result import Outcome
from tests.support.simulated.kubelets import configure, founded, of_kubelets
from tests.support.simulated.simulated_nodes import Nodes
from tests.support.simulated.simulated_workloads import (
    CRASHES,
    DAEMON_SET,
    DATABASES,
    DEPLOYMENT,
    JOB,
    NO_VOLUMES,
    OPERATED,
    OPERATED_WITHOUT_SCALE,
    OTHER_STATEFUL_SET,
    STATEFUL_SET,
    VIRTUAL_MACHINE,
)
from tests.support.simulated.simulation import Interruption, address

WORKERS = ["w1", "w2", "w3"]
EIGHT = [f"w{number}" for number in range(1, 9)]
NEVER = math.inf
CONDITION = {"api_version": "ceph.rook.io/v1", "resource": "cephclusters", "field": "status.ceph.health", "one_of": ["HEALTH_OK"]}
OWNERS = pytest.mark.parametrize("owner", DATABASES, ids=lambda owner: owner.api_version)


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    return founded(tmp_path_factory.mktemp("workloads") / "pki", WORKERS, worker={"batch_size": 2})


def reboot(cluster, interruption=None, sls=(), nodes=("w*",), **arguments):
    return cluster.run("reboot", interruption, reboot=RebootArguments(nodes, sls=sls), **{"confirm": True} | arguments)


def deploy(cluster, interruption=None, **arguments):
    """Deploy a change that needs drains."""
    configure(cluster, cgroupRoot="/other")
    return cluster.run("deploy", interruption, **arguments)


def database(cluster, owner=STATEFUL_SET, hosts=WORKERS, **fields):
    return cluster.add("db", owner, hosts, has_local_volumes=True, **fields)


def disturbed(cluster):
    """Return the workers that were rebooted, or have the change of ``deploy``."""
    return [name for name in WORKERS if cluster.machines[name].boots or cluster.machines[name].kubelet.has("/other")]


def cordoned(cluster):
    return [name for name, cordon in of_kubelets(cluster, "cordon").items() if cordon]


def blockers(preview):
    return [blocker for roll in preview.results[-1].fields["rolls"] for blocker in roll["blockers"]]


def overrides(trace):
    """Return the overrides that a run advises."""
    return [entry for entries in re.findall(r"ignore=(\S*\w)", trace.text) for entry in entries.strip("'").split(",")]


def after(monkeypatch, function, name, event):
    """Call ``event`` each time that a function of the simulation has run on the node ``name``."""
    original = getattr(Nodes, function)

    def then(nodes, minion, *arguments, **keywords):
        result = original(nodes, minion, *arguments, **keywords)
        if minion == name:
            event()
        return result

    monkeypatch.setattr(Nodes, function, then)


# -- an evicted pod is owed


@pytest.mark.parametrize("command", [reboot, deploy])
@pytest.mark.parametrize("needs_primary", [False, True])
def test_slow_database_loses_one_member_at_a_time(cluster, command, needs_primary):
    db = database(cluster, start_s=200, needs_primary=needs_primary)
    assert (command(cluster).errors, disturbed(cluster), cordoned(cluster)) == ([], WORKERS, [])
    assert (db.lowest, db.ready) == (0 if needs_primary else 2, 3)


@pytest.mark.parametrize("needs_primary", [False, True])
def test_patch_that_keeps_a_member_from_starting_reaches_one_node(cluster, needs_primary):
    db = database(cluster, fails_with=NO_VOLUMES, needs_primary=needs_primary)
    for _ in range(2):
        trace = reboot(cluster, sls=(f"site.boot.{NO_VOLUMES}",))
        assert (trace.outcome, disturbed(cluster), cordoned(cluster)) == (Outcome.FAILED, ["w1"], [])
        assert f"StatefulSet shop/db has {db.ready} of 3 pods ready" in trace.text
        assert ("shop/db-0 on w1" in trace.text, overrides(trace)) == (True, [] if needs_primary else ["workloads:w1"])
        cluster.wait(86400)
    assert [name for name in WORKERS if cluster.machines[name].patches] == ["w1"]


@OWNERS
@pytest.mark.parametrize("create_s", [30, 90])
def test_roll_waits_for_an_owner_that_is_slow_to_recreate_a_pod(cluster, owner, create_s):
    db = database(cluster, owner, create_s=create_s, start_s=20)
    assert (reboot(cluster, batch_size=3).errors, disturbed(cluster), db.lowest, db.ready) == ([], WORKERS, 2, 3)


@OWNERS
def test_pod_that_is_never_recreated_stops_the_roll(cluster, owner):
    db = database(cluster, owner, create_s=NEVER)
    trace = reboot(cluster)
    assert (trace.outcome, disturbed(cluster), db.ready) == (Outcome.FAILED, ["w1"], 2)
    assert "its owner has created no replacement" in trace.text


def test_virtual_machine_that_nothing_starts_again_is_named_and_stops_the_roll(cluster):
    machines = [cluster.add(f"vm-{name}", VIRTUAL_MACHINE, [name], create_s=NEVER) for name in WORKERS]
    assert all(f"shop/vm-{name}" in str(blockers(reboot(cluster, confirm=False))) for name in WORKERS)
    assert (reboot(cluster).outcome, sum(machine.ready for machine in machines)) == (Outcome.FAILED, 2)


def test_pods_of_a_job_are_not_owed(cluster):
    cluster.add("report", JOB, ["w1", "w1", "w2"], create_s=NEVER)
    assert (reboot(cluster).errors, disturbed(cluster)) == ([], WORKERS)


@pytest.mark.parametrize("owner", [DEPLOYMENT, STATEFUL_SET, OTHER_STATEFUL_SET, OPERATED], ids=lambda owner: "/".join(owner[:2]))
def test_lower_wish_settles_a_debt(cluster, monkeypatch, owner):
    db = cluster.add("db", owner, WORKERS[::-1], start_s=200)
    after(monkeypatch, "reboot", "w1", lambda: db.scale(2))
    assert (reboot(cluster, nodes=("w1",)).errors, db.ready) == ([], 2)


def test_lower_wish_does_not_settle_the_debt_of_a_pod_that_is_still_wanted(cluster, monkeypatch):
    db = database(cluster, fails_with=NO_VOLUMES)
    after(monkeypatch, "reboot", "w1", lambda: db.scale(2))
    trace = reboot(cluster, sls=(f"site.boot.{NO_VOLUMES}",))
    assert (trace.outcome, disturbed(cluster), "has 1 of 2 pods ready" in trace.text) == (Outcome.FAILED, ["w1"], True)


def test_deleted_workload_is_owed_nothing(cluster):
    database(cluster, start_s=NEVER)
    assert reboot(cluster).outcome is Outcome.FAILED
    del cluster.workloads.by_name["db"]
    assert (reboot(cluster).errors, disturbed(cluster)) == ([], WORKERS)


@pytest.mark.parametrize("second", [reboot, deploy])
@pytest.mark.parametrize("first", [reboot, deploy])
@pytest.mark.slow
def test_no_command_drains_while_an_earlier_one_owes_a_pod(cluster, first, second):
    db = database(cluster, start_s=3 * 86400)
    assert first(cluster).outcome is Outcome.FAILED
    cluster.wait(86400)
    assert (second(cluster).outcome, disturbed(cluster), db.lowest) == (Outcome.FAILED, ["w1"], 2)
    db.start_s = 10
    cluster.wait(3 * 86400)
    assert (second(cluster).errors, disturbed(cluster), db.lowest) == ([], WORKERS, 2)


@pytest.mark.parametrize("requires_reboot", [True, False])
def test_sls_that_breaks_a_running_pod_before_its_drain_reaches_no_other_member(cluster, requires_reboot):
    db = database(cluster, fails_with=CRASHES, needs_primary=True)
    for machine in cluster.machines.values():
        machine.requires_reboot = requires_reboot
    options = RebootArguments(("w*",), sls=(f"site.now.{CRASHES}",), if_required=True, timeout_s=0)
    for _ in range(2):
        assert cluster.run("reboot", confirm=True, reboot=options).outcome is Outcome.FAILED
        assert ([name for name in WORKERS if cluster.machines[name].patches], db.ready) == (["w1"], 0)


@pytest.mark.parametrize("has_local_volumes", [False, True])
def test_node_that_stays_cordoned_turns_off_no_later_wait(large, has_local_volumes):
    """The pod of w1 is either ready elsewhere, or waits for w1."""
    db = large.add("db", STATEFUL_SET, EIGHT[:5], has_local_volumes=has_local_volumes)
    large.machines["w1"].kubelet.is_fragile = True
    assert (reboot(large, nodes=("w1",)).outcome, cordoned(large)) == (Outcome.FAILED, ["w1"])
    large.wait(3600)
    ready, db.start_s = db.ready, 100
    assert (reboot(large, nodes=("w1", "w2"), skip=["w1"]).errors, large.machines["w2"].boots, db.ready) == ([], 1, ready)


def test_override_of_the_gate_leaves_the_wait_for_workloads_on(cluster):
    db = database(cluster, start_s=200)
    assert (reboot(cluster, ignore=["node-gate:w1"]).errors, db.lowest, db.ready) == ([], 2, 3)
    db.start_s = NEVER
    assert reboot(cluster, nodes=("w1",), ignore=["node-gate:w1"]).outcome is Outcome.FAILED


@pytest.mark.parametrize(("override", "outcome"), [("workloads:w1", Outcome.OK), ("workloads", Outcome.FAILED)])
def test_only_the_override_for_its_node_writes_a_debt_off(cluster, override, outcome):
    cluster.add("cache", STATEFUL_SET, ["w1"], has_local_volumes=True, start_s=NEVER)
    assert reboot(cluster).outcome is Outcome.FAILED
    assert reboot(cluster, ignore=[override]).outcome is outcome


# -- interruptions


@pytest.mark.parametrize("second", [reboot, deploy])
@pytest.mark.parametrize("first", [reboot, deploy])
@pytest.mark.parametrize("kind", ["stop", "kill"])
def test_interrupted_drain_costs_no_second_member(cluster, kind, first, second):
    db = database(cluster, start_s=200)
    assert first(cluster, Interruption(kind, "k8s_api.evict")).outcome is not Outcome.OK
    assert db.ready == 2
    assert (second(cluster).errors, disturbed(cluster), cordoned(cluster), db.lowest, db.ready) == ([], WORKERS, [], 2, 3)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "first", "second"),
    [
        ("kill", reboot, deploy),
        ("stop", deploy, reboot),
        pytest.param("stop", reboot, deploy, marks=pytest.mark.long),
        pytest.param("kill", deploy, reboot, marks=pytest.mark.long),
        *(pytest.param(kind, same, same, marks=pytest.mark.long) for kind in ("stop", "kill") for same in (reboot, deploy)),
    ],
)
def test_any_command_can_follow_an_interruption_at_any_step(original, tmp_path, kind, first, second):
    """The steps are those of the first two waves. The owner without a wish leaves the floor no way to miss a pod but the debt."""
    start = original.copy(tmp_path / "start")
    database(start, OPERATED_WITHOUT_SCALE, create_s=20, start_s=20)
    start.add("api", DEPLOYMENT, ["w1", "w1"], start_s=20)
    names = [type(step).__name__ for step in first(start.copy(tmp_path / "whole")).steps]
    waves = [number for number, name in enumerate(names) if name == "RecordBaseline"]
    for number in range(waves[0], waves[2] + 1):
        cluster = start.copy(tmp_path / str(number))
        first(cluster, Interruption(kind, number))
        result = (second(cluster).errors, cordoned(cluster), [own.lowest for own in cluster.workloads], cluster.violations)
        assert result == ([], [], [2, 1], []), f"before step {number}, {names[number]}"


# -- the floor


@pytest.mark.parametrize("owner", [DEPLOYMENT, STATEFUL_SET, OTHER_STATEFUL_SET], ids=lambda owner: "/".join(owner[:2]))
def test_pods_that_reach_a_node_during_its_patch_leave_one_by_one(cluster, monkeypatch, owner):
    api = cluster.add("api", owner, ["w1", "w2"], start_s=30)
    after(monkeypatch, "patch", "w1", lambda: setattr(api.pods[1], "node", "w1"))
    assert (reboot(cluster, sls=("site.patches",), nodes=("w1",)).errors, api.lowest, api.ready) == ([], 1, 2)


def test_member_that_has_just_failed_holds_up_the_eviction_of_another(cluster, monkeypatch):
    db = database(cluster)
    after(monkeypatch, "patch", "w1", lambda: db.failing.update({2: cluster.now() + 100}))
    assert (reboot(cluster, sls=("site.patches",)).errors, db.lowest) == ([], 2)


@pytest.mark.parametrize("min_available", [None, 2])
def test_member_that_recovers_during_a_drain_does_not_pay_for_the_evicted_one(cluster, monkeypatch, min_available):
    db = database(cluster, fails_with=NO_VOLUMES, min_available=min_available)
    after(monkeypatch, "patch", "w1", lambda: db.failing.update({2: cluster.now() + 100}))
    trace = reboot(cluster, sls=(f"site.boot.{NO_VOLUMES}",), nodes=("w1",))
    assert (trace.outcome, disturbed(cluster), "has 2 of 3 pods ready" in trace.text) == (Outcome.FAILED, ["w1"], True)


def test_budget_replaces_the_floor(cluster):
    api = cluster.add("api", DEPLOYMENT, ["w1"] * 4, start_s=30, min_available=1)
    assert (reboot(cluster, nodes=("w1",)).errors, api.lowest, api.ready) == ([], 1, 4)


@OWNERS
@pytest.mark.slow
def test_degraded_database_keeps_its_majority_and_holds_up_no_other_node(cluster, owner):
    db = database(cluster, owner, failing={2: NEVER})
    cluster.wait(3600)
    trace = reboot(cluster)
    assert (trace.outcome, disturbed(cluster), cordoned(cluster), db.lowest) == (Outcome.FAILED, ["w3"], [], 2)
    assert ("shop/db" in trace.text, overrides(trace)) == (True, [])
    db.failing.clear()
    cluster.wait(60)
    assert (reboot(cluster, nodes=("w1", "w2")).errors, disturbed(cluster), db.lowest, db.ready) == ([], WORKERS, 2, 3)


def test_database_that_can_spare_another_member_is_drained(large):
    db = database(large, hosts=EIGHT[:5], failing={4: NEVER})
    large.wait(3600)
    assert (reboot(large).errors, db.lowest, db.ready) == ([], 3, 4)


@pytest.mark.parametrize("min_available", [1, None])
@pytest.mark.slow
def test_stuck_drain_names_the_pod_that_crashes_and_advises_no_override(cluster, min_available):
    """The replacement lands on the patched node, and crashes there."""
    cluster.machines["w3"].kubelet.cordon = "operator"
    dns = cluster.add("dns", DEPLOYMENT, ["w2", "w2"], fails_with=CRASHES, min_available=min_available)
    assert reboot(cluster, sls=(f"site.boot.{CRASHES}",), nodes=("w1",)).errors == []
    for _ in range(2):
        trace = reboot(cluster, nodes=("w2",))
        assert re.search(r"shop/dns-r1-\d+ on w1 is not ready \(CrashLoopBackOff\)", trace.text)
        assert (trace.outcome, overrides(trace), dns.lowest, disturbed(cluster)) == (Outcome.FAILED, [], 1, ["w1"])
        cluster.wait(3600)


# -- pods that wait for their node


@pytest.mark.parametrize("command", [reboot, deploy])
@pytest.mark.parametrize(("batch_size", "hosts"), [(1, WORKERS), (2, WORKERS), (2, ["w2", "w3"])])
def test_agent_that_needs_a_drained_server_causes_no_deadlock(cluster, command, batch_size, hosts):
    server = cluster.add("server", STATEFUL_SET, ["w1"], has_local_volumes=True)
    agents = cluster.add("agents", DAEMON_SET, hosts, needs="server")
    began = cluster.now()
    assert (command(cluster, batch_size=batch_size).errors, disturbed(cluster), cordoned(cluster)) == ([], WORKERS, [])
    assert (server.ready, agents.ready, cluster.now() - began < 300) == (1, len(hosts), True)


def test_two_members_on_one_node_wait_for_it_together(cluster):
    db = database(cluster, hosts=["w1", "w1", "w2"])
    assert (reboot(cluster).errors, disturbed(cluster), db.ready) == ([], WORKERS, 3)


@pytest.mark.parametrize("fields", [{"cordon": "operator"}, {"marks": {"labels": {}, "taints": ["retired=yes:NoSchedule"]}}])
def test_pod_that_could_not_return_is_not_evicted(cluster, fields):
    db = database(cluster)
    vars(cluster.machines["w1"].kubelet).update(fields)
    assert (reboot(cluster).outcome, disturbed(cluster), db.ready) == (Outcome.FAILED, WORKERS[1:], 3)


# -- a tenant's own trouble


@pytest.fixture(scope="module")
def eight(tmp_path_factory):
    return founded(tmp_path_factory.mktemp("eight") / "pki", EIGHT)


@pytest.fixture
def large(eight, tmp_path):
    cluster = eight.copy(tmp_path / "pki")
    cluster.update_s = 30
    yield cluster
    assert cluster.violations == []


def having(cluster, text):
    return [name for name in EIGHT if cluster.machines[name].kubelet.has(text)]


def fail_while_w7_is_changed(cluster, monkeypatch, hosts, lasting_s):
    app = cluster.add("app", STATEFUL_SET, hosts, start_s=0)
    after(
        monkeypatch,
        "update",
        "w7",
        lambda: app.failing or app.failing.update(dict.fromkeys(app.slots, cluster.now() + lasting_s)),
    )
    configure(cluster, maxPods=200)


@pytest.mark.parametrize("lasting_s", [70, 150, 280, 400])
def test_slow_restart_of_one_pod_undoes_no_change(large, monkeypatch, lasting_s):
    fail_while_w7_is_changed(large, monkeypatch, ["w2"], lasting_s)
    assert (large.run("deploy").errors, having(large, "maxPods: 200")) == ([], EIGHT)


def test_application_that_loses_its_outside_database_undoes_no_change(large, monkeypatch):
    fail_while_w7_is_changed(large, monkeypatch, ["w2", "w3"], 3600)
    large.run("deploy")
    assert {"w1", "w4", "w5", "w6", "w7"} <= {*having(large, "maxPods: 200")}
    large.wait(3600)
    assert (large.run("deploy").errors, having(large, "maxPods: 200")) == ([], EIGHT)


def test_failure_that_returns_with_the_change_is_rolled_back_on_all_nodes(large):
    configure(large, harm="starves-later")
    assert (large.run("deploy").outcome, having(large, "starves-later")) == (Outcome.FAILED, [])


# -- the conditions of the site


def test_change_that_hurts_no_pod_does_not_wait_for_the_storage(cluster):
    cluster.declare(worker={"between_waves": {"ceph": CONDITION | {"stable_s": 120, "timeout_s": 3600}}})
    cluster.declare(workers={name: {"address": address(name), "labels": {"team": "shop"}} for name in WORKERS})
    began = cluster.now()
    assert (cluster.run("deploy").errors, cluster.now() - began < 120) == ([], True)
    assert [cluster.machines[name].kubelet.marks["labels"]["team"] for name in WORKERS] == ["shop"] * 3


def test_storage_that_degrades_during_a_patch_holds_up_the_drain(cluster, monkeypatch):
    cluster.declare(worker={"between_waves": {"ceph": CONDITION}})
    assert cluster.run("deploy").errors == []
    after(monkeypatch, "patch", "w1", lambda: setattr(cluster, "rebuilt_at", cluster.now() + 200))
    assert reboot(cluster, sls=("site.patches",)).errors == []


def test_drains_for_a_rollback_wait_for_the_storage_and_the_workloads(large):
    db = database(large, start_s=20)
    large.rebuild_s = 50
    large.declare(worker={"between_waves": {"ceph": CONDITION}})
    configure(large, harm="exits-later", cgroupRoot="/other")
    trace = large.run("deploy")
    steps = [type(step).__name__ for step in trace.steps]
    assert (trace.outcome, steps[steps.index("RollBack") - 1], db.lowest) == (Outcome.FAILED, "Drain", 2)

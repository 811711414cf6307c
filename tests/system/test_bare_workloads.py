"""Promises 30 to 33 and 38 on real nodes: a roll takes no more of a workload than it can spare, and no loss for a success."""

import shlex
import threading

import pytest
from kclab import worker

from tests.support import TIMEOUT_S
from tests.support.nodes import busy, database, webhook
from tests.support.nodes.database import LOCK, PATCH_DAY, REBOOT, SHORT_WAIT, UNLOCK
from tests.support.nodes.four_workers import boot_ids, changed, cordoned, ready_counts, roll, run
from tests.support.nodes.kubelets import objects, pids
from tests.support.nodes.signals import signalled
from tests.support.nodes.two_workers import WORKERS, deployed, follow, kubelet, problems, shell, status
from tests.support.nodes.variants import merge

DEPLOY = "salt-run k8s_rollout.deploy"
COMMANDS = {"reboot": f"{REBOOT} confirm=True", "deploy": f"{DEPLOY} skip=controller-1"}
# This is the default socket under another name. So the change harms nothing, but it needs a drain.
DRAINING_CHANGE = kubelet(containerRuntimeEndpoint="unix:///var/run/containerd/containerd.sock")
LONG_WAIT = {"worker": {"drain_timeout_s": TIMEOUT_S}}
RETURN_S = 60  # of a slow member; long enough for a command to reach its next drain


@pytest.fixture(scope="module")
def cluster(bare_shared):
    """The controller runs pods, too, so that three members have a node each."""
    with deployed(bare_shared, kubelets=True) as cluster:
        yield cluster


def deploy(cluster, *layers):
    """Deploy a pillar, as a reboot does not see pending edits. Then give each worker a pod, so that worker-1 goes first."""
    cluster.pillar(merge(*layers))
    run(cluster, DEPLOY)
    webhook.spread(cluster)


def test_patch_that_takes_a_database_down_stops_every_command(cluster):
    deploy(cluster, SHORT_WAIT)
    with database.running(cluster, needs_first=True):
        database.assert_bad_patch_stops_at_the_first_node(cluster)

        boots, pods = boot_ids(cluster), busy.pods(cluster.kubectl)
        database.assert_blames(roll(cluster, PATCH_DAY, status=1), "default/db-0")
        assert (boot_ids(cluster), busy.pods(cluster.kubectl)) == (boots, pods)
        assert ([*database.versions(cluster)], cordoned(cluster)) == (["worker-1"], [])

        # A deploy takes only the node of the failing member, as its change might be the cure.
        members, kubelets = database.uids(cluster), pids(cluster, database.HOMES)
        cluster.pillar(merge(SHORT_WAIT, DRAINING_CHANGE))
        database.assert_blames(roll(cluster, DEPLOY, status=1), "default/db-0")
        assert (changed(members, database.uids(cluster)), cordoned(cluster)) == (["db-0"], [])
        assert changed(kubelets, pids(cluster, database.HOMES)) == ["worker-1"]

        cluster.pillar(SHORT_WAIT)
        database.assert_corrected_patch_reaches_all(cluster)
    run(cluster, DEPLOY)
    assert problems(cluster) == set()


@pytest.mark.parametrize(
    ("first", "signal", "second"),
    [("reboot", "INT", "reboot"), ("reboot", "KILL", "reboot"), ("reboot", "KILL", "deploy"), ("deploy", "INT", "reboot")],
)
def test_command_after_an_interrupted_drain_takes_no_second_member(cluster, first, signal, second):
    deploy(cluster, LONG_WAIT)
    if "deploy" in (first, second):
        cluster.pillar(merge(LONG_WAIT, DRAINING_CHANGE))
    # The member takes so long to end that the drain says what it waits for.
    with database.running(cluster, grace_s=20), ready_counts(cluster, "db") as counts:
        boots, members = boot_ids(cluster), database.uids(cluster)
        shell(cluster, "worker-1", LOCK)
        exit_status, _ = signalled(cluster, shlex.split(COMMANDS[first])[1:], after="pod default/db-0", signal=signal)
        assert (exit_status != 0, boot_ids(cluster)) == (True, boots)
        assert database.uids(cluster).get("db-0") != members["db-0"]

        member_returns = threading.Timer(RETURN_S, shell, [cluster, "worker-1", UNLOCK])
        member_returns.start()
        try:
            run(cluster, COMMANDS[second])
        finally:
            member_returns.join()
        assert (changed(members, database.uids(cluster)), cordoned(cluster)) == (["db-0", "db-1"], [])
        if second != first:
            run(cluster, COMMANDS[first])
        database.await_whole(cluster)
        assert changed(boots, boot_ids(cluster)) == WORKERS
    assert min(counts) == 2


def test_daemon_set_that_needs_a_drained_pod_causes_no_deadlock(cluster):
    deploy(cluster, {})
    # The image's own command ends at SIGTERM, so that a shutdown does not wait for it.
    agent = {"name": "agent", "image": worker.POD_IMAGE, "readinessProbe": database.asks("$FIRST_SERVICE_HOST")}
    with database.running(cluster, homes=["worker-1"]):
        busy.create(cluster.kubectl, busy.manifest("DaemonSet", "default", "agent", {"containers": [agent]}))
        try:
            cluster.kubectl("rollout", "status", "daemonset/agent", f"--timeout={TIMEOUT_S}s")
            boots = boot_ids(cluster)
            run(cluster, f"{REBOOT} timeout_s=180 confirm=True")
            assert (changed(boots, boot_ids(cluster)), cordoned(cluster)) == (WORKERS, [])
            cluster.kubectl("wait", "--for=condition=Ready", "pods", "--selector=app in (agent, db)", "--timeout=0")
        finally:
            cluster.kubectl("delete", "daemonset/agent", "--cascade=foreground")
    assert problems(cluster) == set()


def create_queue(cluster):
    """Create a custom resource for which no operator runs, and return the reference by which it owns pods."""
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    spec = {"group": "example.com", "scope": "Namespaced", "names": {"kind": "Queue", "plural": "queues"}, "versions": [version]}
    definition = busy.document("apiextensions.k8s.io/v1", "CustomResourceDefinition", "", "queues.example.com", spec=spec)
    busy.create(cluster.kubectl, definition)
    cluster.kubectl("wait", "--for=condition=Established", "crd/queues.example.com", f"--timeout={TIMEOUT_S}s")
    busy.create(cluster.kubectl, busy.document("example.com/v1", "Queue", "default", "mq"))
    uid = objects(cluster, "queues")["mq"]["metadata"]["uid"]
    return {"apiVersion": "example.com/v1", "kind": "Queue", "name": "mq", "uid": uid, "controller": True}


def create_broker(cluster, owner, name, node):
    """Create a pod of the custom resource, as its operator would."""
    spec = {"containers": [busy.CONTAINER], "terminationGracePeriodSeconds": 0, "nodeName": node}
    pod = busy.document("v1", "Pod", "default", name, {"app": "mq"}, spec=spec)
    pod["metadata"]["ownerReferences"] = [owner]
    busy.create(cluster.kubectl, pod)
    cluster.kubectl("wait", "--for=condition=Ready", f"pod/{name}", f"--timeout={TIMEOUT_S}s")


def test_pod_that_its_operator_does_not_recreate_fails_the_run(cluster):
    # Longer than a minute, so that the run cannot take a pod that stays away for one that was scaled down.
    deploy(cluster, {"worker": {"drain_timeout_s": 75}})
    owner = create_queue(cluster)
    try:
        for number, node in enumerate(database.HOMES):
            create_broker(cluster, owner, f"mq-{number}", node)
        boots = boot_ids(cluster)
        with ready_counts(cluster, "mq") as counts:
            outcome = roll(cluster, COMMANDS["reboot"], status=1)
        assert (min(counts), changed(boots, boot_ids(cluster)), cordoned(cluster)) == (2, ["worker-1"], [])
        assert "Queue default/mq has 2 of 3 pods ready" in outcome.text
        assert "mq-1" in follow(cluster, {"next": outcome.next})

        create_broker(cluster, owner, "mq-0", "worker-1")
        boots = boot_ids(cluster)
        run(cluster, f"{COMMANDS['reboot']} skip=worker-2")
        assert boot_ids(cluster) == boots
    finally:
        cluster.kubectl("delete", "queue/mq", "--cascade=foreground")
        cluster.kubectl("delete", "crd/queues.example.com")
    run(cluster, COMMANDS["reboot"])
    assert problems(cluster) == set()


def test_node_with_a_member_of_a_degraded_database_is_set_aside_and_remembered(cluster):
    deploy(cluster, SHORT_WAIT)
    with database.running(cluster, homes=["worker-1", "controller-1", "controller-1"]):
        shell(cluster, "controller-1", LOCK)
        cluster.kubectl("delete", "pod/db-2")
        cluster.wait_for("the new member", lambda: "db-2" in database.uids(cluster))
        boots, members = boot_ids(cluster), database.uids(cluster)
        database.write_version(cluster, "only")
        outcome = roll(cluster, PATCH_DAY, status=1)
        assert [*outcome.record["set_aside"]] == ["worker-1"] and "default/db" in outcome.record["set_aside"]["worker-1"]
        assert (changed(boots, boot_ids(cluster)), database.uids(cluster), cordoned(cluster)) == (["worker-2"], members, [])
        (problem,) = [problem for problem in status(cluster) if problem["nodes"] == ["worker-1"]]

        shell(cluster, "controller-1", UNLOCK)
        database.await_whole(cluster)
        boots = boot_ids(cluster)
        with ready_counts(cluster, "db") as counts:
            follow(cluster, problem)
        assert (min(counts), changed(boots, boot_ids(cluster))) == (2, ["worker-1"])
        assert database.versions(cluster) == dict.fromkeys(WORKERS, ("only", True))
    assert problems(cluster) == set()


def test_sls_that_is_corrected_after_one_machine_reaches_all(cluster):
    deploy(cluster, {})
    database.write_version(cluster, "first")
    exit_status, _ = signalled(cluster, shlex.split(PATCH_DAY)[1:], after="wave 2 of 2")
    assert (exit_status, database.versions(cluster)["worker-1"]) == (1, ("first", True))
    database.write_version(cluster, "corrected")
    run(cluster, PATCH_DAY)
    assert (database.versions(cluster), cordoned(cluster)) == (dict.fromkeys(WORKERS, ("corrected", True)), [])
    assert problems(cluster) == set()


def test_second_name_after_skip_is_refused(cluster):
    boots, pods = boot_ids(cluster), busy.pods(cluster.kubectl)
    assert "skip=worker-1,worker-2" in run(cluster, "salt-run k8s_rollout.reboot skip=worker-1 worker-2 confirm=True", status=1)
    assert (boot_ids(cluster), busy.pods(cluster.kubectl), cordoned(cluster)) == (boots, pods, [])

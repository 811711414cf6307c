"""A workload counts as available only in its latest version, and by its own strategy."""

import pytest

from k8s_core.machine.cluster import manifest_proof
from k8s_core.model.nodes.node_reports import NO_NETWORK
from k8s_core.model.objects import availability, pod_status

AVAILABLE = [{"type": "Available", "status": "True"}]
PARTITION, ON_DELETE = {"updateStrategy": {"rollingUpdate": {"partition": 1}}}, {"updateStrategy": {"type": "OnDelete"}}


def counts(replicas, updated, available, **others):
    return {"replicas": replicas, "updatedReplicas": updated, "availableReplicas": available, **others}


@pytest.mark.parametrize(
    ("kind", "spec", "status", "text"),
    [
        ("Deployment", {}, counts(2, 2, 2, conditions=AVAILABLE), ""),
        ("Deployment", {}, counts(2, 2, 2, conditions=AVAILABLE, observedGeneration=1), "has not been taken up"),
        ("Deployment", {}, counts(3, 1, 2, conditions=AVAILABLE), "has 2 of 2 pods available, and 2 not updated"),
        ("Deployment", {}, counts(3, 2, 1, conditions=AVAILABLE), "has 1 of 2 pods available, and 1 not updated"),
        ("Deployment", {}, counts(2, 2, 1, conditions=AVAILABLE), ""),
        ("Deployment", {}, counts(2, 2, 1), "has 1 of 2 pods available"),
        ("Deployment", {}, counts(2, 2, 0, conditions=AVAILABLE), "has 0 of 2 pods available"),
        ("Deployment", {"replicas": 0}, counts(0, 0, 0, conditions=AVAILABLE), ""),
        ("Deployment", {"paused": True}, counts(2, 0, 2), ""),
        ("StatefulSet", {}, counts(2, 1, 2), "has 2 of 2 pods available, and 1 not updated"),
        ("StatefulSet", PARTITION, counts(2, 1, 2), ""),
        ("StatefulSet", ON_DELETE, counts(2, 0, 2), ""),
        ("StatefulSet", ON_DELETE, counts(2, 0, 1), "has 1 of 2 pods available"),
        ("ReplicaSet", {}, {"availableReplicas": 2}, ""),
        ("Job", {}, {"active": 1}, "has not completed"),
        ("Job", {"suspend": True}, {}, ""),
        ("Pod", {}, {"phase": "Running"}, "is not ready"),
        ("Pod", {}, {"phase": "Succeeded"}, ""),
        ("APIService", {}, {}, "is not available"),
    ],
)
def test_shortfall(kind, spec, status, text):
    parts = {"metadata": {"generation": 2}, "spec": {"replicas": 2} | spec, "status": {"observedGeneration": 2} | status}
    short = availability.shortfall({"kind": kind, **parts})
    assert short.text.startswith(text) if text else short is None


@pytest.mark.parametrize(
    ("status", "message", "is_down"), [("True", "", False), ("Unknown", "", True), ("False", NO_NETWORK, False)]
)
def test_node_that_lacks_its_network_excuses_no_pod(status, message, is_down):
    assert (
        manifest_proof.is_down({"status": {"conditions": [{"type": "Ready", "status": status, "message": message}]}}) is is_down
    )


def test_cause_quotes_no_message_for_a_file_from_the_pillar():
    state = {"waiting": {"reason": "RunContainerError", "message": "exec: hunter2"}}
    pod = {"metadata": {"name": "a"}, "spec": {"nodeName": "w1"}, "status": {"containerStatuses": [{"state": state}]}}
    assert availability.cause({}, [pod], (), is_secret=True) == "its pod a on w1: RunContainerError"


def test_failing_init_container_is_the_reason_that_a_pod_is_not_ready():
    done = {"ready": True, "state": {"terminated": {"reason": "Completed"}}}
    failing, waiting = ({"state": {"waiting": {"reason": reason}}} for reason in ("CrashLoopBackOff", "PodInitializing"))
    pod = {"status": {"initContainerStatuses": [done, failing], "containerStatuses": [waiting]}}
    assert pod_status.why_not_ready(pod) == "CrashLoopBackOff"


@pytest.mark.parametrize(
    ("revisions", "wanted", "misscheduled", "updated", "is_excused"),
    [
        ({"w1": "new", "w2": "new", "dead": "old"}, 3, 0, 2, True),
        ({"w1": "new", "w2": "new", "dead": "new"}, 3, 0, 3, True),
        ({"w1": "new", "w2": "old", "dead": "new"}, 3, 0, 2, False),
        ({"w1": "new", "w2": "old", "dead": "old"}, 2, 1, 1, False),
        ({"w1": "new", "dead": "old"}, 2, 1, 1, False),
    ],
    ids=["old pod is down", "new pod is down", "stalled update", "running update", "refused pod"],
)
def test_node_that_is_down_excuses_no_pod_of_another_node(revisions, wanted, misscheduled, updated, is_excused):
    ready = {"conditions": [{"type": "Ready", "status": "True"}]}
    pods = [
        {"metadata": {"labels": {availability.REVISION: revision}}, "spec": {"nodeName": node}, "status": ready}
        for node, revision in revisions.items()
    ]
    status = {"desiredNumberScheduled": wanted, "numberMisscheduled": misscheduled, "updatedNumberScheduled": updated}
    status |= {"numberAvailable": len(pods) - 1, "observedGeneration": 1}
    daemon_set = {"kind": "DaemonSet", "metadata": {"generation": 1}, "spec": {}, "status": status}
    assert availability.lacks_only(daemon_set, pods, {"dead"}) is is_excused


@pytest.mark.parametrize(
    ("policy", "phase", "is_done"), [("Never", "Running", False), ("Never", "Succeeded", True), ("Always", "Running", True)]
)
def test_pod_that_is_a_hook_is_done_when_it_has_completed(policy, phase, is_done):
    pod = {"kind": "Pod", "metadata": {"annotations": {"helm.sh/hook": "post-install"}}, "spec": {"restartPolicy": policy}}
    pod["status"] = {"phase": phase, "conditions": [{"type": "Ready", "status": "True"}]}
    assert (availability.shortfall(pod) is None) is is_done

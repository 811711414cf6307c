"""On data that are too large for a spare copy in memory, the cluster's own work neither refuses a change nor hides its harm."""

import base64
import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from k8s_core.machine.rehearsal import baseline, sandbox
from k8s_core.model.util.units import MIB
from tests.support.nodes import busy
from tests.support.nodes.busy import document, flags, manifest, once, report, run
from tests.support.nodes.variants import NO_POD_SECURITY, NO_SHUTDOWN_DELAY, variant

ADMISSION = "admissionregistration.k8s.io/v1"
PATIENT = {"rollout": {"rehearsal": {"timeout_s": 300}}}
TOLERANT = {"tolerations": [{"key": key, "operator": "Exists"} for key in (busy.PHANTOM, "node.kubernetes.io/not-ready")]}


@pytest.fixture(scope="module")
def cluster(bare_shared):
    cluster = variant(bare_shared, NO_SHUTDOWN_DELAY, NO_POD_SECURITY, PATIENT, controllers=1)
    for node in cluster.lab.nodes[1:]:
        node.kill()
    run(cluster, "deploy")
    ballast = {"ballast": base64.b64encode(os.urandom(MIB - 1024)).decode()}
    for first in range(0, baseline.SMALL_MIB + 10, 10):
        names = [f"ballast-{number}" for number in range(first, first + 10)]
        busy.create(cluster.kubectl, *(document("v1", "ConfigMap", "default", name, binaryData=ballast) for name in names))
    yield cluster
    cluster.lab.pillar(None)


def rehearse(cluster, change, meanwhile, status):
    """Return the report of a rehearsal, and call ``meanwhile`` as soon as that has its snapshot."""
    is_started = ["test", "-e", f"{sandbox.UNITS}/{sandbox.UNIT.format('etcd')}.service"]
    with ThreadPoolExecutor() as pool:
        result = pool.submit(report, cluster, "rehearse", once(change), status=status)
        cluster.wait_for("the snapshot", lambda: result.done() or not cluster.nodes[0].exec(is_started, check=False).returncode)
        meanwhile()
        return result.result()


def pod_names(cluster, namespace):
    return cluster.kubectl(
        "get", "pods", "-n", namespace, "-o", "jsonpath={.items[?(@.spec.nodeName)].metadata.name}"
    ).stdout.split()


def test_pod_that_the_cluster_is_about_to_delete_refuses_no_change(cluster):
    """A policy, which no sandbox has, keeps the cluster from deleting the pod of a tainted Node until the snapshot is taken."""
    busy.create(cluster.kubectl, busy.phantom(), manifest("DaemonSet", "monitoring", "agent", TOLERANT))
    (pod,) = cluster.wait_for("the pod", lambda: pod_names(cluster, "monitoring"))
    rules = [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["DELETE"], "resources": ["pods"]}]
    policy = {"matchConstraints": {"resourceRules": rules}, "validations": [{"expression": "false"}]}
    binding = {"policyName": "keep", "validationActions": ["Deny"]}
    busy.create(
        cluster.kubectl,
        document(ADMISSION, "ValidatingAdmissionPolicy", "", "keep", spec=policy),
        document(ADMISSION, "ValidatingAdmissionPolicyBinding", "", "keep", spec=binding),
    )
    delete = ["delete", "pod", "-n", "monitoring", pod, "--force", "--ignore-not-found"]
    cluster.wait_for("the policy", lambda: cluster.kubectl(*delete, "--dry-run=server", check=False).returncode)
    cluster.kubectl("taint", "node", busy.PHANTOM, "spot=ends:NoExecute")

    def let_it_go():
        cluster.kubectl("delete", "validatingadmissionpolicybinding", "keep")
        cluster.wait_for("the deletion", lambda: not cluster.kubectl(*delete, check=False).returncode)

    result = rehearse(cluster, flags("apiserver", v=3), let_it_go, status=0)
    assert (result["affected"], result["not_checked"]) == ([], [])
    assert ("agent", "stability") in [(entry["name"], entry["check"]) for entry in result["already_failing"]]


def test_workload_that_breaks_after_the_snapshot_hides_no_harm(cluster):
    pod = {"hostNetwork": True, "serviceAccountName": "exporter"}
    busy.create(
        cluster.kubectl, document("v1", "ServiceAccount", "metrics", "exporter"), manifest("CronJob", "metrics", "export", pod)
    )

    def break_it():
        cluster.kubectl("delete", "serviceaccount", "-n", "metrics", "exporter")

    result = rehearse(cluster, busy.pod_security("baseline"), break_it, status=1)
    assert [(entry["name"], entry["check"]) for entry in result["affected"]] == [("export", "admission")]

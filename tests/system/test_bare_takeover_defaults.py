"""
Release 1.3.0 builds a cluster with a worker, a privileged workload and a plain backup, and the formula is updated. The operator
does only what the commands print. The tests continue from each other.
"""

import json
from types import SimpleNamespace

import pytest
from kclab import master as lab_master
from kclab import tasks, worker

from tests.support import TIMEOUT_S
from tests.support.nodes import advice
from tests.support.nodes.kubelets import objects
from tests.support.nodes.released import RELEASES, install, uninstall
from tests.support.nodes.stored import SETS, confirmed, runner
from tests.support.nodes.variants import SHORT_REHEARSAL

AGENT = {
    "apiVersion": "apps/v1",
    "kind": "Deployment",
    "metadata": {"name": "agent"},
    "spec": {
        "selector": {"matchLabels": {"app": "agent"}},
        "template": {
            "metadata": {"labels": {"app": "agent"}},
            "spec": {
                "terminationGracePeriodSeconds": 1,
                "containers": [{"name": "agent", "image": worker.POD_IMAGE, "securityContext": {"privileged": True}}],
            },
        },
    },
}


def containers(cluster):
    pods = json.loads(cluster.kubectl("get", "pods", "--all-namespaces", "-o", "json").stdout)["items"]
    return {(status["containerID"], status["restartCount"]) for pod in pods for status in pod["status"]["containerStatuses"]}


def backups(cluster, pattern):
    return sorted(path.name for path in (cluster.lab.master.root / SETS[1:]).glob(pattern))


def causes(cluster):
    return {problem["cause"]: problem["next"] for problem in advice.status(cluster)["problems"]}


@pytest.fixture(scope="module")
def old(bare_shared):
    lab = bare_shared.lab

    class OneController(type(bare_shared)):
        nodes = lab.nodes[:1]

    cluster = OneController(lab)
    try:
        lab.boot_with_mirror(workers=1)
        worker.declare(lab, flannel=False, coredns=False)
        install(lab, RELEASES["1.3.0"], cluster.nodes)
        cluster.pillar({"backups": {"keep": 1}, **SHORT_REHEARSAL})
        runner(cluster, "k8s_rollout.deploy")
        worker.connect(lab)
        cluster.kubectl("apply", "-f", "-", input=json.dumps(AGENT))
        cluster.kubectl("rollout", "status", "deployment/agent", f"--timeout={TIMEOUT_S}s")
        cluster.kubectl("create", "secret", "generic", "precious", "--from-literal=key=value")
        runner(cluster, "k8s_rollout.backup")
        (plain,) = backups(cluster, "*.tar")
        lab_master.link_formula(lab.master)
        yield SimpleNamespace(cluster=cluster, plain=plain, containers=containers(cluster))
    finally:
        uninstall(lab)
        tasks.install(lab.master)


def test_status_names_what_the_master_lacks(old):
    assert {"TimerMissing", "BackupCannotBeEncrypted"} <= set(causes(old.cluster))


def test_update_restarts_no_pod_and_asks_for_a_copy_of_the_identity(old):
    cluster = old.cluster
    assert "k8s_rollout.identity stored=True" in cluster.lab.master.exec([*tasks.TOOL, *tasks.distant_schedules()]).stdout
    output = runner(cluster, "k8s_rollout.deploy")
    print(output)
    assert tasks.IDENTITY in output
    assert "in default: Deployment agent (privileged)" in output  # which enforcement would refuse
    assert containers(cluster) == old.containers
    assert set(causes(cluster)) == {"IdentityNotStored"}


def test_plain_backup_stays_until_the_identity_is_stored(old):
    cluster = old.cluster
    runner(cluster, "k8s_rollout.backup")
    assert (backups(cluster, "*.tar"), len(backups(cluster, "*.tar.age"))) == ([old.plain], 1)
    advice.follow(cluster, causes(cluster)["IdentityNotStored"])
    assert causes(cluster) == {}


def test_plain_backup_restores_and_privileged_pods_are_still_admitted(old):
    cluster = old.cluster
    cluster.kubectl("delete", "secret", "precious")
    runner(cluster, *confirmed(cluster, f"{SETS}/{old.plain}"))
    assert cluster.kubectl("get", "secret", "precious", "-o", "jsonpath={.data.key}").stdout == "dmFsdWU="
    assert containers(cluster) == old.containers

    assert "would violate PodSecurity" in cluster.kubectl("rollout", "restart", "deployment/agent").stderr
    cluster.kubectl("rollout", "status", "deployment/agent", f"--timeout={TIMEOUT_S}s")
    assert [deployment["status"]["readyReplicas"] for deployment in objects(cluster, "deployments").values()] == [1]

"""A stretched cluster, a far master, a partition and 100 MB of Secrets are no reason for a failure, or for a false problem."""

import base64
import contextlib
import json
import os

import pytest
from kclab import worker

from tests.support.nodes import firewall, stored
from tests.support.nodes.advice import await_health, etcdctl, follow, problem, status
from tests.support.nodes.variants import NO_SHUTDOWN_DELAY, SHORT_REHEARSAL, merge, variant

SITES = {  # the far machines, and each way's milliseconds and percent of loss; docs/compatibility.md states them
    "stretched cluster": (["controller-3", "worker-2"], 40, 2),
    "far master": (["salt-master"], 75, 0),
}
SECRETS, SECRET_BYTES = 200, 500_000
SCANS, SENT = "etcd_mvcc_hash_rev_duration_seconds_count", "etcd_network_client_grpc_sent_bytes_total"


@pytest.fixture(scope="module")
def cluster(disposable_shared):
    lab = disposable_shared.lab
    lab.boot_with_mirror(workers=2)
    worker.declare(lab)
    stored.runner(disposable_shared, "k8s_rollout.deploy")
    await_health(disposable_shared)
    yield variant(disposable_shared, SHORT_REHEARSAL)
    lab.pillar(None)
    lab.remove_kubelets()


def causes(cluster):
    return [(entry["cause"], entry["nodes"]) for entry in status(cluster)["problems"]]


@pytest.mark.parametrize("site", SITES, ids=lambda site: site.replace(" ", "_"))
def test_status_flag_change_and_backup_work_at_a_distance(cluster, site):
    names, milliseconds, loss_percent = SITES[site]
    before = cluster.processes()
    with contextlib.ExitStack() as delays:
        for name in names:
            delays.enter_context(cluster.lab.node(name).delayed(milliseconds, loss_percent))
        assert causes(cluster) == []
        cluster.pillar(merge(NO_SHUTDOWN_DELAY, {"apiserver": {"settings": {"audit-log-maxage": milliseconds}}}))
        stored.runner(cluster, "k8s_rollout.deploy")
        assert cluster.renewed(before) == {(node.name, "kube-apiserver") for node in cluster.nodes}
        earlier = stored.last_set(cluster)
        stored.runner(cluster, "k8s_rollout.backup")
        assert stored.last_set(cluster) != earlier
        assert causes(cluster) == []


def test_member_that_is_cut_off_is_the_only_problem(cluster):
    node = cluster.lab.node("controller-2")
    node.exec(["nft", firewall.NO_PEERS])
    try:
        cluster.wait_for("the cause", lambda: ("MemberCutOff", [node.name]) in causes(cluster))
        for _ in range(2):  # a third of the requests hang, so one status may be lucky
            assert causes(cluster) == [("MemberCutOff", [node.name])]
        node.exec(["systemctl", "stop", "etcd"])
    finally:
        node.exec(["nft", "delete table inet no_peers"])
    node.exec(["systemctl", "start", "etcd"])
    await_health(cluster)


def test_status_reads_no_secret_and_still_names_a_lost_key(cluster):
    data = {"value": base64.b64encode(os.urandom(SECRET_BYTES)).decode()}
    secrets = [{"apiVersion": "v1", "kind": "Secret", "metadata": {"name": f"s{n}"}, "data": data} for n in range(SECRETS)]
    cluster.kubectl("create", "-f", "-", input="\n".join(map(json.dumps, secrets)))
    for node in cluster.nodes:  # a consistent read waits until that server's cache has all Secrets
        cluster.kubectl("--server", f"https://{node.address}:6443", "get", "secrets", "--field-selector=metadata.name=none")
    scans, sent = stored.metric(cluster, SCANS), sum(stored.metric(cluster, SENT).values())
    assert (causes(cluster), stored.metric(cluster, SCANS)) == ([], scans)
    output = stored.runner(cluster, "k8s_rollout.deploy")
    assert ("Unknown" in output, stored.metric(cluster, SCANS)) == (False, scans), output
    assert sum(stored.metric(cluster, SENT).values()) - sent < SECRETS * SECRET_BYTES / 5

    key = "/registry/secrets/default/the-last"
    etcdctl(cluster.nodes[0], f"put {key} k8s:enc:secretbox:v1:lost-key:{'0123456789' * 4}")
    entry = problem(cluster, "UnreadableObject")
    assert entry["next"].endswith(key)
    follow(cluster, entry["next"])
    await_health(cluster)

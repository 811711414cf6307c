"""A backup of an etcd that is too large for a scan and for one window has the majority's data, and restores."""

import gzip
import json
import mmap
import re

import pytest

from tests.support.nodes import new_master
from tests.support.nodes.advice import ETCDCTL, etcdctl
from tests.support.nodes.stored import last_set, metric, runner, unpacked

VALUES = 230  # of 1 MB, so that two windows travel at once in each direction
SOUND, DAMAGED = b"a-value-as-it-was-written", b"a-value-as-a-disk-left-it"


@pytest.fixture(scope="module")
def cluster(disposable_shared):
    node = disposable_shared.nodes[0]
    new_master.run(node, f"{ETCDCTL}for n in $(seq {VALUES}); do head -c 1000000 /dev/urandom | etcdctl put /large/$n; done")
    etcdctl(node, f"put /marker {SOUND.decode()}")
    compact(disposable_shared)
    return disposable_shared


def compact(cluster):
    """Compact twice as the API servers do in a quarter of an hour, and wait until all members have done so."""

    def put(value):
        return json.loads(etcdctl(cluster.nodes[0], f"put compact_rev_key {value} -w json"))["header"]["revision"]

    revision = put(0)
    for _ in range(2):
        former, revision = revision, put(revision)
        finished = metric(cluster, "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds_count")
        etcdctl(cluster.nodes[0], f"compaction {former}")
        cluster.wait_for("the compaction", lambda before=finished: has_compacted(cluster, before))


def has_compacted(cluster, before):
    now = metric(cluster, "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds_count")
    return all(now[name] > before[name] for name in now)


def back_up(cluster):
    """Take a backup that has the sound value and makes no member scan its data. Return what the command prints."""
    scans = metric(cluster, "etcd_mvcc_hash_rev_duration_seconds_count")
    output = runner(cluster, "k8s_rollout.backup")
    assert metric(cluster, "etcd_mvcc_hash_rev_duration_seconds_count") == scans
    data = gzip.decompress(unpacked(cluster, (cluster.lab.master.root / last_set(cluster)[1:]).read_bytes())["etcd.db.gz"])
    assert (SOUND in data, DAMAGED in data, len(data) > VALUES * 10**6) == (True, False, True)
    return output


def damage(node):
    """Change the value under a running member, which has its database mapped. A damaged member would not start."""
    node.freeze()
    try:
        with open(node.root / "var/lib/etcd/member/snap/db", "r+b") as file, mmap.mmap(file.fileno(), 0) as database:
            at = 0
            while (at := database.find(SOUND, at)) >= 0:
                database[at : at + len(SOUND)] = DAMAGED
    finally:
        node.thaw()


def test_damaged_leader_gives_no_snapshot_and_no_member_is_paused(cluster):
    node = cluster.nodes[0]
    damage(node)
    assert DAMAGED.decode() in etcdctl(node, "get /marker")
    member = format(json.loads(etcdctl(node, "endpoint status -w json"))[0]["Status"]["header"]["member_id"], "x")
    for other in cluster.nodes[1:]:  # only the leader can do this
        other.exec(["bash", "-c", f"{ETCDCTL}etcdctl move-leader {member}"], check=False)
    assert metric(cluster, "etcd_server_is_leader")[node.name] == 1

    compact(cluster)  # the kept hashes are from before the damage
    output = back_up(cluster)
    assert re.search("snapshot from controller-[23]", output)
    assert f"{node.name}: its etcd member does not have the data of the cluster's majority" in output


def test_preview_sends_the_snapshot_to_one_controller_and_the_restore_to_all(cluster):
    def holders():
        return [node.name for node in cluster.nodes if list(node.root.glob("var/backups/kubernetes_controller/restore-*"))]

    back_up(cluster)
    path = last_set(cluster)
    output = runner(cluster, "k8s_rollout.restore", path)
    assert holders() == re.findall(r"passed its rehearsal on (controller-\d)", output)[:1] != []
    runner(cluster, "k8s_rollout.restore", path, re.search(r"confirm=\w+", output)[0])
    assert [SOUND.decode() in etcdctl(node, "get /marker") for node in cluster.nodes] == [True] * 3
    assert (holders(), cluster.health()[0]) == ([], 0)

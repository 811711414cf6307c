"""Faults of etcd's members and of RBAC: each case follows only what ``k8s_rollout.status`` says, and ends healthy."""

import concurrent.futures
import gzip
import json
import re

import pytest

from tests.support.nodes import new_master, stored
from tests.support.nodes.advice import ETCDCTL, await_health, documented, etcdctl, follow, problem, repair, run, status
from tests.support.nodes.firewall import NO_PEERS
from tests.support.nodes.variants import UNREHEARSED


@pytest.fixture
def cluster(disposable_shared):
    yield disposable_shared
    await_health(disposable_shared)


def test_rbac_defaults_are_restored(cluster):
    """One binding is edited, and then all others are deleted."""
    binding = "clusterrolebinding/system:kube-scheduler"
    cluster.kubectl("patch", binding, "--type=merge", "-p", '{"subjects": []}')
    assert f"the subject of {binding}" in problem(cluster, "RBACDefaultsMissing")["message"]
    others = "clusterrolebindings?fieldSelector=metadata.name%21%3Dsystem%3Akube-scheduler"
    cluster.kubectl("delete", "--raw", f"/apis/rbac.authorization.k8s.io/v1/{others}", check=False)
    cluster.wait_for("the loss of all rights", lambda: cluster.kubectl("get", "nodes", check=False).returncode)
    repair(cluster, problem(cluster, "RBACDefaultsMissing"))
    assert cluster.kubectl("auth", "can-i", "*", "*").stdout.strip() == "yes"
    assert cluster.kubectl("get", binding, "-o", "jsonpath={.subjects[*].name}").stdout == "system:kube-scheduler"


def short_status(cluster):
    """Return a status whose hanging checks are cut short, or None if a busy controller has sent its whole report too late."""
    record = status(cluster, 12)
    return None if any("check of this controller timed out" in entry["message"] for entry in record["problems"]) else record


def test_member_that_is_cut_off_is_stopped_and_keeps_its_data(cluster):
    node, identity = cluster.nodes[0], "stat -c %i /var/lib/etcd/member/wal"
    before = new_master.run(node, identity)
    node.exec(["nft", NO_PEERS])
    try:
        entry = problem(cluster, "MemberCutOff")
        for _ in range(3):
            problems = cluster.wait_for("the reports of all controllers", lambda: short_status(cluster))["problems"]
            assert [(entry["cause"], entry["nodes"]) for entry in problems] == [("MemberCutOff", [node.name])]
        assert run(cluster, "repair", "confirm=True").returncode
        assert entry["next"] == documented(entry)
        follow(cluster, entry["next"])
        entry = problem(cluster, "PeersUnreachable")
        for _ in range(12):
            cluster.kubectl(
                "--server", f"https://{cluster.nodes[1].address}:6443", "--request-timeout=5s", "get", "ns", "default"
            )
        assert run(cluster, "repair", "confirm=True").returncode
    finally:
        node.exec(["nft", "delete table inet no_peers"])
    assert "Successfully connected" in follow(cluster, entry["next"])
    assert run(cluster, "deploy").returncode == 0
    assert new_master.run(node, identity) == before


def test_removed_member_returns(cluster):
    node = cluster.lab.node("controller-3")
    (member,) = [line.partition(",")[0] for line in etcdctl(node, "member list").splitlines() if node.name in line]
    node.exec(["systemctl", "stop", "etcd"])
    exit_status, table = cluster.health(node.name, tries=1)
    assert (exit_status, table[node.name]["etcd"].startswith("NOT OK  no process")) == (1, True), table
    cluster.wait_for(
        "a leader", lambda: not cluster.nodes[0].exec(["bash", "-c", f"{ETCDCTL}etcdctl get a"], check=False).returncode
    )
    etcdctl(cluster.nodes[0], f"member remove {member}")
    node.exec(["systemctl", "start", "--no-block", "etcd"])
    repair(cluster, problem(cluster, "MemberRemoved"))


def written_keys(cluster, path):
    """Return which side of the split the snapshot in a backup has."""
    data = gzip.decompress(stored.unpacked(cluster, path.read_bytes())["etcd.db.gz"])
    return [key for key in ("/only-here", "/of-the-majority") if key.encode() in data]


def test_member_restored_alone_gives_no_backup_and_is_rebuilt(cluster):
    node, sets = cluster.nodes[0], cluster.lab.master.root / stored.SETS[1:]
    cluster.pillar({"backups": {"schedule": "2099-01-01", "directory": "/var/backups/scheduled"}})
    assert cluster.apply(sls="kubernetes_controller.backups", target=node.name)[node.name].ok
    peer = f"https://{node.address}:2380"
    etcdctl(node, "snapshot save /root/alone.db")
    script = f"""
        systemctl stop etcd
        $(ls -d /opt/etcd/*/bin/etcdutl | tail -n 1) snapshot restore /root/alone.db --data-dir /root/alone \\
            --name {node.name} --initial-cluster {node.name}={peer} --initial-advertise-peer-urls {peer}
        chown -R --reference=/var/lib/etcd/member /root/alone
        rm -r /var/lib/etcd/member /root/alone.db; mv /root/alone/member /var/lib/etcd/; rmdir /root/alone
        systemctl start --no-block etcd
    """
    new_master.run(node, script)
    cluster.wait_for("the member", lambda: not node.exec(["systemctl", "is-active", "etcd"], check=False).returncode)
    cluster.pillar()
    entry = cluster.wait_for("a problem", lambda: status(cluster)["problems"])[0]
    assert (entry["nodes"], entry["next"]) == ([node.name], "salt-run k8s_rollout.repair")
    etcdctl(node, "put /only-here written-during-the-split")
    etcdctl(cluster.nodes[1], "put /of-the-majority written-during-the-split")
    output = run(cluster, "backup").stdout
    assert re.search("snapshot from controller-[23]", output) and f"{node.name}: its etcd member does not have the data" in output
    node.exec(["systemctl", "start", "kubernetes-backup.service"])
    (scheduled,) = (node.root / "var/backups/scheduled").glob("*.tar.age")
    assert [written_keys(cluster, path) for path in (scheduled, max(sets.glob("*.tar.age")))] == [["/of-the-majority"]] * 2

    before = {*sets.glob("*.tar.age")}
    # A deploy would refuse these edits, and they do not concern the repair.
    cluster.pillar({"scheduler": {"settings": {"no-such-flag": 1}}, "cluster": {"pod_cidr": "10.201.0.0/16"}})
    assert "would be missing from the cluster" in run(cluster, "repair").stdout
    (place,) = set(re.findall(r"previous etcd data are in (\S+)\. Writes that only", repair(cluster, entry)))
    assert [written_keys(cluster, path) for path in {*sets.glob("*.tar.age")} - before] == [["/of-the-majority"]]
    assert place.startswith("/var/lib/etcd.before-repair-")
    assert not etcdctl(node, "get /only-here").strip()
    cluster.pillar()
    new_master.run(node, f"grep -q written-during-the-split {place}/member/snap/db && rm -r {place}")


def schedulers(cluster):
    """Return the live generation of each scheduler."""
    return [generation for (_, component), (generation, *_) in cluster.processes().items() if component == "kube-scheduler"]


def test_only_a_rollout_repairs_a_lost_quorum(cluster):
    """A change of the pillar is pending meanwhile."""
    (first, second, third), before = cluster.nodes, schedulers(cluster)
    for node in (second, third):
        node.exec(["systemctl", "stop", "etcd"])
    cluster.pillar({"scheduler": {"settings": {"v": 3}}})
    with concurrent.futures.ThreadPoolExecutor() as pool:  # the state run waits for etcd for more than a minute
        applying = pool.submit(cluster.apply, f"pillar={json.dumps({'kubernetes_controller': UNREHEARSED})}", target=first.name)
        exit_status, table = cluster.health(second.name, tries=1)
        assert (exit_status, table[second.name]["etcd"][:6]) == (1, "NOT OK"), table
        cluster.wait_for("no quorum", lambda: [entry["cause"] for entry in status(cluster, 12)["problems"]][:1] == ["NoQuorum"])
        third.exec(["systemctl", "stop", "salt-minion"])
        problems = status(cluster, timeout_s=12)["problems"]
        third.exec(["systemctl", "start", "salt-minion"])
    assert [entry["cause"] for entry in problems][:2] == ["NoResponse", "NoQuorum"]
    assert "etcd" in "\n".join(applying.result()[first.name].failures)
    new_master.wait_for_minions(cluster.lab)
    refusal = run(cluster, "repair", "confirm=True")
    assert (refusal.returncode, "No repair is safe" in refusal.stdout) == (1, True)
    assert schedulers(cluster) == before

    assert documented(problems[1]).partition("#")[0].strip() == problems[1]["next"]
    assert "succeeded" in follow(cluster, problems[1]["next"])
    assert not {*schedulers(cluster)} & {*before}

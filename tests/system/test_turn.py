"""Promise 4: what serves is interrupted one node at a time. Nothing is changed back, so the order of the tests counts."""

import json
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.nodes.variants import UNREHEARSED, variant

LONGER_RETENTION = {"apiserver": {"settings": {"audit-log-maxage": 41}}}
SAMPLER = """
import http.client, json, ssl, sys, threading, time
context, samples, asking = ssl._create_unverified_context(), [], []

def ready(address, answers):
    try:
        connection = http.client.HTTPSConnection(address, 6443, timeout=10, context=context)
        connection.request("GET", "/readyz?exclude=etcd&exclude=etcd-readiness")  # etcd may elect a leader
        answers[address] = connection.getresponse().status == 200
    except (OSError, http.client.HTTPException):
        answers[address] = False

until_stdin_ends = threading.Thread(target=sys.stdin.read)
until_stdin_ends.start()
began = time.monotonic()
while until_stdin_ends.is_alive():
    samples.append({})
    for address in sys.argv[1:]:  # nobody waits for the slow one
        asking.append(threading.Thread(target=ready, args=(address, samples[-1])))
        asking[-1].start()
    time.sleep(max(0, began + 0.1 * len(samples) - time.monotonic()))
[one.join() for one in asking]
print(json.dumps([sum(answers.values()) for answers in samples]))
"""


@pytest.fixture(scope="module")
def cluster(disposable_shared):
    return variant(disposable_shared, UNREHEARSED)


def test_three_simultaneous_runs_keep_two_api_servers_ready(cluster):
    before = cluster.processes()
    inside = ["nsenter", f"--net=/run/netns/{cluster.lab.netns}", sys.executable, "-c", SAMPLER]
    sampler = subprocess.Popen(
        [*inside, *(node.address for node in cluster.nodes)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    )
    cluster.pillar(LONGER_RETENTION)
    answers = cluster.apply()
    samples = json.loads(sampler.communicate("")[0])
    assert sorted(answers) == [node.name for node in cluster.nodes]
    for minion, answer in answers.items():
        assert answer.ok, (minion, answer.failures)
        assert list(answer.changes) == ["kube-apiserver runs as declared"], minion
        changes = answer.changes["kube-apiserver runs as declared"]
        assert changes["flags"] == {"audit-log-maxage": {"old": "30", "new": "41"}}, minion
        assert set(changes) == {"generation", "flags", "process"}, minion
    assert cluster.renewed(before) == {(node.name, "kube-apiserver") for node in cluster.nodes}
    assert min(samples) >= 2, f"{min(samples)} of 3 ready at worst, in {len(samples)} samples"
    assert min(samples) < 3, "no restart was seen, so nothing was proven"


def test_frozen_lock_holder_restarts_nothing(cluster):
    node, place = cluster.nodes[0], (cluster.nodes[0].name, "kube-scheduler")
    link = node.root / cluster.homes["kube-scheduler"][1:] / "live"
    before, generation = cluster.processes()[place], link.readlink()
    cluster.pillar({"scheduler": {"settings": {"kube-api-burst": 101}}})
    with ThreadPoolExecutor() as pool:
        run = pool.submit(cluster.apply, sls="kubernetes_controller.scheduler", target=node.name)
        while link.readlink() == generation and not run.done():
            time.sleep(0.002)
        node.freeze()
        time.sleep(25)  # an election of etcd extends the lease of 15 s
        node.thaw()
    assert "the restart lock was lost" in run.result()[node.name].comments
    assert cluster.processes()[place][1:] == before[1:] or cluster.lost_lease(*place, before)
    assert cluster.apply(sls="kubernetes_controller.scheduler", target=node.name)[node.name].ok
    assert link.readlink() == link.with_name("good").readlink() != generation


def etcdctl(node, *words):
    live = "/var/lib/kubernetes-etcd/live"
    files = [f"--cacert={live}/etcd-ca.crt", f"--cert={live}/peer.crt", f"--key={live}/peer.key"]
    return node.exec(["/usr/local/bin/etcdctl", f"--endpoints=https://{node.address}:2379", *files, *words]).stdout.strip()


def test_etcd_leader_hands_over_before_its_restart_and_can_rotate_its_log(cluster):
    """Its unit has to allow the system calls of a rotation."""

    def leads(node):
        status = json.loads(etcdctl(node, "endpoint", "status", "--write-out=json"))[0]["Status"]
        return status["leader"] == status["header"]["member_id"]

    (leader,) = [node for node in cluster.nodes if leads(node)]
    begun = leader.exec(["date", "+%s"]).stdout.strip()
    directory = "/var/log/etcd"
    settings = {"enable-log-rotation": True, "log-outputs": f"{directory}/etcd.log", "log-rotation-config-json": '{"maxsize": 1}'}
    full_log = f"install -d -o etcd {directory}; truncate -s 1M {directory}/etcd.log; chown etcd: {directory}/etcd.log"
    leader.exec(["sh", "-ec", full_log])
    cluster.pillar({"etcd": {"settings": settings, "directories": {directory: "0750"}}})
    applied = cluster.apply(sls="kubernetes_controller.etcd", target=leader.name)[leader.name]
    assert applied.ok, applied.failures
    assert applied.changes["etcd runs as declared"]["process"].startswith("restart")
    said = leader.exec(["journalctl", "--no-pager", "-u", "etcd", "-o", "cat", f"--since=@{begun}"]).stdout
    assert "skipped leadership transfer; local server is not leader" in said
    assert not leads(leader)
    assert len(leader.exec(["ls", directory]).stdout.split()) == 2
    assert "status=31/SYS" not in said


def test_adoption_of_a_serving_process_needs_the_lock_and_ready_neighbours(cluster):
    """Promises 4 and 11. Where conf_dir is another, what runs is to the formula what somebody else started."""
    first, second = cluster.nodes[0], cluster.nodes[1]
    home, key = "/var/lib/kubernetes-moved", (first.name, "kube-apiserver")
    before, api = cluster.processes(), "kubernetes_controller.apiserver"
    # An adoption refuses to shorten the retention that the first test has set.
    cluster.pillar({**LONGER_RETENTION, "conf_dir": home, "rollout": {"adopt": True, "turn": {"neighbours_timeout_s": 2}}})
    second.exec(["systemctl", "stop", "kube-apiserver"])
    refused = cluster.apply(sls=api, target=first.name)[first.name]
    second.exec(["systemctl", "start", "kube-apiserver"])
    said = "\n".join(refused.failures)
    assert f"{second.name} is not ready" in said, refused.comments
    assert "Nothing was changed. Waited 2 s (kubernetes_controller:rollout:lock:neighbours_timeout_s)." in said
    assert cluster.processes()[key] == before[key]
    cluster.wait_for("the neighbour", lambda: cluster.get(second, "/readyz") == (200, "ok"))

    holder = "/kubernetes_controller/turn-holder"
    etcdctl(second, "put", holder, "nobody")
    adopted = cluster.apply(sls=api, target=first.name)[first.name]
    assert adopted.ok, adopted.failures
    assert adopted.changes["kube-apiserver runs as declared"]["process"] == "restart (adopted)"
    assert etcdctl(second, "get", "--print-value-only", holder) == f"{first.name} for kube-apiserver"
    assert cluster.get(first, "/readyz") == (200, "ok")

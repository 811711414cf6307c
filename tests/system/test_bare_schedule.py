"""
What runs unattended, set up as the manual says but with a minute for a day. The tests continue from each other, on one lab.
"""

import contextlib
import gzip
import io
import json
import re
import tarfile
import time

import pytest
from kclab import packages
from kclab.master import distant_schedule

from tests.support import TIMEOUT_S
from tests.support.nodes.schedules import (
    IDENTITY,
    NEW,
    SCHEDULED,
    TOOL,
    assert_tasks_start,
    last_success,
    scheduled_site,
    status,
)
from tests.support.nodes.stored import runner
from tests.support.nodes.variants import SHORT_REHEARSAL, UNREHEARSED, variant

RCLONE = ["rclone", "--config=/var/lib/kubernetes/backup-rclone.conf"]


@pytest.fixture(scope="module")
def site(disposable_shared):
    with scheduled_site(variant(disposable_shared, UNREHEARSED, SHORT_REHEARSAL)) as site:
        yield site


def causes(cluster):
    return {problem["cause"] for problem in status(cluster)["problems"]}


def notes(node, destination):
    """Return the notes of the backups at a destination by their names, oldest first."""
    files = node.exec([*RCLONE, "lsf", destination], check=False).stdout.split()
    names = sorted(file.partition(".")[0] for file in files if file.endswith(".age"))
    return {name: json.loads(node.exec([*RCLONE, "cat", f"{destination}/{name}.json"]).stdout or "{}") for name in names}


def take_backup(node):
    """Return the exit status and the log of one run of the timer's service."""
    process = node.exec(["systemctl", "start", "kubernetes-backup"], check=False, timeout=TIMEOUT_S)
    script = "journalctl --sync; journalctl -o cat -n 12 -u kubernetes-backup"
    log = node.exec(["bash", "-c", script]).stdout.rpartition("Starting ")[2]
    print(log)
    return process.returncode, log


@contextlib.contextmanager
def cut_off(node, *ports):
    """Drop what a node sends to and from these ports of other machines."""
    rules = [["ipproto", "tcp", end, str(port), "blackhole"] for port in ports for end in ("sport", "dport")]
    for rule in rules:
        node.exec(["ip", "rule", "add", *rule])
    try:
        yield
    finally:
        for rule in rules:
            node.exec(["ip", "rule", "del", *rule])


def test_tasks_start_from_their_schedules(site, code_blocks):
    assert_tasks_start(site, code_blocks)


def test_renewal_catches_up_after_downtime(site):
    master, due = site.master, time.time() + 15
    master.exec(["systemctl", "stop", "salt-master"])
    try:
        master.exec([*TOOL, f"--renewal={time.strftime('%H:%M:%S UTC', time.gmtime(due))}", "--drill=off"])
        master.exec(["systemctl", "stop", "kubernetes-renewal.timer"])  # as on a machine that is off
        time.sleep(max(due + 1 - time.time(), 0))
    finally:
        master.exec(["systemctl", "start", "salt-master"])
    site.cluster.wait_for("the missed renewal", lambda: last_success(master, "renewal") > due)


def test_next_backup_follows_the_pillar_and_the_quorum(site):
    cluster, (first, second, _) = site.cluster, site.cluster.nodes
    site.deploy(destination=NEW)
    with cut_off(first, 2380):
        write = ["--server=https://10.8.0.102:6443", "--request-timeout=10s", "create", "configmap", "written-after-the-cut"]
        cluster.wait_for("a write", lambda: re.search(r"\A\Z|already exists", cluster.kubectl(*write, check=False).stderr))
        written = f"kubernetes-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}"

        def arrived():
            own = {path.name.partition(".")[0] for path in (first.root / SCHEDULED).glob("*.age")}
            return [name for name in notes(second, NEW) if name > written and name in own]

        cluster.wait_for("the first controller's backup at the new place", arrived)
        name = arrived()[-1]
        assert notes(second, NEW)[name]["quorum"] is True
        second.exec([*RCLONE, "copyto", f"{NEW}/{name}.tar.age", "/root/backup.age"])
    (site.master.root / "root/backup.age").write_bytes((second.root / "root/backup.age").read_bytes())
    site.master.exec(["age", "--decrypt", "-i", IDENTITY, "-o", "/root/backup.tar", "/root/backup.age"])
    with tarfile.open(fileobj=io.BytesIO((site.master.root / "root/backup.tar").read_bytes())) as archive:
        assert b"/registry/configmaps/default/written-after-the-cut" in gzip.decompress(archive.extractfile("etcd.db.gz").read())


@pytest.fixture
def by_hand(site):
    """Return a function that rolls out settings with which only the test starts backups."""
    site.cluster.wait_for("a healthy cluster", lambda: site.cluster.health()[0] == 0)

    def deploy(**settings):
        site.deploy(**{"schedule": "2099-01-01", "destination": NEW, **settings})
        for node in site.cluster.nodes:
            node.exec(["systemctl", "stop", "kubernetes-backup"])

    return deploy


def test_backup_without_a_quorum_is_marked_and_prunes_nothing(site, by_hand):
    by_hand(keep=1)
    first, second, _ = site.cluster.nodes
    before = notes(first, NEW)
    with cut_off(first, 2380), cut_off(second, 2380):
        assert take_backup(first)[0] == 1
        assert "outside the cluster's quorum" in runner(site.cluster, "k8s_rollout.backup")
    after = notes(first, NEW)
    assert [note["quorum"] for name, note in after.items() if name not in before] == [False, False]
    assert before.keys() <= after.keys()
    assert runner(site.cluster, "k8s_rollout.backups").count("NO QUORUM") == 2
    site.cluster.wait_for("a quorum", lambda: site.cluster.health()[0] == 0 or "BackupFailed" in causes(site.cluster))
    returncode, log = take_backup(first)
    assert (returncode, f"Pruned from {NEW}" in log) == (0, True)
    # The backup that was made on request is counted apart.
    assert [(note["scheduled"], note["quorum"]) for note in notes(first, NEW).values()] == [(False, False), (True, True)]


def test_hanging_backup_ends_and_shows(site, by_hand):
    by_hand(command="sleep 1000", timeout_s=30)
    returncode, log = take_backup(site.cluster.nodes[0])
    assert (returncode, "A verified copy" in log, "Timed out after 30 s" in log) == (1, True, True)
    assert causes(site.cluster) == {"BackupFailed"}
    site.deploy(schedule="2099-01-01", destination=NEW)
    assert (take_backup(site.cluster.nodes[0])[0], causes(site.cluster)) == (0, set())


def test_killed_backup_shows(site, by_hand):
    by_hand(command="kill -KILL $PPID")
    assert (take_backup(site.cluster.nodes[0])[0], causes(site.cluster)) == (1, {"BackupFailed"})
    by_hand()
    assert take_backup(site.cluster.nodes[0])[0] == 0


def test_hanging_renewal_ends_and_shows(site):
    cluster, master = site.cluster, site.master
    master.exec([*TOOL, f"--renewal={distant_schedule()}", "--timeout=30"])
    master.exec(["systemd-run", "--unit=holder", "flock", "/var/log/kubernetes_controller/running", "sleep", "600"])
    try:
        assert master.exec(["systemctl", "start", "kubernetes-renewal"], check=False, timeout=TIMEOUT_S).returncode == 1
    finally:
        master.exec(["systemctl", "stop", "holder"])
    assert causes(cluster) == {"RenewalFailed"}
    assert cluster.health("controller-2", tries=1)[1]["controller-2"]["last renewal attempt"].startswith("NOT OK")
    runner(cluster, "k8s_rollout.scheduled", "renewal")
    assert (causes(cluster), cluster.health()[0]) == (set(), 0)


def test_unmounted_destination_is_an_error(site, by_hand):
    node, machines = site.cluster.nodes[0], (site.master, site.cluster.nodes[0])
    for machine in machines:
        machine.exec(["bash", "-euc", "mkdir -p /mnt/backups; echo 'tmpfs /mnt/backups tmpfs noauto 0 0' >>/etc/fstab"])
    by_hand(destination="/mnt/backups")
    returncode, log = take_backup(node)
    process = site.cluster.lab.salt_run("k8s_rollout.backup", check=False)
    assert (returncode, process.returncode, "is not mounted" in log, "is not mounted" in process.stdout) == (1, 1, True, True)
    assert causes(site.cluster) == {"BackupFailed", "DestinationFailed"}
    assert [[*(machine.root / "mnt/backups").iterdir()] for machine in machines] == [[], []]
    node.exec(["mount", "/mnt/backups"])
    assert take_backup(node)[0] == 0
    node.exec(["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", "bash", "-euc", "cat /mnt/backups/* >/dev/null"])


def test_new_bootstrap_prunes_no_backup_of_the_real_cluster(site):
    cluster, identity = site.cluster, (site.master.root / IDENTITY[1:]).read_text()
    site.deploy(schedule="2099-01-01", destination=NEW)
    before = notes(cluster.nodes[0], NEW)
    cluster.lab.reset()
    packages.offer(cluster.lab, ["age", "rclone"])
    site.master.write(IDENTITY, identity, 0o600)
    site.deploy(schedule="2099-01-01", destination=f"{NEW}/", keep=1)
    assert "another cluster" in take_backup(cluster.nodes[0])[1]
    assert "another cluster" in runner(cluster, "k8s_rollout.backup")
    after = notes(cluster.nodes[0], NEW)
    assert before and before.keys() < after.keys()
    assert [note["scheduled"] for name, note in after.items() if name not in before] == [True, False]

"""
A backup is worth something when it is needed: after the master went back in time, with a controller or the master down, and with
nothing left but the file. The tests continue from each other, on one lab.
"""

import json
import re
import shlex
import time
from types import SimpleNamespace

import pytest
from kclab import master as kclab_master
from kclab import packages

from tests.support import COMMAND_TIMEOUT_S
from tests.support.nodes import busy, new_master, s3
from tests.support.nodes.new_master import KUBECONFIG, OPERATORS, PKI, another_master, trust_it
from tests.support.nodes.stored import ACCESS, differing, last_set, objects
from tests.support.nodes.variants import SHORT_REHEARSAL, variant

KEY = "shared/encryption-key1"
IDENTITY, SCHEDULED = "/root/backup.key", "/var/backups/kubernetes_controller/scheduled"
DESTINATION, SERVER = f"offsite:{s3.BUCKET}/cluster", "--server=https://10.8.0.102:6443"
SERVICES = ["salt-minion", "kube-scheduler", "kube-controller-manager", "kube-apiserver", "etcd"]


@pytest.fixture(scope="module")
def cluster(disposable_shared):
    # A master that runs as the user salt cannot write to root's home.
    cluster = variant(disposable_shared, SHORT_REHEARSAL, {"admin": {"kubeconfig": KUBECONFIG}})
    cluster.kubectl("create", "secret", "generic", "kept", "--from-literal=key=value")
    cluster.token()
    return cluster


def attempt(cluster, *words):
    began = time.monotonic()
    done = cluster.lab.salt_run(*words, check=False, timeout=COMMAND_TIMEOUT_S)
    print(f"$ salt-run {' '.join(words)}  # {time.monotonic() - began:.0f} s\n{done.stdout[-2500:]}{done.stderr[-1000:]}")
    assert "Traceback" not in done.stdout + done.stderr
    return done


def test_older_master_is_refused_until_it_has_the_key(cluster, code_blocks, request):
    master, node = cluster.lab.master, cluster.nodes[0]
    key = master.root / PKI[1:] / KEY
    original = key.read_text()
    request.addfinalizer(lambda: master.write(f"{PKI}/{KEY}", original, 0o600))  # the other tests need it in any case
    for path in (master.root / PKI[1:]).rglob(key.name):  # as in a backup from before this key
        path.unlink()
    for command in ("k8s_rollout.deploy", "k8s_rollout.backup"):
        done = attempt(cluster, command)
        assert (done.returncode, KEY in done.stdout, key.exists(), last_set(cluster)) == (1, True, False, "")

    master.write("/root/wrong", "A" * 43 + "=")
    done = attempt(cluster, "salt.cmd", "k8s_archive.restore", PKI, KEY, "/root/wrong")
    assert (done.returncode, key.exists()) == (1, False)

    blocks = {words.partition(" ")[2]: text for words, text in code_blocks("docs/runbook-keys.md")}
    new_master.run(node, blocks["older: a controller"].replace("encryption-key2", key.name))
    master.write(f"/root/{key.name}", (node.root / "root" / key.name).read_text())
    new_master.run(master, "cd /root\n" + blocks["older: the master"].replace("encryption-key2", key.name))
    assert key.read_text().strip() == original


@pytest.fixture(scope="module")
def scheduled(cluster):
    """The cluster with a recipient of its own and an S3 bucket, set up as docs/backup.md says."""
    master = cluster.lab.master
    install_tools(cluster)
    master.exec(["age-keygen", "-o", IDENTITY])
    recipient = master.exec(["age-keygen", "-y", IDENTITY]).stdout.strip()
    with s3.serving(cluster.lab) as remote:
        backups = {"schedule": "2099-01-01", "recipients": [recipient], "keep": 2, "destination": DESTINATION}
        cluster.pillar({"backups": {**backups, "remotes": {"offsite": remote}}})
        done = attempt(cluster, "k8s_rollout.deploy")
        assert done.returncode == 0
        with open(master.root / IDENTITY[1:], "a") as identity:
            print(re.search(r"# signer: [\w-]+", done.stdout)[0], file=identity)
        yield SimpleNamespace(remote=remote, output=done.stdout + done.stderr, recipient=recipient)


def install_tools(cluster):
    packages.offer(cluster.lab, ["age", "rclone"])
    new_master.run(cluster.lab.master, "apt-get -qq update && apt-get -qqy --no-install-recommends install age rclone")


def run_timer(node):
    """Return the name of the backup that the timer's service made."""
    node.exec(["bash", "-euc", f"{ACCESS}$etcdctl del /kubernetes_controller/backup"])  # or it finds the last one new enough
    done = node.exec(["systemctl", "start", "kubernetes-backup"], check=False)
    assert done.returncode == 0, node.exec(["journalctl", "-u", "kubernetes-backup", "-n", "30"]).stdout
    return max((node.root / SCHEDULED[1:]).glob("*.age")).name.partition(".")[0]


def listed(cluster):
    """Return {name: {location: copy}}."""
    copies = json.loads(cluster.lab.salt_run("k8s_rollout.backups", "--out=json", check=False).stdout)["backups"]
    return {copy["name"]: {other["location"]: other for other in copies if other["name"] == copy["name"]} for copy in copies}


def test_controllers_cannot_read_the_masters_part(cluster, scheduled):
    master = cluster.lab.master
    key = (master.root / PKI[1:] / "authorities/kubernetes-ca.key").read_text().splitlines()[1]
    for node in cluster.nodes:
        assert (node.root / "var/lib/kubernetes/backup-keys.tar").exists()
        assert (
            node.exec(["grep", "-rlF", key, "/var/lib/kubernetes", "/var/backups", "/var/cache/salt"], check=False).stdout == ""
        )
    done = attempt(cluster, "k8s_rollout.plan")
    assert done.returncode == 0
    secret = scheduled.remote["secret_access_key"]
    assert secret not in scheduled.output + done.stdout + json.dumps(cluster.salt("k8s_config.load", "fresh=True"))
    assert master.exec(["grep", "-rlF", secret, "/var/log", "/var/cache/salt/master/jobs"], check=False).stdout == ""


@pytest.fixture(scope="module")
def proven(cluster, scheduled):
    name = run_timer(cluster.nodes[0])
    done = attempt(cluster, "k8s_rollout.drill", f"identity={IDENTITY}")
    assert (done.returncode, f"{DESTINATION}/{name}" in done.stdout) == (0, True)
    return name


def test_drill_is_reported(cluster, proven):
    copies = listed(cluster)[proven]
    assert {place: (copy["release"], bool(copy["revision"]), bool(copy["proven"])) for place, copy in copies.items()} == {
        place: (kclab_master.RELEASE, True, True) for place in ("destination", "controller-1")
    }
    assert proven in cluster.health("controller-2")[1]["controller-2"]["last proven backup"]


def test_backup_with_a_member_down(cluster, proven):
    cluster.nodes[0].exec(["systemctl", "stop", "etcd"])
    done = attempt(cluster, "k8s_rollout.backup")
    assert (done.returncode, "controller-1: etcd" in done.stdout) == (0, True)
    assert "destination" in listed(cluster)[re.search(r"kubernetes-\w+Z", done.stdout)[0]]
    caches = cluster.lab.master.exec(
        ["find", "/var/cache/salt/master", "/srv/salt", "-path", "*_transfer*", "-size", "+9k"], check=False
    )
    assert caches.stdout == ""


def test_backup_with_a_controller_down(cluster, proven):
    cluster.nodes[0].exec(["systemctl", "stop", *SERVICES])
    done = attempt(cluster, "k8s_rollout.backup")
    assert (done.returncode, "controller-1: the minion did not respond" in done.stdout) == (0, True)


@pytest.fixture(scope="module")
def backup(cluster, scheduled, proven):
    """The file that a controller's timer put into the bucket while the master was down, and what worked before."""
    master, node = cluster.lab.master, cluster.nodes[0]
    credentials = {"kubeconfig": (master.root / OPERATORS[1:]).read_text(), "token": cluster.token("default", SERVER)}
    master.exec(["systemctl", "stop", "salt-master"])
    try:
        node.exec(["systemctl", "start", "etcd"])
        name = run_timer(node)
    finally:
        master.exec(["systemctl", "start", "salt-master"])
    node.exec(["rclone", "--config=/var/lib/kubernetes/backup-rclone.conf", "copy", DESTINATION, "/root/bucket"])
    files = {path.name: path.read_bytes() for path in (node.root / "root/bucket").iterdir()}
    stored = objects(cluster.nodes[1], json.loads(files[f"{name}.json"])["revision"])
    return SimpleNamespace(name=name, files=files, content=files[f"{name}.tar.age"], stored=stored, **credentials)


@pytest.fixture(scope="module")
def unproven(cluster, proven):
    """The names of two more scheduled backups. Those that the master made on request are counted apart."""
    cluster.nodes[0].exec(["systemctl", "start", "etcd"])
    return [run_timer(cluster.nodes[0]) for _ in range(2)]


def test_old_backups_are_pruned_but_not_the_proven_one(proven, unproven, backup):
    names = sorted(name.partition(".")[0] for name in backup.files if name.endswith(".age"))
    scheduled = [name for name in names if json.loads(backup.files[f"{name}.json"])["scheduled"]]
    assert scheduled == [proven, unproven[-1], backup.name]


def test_restore_from_the_file_alone(cluster, backup, code_blocks):
    master, identity = cluster.lab.master, (cluster.lab.master.root / IDENTITY[1:]).read_text()
    cluster.lab.reset()
    packages.offer(cluster.lab, [])
    with another_master(cluster, backup, code_blocks, identity) as docs:
        docs.run("new: master")
        trust_it(cluster, docs.blocks)
        question = docs.run("new: restore")
        assert attempt(cluster, *shlex.split(re.search(r"salt-run (.* confirm=\w+)", question)[1])).returncode == 0
        master.write(OPERATORS, backup.kubeconfig, 0o600)
        for node in cluster.nodes:
            assert differing(backup.stored, objects(node)) == [], node.name
        assert cluster.kubectl("get", "secret", "kept", "-o", "jsonpath={.data.key}").stdout == "dmFsdWU="
        assert cluster.get(cluster.nodes[0], "/api", "-H", f"Authorization: Bearer {backup.token}")[0] == 200
        assert all(busy.refuses_privileged_pods(cluster, node) for node in cluster.nodes)
        status, table = cluster.health()
        assert status == 0, table
    new_master.wait_for_minions(cluster.lab)

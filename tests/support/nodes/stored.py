"""What etcd has stored, and the commands of backups and restores, for the tests of both."""

import base64
import json
import re
import threading
import time

from tests.support import COMMAND_TIMEOUT_S

SETS = "/srv/kubernetes_controller/backups"
PASSING = re.compile(r"/registry/(leases|events|masterleases|ranges|peerserverleases|services/endpoints|endpointslices)/")
ACCESS = """
home=/var/lib/kubernetes-etcd/live
export ETCDCTL_ENDPOINTS=$(sed -n 's/^ *--listen-client-urls=\\([^ ,]*\\).*/\\1/p' $home/start)
export ETCDCTL_CACERT=$home/etcd-ca.crt ETCDCTL_CERT=$home/peer.crt ETCDCTL_KEY=$home/peer.key
etcdctl=$(ls -d /opt/etcd/*/bin/etcdctl | tail -n 1)
"""
ASK = f"""{ACCESS}
$etcdctl get /registry/ --prefix --write-out=json "$@"
"""
# As a member raises it that finds other data than the others have.
CORRUPT = f"""{ACCESS}
id=$($etcdctl endpoint status --write-out=json | sed 's/.*"member_id":\\([0-9]*\\).*/\\1/')
curl -sSf --cacert $ETCDCTL_CACERT --cert $ETCDCTL_CERT --key $ETCDCTL_KEY $ETCDCTL_ENDPOINTS/v3/maintenance/alarm \\
  -d "{{\\"action\\": \\"ACTIVATE\\", \\"memberID\\": $id, \\"alarm\\": \\"CORRUPT\\"}}"
$etcdctl alarm list | grep CORRUPT
"""


def objects(node, revision=0):
    """Return {key: (revision of its last change, content)} of all that does not come and go by itself; as it was, or is (0)."""
    found = json.loads(node.exec(["bash", "-euc", ASK, "ask", f"--rev={revision}"]).stdout)["kvs"]
    stored = {base64.b64decode(one["key"]).decode(): (one["mod_revision"], one["value"]) for one in found}
    return {key: one for key, one in stored.items() if not PASSING.match(key)}


def differing(before, after):
    """Return the keys that differ between two answers of ``objects``, for a message that can be read."""
    return sorted(key for key in {*before, *after} if before.get(key) != after.get(key))


def metric(cluster, name):
    """Return a metric of each member of etcd."""
    curl = f"{ACCESS}curl -s --cacert $ETCDCTL_CACERT --cert $ETCDCTL_CERT --key $ETCDCTL_KEY $ETCDCTL_ENDPOINTS/metrics"
    texts = {node.name: node.exec(["bash", "-euc", curl]).stdout for node in cluster.nodes}
    return {member: float(re.search(rf"^{name} (\S+)", text, re.M)[1]) for member, text in texts.items()}


def runner(cluster, *words):
    """Run a command of the master that has to succeed; return what it said."""
    done = cluster.lab.salt_run(*words, check=False, timeout=COMMAND_TIMEOUT_S)
    assert done.returncode == 0, done.stdout[-4000:] + done.stderr[-1000:]
    return done.stdout


def confirmed(cluster, *words):
    """Ask about a restore, and return the words that confirm it."""
    said = runner(cluster, "k8s_rollout.restore", *words)
    print(said[-1500:])
    return ["k8s_rollout.restore", *words, re.search(r"confirm=\w+", said)[0]]


def last_set(cluster):
    """Return the path of the newest set on the master."""
    return cluster.lab.master.exec(["bash", "-c", f"ls {SETS}/kubernetes-*.tar* | tail -n 1"]).stdout.strip()


def unpacked(cluster, content):
    """Return the files in a backup that is encrypted to the identity of the lab's master, by their paths."""
    master = cluster.lab.master
    directory = master.root / "root/unpacked"
    (master.root / "root/packed").write_bytes(content)
    try:
        runner(cluster, "k8s_rollout.unpack", "/root/packed", "/root/unpacked")
        return {str(path.relative_to(directory)): path.read_bytes() for path in directory.rglob("*") if path.is_file()}
    finally:
        master.exec(["rm", "-rf", "/root/packed", "/root/unpacked"])


class Poll(threading.Thread):
    """Asks all API servers a few times a second, and knows for how long none was ready."""

    def __init__(self, cluster):
        super().__init__(daemon=True)
        self.cluster, self.longest, self.ended = cluster, 0.0, threading.Event()

    def run(self):
        since = time.monotonic()
        while not self.ended.wait(0.2):
            if any(self.cluster.get(node, "/readyz")[0] == 200 for node in self.cluster.nodes):
                since = time.monotonic()
            self.longest = max(self.longest, time.monotonic() - since)

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.ended.set()
        self.join()

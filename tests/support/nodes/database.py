"""
This module has a database without a budget, whose members are tied to their nodes by local volumes, and a patch that breaks it.

A member does not start while its volume has the file ``locked``. A member that already runs does not notice that file.
"""

import contextlib
import json

from tests.support import TIMEOUT_S
from tests.support.nodes import busy, webhook
from tests.support.nodes.four_workers import boot_ids, changed, cordoned, ready_counts, roll
from tests.support.nodes.kubelets import objects
from tests.support.nodes.two_workers import WORKERS, follow, shell, status, write_patch

HOMES = [*WORKERS, "controller-1"]  # of db-0, db-1 and db-2
VOLUME, PATCH_NOTE = "/srv/db", "/etc/patch"
LOCK, UNLOCK = f"touch {VOLUME}/locked", f"rm -f {VOLUME}/locked"
REBOOT = "salt-run k8s_rollout.reboot worker-1,worker-2"
PATCH_DAY = f"{REBOOT} sls=patch confirm=True"
SHORT_WAIT = {"worker": {"drain_timeout_s": 80}}
START = "while [ -e /data/locked ]; do sleep 0.2; done; echo ok >/data/index.html; exec httpd -f -p 8080 -h /data"
ON_CONTROLLERS = [{"key": "node-role.kubernetes.io/control-plane", "operator": "Exists"}]


def asks(*hosts):
    """Return a readiness probe that passes while each of the hosts serves its page."""
    script = " && ".join(f"timeout 4 wget -qO- http://{host}:8080/" for host in hosts)
    return {"exec": {"command": ["sh", "-c", script]}, "periodSeconds": 1, "timeoutSeconds": 10}


def volume(number, home):
    """Return the local volume of a member."""
    term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [home]}]}
    spec = {
        "capacity": {"storage": "1Mi"},
        "accessModes": ["ReadWriteOnce"],
        "local": {"path": VOLUME},
        "claimRef": {"namespace": "default", "name": f"data-db-{number}"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
    }
    return busy.document("v1", "PersistentVolume", "", f"db-{number}", spec=spec)


def documents(homes, needs_first, grace_s):
    """Return the Service of the first member, the volumes, and the StatefulSet."""
    first = {"selector": {"statefulset.kubernetes.io/pod-name": "db-0"}, "ports": [{"port": 8080}]}
    container = busy.CONTAINER | {
        "command": ["sh", "-c", START],
        "readinessProbe": asks("127.0.0.1", "$FIRST_SERVICE_HOST") if needs_first else asks("127.0.0.1"),
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    }
    pod = {"containers": [container], "tolerations": ON_CONTROLLERS, "terminationGracePeriodSeconds": grace_s}
    claim = {"accessModes": ["ReadWriteOnce"], "storageClassName": "", "resources": {"requests": {"storage": "1Mi"}}}
    fields = {
        "replicas": len(homes),
        "podManagementPolicy": "Parallel",
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
    }
    return [
        busy.document("v1", "Service", "default", "first", spec=first | {"publishNotReadyAddresses": True}),
        *(volume(number, home) for number, home in enumerate(homes)),
        busy.manifest("StatefulSet", "default", "db", pod, **fields),
    ]


@contextlib.contextmanager
def running(cluster, homes=HOMES, needs_first=False, grace_s=1):
    """Run one member on each of ``homes``. With ``needs_first``, none is ready without db-0. Each takes ``grace_s`` to end."""
    for name in homes:
        shell(cluster, name, f"mkdir -p {VOLUME}; {UNLOCK}; rm -f {PATCH_NOTE}")
    *parts, members = documents(homes, needs_first, grace_s)
    busy.create(cluster.kubectl, *parts, members)
    try:
        await_whole(cluster)
        yield
    finally:
        cluster.kubectl("delete", "statefulset/db", "--cascade=foreground")
        cluster.kubectl("delete", "persistentvolumeclaims", "--selector=app=db")
        cluster.kubectl("delete", "--filename=-", input=json.dumps({"apiVersion": "v1", "kind": "List", "items": parts}))


def await_whole(cluster):
    cluster.kubectl("rollout", "status", "statefulset/db", f"--timeout={TIMEOUT_S}s")


def uids(cluster):
    """Return the UID of each member that is not being deleted."""
    members = objects(cluster, "pods", "--selector=app=db")
    return {name: pod["metadata"]["uid"] for name, pod in members.items() if "deletionTimestamp" not in pod["metadata"]}


def write_version(cluster, version, script="true"):
    """Write a version of the SLS ``patch``. It notes on each machine that it has run, and in which boot."""
    write_patch(cluster, f"{script}; echo {version} $(cat /proc/sys/kernel/random/boot_id) >{PATCH_NOTE}")


def versions(cluster):
    """Return the version of the patch that each patched worker has, and whether the worker has booted since."""
    boots = boot_ids(cluster)
    notes = {name: shell(cluster, name, f"cat {PATCH_NOTE} || true").split() for name in WORKERS}
    return {name: (note[0], note[1] != boots[name].strip()) for name, note in notes.items() if note}


def assert_blames(outcome, pod):
    """Assert that a failure names the pod, and advises no override: each of them would let the roll take another member."""
    assert pod in outcome.record["failures"][0]["said"]
    assert "ignore=" not in outcome.text


def assert_bad_patch_stops_at_the_first_node(cluster):
    """Patch the workers so that db-0 does not start again, and assert that the reboot fails there and says why."""
    webhook.spread(cluster)
    boots, members = boot_ids(cluster), uids(cluster)
    write_version(cluster, "bad", LOCK)
    with ready_counts(cluster, "db") as counts:
        outcome = roll(cluster, PATCH_DAY, status=1)
    assert (versions(cluster), changed(boots, boot_ids(cluster))) == ({"worker-1": ("bad", True)}, ["worker-1"])
    assert (changed(members, uids(cluster)), cordoned(cluster), counts[-1]) == (["db-0"], [], 0)
    assert_blames(outcome, "default/db-0")
    (problem,) = [problem for problem in status(cluster) if "default/db-0" in problem["message"]]
    assert "db-0" in follow(cluster, problem) and "db-0" in follow(cluster, {"next": outcome.next})


def assert_corrected_patch_reaches_all(cluster):
    """Correct the patch, and assert that the same command brings it to each worker."""
    write_version(cluster, "corrected", UNLOCK)
    roll(cluster, PATCH_DAY)
    assert (versions(cluster), cordoned(cluster)) == (dict.fromkeys(WORKERS, ("corrected", True)), [])
    await_whole(cluster)

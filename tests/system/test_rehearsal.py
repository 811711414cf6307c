"""Promise 2: nothing is promoted that did not pass its rehearsal, and a rehearsal is noticed by nobody."""

import base64
import json
import secrets
import time

import pytest

from tests.support.nodes.faults import deaths, inject
from tests.support.nodes.faults.judge import Judge, Witness
from tests.support.nodes.watching import Watching

OBJECTS = (
    "namespaces", "configmaps", "secrets", "serviceaccounts", "pods", "endpoints", "endpointslices", "leases",
    "certificatesigningrequests", "clusterroles", "clusterrolebindings", "priorityclasses", "flowschemas",
)  # fmt: skip
SANDBOX = "kubernetes-rehearsal"
SANDBOX_OBJECTS = b"rehearsal-"  # what the names of its objects begin with
ONLY_REHEARSE = {"rollout": {"mode": "manual"}}


@pytest.fixture(scope="module")
def witness(cluster):
    witness = Witness(cluster)
    yield witness
    witness.undo()


@pytest.fixture
def world(cluster, witness, new_authority):
    world, judge = inject.World(cluster, witness, new_authority, None), Judge(cluster, witness)
    yield world
    cluster.pillar(None)
    judge.old_serves(set())
    assert deaths.leftovers(world.node) == []


def flag():
    """A change of the scheduler and the API server that was never rehearsed."""
    changed = {"settings": {"vmodule": f"f{secrets.token_hex(4)}=1"}}
    return {"scheduler": changed, "apiserver": changed}


def objects(cluster):
    """Return {kind/namespace/name: (uid, resourceVersion)} of the cluster; of leases that are renewed all the time the uid."""
    found = {}
    for item in json.loads(cluster.kubectl("get", ",".join(OBJECTS), "-A", "-o", "json").stdout)["items"]:
        meta = item["metadata"]
        renewed = item["kind"] == "Lease"
        key = "/".join([item["kind"], meta.get("namespace", ""), meta["name"]])
        found[key] = (meta["uid"], None if renewed else meta["resourceVersion"])
    return found


class Watch(Watching):
    """Looks at the rehearsal's network namespace as long as it is there: its interfaces, and what they sent."""

    every_s = 0.3

    def __init__(self, node):
        super().__init__()
        self.node, self.interfaces, self.seen = node, set(), 0

    def look(self):
        done = self.node.exec(["ip", "netns", "exec", SANDBOX, "cat", "/proc/net/dev"], check=False)
        if not done.returncode:
            self.seen += 1
            self.interfaces |= {line.split(":")[0].strip() for line in done.stdout.splitlines()[2:]}


def stays_the_same(cluster):
    """Tell whether the controller manager has finished writing, which it begins only after it has got its lease."""
    before = objects(cluster)
    time.sleep(5)
    return objects(cluster) == before


def rehearse(cluster, node, declared, manual=True):
    cluster.pillar({**declared, "rollout": {**declared.get("rollout", {}), **({"mode": "manual"} if manual else {})}})
    return cluster.apply(target=node.name)[node.name]


def test_a_rehearsal_reaches_nobody_and_leaves_nothing(cluster, world):
    cluster.wait_for("endpoints and leaders", cluster.settled)
    cluster.wait_for("a new cluster's own objects", lambda: stays_the_same(cluster))
    node, before, registered = world.node, objects(cluster), cluster.registered()
    log = world.node.root / "var/log/kubernetes/kube-apiserver/audit.log"
    logged = log.stat().st_size
    with Watch(node) as watch:
        answer = rehearse(cluster, node, flag())
    assert answer.ok, answer.failures
    assert "kube-apiserver, kube-scheduler passed on a copy of the data" in answer.comments
    message = "is prepared and rehearsed, but not promoted, as only a deploy does that (restart (flag vmodule))"
    assert message in answer.comments
    assert watch.seen > 3
    assert watch.interfaces == {"lo"}, "what has only a loopback sends no packet to anybody"
    after = objects(cluster)
    assert after == before
    assert cluster.registered() == registered
    with log.open("rb") as audit:
        audit.seek(logged)
        assert SANDBOX_OBJECTS not in audit.read(), "the rehearsal's API server has a log of its own"
    again = cluster.apply(target=node.name)[node.name]
    assert (again.ok, again.changes, message in again.comments) == (True, {}, True)


def test_one_component_alone_is_rehearsed_with_the_others_as_they_are_live(cluster, world):
    manager = {"settings": {"concurrent-gc-syncs": secrets.randbelow(90) + 1}}
    cluster.pillar({**ONLY_REHEARSE, **flag(), "controller_manager": manager})  # the others' change is not rehearsed
    home = world.node.root / cluster.homes["kube-controller-manager"].lstrip("/")
    before = json.loads((home / "rehearsed.json").read_text()) if (home / "rehearsed.json").exists() else {}
    answer = cluster.apply(sls="kubernetes_controller.controller_manager", target=world.node.name)[world.node.name]
    assert answer.ok, answer.failures
    assert "kube-controller-manager: generation" in answer.comments
    assert "prepared and rehearsed, but not promoted" in answer.comments
    stamps = json.loads((home / "rehearsed.json").read_text())
    assert len(set(stamps) - set(before)) == 1
    said = cluster.apply("test=True", sls="kubernetes_controller.rehearsal", target=world.node.name)[world.node.name].comments
    # What passed is to work with those that did not, so it takes part when they are rehearsed.
    assert "kube-apiserver, kube-controller-manager, kube-scheduler would be rehearsed" in said


def test_data_empty_copies_no_data(cluster, world):
    empty = rehearse(cluster, world.node, {**flag(), "rollout": {"rehearsal": {"data": "empty", "window_s": 1}}})
    assert empty.ok, empty.failures
    assert "passed on empty data" in empty.comments


def test_data_above_the_limit_fails_the_run_and_names_the_limit(cluster, world):
    answer = rehearse(cluster, world.node, {**flag(), "rollout": {"rehearsal": {"max_mib": 0}}})
    assert not answer.ok
    assert "more than kubernetes_controller:rollout:rehearsal:max_mib (0). Raise it" in "\n".join(answer.failures)


def test_a_wrong_encryption_key_fails_before_anything_that_runs_is_touched(cluster, world):
    """On the live cluster the same mistake passes `/readyz`."""
    share = world.share / "encryption-key1"
    kept = share.read_text()
    share.write_text(base64.b64encode(secrets.token_bytes(32)).decode())
    try:
        ignored = {"drop_encryption_keys": True, "ignore": ["overlap"]}
        answer = rehearse(cluster, world.node, {"rollout": ignored}, manual=False)
    finally:
        share.write_text(kept)
    assert not answer.ok
    said = "\n".join(answer.failures)
    assert "The rehearsal failed: kube-apiserver: stored secrets cannot be read: 500" in said
    assert "StorageError" in said
    assert "Nothing was touched." in said


class Freeze(Watching):
    """Freezes the rehearsal's API server once, for longer than a leader may take to renew its lease."""

    def __init__(self, node):
        super().__init__()
        self.node, self.since, self.done = node, f"--since=@{time.time():.0f}", False

    def look(self):
        journal = ["journalctl", "-o", "cat", self.since, "-u", f"{SANDBOX}-kube-controller-manager"]
        if not self.done and "successfully acquired lease" in self.node.exec(journal).stdout.lower():
            self.done = True
            time.sleep(10)  # the exercises end, and the window begins
            for signal, seconds in (("STOP", 20), ("CONT", 0)):
                self.node.exec(["systemctl", "kill", f"--signal={signal}", f"{SANDBOX}-kube-apiserver"], check=False)
                time.sleep(seconds)


def test_stall_costs_no_lease(cluster, world):
    declared = {"controller_manager": flag()["scheduler"], "rollout": {"rehearsal": {"window_s": 35}}}
    with Freeze(world.node) as freeze:
        response = rehearse(cluster, world.node, declared)
    assert freeze.done
    assert response.ok, response.failures


def test_lost_lease_blames_the_load(cluster, world):
    timing = {"settings": {"leader-elect-renew-deadline": "9s"}}
    declared = {"controller_manager": timing, "rollout": {"rehearsal": {"window_s": 35}}}
    with Freeze(world.node) as freeze:
        response = rehearse(cluster, world.node, declared)
    assert freeze.done
    assert not response.ok
    errors = "\n".join(response.failures)
    assert "kube-controller-manager: exited because it could not renew its leader lease" in errors
    assert "Check its load, and run this again" in errors

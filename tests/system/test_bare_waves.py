"""The roll finishes on real nodes in the waves that their workloads allow, and blames a change for what it did and no more."""

import contextlib
import json
import re

import pytest
import yaml
from kclab import worker

from tests.support import ROOT, TIMEOUT_S
from tests.support.nodes import busy, four_workers, probes, webhook
from tests.support.nodes.four_workers import WORKERS, boot_ids, changed, cordoned, ready_counts, record, roll, run
from tests.support.nodes.kubelets import objects, pids
from tests.support.nodes.two_workers import assert_runs_a_pod, kubelet, problems, shell
from tests.support.nodes.variants import merge
from tests.support.nodes.watching import Watching

DEPLOY, PLAN, REBOOT = (f"salt-run k8s_rollout.{name}" for name in ("deploy", "plan", "reboot"))
UNIT = yaml.safe_load((ROOT / "kubernetes_controller/defaults.yaml").read_text())["worker"]["files"]["kubelet.service"]
# The test decides when the kubelet dies, so that this is after its gate however slow the machine is.
FUSE = "/run/kubelet-fuse"
DYING = f"ExecStartPost=/bin/sh -c '(sleep 5; until [ -e {FUSE} ]; do sleep 0.2; done; kill -KILL $MAINPID) &'"
EDGE = {"key": "role", "operator": "In", "values": ["edge"]}
SELECTIONS = {
    "nodeSelector": {"nodeSelector": {"role": "edge"}},
    "node affinity": {
        "affinity": {
            "nodeAffinity": {
                "requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [{"matchExpressions": [EDGE]}]}
            }
        }
    },
}


@pytest.fixture(scope="module")
def cluster(bare_shared):
    yield four_workers.deploy(bare_shared)
    bare_shared.lab.pillar(None)
    bare_shared.lab.boot(workers=0)


@pytest.fixture(autouse=True)
def usual_pillar(cluster):
    cluster.pillar()


class AfterWave(Watching):
    """Calls ``react`` with the workers whose file has got ``text``, in their order, whenever there is one more."""

    every_s = 0.2

    def __init__(self, cluster, file, text, react):
        super().__init__()
        self.paths = {node.name: node.root / "etc/kubernetes/node/live" / file for node in cluster.lab.workers}
        self.text, self.react, self.reached = text, react, []

    def look(self):
        for name, path in self.paths.items():
            if name not in self.reached and self.text in path.read_text():
                self.reached.append(name)
                self.react(self.reached)


@contextlib.contextmanager
def created(cluster, *documents):
    busy.create(cluster.kubectl, *documents)
    try:
        yield
    finally:
        items = json.dumps({"apiVersion": "v1", "kind": "List", "items": documents})
        cluster.kubectl("delete", "--cascade=foreground", "-f", "-", input=items)


@contextlib.contextmanager
def only(cluster, name):
    """Let new pods go to one worker, without tying them to it."""
    others = [other for other in WORKERS if other != name]
    cluster.kubectl("cordon", *others)
    try:
        yield
    finally:
        cluster.kubectl("uncordon", *others)


def await_ready(cluster, workload):
    cluster.kubectl("rollout", "status", workload, f"--timeout={TIMEOUT_S}s")


def uids(cluster, app):
    return {pod["metadata"]["uid"] for pod in objects(cluster, "pods", f"--selector=app={app}").values()}


def max_pods(cluster):
    return {name: node["status"]["capacity"]["pods"] for name, node in objects(cluster).items()}


def downtime(cluster, name):
    """Return when a worker's kubelet ended before its last boot, and when it began again. All machines have one clock."""
    times = "journalctl --boot={} --unit=kubelet --output=short-unix --quiet | sed -n '{}s/ .*//p'"
    return float(shell(cluster, name, times.format(-1, "$"))), float(shell(cluster, name, times.format(0, 1)))


def test_two_workers_reboot_at_once_and_no_request_fails(cluster):
    webhook.spread(cluster)
    before, command = boot_ids(cluster), f"{REBOOT} 'worker-[1-3]' batch_size=2"
    waves = [["worker-1"], ["worker-2", "worker-3"]]
    preview = record(cluster, command, status=1)
    assert preview["rolls"] == [{"action": "reboot", "waves": waves, "blockers": []}]
    assert "The reboot of 3 nodes takes 2 waves." in preview["failures"][0]["said"]

    with probes.service(cluster.lab.node("worker-4"), cluster.service) as requests, ready_counts(cluster, "web") as counts:
        outcome = roll(cluster, f"{command} confirm=True")

    assert re.search(r"wave 1 of 2: worker-1\. .* wave 2 of 2: worker-2, worker-3\. [\w ]+ left\.", outcome.text)
    assert (outcome.waves, {wave["result"] for wave in outcome.record["waves"]}) == (waves, {"passed"})
    assert (changed(before, boot_ids(cluster)), cordoned(cluster)) == (WORKERS[:3], [])
    (_, canary_back), *pair = (downtime(cluster, name) for name in WORKERS[:3])
    ends, returns = zip(*pair, strict=True)
    assert canary_back < min(ends) <= max(ends) < min(returns)
    assert (requests.errors, requests.count > 10) == ([], True)
    assert 1 <= min(counts) < counts[-1] == len(WORKERS)


@pytest.mark.parametrize("restart", ["no", "always"], ids=["stays down", "is restarted"])
def test_change_that_stops_kubelets_after_their_gates_is_rolled_back(cluster, restart):
    webhook.spread(cluster)
    running, before = uids(cluster, "web"), pids(cluster, WORKERS)
    cluster.pillar({"worker": {"files": {"kubelet.service": UNIT.replace("Restart=always", f"Restart={restart}\n{DYING}")}}})

    def light_fuses(reached):
        for name in reached[:-1]:
            shell(cluster, name, f"touch {FUSE}")

    try:
        with AfterWave(cluster, "kubelet.service", FUSE, light_fuses) as change:
            outcome = roll(cluster, DEPLOY, status=1)
        first, *_, last = change.reached
        assert f"{first}: some time after its update, kubelet" in outcome.text and "It was rolled back." in outcome.text
        assert f"{last}: rolled back, too" in outcome.text
        assert changed(before, pids(cluster, WORKERS)) == sorted(change.reached) != WORKERS
        assert "kubelet" in run(cluster, outcome.next) and outcome.printed("skip=") == f"skip={first}"
        for name in change.reached:
            assert FUSE not in shell(cluster, name, "systemctl cat kubelet")
            assert_runs_a_pod(cluster, name)
        assert (uids(cluster, "web"), cordoned(cluster)) == (running, [])
        assert problems(cluster) == set()
    finally:
        for name in WORKERS:
            shell(cluster, name, f"rm -f {FUSE}")
    cluster.pillar()
    assert roll(cluster, DEPLOY).waves == []
    assert problems(cluster) == set()


def test_budget_that_allows_no_eviction_holds_up_only_its_node(cluster):
    rule = {"maxUnavailable": 0, "selector": {"matchLabels": {"app": "db"}}}
    budget = busy.document("policy/v1", "PodDisruptionBudget", "default", "db", spec=rule)
    with contextlib.ExitStack() as stack:
        with only(cluster, "worker-2"):
            stack.enter_context(created(cluster, busy.manifest("StatefulSet", "default", "db"), budget))
            await_ready(cluster, "statefulset/db")
        before, database, command = boot_ids(cluster), uids(cluster, "db"), f"{REBOOT} worker-2,worker-3"
        assert "worker-2: the budget default/db never allows an eviction." in run(cluster, command, status=1)

        outcome = roll(cluster, f"{command} confirm=True", status=1)
        assert [*outcome.record["set_aside"]] == ["worker-2"] and "default/db" in outcome.record["set_aside"]["worker-2"]
        assert (changed(before, boot_ids(cluster)), cordoned(cluster)) == (["worker-3"], [])
        assert problems(cluster) == {("worker-2", "NodeSetAside")}

        before = boot_ids(cluster)
        assert [*record(cluster, outcome.next, status=1)["set_aside"]] == ["worker-2"]
        assert "worker-2: left out, as requested" in run(cluster, f"{outcome.next} skip=worker-2")
        assert (boot_ids(cluster), uids(cluster, "db")) == (before, database)

        assert outcome.printed("ignore=").endswith("drain:worker-2")
        assert "worker-2: not drained, as requested" in run(cluster, f"{outcome.next} {outcome.printed('ignore=')}")
        assert (changed(before, boot_ids(cluster)), cordoned(cluster)) == (["worker-2"], [])
        await_ready(cluster, "statefulset/db")
    assert problems(cluster) == set()


def test_members_of_a_stateful_set_leave_their_node_one_after_the_other(cluster):
    slow = busy.CONTAINER | {"readinessProbe": {"exec": {"command": ["true"]}, "initialDelaySeconds": 3, "periodSeconds": 2}}
    members = busy.manifest("StatefulSet", "default", "pair", {"containers": [slow]}, replicas=2, podManagementPolicy="Parallel")
    with contextlib.ExitStack() as stack:
        with only(cluster, "worker-4"):
            stack.enter_context(created(cluster, members))
            await_ready(cluster, "statefulset/pair")
        before = uids(cluster, "pair")
        with ready_counts(cluster, "pair") as counts:
            run(cluster, f"{REBOOT} worker-4 confirm=True")
        assert (min(counts), counts[-1], before & uids(cluster, "pair")) == (1, 2, set())


def test_step_of_a_ci_pod_that_finishes_during_the_gate_blocks_nothing(cluster):
    # The step ends when its node gets the change, which is after the baseline and before the verdict.
    wait = "until grep -q 'maxPods: 77' /node/live/kubelet.yaml; do sleep 0.2; done"
    step = {"name": "step", "image": worker.POD_IMAGE, "command": ["sh", "-c", wait]}
    spec = {
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 0,
        "containers": [step | {"volumeMounts": [{"name": "node", "mountPath": "/node", "readOnly": True}]}, busy.CONTAINER],
        "volumes": [{"name": "node", "hostPath": {"path": "/etc/kubernetes/node"}}],
    }
    builds = [
        busy.document("v1", "Pod", "default", f"build-{name}", {"app": "ci"}, spec=spec | {"nodeName": name}) for name in WORKERS
    ]
    with created(cluster, *builds):
        cluster.kubectl("wait", "--for=condition=Ready", "pods", "--selector=app=ci", f"--timeout={TIMEOUT_S}s")
        cluster.pillar(kubelet(maxPods=77))
        outcome = roll(cluster, DEPLOY)
        assert (sorted(outcome.waves), "build-" in outcome.text) == ([[name] for name in WORKERS], False)
        assert max_pods(cluster) == dict.fromkeys(WORKERS, "77")
        for pod in objects(cluster, "pods", "--selector=app=ci").values():
            states = {container["name"]: [*container["state"]] for container in pod["status"]["containerStatuses"]}
            assert states == {"step": ["terminated"], "main": ["running"]}


def test_condition_of_the_site_holds_the_next_wave(cluster, code_blocks):
    (recipe,) = [text for words, text in code_blocks("docs/waves.md") if words.endswith("recipe: deployments")]
    condition = merge(yaml.safe_load(recipe)["kubernetes_controller"], {"worker": {"between_waves": {"queue": {"timeout_s": 5}}}})
    # Without replicas it is available. With one it is not, as its pod fits no node.
    queue = busy.manifest("Deployment", "queue", "queue", busy.ON_PHANTOM, replicas=0)

    def scale(replicas):
        cluster.kubectl("scale", "-n", "queue", "deployment/queue", f"--replicas={replicas}")

    with created(cluster, queue):
        cluster.pillar(merge(condition, kubelet(maxPods=78)))
        with AfterWave(cluster, "kubelet.yaml", "maxPods: 78", lambda _: scale(1)) as change:
            outcome = roll(cluster, DEPLOY, status=1)
        assert "between_waves:queue: not met within 5 s" in outcome.text and "queue/queue is False" in outcome.text
        assert outcome.waves == [change.reached]
        scale(0)
        run(cluster, f"{DEPLOY} batch_size=100%")
        assert max_pods(cluster) == dict.fromkeys(WORKERS, "78")


@pytest.mark.parametrize("selection", SELECTIONS)
def test_mistyped_label_that_a_daemon_set_selects_is_refused(cluster, selection):
    edge = cluster.lab.workers[:3]

    def label(role):
        cluster.pillar({"workers": {node.name: {"address": node.address, "labels": {"role": role}} for node in edge}})

    label("edge")
    run(cluster, f"{DEPLOY} batch_size=100%")
    with created(cluster, busy.manifest("DaemonSet", "default", "ingress", SELECTIONS[selection])):
        await_ready(cluster, "daemonset/ingress")
        running = uids(cluster, "ingress")
        label("egde")
        assert "it would lose its pod of the DaemonSet default/ingress" in run(cluster, PLAN, status=1)
        refusal = roll(cluster, DEPLOY, status=1)
        assert "worker-1, worker-2, worker-3: with the declared labels (role=egde), it would lose" in refusal.text
        assert (uids(cluster, "ingress"), len(running), objects(cluster, "nodes", "--selector=role=egde")) == (running, 3, {})

        outcome = roll(cluster, f"{DEPLOY} {refusal.printed('ignore=')}")
        assert sorted(outcome.waves) == [[node.name] for node in edge] and "wave 3 of 3" in outcome.text
        cluster.wait_for("the pods to end", lambda: not uids(cluster, "ingress"))

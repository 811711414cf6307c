"""What a controller evicts, and which debts it takes for settled, against a stand-in for the API."""

import json
import time
import urllib.parse

import pytest

from k8s_core.machine.clients import apiserver
from k8s_core.machine.cluster import drain
from k8s_core.model.config.derive.workers import CONTROL_PLANE_TAINT
from k8s_core.model.nodes import debts
from k8s_core.model.nodes import drain as rules
from k8s_core.model.util import clock
from tests.support import objects

KRUISE, OPERATOR, KUBEVIRT = "apps.kruise.io/v1beta1", "example.com/v1", "kubevirt.io/v1"
KINDS = {  # by version and kind, whether it has the subresource ``scale``
    "apps/v1": {"Deployment": True, "ReplicaSet": True, "StatefulSet": True},
    KRUISE: {"StatefulSet": True},
    OPERATOR: {"Cluster": False, "Task": False, "Pool": True},
    KUBEVIRT: {"VirtualMachine": False, "VirtualMachineInstance": False},
}
DB = "shop/StatefulSet/db"


def reference(version, kind, name):
    return [{"apiVersion": version, "kind": kind, "name": name, "controller": True}]


class Api:
    """Has the nodes w1 to w5. A pod that is evicted terminates, and stays until a test replaces it."""

    def __init__(self):
        self.nodes = {f"w{number}": objects.node(f"w{number}") for number in range(1, 6)}
        self.pods, self.budgets, self.objects, self.refused, self.failing = {}, [], {}, set(), set()
        self.kinds, self.owed = {**KINDS}, None

    def owner(self, version, kind, name, parent=(), **fields):
        path = f"/apis/{version}/namespaces/shop/{kind.lower()}s/{name}"
        self.objects[path] = {"apiVersion": version, "metadata": {"name": name, "ownerReferences": parent}, **fields}
        return path

    def workload(self, name, places, kind="StatefulSet", version="apps/v1", has_count=True, parent=(), **options):
        """Add an owner with a ready pod on each of the ``places``, and return the owner's path."""
        for index, place in enumerate(places):
            self.add(f"{name}-{index}", place, reference(version, kind, name), **options)
        return self.owner(version, kind, name, parent, spec={"replicas": len(places)} if has_count else {})

    def deployment(self, places, revision="a", wish=None):
        path = self.owner("apps/v1", "Deployment", "web", spec={"replicas": wish or len(places)})
        self.workload(f"web-{revision}", places, "ReplicaSet", parent=reference("apps/v1", "Deployment", "web"))
        for index in range(len(places)):
            self.pods[f"web-{revision}-{index}"]["metadata"]["labels"]["pod-template-hash"] = revision
        return path

    def add(self, name, place, owners, **options):
        self.pods[name] = objects.pod(name, place, owners[0]["name"] if owners else "", **options)
        self.pods[name]["metadata"] |= {"ownerReferences": owners, "creationTimestamp": objects.LONG_AGO}

    def replace(self, name, place, is_ready=False, age_s=0, reason="", restarts=0):
        """Put a new pod in the place of another. Without a ``place``, the scheduler finds no node for it."""
        pod, since = self.pods[name], clock.timestamp(time.time() - age_s)
        pod["metadata"] |= {"uid": f"{pod['metadata']['uid']}+", "creationTimestamp": since, "deletionTimestamp": None}
        pod["spec"]["nodeName"] = place
        unplaced = {"type": "PodScheduled", "reason": "Unschedulable", "message": "0/5 nodes are available."}
        ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": since}
        container = {"restartCount": restarts, "state": {"waiting": {"reason": reason}} if reason else {}}
        pod["status"] = {"phase": "Running", "conditions": [ready if place else unplaced], "containerStatuses": [container]}

    def bind_volumes(self):
        """Give each pod a local volume on its node."""
        for name, pod in self.pods.items():
            pod["spec"]["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]
            term = {"matchLabels": {"kubernetes.io/hostname": pod["spec"]["nodeName"]}}
            self.objects[f"/api/v1/namespaces/shop/persistentvolumeclaims/{name}"] = {"spec": {"volumeName": name}}
            affinity = {"required": {"nodeSelectorTerms": [term]}}
            self.objects[f"/api/v1/persistentvolumes/{name}"] = {"spec": {"nodeAffinity": affinity}}

    def request(self, _, url, method="GET", body=None, **__):
        path, _, query = url.partition("?")
        name = path.removesuffix("/eviction").rpartition("/")[2]
        if path in self.failing:
            return {"status": 503, "body": "unavailable"}
        if method == "PATCH":
            self.nodes[name] = objects.node(name, cordon="formula")
        elif method == "POST" and name in self.refused:
            return {"status": 429, "body": json.dumps({"details": {"causes": [{"message": "The budget needs more pods"}]}})}
        elif method == "POST":
            self.pods[name]["metadata"]["deletionTimestamp"] = clock.timestamp(time.time() + 30)
        document = self._read(path, urllib.parse.parse_qs(query)) if method == "GET" else {}
        return {"status": 404 if document is None else 200, "body": json.dumps(document)}

    def _read(self, path, query):
        place = query.get("fieldSelector", [""])[0].removeprefix("spec.nodeName=")
        documents = self.objects | {f"/api/v1/nodes/{name}": node for name, node in self.nodes.items()}
        documents |= {
            "/api/v1/nodes": {"items": [*self.nodes.values()]},
            "/api/v1/pods": {"items": [pod for pod in self.pods.values() if pod["spec"]["nodeName"] == place]},
            "/api/v1/namespaces/shop/pods": {"items": [*self.pods.values()]},
            "/apis/policy/v1/namespaces/shop/poddisruptionbudgets": {"items": self.budgets},
        }
        for version, kinds in self.kinds.items():
            resources = [{"name": f"{kind.lower()}s", "kind": kind, "namespaced": True} for kind in kinds]
            resources += [{"name": f"{kind.lower()}s/scale", "kind": "Scale"} for kind in kinds if kinds[kind]]
            documents[f"/apis/{version}"] = {"resources": resources}
        return documents.get(path.removesuffix("/scale"))

    def begin(self, *names):
        for start in drain.begin({}, names).values():
            self.owed = debts.merged(self.owed or {}, json.loads(json.dumps(start["debts"])))

    def left(self, *names, forced=(), unpaced=(), placeless=()):
        by_node = drain.evict({}, names, forced, None, unpaced, self.owed, placeless)
        return [pod for pods in by_node.values() for pod in pods]

    def evict(self, *names, **options):
        """Return the names of the pods that one call has evicted."""
        before = {name for name, pod in self.pods.items() if rules.is_leaving(pod)}
        self.left(*names, **options)
        return sorted({name for name, pod in self.pods.items() if rules.is_leaving(pod)} - before)

    def shortfalls(self):
        return drain.shortfalls({}, self.owed)


@pytest.fixture
def api(monkeypatch):
    monkeypatch.setattr(drain, "ROUND_S", 0)
    monkeypatch.setattr(apiserver, "request", (server := Api()).request)
    return server


@pytest.fixture(params=[True, False], ids=["with debts", "without memory"])
def begin(api, request):
    """Begin a drain. The floor has to hold even if its debts are lost."""
    return api.begin if request.param else lambda *names: None


# -- the floor


@pytest.mark.parametrize(("version", "kind"), [("apps/v1", "StatefulSet"), (KRUISE, "StatefulSet"), (OPERATOR, "Cluster")])
def test_second_member_leaves_once_the_first_is_replaced(api, begin, version, kind):
    api.workload("db", ["w1", "w1", "w2", "w3", "w3", "w4", "w4", "w5"], kind, version)
    begin("w1")
    assert api.evict("w1") == ["db-1"]
    assert api.evict("w1") == []
    member = api.pods.pop("db-1")
    assert api.evict("w1") == []
    api.pods["db-1"] = member
    api.replace("db-1", "w3")
    assert api.evict("w1") == []
    api.replace("db-1", "w3", is_ready=True)
    assert api.evict("w1") == ["db-0"]


def test_member_that_an_operator_without_a_count_has_not_recreated_holds_the_next(api):
    api.workload("db", ["w1", "w1", "w2"], "Cluster", OPERATOR, has_count=False)
    api.begin("w1")
    del api.pods[api.evict("w1")[0]]
    assert api.evict("w1") == []


@pytest.mark.parametrize(("count", "expected"), [(1, 1), (2, 1), (7, 1), (8, 2), (20, 5)])
def test_deployment_spares_a_quarter_for_the_whole_wave(api, begin, count, expected):
    api.deployment((["w1", "w2"] * 10)[:count])
    begin("w1", "w2")
    assert len(api.evict("w1", "w2")) == expected
    assert api.evict("w1", "w2") == []


def test_members_with_local_volumes_on_one_node_all_leave_from_the_highest_down(api, begin):
    api.workload("db", ["w1"] * 11)
    api.bind_volumes()
    begin("w1")
    for index in reversed(range(11)):
        assert api.evict("w1") == [f"db-{index}"]
        api.replace(f"db-{index}", "")


@pytest.mark.parametrize("has_volumes", [True, False], ids=["local volume", "anti-affinity"])
@pytest.mark.parametrize("age_s", [10, 3600])
def test_member_that_waits_for_another_cordoned_node_holds_the_drain(api, begin, has_volumes, age_s):
    api.workload("db", ["w1", "w2", "w3"])
    if has_volumes:
        api.bind_volumes()
    begin("w1")
    api.replace(api.evict("w1")[0], "", age_s=age_s)
    begin("w2")
    assert api.evict("w2") == []
    assert api.evict("w1", "w2") == []


def test_replacements_that_fit_only_on_this_node_do_not_hold_its_drain(api, begin):
    api.deployment(["w1", "w1"])
    api.nodes["w2"] = objects.node("w2", cordon="operator")
    api.nodes["w3"] = objects.node("w3", taints=["dedicated=gpu:NoSchedule"], cordon="formula")
    begin("w1")
    api.replace(api.evict("w1")[0], "")
    assert api.evict("w1") == ["web-a-0"]


def test_replacement_that_preempts_other_pods_is_waited_for(api, begin):
    api.deployment(["w1", "w1"])
    begin("w1")
    api.replace(api.evict("w1")[0], "")
    api.pods["web-a-1"]["status"]["nominatedNodeName"] = "w2"
    assert api.evict("w1") == []


@pytest.mark.parametrize("is_alone", [True, False])
def test_only_worker_does_not_wait_for_a_pod_that_its_drained_operator_cannot_recreate(api, begin, is_alone):
    api.workload("db", ["w1"] * 3, "Cluster", OPERATOR)
    api.nodes = {"w1": objects.node("w1"), "c1": objects.node("c1", taints=[CONTROL_PLANE_TAINT] if is_alone else [])}
    begin("w1")
    assert api.evict("w1") == ["db-2"]
    assert api.evict("w1") == []
    del api.pods["db-2"]
    assert api.evict("w1") == (["db-1"] if is_alone else [])


def test_replacement_that_may_stay_without_a_place_holds_no_drain_while_it_has_none(api):
    api.workload("db", ["w1", "w1", "w3"])
    api.nodes["w2"] = objects.node("w2", cordon="formula")
    api.replace(api.evict("w1")[0], "w3")
    assert api.evict("w1", placeless=[DB]) == []
    api.replace("db-1", "")
    assert api.evict("w1") == []
    assert api.evict("w1", placeless=[DB]) == ["db-0"]


def test_pod_that_had_no_node_before_the_drain_excuses_no_eviction(api):
    api.deployment(["w1", "w1", "w2", "w3"])
    api.replace("web-a-3", "", age_s=10)
    api.begin("w1")
    assert api.evict("w1") == []
    api.replace("web-a-3", "", age_s=3600)
    api.replace(api.evict("w1")[0], "w2")
    assert api.evict("w1") == []


@pytest.mark.parametrize(("members", "age_s", "count"), [(3, 3600, 0), (2, 3600, 0), (4, 3600, 0), (5, 3600, 1), (5, 10, 0)])
def test_degraded_stateful_workload_keeps_its_majority(api, begin, members, age_s, count):
    api.workload("db", [*api.nodes][:members])
    api.replace("db-1", "w2", age_s=age_s)
    begin("w1")
    assert len(api.evict("w1")) == count


@pytest.mark.parametrize("has_budget", [True, False], ids=["budget", "floor"])
@pytest.mark.parametrize(
    ("policy", "name", "is_held"), [("OrderedReady", "w3", True), ("OrderedReady", "w1", False), ("Parallel", "w3", False)]
)
def test_member_stays_that_its_stateful_set_would_not_recreate(api, begin, has_budget, policy, name, is_held):
    path = api.workload("db", [*api.nodes])
    api.objects[path]["spec"]["podManagementPolicy"] = policy
    api.budgets = [objects.budget("db", allowed=1)] if has_budget else []
    api.replace("db-1", "w2", age_s=3600)
    begin(name)
    (left,) = api.left(name)
    assert (left["cause"] == "paced", "shop/db-1 on w2" in left["culprit"]) == (is_held, is_held)


@pytest.mark.parametrize(
    ("failure", "count"),
    [({"age_s": 10}, 0), ({"age_s": 3600}, 1), ({"age_s": 10, "reason": "CrashLoopBackOff", "restarts": 9}, 1)],
    ids=["starting", "down", "ready for a moment at each restart"],
)
def test_drain_waits_only_for_a_sibling_that_may_come(api, begin, failure, count):
    api.deployment(["w1", "w2", "w3"])
    api.replace("web-a-1", "w2", **failure)
    begin("w1")
    assert len(api.evict("w1")) == count


@pytest.mark.parametrize("has_budget", [True, False], ids=["budget", "floor"])
@pytest.mark.parametrize(
    ("places", "running_s", "restarts", "is_held"),
    [("w1 w2", 1, 0, True), ("w1 w2", 10, 0, False), ("w1 w2", 10, 3, True), ("w1 w2", 60, 3, False), ("w1 w2 w3", 1, 3, False)],
)
def test_last_sound_pod_stays_while_the_other_may_be_between_two_crashes(api, has_budget, places, running_s, restarts, is_held):
    api.deployment(places.split())
    api.budgets = [objects.budget("web-a", allowed=1)] if has_budget else []
    api.replace("web-a-1", "w2", is_ready=True, restarts=restarts)
    running = {"running": {"startedAt": clock.timestamp(time.time() - running_s)}}
    api.pods["web-a-1"]["status"]["containerStatuses"][0]["state"] = running
    (left,) = api.left("w1")
    assert (left["cause"] == "paced", "shop/web-a-1" in left["culprit"], left["is_vital"]) == (is_held, is_held, is_held)


def test_time_does_not_excuse_the_failing_replacement_of_this_drain(api):
    api.deployment(["w1", "w1"])
    api.begin("w1")
    api.replace(api.evict("w1")[0], "w2", age_s=3600)
    assert api.evict("w1") == []


def test_pods_that_a_quota_has_refused_for_long_count_as_down(api, begin):
    path = api.deployment(["w1", "w2"], wish=3)
    begin("w1")
    assert api.evict("w1") == []
    failure = {"type": "ReplicaFailure", "status": "True", "lastTransitionTime": objects.LONG_AGO}
    api.objects[path]["status"] = {"conditions": [failure]}
    assert api.evict("w1") == ["web-a-0"]


def test_failing_additional_pod_of_a_rollout_neither_holds_nor_excuses_an_eviction(api, begin):
    api.deployment(["w3"], revision="b")
    api.replace("web-b-0", "w3", age_s=3600)
    api.deployment(["w1", "w1"])
    begin("w1")
    api.replace(api.evict("w1")[0], "w2")
    assert api.evict("w1") == []


def test_workload_that_is_scaled_down_during_the_drain_is_whole(api, begin):
    path = api.deployment(["w1", "w1", "w2"])
    begin("w1")
    del api.pods[api.evict("w1")[0]]
    api.objects[path]["spec"]["replicas"] = 2
    assert api.evict("w1") == ["web-a-0"]


def test_pods_that_are_not_ready_and_batch_pods_cost_nothing(api):
    api.workload("db", ["w1"] * 3, is_ready=False)
    api.workload("build", ["w1"] * 3, "Job", "batch/v1", restartPolicy="Never")
    api.workload("executor", ["w1"] * 3, "Pod", "v1", restartPolicy="Never")
    api.begin("w1")
    assert api.owed == {}
    assert len(api.evict("w1")) == 9


@pytest.mark.parametrize(("uncovered", "count"), [([], 2), (["db-0", "db-1"], 1)], ids=["whole", "partial"])
def test_only_a_budget_for_all_pods_replaces_the_floor(api, uncovered, count):
    api.workload("db", ["w1", "w1", "w2"])
    api.budgets.append(objects.budget("db", allowed=2))
    for name in uncovered:
        api.pods[name]["metadata"]["labels"] = {}
    assert len(api.evict("w1")) == count


def test_override_lifts_the_floor_only_on_its_node(api):
    api.workload("db", ["w2", "w1", "w1"])
    assert api.evict("w1", "w2", unpaced=["w1"]) == ["db-1", "db-2"]


def test_pod_without_an_owner_keeps_only_its_own_node_from_being_emptied(api):
    api.deployment(["w1", "w2"])
    api.add("build", "w1", [], restartPolicy="Never")
    causes = {pod["pod"]: pod["cause"] for pod in api.left("w1", "w2")}
    assert causes == {"shop/build": "unfinished", "shop/web-a-0": "untouched", "shop/web-a-1": "terminating"}
    assert api.evict("w1", forced=["w1"]) == ["build"]


# -- a drain that is stuck


@pytest.mark.parametrize("has_budget", [True, False], ids=["budget", "floor"])
@pytest.mark.parametrize(("places", "is_last"), [(["w1", "w2"], True), (["w1", "w2", "w3"], False)], ids=["last", "not last"])
def test_stuck_drain_names_the_crashing_replacement(api, has_budget, places, is_last):
    api.deployment(places)
    api.replace("web-a-1", "w4", reason="CrashLoopBackOff")
    if has_budget:
        api.budgets, api.refused = [objects.budget("web-a", allowed=0)], {"web-a-0"}
    left = api.left("w1")
    assert [pod["cause"] for pod in left] == ["budget" if has_budget else "paced"]
    assert "shop/web-a-1 on w4 is not ready (CrashLoopBackOff)" in rules.sentences(left)[0]
    assert "budget" not in rules.advice(left)
    assert rules.would_finish_off(left) == is_last


@pytest.mark.parametrize("is_short", [True, False])
def test_stuck_drain_names_the_failing_pod_of_another_workload_in_the_budget(api, is_short):
    for name, place in {"a": "w1", "b": "w2", "c": "w3"}.items():
        api.workload(f"mon-{name}", [place], "ReplicaSet", is_ready=name != "c" or not is_short)
        api.pods[f"mon-{name}-0"]["metadata"]["labels"] = {"app": "mon"}
    api.budgets, api.refused = [objects.budget("mon", allowed=0)], {"mon-a-0"}
    left = api.left("w1")
    assert ("shop/mon-c-0 on w3" in left[0]["culprit"], rules.would_finish_off(left)) == (is_short, is_short)


# -- debts


def test_drain_begins_only_on_nodes_that_can_be_drained(api):
    api.workload("db", ["w1", "w2", "w3"])
    api.nodes["w2"] = objects.node("w2", is_ready=False)
    starts = drain.begin({}, ["w1", "w2", "gone"])
    assert {name: start["node"]["cordon"] for name, start in starts.items()} == {"w1": "formula", "w2": ""}
    assert (starts["w1"]["debts"][DB]["ready"], starts["w2"]["debts"]) == (3, {})


def test_pod_that_has_become_ready_since_the_drain_began_stays_until_it_is_owed(api):
    api.workload("db", ["w1"], is_ready=False)
    api.begin("w1")
    api.replace("db-0", "w1", is_ready=True)
    assert api.evict("w1") == []
    api.begin("w1")
    assert api.evict("w1") == ["db-0"]


def test_debt_is_open_until_the_replacement_is_ready(api):
    def state():
        return [(own["ready"], own["needed"], own["is_waiting"], own["cause"]) for own in api.shortfalls().values()]

    api.workload("db", ["w1", "w2", "w3"])
    api.begin("w1")
    api.evict("w1")
    assert state() == [(2, 3, True, "shop/db-0 on w1 is still terminating")]
    api.replace("db-0", "")
    assert state() == [(2, 3, True, "shop/db-0 is Pending: 0/5 nodes are available")]
    api.replace("db-0", "w1", age_s=10**6, reason="CreateContainerError")
    assert state() == [(2, 3, False, "shop/db-0 on w1 is not ready (CreateContainerError)")]
    api.replace("db-0", "w1", is_ready=True)
    assert state() == []


def test_total_outage_settles_nothing_and_a_second_drain_does_not_forget_it(api):
    api.workload("db", ["w1", "w2", "w3"])
    api.begin("w1")
    api.replace("db-0", "w1", age_s=3600)
    api.begin("w2")
    api.replace("db-1", "w2", age_s=3600)
    api.replace("db-2", "w3", age_s=3600)
    assert (api.shortfalls()[DB]["ready"], api.shortfalls()[DB]["needed"]) == (0, 3)


@pytest.mark.parametrize(("version", "kind"), [("apps/v1", "StatefulSet"), (KRUISE, "StatefulSet"), (OPERATOR, "Cluster")])
@pytest.mark.parametrize("event", ["nothing", "unreadable", "scaled down", "deleted"])
def test_missing_pod_is_owed_unless_its_owner_is_seen_to_want_fewer(api, version, kind, event):
    path = api.workload("db", ["w1", "w2", "w3"], kind, version)
    api.begin("w1")
    del api.pods["db-0"]
    if event in ("scaled down", "unreadable"):
        api.objects[path]["spec"]["replicas"] = 2
    if event == "unreadable":
        api.failing.add(path)
    if event == "deleted":
        del api.objects[path]
    assert bool(api.shortfalls()) == (event in ("nothing", "unreadable"))


@pytest.mark.parametrize("event", ["kind deleted", "group deleted", "discovery fails"])
def test_workload_whose_operator_is_uninstalled_is_owed_nothing(api, event):
    path = api.workload("db", ["w1", "w2", "w3"], "Cluster", OPERATOR)
    api.begin("w1")
    api.pods.clear()
    del api.objects[path], api.kinds[OPERATOR]
    if event == "kind deleted":
        api.kinds[OPERATOR] = {"Task": False}
    if event == "discovery fails":
        api.failing.add(f"/apis/{OPERATOR}")
    assert bool(api.shortfalls()) == (event == "discovery fails")


def test_replicas_of_a_custom_resource_that_do_not_count_its_pods_settle_nothing(api):
    path = api.workload("db", ["w1", "w2", "w3"], "Cluster", OPERATOR)
    api.objects[path]["spec"]["replicas"] = 1
    api.begin("w1")
    del api.pods["db-0"]
    assert api.shortfalls()["shop/Cluster/db"]["needed"] == 3


@pytest.mark.parametrize(
    ("running_s", "restarts", "has_probe", "is_open"),
    [(1, 0, False, True), (10, 0, False, False), (10, 3, False, True), (60, 3, False, False), (1, 3, True, True)],
)
def test_pod_that_is_ready_only_between_its_crashes_settles_nothing(api, running_s, restarts, has_probe, is_open):
    api.workload("db", ["w1", "w2", "w3"])
    api.begin("w1")
    api.replace("db-0", "w1", is_ready=True, restarts=restarts)
    pod = api.pods["db-0"]
    pod["spec"]["containers"] = [{"name": "db", **({"readinessProbe": {}} if has_probe else {})}]
    pod["status"]["containerStatuses"][0]["state"] = {"running": {"startedAt": clock.timestamp(time.time() - running_s)}}
    assert bool(api.shortfalls()) is is_open


def test_new_revision_pays_the_debt_of_a_deployment(api):
    api.deployment(["w3"], revision="b")
    api.deployment(["w1", "w2"])
    api.begin("w1")
    del api.pods["web-a-0"], api.pods["web-a-1"], api.objects["/apis/apps/v1/namespaces/shop/replicasets/web-a"]
    assert api.shortfalls()["shop/Deployment/web"]["needed"] == 2
    api.deployment(["w3", "w4"], revision="b")
    assert api.shortfalls() == {}


@pytest.mark.parametrize("event", ["nothing", "unread at first", "halted", "deleted"])
def test_virtual_machine_is_owed_although_its_instance_is_gone(api, event):
    machine = api.owner(KUBEVIRT, "VirtualMachine", "vm", spec={"runStrategy": "Always"})
    parent = reference(KUBEVIRT, "VirtualMachine", "vm")
    instance = api.workload("vm", ["w1"], "VirtualMachineInstance", KUBEVIRT, False, parent, restartPolicy="Never")
    api.failing = {instance} if event == "unread at first" else set()
    api.begin("w1")
    api.failing = set()
    api.evict("w1")
    api.pods["vm-0"]["status"]["phase"] = "Succeeded"
    api.objects[instance]["status"] = {"phase": "Succeeded"}
    assert api.shortfalls()
    del api.pods["vm-0"], api.objects[instance]
    if event == "halted":
        api.objects[machine]["spec"]["runStrategy"] = "Halted"
    if event == "deleted":
        del api.objects[machine]
    assert bool(api.shortfalls()) == (event in ("nothing", "unread at first"))


@pytest.mark.parametrize("ready", [1, 2])
def test_owner_that_is_replaced_under_a_new_name_is_owed_until_its_parent_is_whole(api, ready):
    api.owner(OPERATOR, "Pool", "runners", spec={"replicas": 2}, status={"readyReplicas": ready})
    path = api.workload("runner", ["w1"], "Task", OPERATOR, False, reference(OPERATOR, "Pool", "runners"))
    api.begin("w1")
    del api.pods["runner-0"], api.objects[path]
    assert bool(api.shortfalls()) == (ready < 2)


@pytest.mark.parametrize("event", ["nothing", "replacement completes", "owner completes"])
def test_evicted_task_of_an_unknown_owner_is_owed_until_it_is_done(api, event):
    path = api.workload("task", ["w1", "w2", "w3"], "Task", OPERATOR, False, restartPolicy="Never")
    api.pods["task-2"]["status"]["phase"] = "Succeeded"
    api.begin("w1")
    api.evict("w1")
    api.pods["task-1"]["status"]["phase"] = "Succeeded"
    if event == "replacement completes":
        api.replace("task-0", "w2")
    if event == "owner completes":
        api.objects[path]["status"] = {"completionTime": objects.LONG_AGO}
    api.pods["task-0"]["status"]["phase"] = "Succeeded"
    assert bool(api.shortfalls()) == (event == "nothing")


def test_trial_of_release_1_3_owes_the_pods_of_its_baseline(api):
    api.deployment(["w1", "w2"])
    api.replace("web-a-0", "w3")
    counts = {"ready": 2, "desired": 2, "generation": 1}
    api.owed = debts.of_baseline({"workloads": dict.fromkeys(["shop/ReplicaSet/web-a", "shop/DaemonSet/agent"], counts)})
    assert [*api.shortfalls()] == ["shop/ReplicaSet/web-a"]
    api.replace("web-a-0", "w3", is_ready=True)
    assert api.shortfalls() == {}

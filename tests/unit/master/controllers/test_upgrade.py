"""The checks before another minor release, and the migration after it."""

import json
import urllib.parse
from types import SimpleNamespace

import pytest

from k8s_core.machine.clients import apiserver, readiness
from k8s_core.machine.cluster import migration, usage
from k8s_core.machine.generation import disk
from k8s_core.master.controllers.steps import Apply
from k8s_core.master.controllers.upgrade import CheckUpgrade, MigrateObjects
from k8s_core.model.checks import upgrade
from k8s_core.model.runs.result import Outcome
from k8s_core.system import waiting
from tests.support.simulated.simulation import Cluster, Interruption

NODES = ["c1", "c2", "c3"]
BETA = "networking.k8s.io/v1beta1 servicecidrs"
METRICS = """\
# TYPE apiserver_requested_deprecated_apis gauge
apiserver_requested_deprecated_apis{group="",removed_release="",resource="endpoints",subresource="",version="v1"} 1
apiserver_requested_deprecated_apis{group="networking.k8s.io",removed_release="1.37",resource="servicecidrs",subresource="",\
version="v1beta1"} 1
apiserver_request_total{group="apps",removed_release="1.37",resource="deployments",version="v1"} 1
"""


def used(release="1.36.3", apis=None, **kubelets):
    return {"release": release, "apis": apis or {}, "kubelets": kubelets}


def test_metrics_name_removed_apis():
    assert upgrade.deprecated_apis(METRICS) == {BETA: "1.37"}


@pytest.mark.parametrize(
    ("live", "target", "removal", "refused"),
    [("1.36.3", "1.37.0", "1.37", True), ("1.36.3", "1.37.2", "1.38", False), ("1.35.4", "1.37.2", "1.36", True),
     ("1.37.2", "1.36.3", "1.36", False), ("1.37.2", "1.37.2", "1.37", False), ("1.36.3", "1.37.2", "1.100", False)],
)  # fmt: skip
def test_removed_api(live, target, removal, refused):
    errors, _ = upgrade.judge(target, {"c1": used(live), "c2": used(live, {BETA: removal})}, [])
    assert [BETA in error and "c2" in error and "c1" not in error for error in errors[:1]] == [True] * refused


@pytest.mark.parametrize(
    ("kubelet", "refused"), [("1.37.0", True), ("1.36.9", False), ("1.33.0-eks-1", False), ("1.32.13", True), ("", False)]
)
def test_kubelet_skew(kubelet, refused):
    errors, _ = upgrade.judge("1.36.3", {"c1": used("1.35.4", w1=kubelet, w2="1.35.4")}, [])
    assert ["w1" in error and "w2" not in error for error in errors[:1]] == [True] * refused


def test_override_keeps_the_others():
    usages = {"c1": used(apis={BETA: "1.37"}, w1="1.33.1")}
    errors, warnings = upgrade.judge("1.37.2", usages, ["backup", "removed-apis"])
    assert json.dumps(["backup", "removed-apis", "kubelet-skew"]) in errors[-1]
    assert [BETA in text for text in (*errors, *warnings)] == [False, False, True]
    assert [*map(len, upgrade.judge("1.37.2", usages, ["removed-apis", "kubelet-skew"]))] == [0, 2]


# -- workflows


@pytest.fixture
def cluster(tmp_path):
    cluster = Cluster(tmp_path / "pki", NODES, {"release": "1.36.3"})
    assert cluster.run("deploy").errors == []
    return cluster


def kinds(trace):
    return [type(step).__name__ for step in trace.steps]


def interrupt_upgrade(cluster):
    """Leave c1 with the new API server, and the others with the old one."""
    cluster.declare(release="1.37.2")
    steps = cluster.run("deploy", test=True).steps
    second = next(step for step in steps if isinstance(step, Apply) and step.machines == ["c2"])
    cluster.run("deploy", Interruption("kill", steps.index(second)))
    assert [machine.live["kube-apiserver"].release for machine in cluster.machines.values()] == ["1.37.2", "1.36.3", "1.36.3"]


@pytest.mark.parametrize("test", [True, False])
def test_refusal_comes_before_any_change(cluster, test):
    cluster.declare(release="1.37.2")
    cluster.responses["k8s_api.api_usage"] = used(apis={BETA: "1.37"})
    trace = cluster.run("deploy", test=test)
    assert (trace.outcome, kinds(trace)) == (Outcome.FAILED, ["Survey", "CheckPlan", "CheckUpgrade"])
    assert all(fact in trace.errors[0][0] for fact in (BETA, "c1, c2, c3", "removed-apis"))


def test_resumed_upgrade_is_checked(cluster):
    interrupt_upgrade(cluster)
    cluster.responses["k8s_api.api_usage"] = used(w1="1.33.0")
    assert "w1" in cluster.run("deploy").errors[0][0]


def test_silent_api_server_only_warns(cluster):
    cluster.name = "east"
    cluster.declare(release="1.37.2")
    cluster.responses["k8s_api.api_usage"] = "ERROR: it is not ready"
    trace = cluster.run("deploy", cluster="east")
    (warning,) = trace.results[trace.steps.index(CheckUpgrade())].warnings
    assert (trace.outcome, warning.startswith("c1, c2, c3"), warning.endswith(": it is not ready")) == (Outcome.OK, True, True)
    assert "\n  salt-run k8s_rollout.migrate cluster=east" in trace.results[-1].summary


@pytest.mark.parametrize(("workflow", "release"), [("deploy", "1.36.4"), ("renew", "1.37.2")])
def test_run_that_keeps_the_minor_is_not_checked(cluster, workflow, release):
    cluster.declare(release=release)
    trace = cluster.run(workflow)
    assert (trace.outcome, "CheckUpgrade" in kinds(trace)) == (Outcome.OK, False)
    assert not any("migrate" in result.summary for result in trace.results)


def test_migration_refuses_mixed_releases(cluster):
    interrupt_upgrade(cluster)
    trace = cluster.run("migrate")
    assert (kinds(trace), "c1 has 1.37.2" in trace.errors[0][0]) == (["Survey", "Report"], True)


@pytest.mark.parametrize("test", [True, False])
def test_failed_migration_names_the_objects(new_run, minions, test):
    response = {"migrated": ["secrets"], "rewritten": [], "warnings": [], "errors": ["pods default/web cannot be rewritten"]}
    minions.functions["k8s_api.migrate"] = lambda node, test: response
    run = new_run(test=test)
    run.cluster.controllers = {"controller-1": {}}
    result = MigrateObjects().attempt(run)
    assert (result.outcome, "default/web" in result.message) == (Outcome.FAILED, True)
    assert minions.jobs[-1].keywords == {"test": test}


# -- on a node

MIGRATIONS = "/apis/storagemigration.k8s.io/v1/storageversionmigrations"


class ApiServer:
    """Serves one object a page. ``conditions`` is what its migrator reports by resource; None if it has no such API."""

    def __init__(self):
        self.objects = {"configmaps": ["a", "b", "c"], "secrets": ["s"], "pods": [], "events": ["e"]}
        self.conditions, self.rejected = None, set()
        self.migrations, self.written, self.events, self.now = [], [], [], 0

    def sleep(self, seconds):
        self.now += seconds

    def __call__(self, component, path, method="GET", body=None, **_):
        path, _, query = path.partition("?")
        name, status, response = path.rpartition("/")[2], 200, {}
        if method == "PUT":
            status = 422 if name in self.rejected else 200
            self.written += [name] * (status == 200)
            response = {"message": f'ConfigMap "{name}" is invalid'} if status == 422 else {}
        elif method == "POST":
            migration, status = json.loads(body), 201
            types = self.conditions.get(migration["spec"]["resource"]["resource"], ())
            conditions = [{"type": kind, "status": "True", "message": f"it is {kind}"} for kind in types]
            self.migrations.append(migration | {"status": {"conditions": conditions} if conditions else {}})
        elif method == "DELETE":
            self.migrations = []
        elif name in self.objects:
            index, names = int(dict(urllib.parse.parse_qsl(query)).get("continue", 0)), self.objects[name]
            items = [{"metadata": {"namespace": "default", "name": name}} for name in names[index : index + 1]]
            response = {"items": items, "metadata": {"continue": str(index + 1)} if names[index + 1 :] else {}}
        elif "/namespaces/" not in path:
            response = self.documents()[path]
        return {"status": status, "body": json.dumps(response)}

    def documents(self):
        names = ["metrics.k8s.io", *["storagemigration.k8s.io"] * (self.conditions is not None)]
        groups = [{"name": name, "versions": [{"groupVersion": f"{name}/v1"}]} for name in names]
        aggregated = {"spec": {"group": "metrics.k8s.io", "version": "v1", "service": {"name": "metrics-server"}}}
        return {
            "/apis": {"groups": groups},
            "/api/v1": {"resources": [{"name": name, "verbs": ["watch"]} for name in self.objects]},
            "/apis/apiregistration.k8s.io/v1/apiservices": {"items": [aggregated], "metadata": {}},
            "/apis/storagemigration.k8s.io": groups[-1],
            "/apis/storagemigration.k8s.io/v1": {"resources": [{"name": "storageversionmigrations", "verbs": ["watch"]}]},
            MIGRATIONS: {"items": self.migrations, "metadata": {}},
        }


@pytest.fixture
def server(monkeypatch):
    server = ApiServer()
    monkeypatch.setattr(apiserver, "request", server)
    monkeypatch.setattr(migration, "time", SimpleNamespace(monotonic=lambda: server.now, sleep=server.sleep))
    monkeypatch.setattr(waiting, "time", migration.time)
    monkeypatch.setattr(migration.progress, "tell", lambda job, name, step, text: server.events.append(text))
    return server


@pytest.mark.parametrize(
    ("conditions", "migrated", "written", "warnings", "seconds"),
    [
        (None, [], "abcs", 0, 0),
        ({"configmaps": ["Succeeded"], "secrets": ["Succeeded"]}, ["configmaps", "secrets"], "", 0, 0),
        ({"configmaps": ["Succeeded", "Running"], "secrets": ["Failed"]}, ["configmaps"], "s", 1, migration.CLEANUP_S + 1),
        ({"configmaps": ["Running"], "secrets": ["Succeeded"]}, ["secrets"], "abc", 1, migration.STALL_S + 1),
        ({}, [], "abcs", 1, migration.START_S + 1),
    ],
    ids=["no migrator", "migrator", "one fails", "one stalls", "controller disabled"],
)
def test_rewrites_what_the_migrator_leaves(server, conditions, migrated, written, warnings, seconds):
    server.conditions = conditions
    result = migration.migrate({"job": None}, test=False)
    assert (result["migrated"], server.written, len(result["warnings"]), server.now) == (migrated, [*written], warnings, seconds)
    assert (sorted(migrated + result["rewritten"]), result["errors"], server.migrations) == (["configmaps", "secrets"], [], [])


@pytest.mark.parametrize(("conditions", "way"), [(None, "rewritten"), ({}, "migrated")])
def test_dry_run_writes_nothing(server, conditions, way):
    server.conditions = conditions
    assert migration.migrate({"job": None}, test=True)[way] == ["configmaps", "secrets"]
    assert (server.written, server.now) == ([], 0)


def test_rejected_object_holds_up_no_other(server):
    server.rejected = {"b"}
    result = migration.migrate({"job": None}, test=False)
    assert (server.written, result["rewritten"]) == (["a", "c", "s"], ["secrets"])
    assert ["configmaps default/b" in error for error in result["errors"]] == [True]


def test_wait_names_the_unfinished_resources(server):
    server.conditions = {"configmaps": ["Running"], "secrets": ["Succeeded"]}
    migration.migrate({"job": None}, test=False)
    message = "waiting for Kubernetes' migrator: configmaps (it is Running)"
    assert server.events == [message] * (migration.STALL_S // migration.REPORT_S)


def test_errors_are_grouped_and_limited(server):
    server.objects["configmaps"] = [str(number) for number in range(25)]
    server.rejected = {*server.objects["configmaps"]}
    errors = migration.migrate({"job": None}, test=False)["errors"]
    names = ", ".join(f"default/{number}" for number in range(5))
    error = f"configmaps {names} and 5 more cannot be rewritten: 422 ConfigMap is invalid"
    assert (errors, server.written) == ([error, "configmaps: 15 more were not tried."], ["s"])


@pytest.mark.parametrize(
    ("change", "serves", "refused"),
    [({}, True, True), ({}, False, False), ({"release": "1.36.4"}, True, False), ({"mode": "renewals"}, True, False),
     ({"ignore": ["removed-apis"]}, True, False)],
)  # fmt: skip
def test_preflight(monkeypatch, change, serves, refused):
    bodies = {"/metrics": METRICS, "/api/v1/nodes?limit=500": '{"items": [], "metadata": {}}'}
    monkeypatch.setattr(apiserver, "request", lambda component, path, **_: {"status": 200, "body": bodies[path]})
    monkeypatch.setattr(readiness, "serves", lambda component: serves)
    monkeypatch.setattr(disk, "release", lambda home: "1.36.3")
    component = {"home": "", "minion": "c1", "release": "1.37.2", "mode": "automatic", "ignore": []} | change
    assert any(BETA in error for error in usage.refusals({"kube-apiserver": component})) is refused

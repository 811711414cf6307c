"""Files of manifests against a real API server on the loopback. These tests need no nodes."""

import contextlib
import functools
import json
import shlex
import subprocess
import sys

import pytest
import yaml

from k8s_core.errors import FormulaError
from k8s_core.machine.clients import apiserver
from k8s_core.machine.clients.apiserver import NO_ANSWER, ApiError
from k8s_core.machine.cluster import manifest_pass, manifest_proof, manifest_records, manifests, objects
from k8s_core.machine.generation import difference, live
from k8s_core.model.checks import pod_security
from k8s_core.model.checks.pod_security import LABEL
from k8s_core.model.config.derive.pod_security import FILE
from k8s_core.model.objects import kinds, outcome, record
from k8s_core.system import manifest_jobs, pillar, waiting
from tests.support import TIMEOUT_S, loopback_api
from tests.support.loopback_api import API
from tests.support.manifest_site import AVAILABLE, CONFIG, NUMBERS, SECRET, Site, definition, widget, workload


@pytest.fixture(scope="module")
def client(real_binaries, authorities, material, tmp_path_factory):
    with loopback_api.running(real_binaries, authorities, material, tmp_path_factory.mktemp("api")) as running:
        yield running


@pytest.fixture(scope="module")
def kubectl(client, real_binaries, authorities, tmp_path_factory):
    """Return a function that runs the real kubectl, and returns its output."""
    command = loopback_api.kubectl(real_binaries, authorities, tmp_path_factory.mktemp("kubectl"))
    return lambda *words, text=None: (
        subprocess.run([*command, *words], input=text, stdout=subprocess.PIPE, text=True, check=True).stdout
    )


@pytest.fixture(scope="module")
def served(new_minion, tmp_path_factory):
    """A minion, and a directory that its file server serves."""
    root = tmp_path_factory.mktemp("served")
    return new_minion(file_roots=[root]), root


@pytest.fixture
def site(client, served, monkeypatch):
    """A file in a cluster without nodes, in which nothing waits for pods."""
    monkeypatch.setattr(manifest_proof, "SETTLE_S", 0)
    monkeypatch.setattr(manifest_jobs, "MAX_PAUSE_S", 0.2)
    yield Site(client, *served)
    served[0].reset({"something": "else"})
    monkeypatch.undo()
    client.call(f"{manifest_records.PATH}?fieldSelector=metadata.name!%3Dextension-apiserver-authentication", "DELETE")


def test_one_run_applies_a_file_in_any_order_and_the_next_has_nothing_to_do(site):
    role = "apiVersion: rbac.authorization.k8s.io/v1\nkind: ClusterRole\nmetadata: {name: stray, namespace: nowhere}\n---\n"
    text = widget(site.group) + workload() + role + CONFIG.format("a", "{rule: '{{ x }} 😀', sign: =, day: 2026-01-02}")
    preview = site.run(text + definition(site.group), "compare")
    assert outcome.errors(preview) == [] and site.client.find(f"/api/v1/namespaces/{site.name}") is None
    report = site.run()
    assert outcome.errors(report) == [] and report["created"] == preview["created"]
    kinds = ["Namespace", "CustomResourceDefinition", "ClusterRole", "ConfigMap", "DaemonSet", "Widget"]
    assert [label.split()[0] for label in report["created"]] == kinds
    assert site.get("configmaps/a")["data"] == {"rule": "{{ x }} 😀", "sign": "=", "day": "2026-01-02"}
    assert "is unproven" in report["warnings"][0] and "has no nodes" in report["warnings"][0]
    site.settle()
    site.run()
    revision = site.revision()
    assert site.run(task="compare") == site.run() == outcome.blank() and site.revision() == revision


def test_always_shows_and_applies_what_differs_and_deletes_no_object(site):
    site.run(CONFIG.format("a", "{kept: a, dropped: b}") + CONFIG.format("b", "{x: a}") + CONFIG.format("c", "{}") + workload())
    site.edit("configmaps/b", data={"x": "edited", "foreign": "a"})
    preview = site.run(CONFIG.format("a", "{kept: a}") + CONFIG.format("b", "{x: a}") + workload("agent:2"), "compare")
    assert preview["changed"]["ConfigMap a"] == ['- data.dropped: "b"']
    assert preview["changed"]["ConfigMap b"] == ['- data.x: "edited"', '+ data.x: "a"']
    assert '+ spec.template.spec.containers[main].image: "agent:2"' in preview["changed"]["DaemonSet agent"]
    assert site.run()["changed"] == preview["changed"]
    assert (site.get("configmaps/a")["data"], site.get("configmaps/b")["data"]) == ({"kept": "a"}, {"x": "a", "foreign": "a"})
    assert site.get("configmaps/c") and not site.run(task="compare")["changed"]


def test_once_leaves_edits_and_deletions_until_its_record_is_deleted(site):
    text = CONFIG.format("a", "{x: a}") + CONFIG.format("b", "{}")
    site.run(text, apply="once")
    site.edit("configmaps/a", data={"x": "edited"})
    site.client.call(site.url("configmaps/b"), "DELETE")
    assert site.run("not: [yaml") == outcome.blank() and site.get("configmaps/b") is None
    site.client.call(f"{manifest_records.PATH}/{record.name_of(site.name)}", "DELETE")
    report = site.run(text)
    assert (report["created"], [*report["changed"]]) == (["ConfigMap b"], ["ConfigMap a"])


def test_unfinished_once_is_finished_when_an_operator_has_made_the_definition(site):
    report = site.run(CONFIG.format("a", "{x: a}") + widget(site.group), apply="once")
    (reason,) = report["waiting"]
    assert reason.endswith(f"document 2 (line 6): Widget one: the cluster has no kind Widget in {site.group}/v1")
    site.edit("configmaps/a", data={"x": "edited"})
    objects.apply(API, yaml.safe_load(definition(site.group).removesuffix("---\n")))
    report = site.run(wait_s=TIMEOUT_S)
    assert (report["created"], report["changed"], report["waiting"]) == (["Widget one"], {}, [])
    assert not site.run(task="compare")["is_due"]


def test_webhook_without_pods_holds_up_only_its_custom_resource(site):
    rules = [
        {"apiGroups": [group], "apiVersions": ["*"], "operations": ["*"], "resources": ["*"]} for group in (site.group, "apps")
    ]
    hook = {"name": site.group, "admissionReviewVersions": ["v1"], "sideEffects": "None", "rules": rules}
    hook["clientConfig"] = {"service": {"name": "absent", "namespace": site.name}}
    hook["namespaceSelector"] = {"matchLabels": {"kubernetes.io/metadata.name": site.name}}
    head = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration"}
    objects.apply(API, {**head, "metadata": {"name": site.name}, "webhooks": [hook]})
    assert outcome.errors(site.run(text := definition(site.group))) == []
    assert waiting.until(lambda: site.run(text + widget(site.group), "compare")["created"], TIMEOUT_S, 0.1)
    assert waiting.until(lambda: site.run(text + widget(site.group, f"size: {next(NUMBERS)}"))["waiting"], TIMEOUT_S, 0.1)
    assert "failed calling webhook" in site.run()["waiting"][0]
    site.client.call(f"/apis/{head['apiVersion']}/validatingwebhookconfigurations/{site.name}", "DELETE")
    assert outcome.errors(site.run(definition(site.group) + widget(site.group, "size: -1"), wait_s=TIMEOUT_S)) == []


def test_preview_does_not_judge_a_resource_by_its_former_definition(site):
    site.run(definition(site.group) + widget(site.group))
    text = definition(site.group, color="string") + widget(site.group, "color: red")
    assert outcome.errors(site.run(text, "compare")) == []
    assert outcome.errors(site.run(wait_s=TIMEOUT_S)) == []
    assert site.get("widgets/one", f"/apis/{site.group}/v1")["color"] == "red"


def test_definition_that_is_never_established_is_an_error(site, monkeypatch):
    site.run(definition(site.group))
    monkeypatch.setattr(manifest_pass, "ESTABLISHED_S", 0.5)
    for _ in range(2):
        assert "it is not established" in site.run(definition(site.group, "gadgets"))["refused"][0]


@pytest.mark.parametrize("task", ["compare", "apply"])
@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (CONFIG.format("a", "{x: on}"), "expected string"),
        (CONFIG.format("a", "{}\ndatta: {}"), ".datta: field not declared in schema"),
        ("apiVersion: apps/v1\nkind: Deploymnet\nmetadata: {name: a}", "no kind Deploymnet in apps/v1 (nearest: Deployment)"),
        ("apiVersion: networking.k8s.io/v1beta1\nkind: Ingress\nmetadata: {name: a}", "no kind Ingress"),
        ("apiVersion: policy/v1beta1\nkind: PodSecurityPolicy\nmetadata: {name: a}", "no kind PodSecurityPolicy"),
    ],
)
def test_refused_settings_are_named_at_once_and_keep_the_workloads_as_they_are(site, task, text, reason):
    site.run(workload())
    report = site.run(workload("agent:2") + text, task)
    assert f"{site.path.name}, document 2 (line 6): " in report["refused"][0] and reason in report["refused"][0]
    assert not report["waiting"] and "agent:1" in json.dumps(site.get("daemonsets/agent", "/apis/apps/v1"))


def test_job_runs_once_for_each_content_and_is_never_deleted(site):
    job = site.url("jobs/agent?propagationPolicy=Background", "/apis/batch/v1")
    site.run(workload(kind="Job"))
    (reason,) = site.run(workload("agent:2", "Job"))["refused"]
    assert reason.endswith(f"`kubectl -n {site.name} delete job.batch/agent`")
    site.client.call(job, "DELETE")
    assert site.run()["created"] == ["Job agent"]
    site.client.call(job, "DELETE")
    assert site.run()["created"] == [] and site.run() == outcome.blank()


def test_secret_shows_in_no_report_and_no_record(site):
    reports = [site.run(SECRET.format("a: hunter1")), site.run(SECRET.format("a: hunter2"), "compare"), site.run()]
    assert reports[1]["changed"] == reports[2]["changed"] == {"Secret login": [outcome.HIDDEN]}
    assert "every minion can read" in reports[0]["warnings"][0] and site.run() == outcome.blank()
    reports.append(site.run(SECRET.format("a: [hunter3]")))
    assert reports[-1]["refused"] and "hunter" not in json.dumps(reports)
    site.run(SECRET.format("a: hunter1"))
    recorded = site.record
    assert site.run(SECRET.format("a: hunter2"))["changed"] and site.record == recorded


def test_file_from_the_pillar_shows_no_value_and_gets_no_warning(site):
    site.entry = {"pillar": "site:login", "namespace": site.name}
    for word in ("hunter1", "hunter2"):
        site.minion.reset({"site": {"login": SECRET.format(f"a: {word}") + CONFIG.format("a", f"{{a: {word}}}")}})
        report = site.run()
    assert [*report["changed"].values()] == [[outcome.HIDDEN]] * 2 and not report["warnings"]
    site.minion.reset({"site": {"login": CONFIG.format("a", "{a: [hunter3]}")}})
    (reason,) = site.run()["refused"]
    assert "hunter" not in reason


def test_namespace_of_the_entry_keeps_the_labels_of_an_inline_object(site):
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": site.name, "labels": {"team": "a"}}}
    objects.apply(API, namespace)
    assert site.run(CONFIG.format("a", "{}"))["created"] == ["ConfigMap a"]
    assert objects.differences(API, namespace) == {}


def test_broken_or_missing_file_applies_nothing(site):
    assert "is not on Salt's file server" in site.run()["fault"]
    assert "document 2 (line 6): has no kind" in site.run(CONFIG.format("a", "{}") + "apiVersion: v1")["fault"]
    assert site.client.find(f"/api/v1/namespaces/{site.name}") is None


def network(image="agent:1"):
    return workload(image).replace("containers:", "volumes: [{name: a, hostPath: {path: /etc/cni/net.d}}], containers:")


def test_pod_network_is_refused_beside_flannel_until_it_was_allowed_once(site):
    site.settings = {"flannel": {"managed": True}}
    assert all("beside flannel:managed" in site.run(network(), task)["fault"] for task in ("read", "compare", "apply"))
    site.settings["rollout"] = {"ignore": ["pod-network"]}
    assert "DaemonSet agent" in site.run()["created"]
    del site.settings["rollout"]
    assert site.run(network("agent:2"))["lacks_network"]
    site.settle()
    assert not site.run()["lacks_network"]
    assert site.run("not read", apply="once")["is_network"] and site.run() == outcome.blank() | {"is_network": True}


@pytest.mark.parametrize("refused", [CONFIG.format("a", "{x: 1}") + workload(), workload().replace("image:", "imag:")])
def test_webhook_is_not_registered_without_its_pods(site, refused):
    head = "apiVersion: admissionregistration.k8s.io/v1\nkind: ValidatingWebhookConfiguration\n"
    report = site.run(f"{refused}{head}metadata: {{name: {site.name}}}")
    assert report["created"] == [f"Namespace {site.name}"] and len(report["refused"]) == 2 and "held back" in report["refused"][1]


def test_refused_definition_holds_back_the_operator_in_another_file(site):
    site.run(definition(site.group))
    site.path.with_name("operator.yaml").write_text(workload() + widget(site.group))
    site.settings = {"manifests": {site.name: site.entry, "operator": site.entry | {"source": "salt://operator.yaml"}}}
    assert site.run(definition(site.group, size="nonsense"))["refused"] and site.get("daemonsets/agent", "/apis/apps/v1") is None


def test_secret_follows_its_file_until_once_has_finished_and_loses_a_dropped_key(site):
    site.run(SECRET.format("a: a, dropped: b") + CONFIG.format("a", "{x: 1}"), apply="once")
    assert outcome.errors(site.run(SECRET.format("a: b") + CONFIG.format("a", "{x: a}"))) == []
    assert site.get("secrets/login")["data"] == {"a": "Yg=="}


def test_silent_api_server_is_an_error_so_that_another_controller_is_asked(site, monkeypatch):
    monkeypatch.setattr(live, "flags", lambda api: {})
    assert site.run(CONFIG.format("a", "{}"), "read") == outcome.blank()
    with pytest.raises(FormulaError, match="does not respond"):
        site.run()


def test_state_reports_the_same_changes_in_test_mode_and_none_in_a_second_run(site):
    site.path.write_text(CONFIG.format("a", "{}"))
    site.minion.fake(pillar.valid, return_value=site.config)
    preview, real, second = (site.minion.state("k8s_object.files_applied", "a", test, api=API) for test in (True, False, False))
    assert (preview.result, real.result, second.result) == (None, True, True)
    assert preview.changes == real.changes == {site.name: f"+ Namespace {site.name}\n+ ConfigMap a"} and not second.changes
    site.path.unlink()
    assert site.minion.state("k8s_object.files_applied", "a", api=API).result is False


# -- A file is done when it works ---------------------------------------------------------------------------------------


@pytest.fixture
def with_node(site):
    site.client.call(
        "/api/v1/nodes", "POST", {"metadata": {"name": "w1"}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}}
    )
    yield site
    site.client.call("/api/v1/nodes", "DELETE")
    site.client.call("/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations", "DELETE")


@pytest.fixture
def cut(monkeypatch):
    """Return a function that makes the API server fall silent after so many writes. It returns the writes so far."""
    send, writes, limit = apiserver.Client.send, [], [sys.maxsize]

    def counting(self, path, method="GET", *arguments, **options):
        if len(writes) >= limit[0]:
            raise ApiError(path, NO_ANSWER, "connection reset")
        response = send(self, path, method, *arguments, **options)
        if method != "GET" and "dryRun" not in path:
            writes.append((path, response["status"]))
        return response

    def after(count=sys.maxsize // 2):
        limit[0] = len(writes) + count
        return writes

    monkeypatch.setattr(apiserver.Client, "send", counting)
    monkeypatch.setattr(manifests, "CONNECTIONS", 1)
    return after


def add_pod(site, node="w1", **status):
    spec = {"nodeName": node, "containers": [{"name": "main", "image": "a"}]}
    pod = site.client.call(site.url("pods"), "POST", {"metadata": {"name": f"on-{node}", "labels": {"a": "b"}}, "spec": spec})
    site.client.call(site.url(f"pods/on-{node}/status"), "PUT", pod | {"status": status})


@pytest.mark.parametrize("mode", ["always", "once"])
@pytest.mark.parametrize("kind", AVAILABLE)
def test_file_stays_unproven_for_deploy_plan_and_status_until_its_workload_is_available(with_node, kind, mode):
    site, resource = with_node, f"{kind.lower()}s/agent"
    assert outcome.errors(site.run(workload("agnet:1", kind), apply=mode))
    site.settle(resource, **AVAILABLE[kind] | {"availableReplicas": 0, "numberAvailable": 0})
    add_pod(site, containerStatuses=[{"name": "main", "state": {"waiting": {"reason": "ErrImagePull", "message": "not found"}}}])
    cause = f"{kind} {site.name}/agent has 0 of 1 pods available: its pod on-w1 on w1: ErrImagePull: not found."
    assert outcome.errors(site.run())[0].endswith(cause) and site.status()["unproven"] == {site.name: cause}
    assert "would be awaited" in outcome.headline("a", site.run(task="compare"), True) and site.run(task="check")["is_due"]
    assert site.run(workload("agent:1", kind))["changed"]
    site.settle(resource)
    assert site.status()["unproven"] == {site.name: ""}
    assert outcome.errors(site.run()) == [] and site.status()["unproven"] == {} and site.run(task="compare") == outcome.blank()


def test_pod_that_is_ready_only_until_it_crashes_proves_nothing(with_node, monkeypatch):
    monkeypatch.setattr(manifest_proof, "SETTLE_S", TIMEOUT_S)
    with_node.run(workload())
    with_node.settle()
    assert "has yet to work for" in with_node.run()["unproven"][0]
    with_node.settle(**AVAILABLE["DaemonSet"] | {"numberAvailable": 0})
    assert with_node.run()["unproven"] and not any(entry.since for entry in with_node.record.entries.values())


def test_refused_workload_is_not_awaited(with_node):
    with_node.run(workload())
    with_node.settle(**AVAILABLE["DaemonSet"] | {"numberAvailable": 0})
    report = with_node.run(workload().replace("image:", "imag:"))
    assert report["refused"] and not outcome.is_pending(report) and with_node.record.is_unproven


def test_change_that_leaves_the_pods_alone_is_not_blamed_for_them(with_node):
    with_node.run(workload())
    with_node.settle()
    with_node.run()
    with_node.settle(**AVAILABLE["DaemonSet"] | {"numberAvailable": 0})
    report = with_node.run(workload().replace("{name: agent}", "{name: agent, labels: {chart: v2}}"))
    assert report["changed"] and outcome.errors(report) == []


@pytest.mark.parametrize("kind", ["DaemonSet", "Job"])
def test_workload_that_leaves_its_file_and_returns_is_still_unproven(with_node, kind):
    site, other = with_node, CONFIG.format("a", "{}")
    assert site.run(other + workload(kind=kind))["unproven"]
    assert outcome.errors(site.run(other)) == []
    assert site.run(other + workload(kind=kind), "check")["is_due"]
    assert f"{kind} {site.name}/agent" in site.run()["unproven"][0] and site.status()["unproven"][site.name]


def test_job_that_has_not_completed_keeps_a_renamed_entry_unproven(with_node):
    with_node.run(workload(kind="Job"))
    with_node.settings = {"manifests": {"renamed": with_node.entry}}
    with_node.run()
    assert "has not completed" in with_node.reports["renamed"]["unproven"][0]


def test_node_that_is_down_for_good_keeps_no_daemon_set_unproven(with_node):
    site = with_node
    site.client.call("/api/v1/nodes", "POST", {"metadata": {"name": "dead"}})
    site.run(workload())
    add_pod(site, conditions=[{"type": "Ready", "status": "True"}])
    add_pod(site, "dead")
    site.settle(**AVAILABLE["DaemonSet"] | {"desiredNumberScheduled": 3})
    assert "is on dead, which is not Ready" in site.run()["unproven"][0]
    site.settle(**AVAILABLE["DaemonSet"] | {"desiredNumberScheduled": 2})
    assert outcome.errors(site.run()) == []


def test_failed_job_keeps_its_file_unproven_until_the_printed_command_has_run(with_node, kubectl):
    site, now = with_node, "2027-01-01T00:00:00Z"
    assert "has not completed" in site.run(workload(kind="Job"))["unproven"][0]
    failed = [{"type": name, "status": "True", "reason": "BackoffLimitExceeded"} for name in ("FailureTarget", "Failed")]
    site.settle("jobs/agent", "/apis/batch/v1", conditions=failed, startTime=now, failed=1)
    (reason,) = site.run()["refused"]
    assert "has failed: BackoffLimitExceeded" in reason
    kubectl(*shlex.split(reason.split("`")[1])[1:])
    report = site.run()
    assert (report["created"], outcome.errors(report), site.status()["unproven"]) == ([], [], {})


@pytest.mark.parametrize("writes", range(1, 8))
def test_interruption_after_any_write_runs_the_job_once_and_hides_no_broken_workload(with_node, cut, writes):
    site = with_node
    site.run(workload())
    site.settle()
    site.run()
    log = cut(writes)
    with contextlib.suppress(FormulaError):
        site.run(workload("agent:broken") + workload(kind="Job"))
    cut()
    assert site.name in site.status()["unproven"]
    for _ in range(2):
        site.client.find(site.url("jobs/agent?propagationPolicy=Background", "/apis/batch/v1"), method="DELETE")  # it expires
        assert any("DaemonSet" in line for line in site.run()["unproven"])
    assert len([path for path, status in log if "/jobs/" in path and status == 201]) == 1
    assert site.get("jobs/agent", "/apis/batch/v1") is None


def test_former_file_undoes_a_change_that_was_interrupted_before_its_record(site, cut):
    site.run(CONFIG.format("a", "{x: a}"))
    cut(2)
    with pytest.raises(FormulaError):
        site.run(CONFIG.format("a", "{x: a, added: b}"))
    cut()
    assert site.run(CONFIG.format("a", "{x: a}"))["changed"] == {"ConfigMap a": ['- data.added: "b"']}


def test_job_does_not_run_again_with_a_former_file_or_in_another_entry(site):
    def deploy(text):
        created = site.run(text)["created"]
        site.client.call(site.url("jobs?propagationPolicy=Background", "/apis/batch/v1"), "DELETE")
        return [label for label in created if label.startswith("Job")]

    first, other = workload(kind="Job"), workload(kind="Job").replace("{name: agent}", "{name: other}")
    texts = [first, other, first, workload("agent:2", "Job"), first, other, other]
    assert [*map(deploy, texts)] == [["Job agent"], ["Job other"], [], ["Job agent"], [], [], []]
    site.settings = {"manifests": {"renamed": site.entry}}
    site.run(first + other)
    assert site.reports["renamed"]["created"] == []


def test_two_controllers_do_not_overwrite_each_others_record(site):
    site.run(CONFIG.format("a", "{}"))
    stale = manifest_records.load(site.client)[site.name]
    site.run(workload(kind="Job"))
    stale.record.is_unproven = True
    with pytest.raises(ApiError, match="returned 409"):
        stale.save(site.client)


def guarded(site, resources=("pods",), group="", **fields):
    """Return a Service for the pods of ``workload``, and a webhook that calls it."""
    rules = [{"apiGroups": [group], "apiVersions": ["*"], "operations": ["CREATE"], "resources": [*resources]}]
    hook = {"name": site.group, "admissionReviewVersions": ["v1"], "sideEffects": "None", "rules": rules, "timeoutSeconds": 1}
    hook |= {"clientConfig": {"service": {"name": "hook", "namespace": site.name}}, **fields}
    head = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration"}
    service = "apiVersion: v1\nkind: Service\nmetadata: {name: hook}\nspec: {selector: {a: b}, ports: [{port: 443}]}\n---\n"
    return f"{service}{json.dumps({**head, 'metadata': {'name': site.name}, 'webhooks': [hook]})}\n---\n"


def registered(site):
    return site.client.find(f"/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations/{site.name}")


def test_webhook_and_its_custom_resources_wait_for_its_pods_but_others_do_not(with_node):
    site, other = with_node, f"other.{with_node.group}"
    text = guarded(site, ["*"], site.group) + workload(kind="Deployment") + definition(site.group) + widget(site.group)
    report = site.run(text + definition(other) + widget(other))  # such as a certificate that the pods need
    assert "is held back, as Deployment agent is not available yet" in report["unproven"][0] and not registered(site)
    assert site.get("widgets/one", f"/apis/{other}/v1") and not site.get("widgets/one", f"/apis/{site.group}/v1")
    site.settle("deployments/agent")
    assert "has no ready pod at port 443" in site.run()["unproven"][0] and not registered(site)
    assert site.status()["unproven"] == {site.name: ""}


@pytest.mark.parametrize("occasion", ["pre-install", "post-install"])
def test_job_that_may_write_a_ca_into_a_webhook_waits_for_it(with_node, occasion):
    job = workload(kind="Job").replace("{name: agent}", f"{{name: agent, annotations: {{helm.sh/hook: {occasion}}}}}")
    assert ("Job agent" in with_node.run(job + guarded(with_node))["created"]) is (occasion == "pre-install")


def test_aggregated_api_waits_for_its_pods(with_node):
    spec = {"group": with_node.group, "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1}
    spec |= {"service": {"name": "hook", "namespace": with_node.name}, "insecureSkipTLSVerify": True}
    api = {"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": f"v1.{with_node.group}"}}
    report = with_node.run(json.dumps(api | {"spec": spec}))
    assert "does not exist" in report["unproven"][0] and report["created"] == [f"Namespace {with_node.name}"]


def test_registered_webhook_that_blocks_pods_is_unproven_and_can_be_corrected_without_pods(with_node, kubectl):
    site, nowhere = with_node, {"url": f"https://127.0.0.1:{loopback_api.free_port()}"}
    site.run(guarded(site, clientConfig=nowhere) + workload())
    assert not registered(site)
    site.settle()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(manifest_proof, "SETTLE_S", 1)
        assert waiting.until(lambda: "blocks the writes" in str(site.run()["unproven"]), TIMEOUT_S, 0.2)
    assert f"delete validatingwebhookconfiguration.admissionregistration.k8s.io/{site.name}`" in site.run()["unproven"][0]
    site.run(guarded(site, clientConfig=nowhere, failurePolicy="Ignore") + workload("agent:2"))
    assert registered(site)["webhooks"][0]["failurePolicy"] == "Ignore"


def test_waiting_does_not_fight_a_controller_that_edits_an_object(with_node):
    site = with_node
    site.path.write_text(CONFIG.format("a", "{x: a}") + workload())

    def ask(order):
        reply = site.minion.run(manifests.work, API, site.config, order, {})
        site.edit("configmaps/a", data={"x": "edited"})
        site.settle()
        return reply

    (series := manifest_jobs.Series(ask)).run("apply", {site.name: TIMEOUT_S})
    assert series.reports[site.name]["changed"] == {} and not site.record.is_unproven


# -- What a file drops --------------------------------------------------------------------------------------------------

INSTALLERS = {
    "Helm 3": ["create", "--field-manager=helm"],
    "Helm 4": ["apply", "--server-side", "--field-manager=helm"],
    "apply": ["apply"],
    "apply with a manager": ["apply", "--field-manager=pipeline"],
    "server-side": ["apply", "--server-side"],
    "create": ["create"],
}


@pytest.mark.parametrize("installer", INSTALLERS)
def test_dropped_fields_leave_an_object_that_another_tool_has_installed(site, kubectl, installer):
    objects.apply(API, namespace(site.name, ""))
    former = workload(kind="Deployment").replace("name: main,", "name: main, env: [{name: OLD, value: a}],")
    former = former.replace("containers:", "initContainers: [{name: old, image: a}], containers:")
    kubectl("-n", site.name, *INSTALLERS[installer], "-f-", text=former + CONFIG.format("a", "{kept: a, old: b}"))
    kubectl("-n", site.name, "patch", "configmap/a", "-p", '{"data": {"edited": "c"}}')
    preview = site.run(workload(kind="Deployment") + CONFIG.format("a", "{kept: a}"), "compare")
    assert preview["changed"]["ConfigMap a"] == ['- data.old: "b"'] and site.get("configmaps/a")["data"]["old"]
    assert site.run()["changed"] == preview["changed"] and site.get("configmaps/a")["data"] == {"kept": "a", "edited": "c"}
    assert "old" not in json.dumps(site.get("deployments/agent", "/apis/apps/v1")["spec"]).lower()


def test_what_kubectl_applies_after_the_takeover_stays(site, kubectl):
    site.run(CONFIG.format("a", "{x: a}"))
    kubectl("-n", site.name, "apply", "--server-side", "-f-", text=CONFIG.format("a", "{own: b}"))
    site.run(CONFIG.format("a", "{x: b}"))
    assert site.get("configmaps/a")["data"] == {"x": "b", "own": "b"}


def test_definition_can_stop_preserving_unknown_fields_and_then_needs_no_dry_run(site):
    text = definition(site.group).replace("  scope:", "  preserveUnknownFields: false\n  scope:")
    patch = site.minion.fake(objects.patch, objects.patch)
    site.run(text)
    assert any(call.args[2].get("spec", {}).get("preserveUnknownFields") is False for call in patch.call_args_list)
    patch.reset_mock()
    assert site.run(task="compare") == outcome.blank() and not patch.called


def delete_as_printed(kubectl, note):
    for line in (line for line in note.splitlines() if line.startswith("  kubectl ")):
        kubectl(*shlex.split(line)[1:], "--wait=false")


def test_dropped_objects_are_listed_until_the_printed_commands_have_deleted_them(site, kubectl):
    role = f"apiVersion: rbac.authorization.k8s.io/v1\nkind: ClusterRole\nmetadata: {{name: 'a b:{site.name}'}}\n---\n"
    kept = CONFIG.format("a", "{}")
    site.run(kept + CONFIG.format("b", "{}") + CONFIG.format("c", "{}") + role + definition(site.group) + widget(site.group))
    kubectl("-n", site.name, "annotate", "configmap/c", "helm.sh/resource-policy=keep")
    (note,) = site.run(kept, "compare")["notes"]
    assert site.status()["notes"] == [] and site.run()["notes"] == site.run()["notes"] == site.status()["notes"] == [note]
    assert all(word in note for word in ("configmap/b", "clusterrole.", "widget.", "also deletes all")) and "map/c" not in note
    delete_as_printed(kubectl, note)
    assert site.run()["notes"] == site.status()["notes"] == [] and site.get("configmaps/a") and not site.get("configmaps/b")


def test_object_is_not_listed_while_another_entry_has_it_or_needs_it(site):
    moved, inline = CONFIG.format("moved", "{}"), yaml.safe_load(CONFIG.format("inline", "{}").removesuffix("---\n"))
    inline["metadata"]["namespace"] = site.name
    needed = f"{json.dumps(namespace(site.name, 'baseline'))}\n---\n{definition(site.group)}"
    site.run(f"{moved}{needed}{widget(site.group)}{json.dumps(inline)}")
    site.path.with_name("second.yaml").write_text(moved)
    site.settings = {"manifests": {site.name: site.entry, "second": site.entry | {"source": "salt://second.yaml"}}}
    site.settings["objects"] = {"inline": inline}
    assert site.run(widget(site.group), "compare")["notes"] == site.run()["notes"] == site.status()["notes"] == []


@pytest.mark.parametrize("is_renamed", [False, True])
def test_object_that_is_held_back_in_its_new_file_is_not_listed(site, is_renamed):
    site.run(workload())
    site.path.with_name("second.yaml").write_text(CONFIG.format("bad", "{x: 1}") + workload())
    site.settings = {"manifests": {"second": site.entry | {"source": "salt://second.yaml"}}}
    site.settings["manifests"] |= {} if is_renamed else {site.name: site.entry}
    site.run(CONFIG.format("a", "{}"))
    assert site.reports["second"]["refused"] and "agent" not in str([own["notes"] for own in site.reports.values()])
    assert site.status()["notes"] == []


@pytest.mark.parametrize("is_renamed", [False, True])
def test_object_that_has_moved_to_an_unreadable_file_is_not_listed(site, is_renamed):
    kept, moved = CONFIG.format("kept", "{}"), CONFIG.format("moved", "{}")
    site.run(kept + moved)
    site.path.with_name("unreadable.yaml").write_text(f"{moved}not: [yaml")
    site.settings = {"manifests": {"second": site.entry | {"source": "salt://unreadable.yaml"}}}
    site.settings["manifests"] |= {} if is_renamed else {site.name: site.entry}
    site.run(kept)
    assert site.reports["second"]["fault"] and not any(own["notes"] for own in site.reports.values())
    assert site.status()["notes"] == []


@pytest.mark.parametrize("modes", [["always"], ["once"], ["always", "once"]])
def test_objects_of_a_removed_entry_are_listed_unless_it_was_handed_over(site, modes):
    for mode in modes:
        site.run(CONFIG.format("a", "{}"), apply=mode)
    site.settings = {"manifests": {}}
    notes = (site.run() or outcome.blank())["notes"]
    assert notes == site.status()["notes"] and ["delete configmap/a\n" in note for note in notes] == [True] * (
        modes == ["always"]
    )


# -- Scopes and large files ---------------------------------------------------------------------------------------------


def test_table_of_built_in_kinds_agrees_with_the_api_server(client):
    services = client.items("/apis/apiregistration.k8s.io/v1/apiservices")
    for spec in (own["spec"] for own in services if "onstart" in own["metadata"].get("labels", {}).values()):
        group = spec.get("group", "")
        for kind, resource in objects.kinds(client, f"{group}/{spec['version']}".lstrip("/")).items():
            assert (kind in kinds.BUILT_IN[group]) is not resource["namespaced"], (group, kind)


def test_two_files_cannot_share_an_object_whose_kind_only_the_cluster_knows_to_be_cluster_wide(site):
    site.run(definition(site.group).replace("Namespaced", "Cluster"))
    site.path.with_name("second.yaml").write_text(widget(site.group, "size: 2"))
    site.settings = {"manifests": {site.name: site.entry, "second": {"source": "salt://second.yaml", "namespace": "second"}}}
    site.run(widget(site.group), "compare")
    assert f"Widget one is also in objects:{site.name}" in site.reports["second"]["fault"]


def test_record_of_a_large_file_has_parts_and_once_keeps_an_edit(site, monkeypatch):
    monkeypatch.setattr(record, "LINES", 10)
    texts = [CONFIG.format(f"c{number}", "{x: a}") for number in range(35)]
    assert len(site.run("".join(texts), apply="once")["created"]) == 36
    assert len(manifest_records.load(site.client)[site.name].parts) == 4 and len(site.record.entries) == 35
    site.edit("configmaps/c34", data={"x": "edited"})
    assert site.run() == outcome.blank() and [*site.run(apply="always")["changed"]] == ["ConfigMap c34"]
    site.client.call(site.url("configmaps"), "DELETE")
    site.run(texts[0])
    assert site.client.find(f"{manifest_records.PATH}/{record.name_of(site.name, 1)}") is None and len(site.record.entries) == 1


def test_part_of_a_record_fits_into_a_config_map_with_the_longest_names(site):
    stored = manifest_records.Stored(site.name)
    for number in range(record.LINES + 1):
        identity = kinds.ObjectIdentity("g" * 253, "K" * 63, "n" * 63, f"{number:0253}")
        stored.record.entries[identity] = record.Entry("d" * 16, True, True, True, True, 2**31, ["d" * 16] * 10)
    stored.save(site.client)
    assert site.record == stored.record


@pytest.mark.parametrize("task", ["compare", "apply"])
def test_large_file_shows_progress_stops_between_jobs_and_goes_on(site, monkeypatch, task):
    monkeypatch.setattr(manifests, "MAX_JOB_S", 0)
    site.path.write_text(workload() + CONFIG.format("bad", "{x: 1}") + "".join(CONFIG.format(f"c{n}", "{}") for n in range(25)))
    said = []
    ask = functools.partial(site.minion.run, manifests.work, API, site.config, digests={})
    (series := manifest_jobs.Series(ask, lambda: len(said) == 2, said.append)).run(task, {})
    assert series.is_stopped and said[0].endswith(" of 28 objects.") and len(series.reports[site.name]["created"]) < 10
    report = site.run(task=task)
    assert len({*series.reports[site.name]["created"], *report["created"]}) == (26 if task == "apply" else 27)
    assert "expected string" in report["refused"][0] and site.get("daemonsets/agent", "/apis/apps/v1") is None


def test_preview_tries_only_the_first_objects_in_a_namespace_that_does_not_exist(site, monkeypatch):
    monkeypatch.setattr(manifest_pass, "TRIED_EARLY", 3)
    patch = site.minion.fake(objects.patch, objects.patch)
    report = site.run(CONFIG.format("a", "{x: 1}") + "".join(CONFIG.format(f"c{n}", "{}") for n in range(50)), "compare")
    assert (patch.call_count, len(report["created"]), len(report["refused"])) == (4, 51, 1)


def test_largest_config_map_can_be_applied_in_any_script(site):
    assert outcome.errors(site.run(CONFIG.format("a", f"{{x: {'語' * (2**20 // 3)}}}"))) == []


# -- Pod Security -------------------------------------------------------------------------------------------------------


def namespace(name, level):
    return {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": {LABEL: level} if level else {}}}


@pytest.fixture
def enforcing(site):
    site.admission = {FILE: {"pod_security": "enforce"}}
    site.minion.fake(difference.differences, return_value={})
    return site


def context(**fields):
    return {"securityContext": fields}


POD_SETTINGS = [
    *({key: True} for key in ("hostNetwork", "hostPID", "hostIPC")),
    {"volumes": [{"name": "a", "hostPath": {"path": "/"}}]},
    {"volumes": [{"name": "a", "nfs": {"server": "a", "path": "/"}}]},
    {"initContainers": [{"name": "first", "image": "a", **context(privileged=True)}]},
    *(context(sysctls=[{"name": name, "value": "1"}]) for name in (*pod_security.SYSCTLS, "net.core.somaxconn")),
    *(context(seLinuxOptions={"type": name}) for name in (*pod_security.SELINUX_TYPES, "spc_t")),
    context(seccompProfile={"type": "Unconfined"}),
]
CONTAINER_SETTINGS = [
    {},
    *(context(privileged=value) for value in (True, False)),
    *({"ports": [{"containerPort": 80, "hostPort": port}]} for port in (0, 80)),
    *(context(capabilities={"add": [name]}) for name in (*pod_security.CAPABILITIES, "NET_RAW", "SYS_ADMIN", "ALL")),
    *(
        context(**{key: {"type": name}})
        for key in ("seccompProfile", "appArmorProfile")
        for name in ("Unconfined", "RuntimeDefault")
    ),
    *(context(seLinuxOptions={key: "s0"}) for key in ("user", "role", "level")),
    *({"livenessProbe": {"tcpSocket": {"port": 80, "host": host}}} for host in ("", "10.0.0.1")),
    {"lifecycle": {"preStop": {"httpGet": {"port": 80, "host": "10.0.0.1"}}}},
    context(runAsUser=0, allowPrivilegeEscalation=True),
]


def test_rules_of_baseline_agree_with_the_api_server(client):
    main = {"name": "main", "image": "a"}
    specs = [{"containers": [main], **own} for own in POD_SETTINGS] + [{"containers": [main | own]} for own in CONTAINER_SETTINGS]
    specs.append({"hostUsers": False, "containers": [main | context(procMount="Unmasked")]})
    pods = [{"metadata": {"name": "a"}, "spec": spec} for spec in specs]
    for profile in ("unconfined", "runtime/default", "localhost/own"):
        metadata = {"name": "a", "annotations": {f"{pod_security.APPARMOR}main": profile}}
        pods.append({"metadata": metadata, "spec": {"containers": [main]}})
    for pod in pods:
        response = apiserver.request(API, "/api/v1/namespaces/default/pods?dryRun=All", "POST", json.dumps(pod))
        assert response["status"] == (403 if pod_security.beyond_baseline(pod) else 201), (pod, response["body"])
        client.call("/api/v1/namespaces/kube-system/pods?dryRun=All", "POST", pod)


@pytest.mark.parametrize("task", ["read", "compare", "apply"])
def test_file_that_needs_more_than_baseline_names_the_entry_that_labels_its_new_namespace(enforcing, task):
    fault = enforcing.run(network(), task)["fault"]
    assert f"DaemonSet agent (hostPath): the Pod Security level of the namespace {enforcing.name} allows no such pods" in fault
    assert enforcing.client.find(f"/api/v1/namespaces/{enforcing.name}") is None
    enforcing.settings = {"objects": yaml.safe_load(fault.split("`")[-2])}
    assert [*enforcing.settings["objects"].values()] == [namespace(enforcing.name, "privileged")]
    assert outcome.errors(enforcing.run(task=task)) == []


def test_namespace_of_the_file_gets_its_label_there(enforcing):
    fault = enforcing.run(f"{network()}{json.dumps(namespace(enforcing.name, ''))}", "compare")["fault"]
    assert fault.endswith(f"the label {LABEL}=privileged in objects:{enforcing.name}, document 2 (line 6).")
    assert outcome.errors(enforcing.run(f"{network()}{json.dumps(namespace(enforcing.name, 'privileged'))}")) == []


@pytest.mark.parametrize("is_own_configuration", [False, True])
@pytest.mark.parametrize(("level", "text", "enough"), [("", network(), "privileged"), ("restricted", workload(), "baseline")])
def test_existing_namespace_gets_the_least_label_from_kubectl(enforcing, is_own_configuration, level, text, enough):
    if is_own_configuration:
        enforcing.admission = {}
    objects.apply(API, namespace(enforcing.name, level))
    fault = enforcing.run(text, "compare")["fault"]
    assert fault.endswith(f"`kubectl label --overwrite namespace {enforcing.name} {LABEL}={enough}`.")
    objects.apply(API, namespace(enforcing.name, enough))
    assert waiting.until(lambda: not outcome.errors(enforcing.run()), TIMEOUT_S, 0.2)


def test_own_configuration_that_is_about_to_change_refuses_no_file(enforcing):
    enforcing.admission = {}
    enforcing.minion.fake(difference.differences, return_value={"files": {"admission.yaml": "changed"}})
    objects.apply(API, namespace(enforcing.name, ""))
    assert enforcing.run(network(), "compare")["fault"] == ""


def test_kube_system_needs_no_label(enforcing):
    assert enforcing.run(network(), "compare", namespace="kube-system")["fault"] == ""


def test_workload_that_is_applied_already_holds_up_no_deploy(site):
    assert outcome.errors(site.run(network())) == []
    site.settle()
    site.run()
    site.admission = {FILE: {"pod_security": "enforce"}}
    assert site.run(task="compare") == outcome.blank() | {"is_network": True}

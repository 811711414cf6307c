"""Files of manifests against a real API server on the loopback. These tests need no nodes."""

import itertools
import json

import pytest
import yaml

from k8s_core.errors import FormulaError
from k8s_core.machine.clients import apiserver
from k8s_core.machine.cluster import manifests, objects
from k8s_core.machine.generation import difference, live
from k8s_core.model.checks import pod_security
from k8s_core.model.checks.pod_security import LABEL
from k8s_core.model.config.derive.pod_security import FILE
from k8s_core.model.objects import outcome
from k8s_core.system import pillar, waiting
from tests.support import TIMEOUT_S, loopback_api
from tests.support.loopback_api import API

NUMBERS = itertools.count()
CONFIG = "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {}}}\ndata: {}\n---\n"
POD = "{metadata: {labels: {a: b}}, spec: {restartPolicy: POLICY, containers: [{name: main, image: 'IMAGE'}]}}"
SECRET = "apiVersion: v1\nkind: Secret\nmetadata: {{name: login}}\nstringData: {{{}}}\n---\n"


def workload(image="agent:1", kind="DaemonSet"):
    template = POD.replace("IMAGE", image).replace("POLICY", "Never" if kind == "Job" else "Always")
    version, selector = ("batch/v1", "") if kind == "Job" else ("apps/v1", "selector: {matchLabels: {a: b}}, ")
    return f"apiVersion: {version}\nkind: {kind}\nmetadata: {{name: agent}}\nspec: {{{selector}template: {template}}}\n---\n"


def definition(group, plural="widgets", **properties):
    schema = {"type": "object", "properties": {name: {"type": kind} for name, kind in ({"size": "integer"} | properties).items()}}
    versions = [{"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}]
    spec = {"group": group, "scope": "Namespaced", "names": {"kind": "Widget", "plural": plural}, "versions": versions}
    head = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
    return yaml.safe_dump({**head, "metadata": {"name": f"{plural}.{group}", "creationTimestamp": None}, "spec": spec}) + "---\n"


def widget(group, fields="size: 1"):
    return f"apiVersion: {group}/v1\nkind: Widget\nmetadata: {{name: one}}\n{fields}\n---\n"


@pytest.fixture(scope="module")
def client(real_binaries, authorities, material, tmp_path_factory):
    with loopback_api.running(real_binaries, authorities, material, tmp_path_factory.mktemp("api")) as running:
        yield running


@pytest.fixture(scope="module")
def served(new_minion, tmp_path_factory):
    """A minion, and a directory that its file server serves."""
    root = tmp_path_factory.mktemp("served")
    return new_minion(file_roots=[root]), root


class Site:
    """One file with a name, a namespace and an API group that no other test has."""

    def __init__(self, client, minion, root):
        self.client, self.minion, self.name = client, minion, f"file-{next(NUMBERS)}"
        self.group, self.path = f"{self.name}.example.com", root / f"{self.name}.yaml"
        self.entry = {"source": f"salt://{self.path.name}", "namespace": self.name}
        self.settings, self.admission = {}, {FILE: {"pod_security": "warn"}}

    def run(self, text=None, task="apply", wait_s=0, **entry):
        if text is not None:
            self.path.write_text(text)
        self.entry |= entry
        return self.minion.run(manifests.converge, API, self.config, task, wait_s)[self.name]

    @property
    def config(self):
        others = {"objects": {}, "coredns": {"managed": False}, "flannel": {"managed": False}, "rollout": {"ignore": []}}
        others["components"] = {"kube-apiserver": {"home": "/nowhere", "files": self.admission}}
        return {"manifests": {self.name: self.entry}, **others, **self.settings}

    def url(self, resource, root="/api/v1"):
        return f"{root}/namespaces/{self.name}/{resource}"

    def get(self, *place):
        return self.client.find(self.url(*place))

    def edit(self, resource, **fields):
        self.client.call(self.url(resource), "PATCH", fields, content_type="application/merge-patch+json")

    def revision(self):
        """Return the revision of the last write to any ConfigMap or Secret."""
        items = [item for resource in ("configmaps", "secrets") for item in self.client.items(f"/api/v1/{resource}")]
        return max(int(item["metadata"]["resourceVersion"]) for item in items)


@pytest.fixture
def site(client, served):
    yield Site(client, *served)
    served[0].reset({"something": "else"})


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
    assert site.get("configmaps/c") and site.run(task="compare") == outcome.blank()


def test_once_leaves_edits_and_deletions_until_its_record_is_deleted(site):
    text = CONFIG.format("a", "{x: a}") + CONFIG.format("b", "{}")
    site.run(text, apply="once")
    site.edit("configmaps/a", data={"x": "edited"})
    site.client.call(site.url("configmaps/b"), "DELETE")
    assert site.run("not: [yaml") == outcome.blank() and site.get("configmaps/b") is None
    site.client.call(f"{manifests.RECORDS}/{outcome.record_name(site.name)}", "DELETE")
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
    text = (
        json.dumps({**head, "metadata": {"name": site.name}, "webhooks": [hook]})
        + "\n---\n"
        + workload()
        + definition(site.group)
    )
    assert outcome.errors(site.run(text)) == []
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
    monkeypatch.setattr(manifests, "ESTABLISHED_S", 2)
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
    assert reason.endswith(f"`kubectl -n {site.name} delete job agent`")
    site.client.call(job, "DELETE")
    assert site.run()["created"] == ["Job agent"]
    site.client.call(job, "DELETE")
    assert site.run() == outcome.blank()


def test_secret_shows_in_no_report_and_no_record(site):
    reports = [site.run(SECRET.format("a: hunter1")), site.run(SECRET.format("a: hunter2"), "compare"), site.run()]
    assert reports[1]["changed"] == reports[2]["changed"] == {"Secret login": [outcome.HIDDEN]}
    assert "every minion can read" in reports[0]["warnings"][0] and site.run() == outcome.blank()
    reports.append(site.run(SECRET.format("a: [hunter3]")))
    assert reports[-1]["refused"] and "hunter" not in json.dumps(reports)
    assert f"secret /Secret/{site.name}/login" in manifests._record(site.client, site.name)["objects"]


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
    assert site.run(network("agent:2"))["rolling"] == {(name := f"{site.name}/agent"): 0}
    assert manifests.progress(API, [name, "default/gone"]) == {name: {"outdated": 0, "unavailable": 0}}
    assert site.run("not read", apply="once") == outcome.blank() | {"is_network": True}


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
    site.admission = {FILE: {"pod_security": "enforce"}}
    assert site.run(task="compare") == outcome.blank() | {"is_network": True}

"""The comparison of two rehearsals, and what counts as a workload and as its disruption."""

import copy
import json

import pytest

from k8s_core.machine.cluster import webhooks
from k8s_core.master.report import rehearsal
from k8s_core.master.report.record import Recorder
from k8s_core.model.checks import impact, workloads
from k8s_core.model.checks.impact import Answers, Question, Subject
from k8s_core.model.runs.result import Outcome, Result

WEB = Subject("Deployment", "shop", "web")
ADMISSION, CREATION, STABILITY = (Question(WEB, check) for check in ("admission", "creation", "stability"))
TEMPLATE = {"spec": {"containers": [{"name": "main"}], "nodeSelector": {"disk": "ssd"}}}
ACCOUNT = {"name": "kube-api-access-x", "mountPath": workloads.ACCOUNT_MOUNT}


@pytest.mark.parametrize(
    ("declared", "live", "field", "line"),
    [
        (Answers({ADMISSION: ""}), Answers(), None, "1 workload checked, none affected"),
        (Answers({ADMISSION: ""}), Answers({ADMISSION: "denied"}), None, "1 workload checked, none affected"),
        (Answers({ADMISSION: "denied"}), Answers({ADMISSION: ""}), "affected", "1 workload checked, 1 affected"),
        (Answers({ADMISSION: "denied"}), Answers({ADMISSION: "other"}), "already_failing", "1 workload checked, none affected"),
        (Answers({ADMISSION: "denied"}), Answers(), "not_checked", "0 workloads checked, none affected, 1 workload not checked"),
        (Answers({STABILITY: "deleted"}), Answers({STABILITY: "", CREATION: "off"}), None, "1 workload checked, none affected"),
    ],
    ids=["works", "repaired", "lost", "broken before", "no comparison", "catching up"],
)
def test_only_what_worked_before_is_a_loss(declared, live, field, line):
    report = impact.compare(declared, live)
    assert [name for name, entries in report.items() if name != "checked" and entries] == ([field] if field else [])
    assert impact.summary(report) == line


def losses(*subjects):
    questions = [Question(subject, "admission") for subject in subjects]
    return impact.compare(Answers(dict.fromkeys(questions, "denied")), Answers(dict.fromkeys(questions, "")))


def test_message_names_ten_and_the_record_has_all_of_all_controllers():
    first, second = losses(*(WEB._replace(name=f"web-{number}") for number in range(12))), losses(Subject("Node", "", "w1"))
    message = impact.describe_losses(first)
    assert (message.count("Deployment shop/"), message.count("denied")) == (10, 1) and "and 2 more" in message
    reports = {"c1": first, "c2": first, "c3": second, "c4": "garbage"}
    responses = {node: {"state": {"result": False, "comment": message, "workloads": report}} for node, report in reports.items()}
    recorder = Recorder("1", "rehearsal", False, 0)
    recorder.step("Rehearse", "rehearsal", Result("", Outcome.FAILED, responses=responses), 0, 1)
    recorder.end(Outcome.FAILED, 1)
    assert len(recorder.record["workloads"]["affected"]) == 13
    assert rehearsal.text(recorder.record).endswith("\n12 workloads checked, 12 workloads and 1 Node affected")


def test_loss_on_one_controller_is_not_also_reported_as_failing_before():
    failing = Answers({ADMISSION: "denied"})
    assert impact.merge(impact.compare(failing, failing), losses(WEB)) == losses(WEB)


def stored(name, owner=None, api="apps/v1", **fields):
    metadata = {"namespace": "shop", "name": name, "uid": name, "generation": 1, "creationTimestamp": "2026-01-01T00:00:00Z"}
    if owner:
        metadata["ownerReferences"] = [
            {"apiVersion": api, "kind": owner[0], "name": owner[1], "uid": owner[1], "controller": True}
        ]
    return copy.deepcopy({"metadata": metadata, "spec": {"replicas": 1, "template": TEMPLATE}, "status": {}, **fields})


def pod(name, *owner):
    containers = [{"name": "main", "volumeMounts": [ACCOUNT]}, {"name": "injected", "resizePolicy": ["x"]}]
    return stored(
        name, *owner, spec={"containers": containers, "nodeName": "w1", "priority": 5, "nodeSelector": {"default": "a"}}
    )


@pytest.fixture
def objects():
    return {
        "deployments": [stored("web", status={"observedGeneration": 1, "replicas": 1, "updatedReplicas": 1})],
        "replicasets": [stored("web-1", ("Deployment", "web"))],
        "pods": [pod("web-1-a", ("ReplicaSet", "web-1"))],
    }


def collect(objects):
    return workloads.collect(lambda path: objects.get(path.rpartition("/")[2], ()))


def test_workloads_are_what_owns_pods_or_will_create_some(objects):
    objects["jobs"] = [stored("done", status={"conditions": [{"type": "Complete", "status": "True"}]}), stored("running")]
    objects["replicasets"].append(stored("orphan", ("Deployment", "gone")))
    objects["pods"] += [pod("bare"), pod("static", ("Node", "w1"), "v1"), pod("db-0", ("StatefulSet", "db"), "example.com/v1")]
    names = ["Deployment shop/web", "Job shop/running", "Pod shop/bare", "StatefulSet.example.com shop/db"]
    assert {str(subject): bool(workloads.sample(workload)) for subject, workload in collect(objects).items()} == {
        name: "bare" not in name for name in names
    }
    assert collect(objects | {"namespaces": [{"metadata": {"name": "shop", "deletionTimestamp": "now"}}]}) == {}


def test_next_pod_has_what_webhooks_added_and_must_keep_it(objects):
    workload = collect(objects)[WEB]
    sample = workloads.sample(workload)
    request = workloads.next_pod(workload, sample)
    assert request["spec"].keys() == {"containers", "nodeSelector"} and request["spec"]["nodeSelector"] == {"disk": "ssd"}
    assert "injected" in json.dumps(request) and "kube-api-access" not in json.dumps(request)
    assert workloads.lost_fields(sample, request, {"spec": {**sample["spec"], "nodeSelector": {"disk": "ssd"}}}) == []
    admitted = copy.deepcopy(request)
    del admitted["spec"]["containers"][1]["resizePolicy"]
    lost = ["spec.containers.resizePolicy", "spec.priority", "the token of their service account"]
    assert workloads.lost_fields(sample, request, admitted) == lost


CHANGES = {
    "deletes it": {"deployments": []},
    "scales it from 1 to 0": {"deployments": [stored("web", spec={"replicas": 0, "template": TEMPLATE})]},
    "new revision": {"replicasets": [stored(name, ("Deployment", "web")) for name in ("web-1", "web-2")]},
    "deletes its pod web-1-a": {"pods": []},
    "more than its 1": {"pods": [pod(name, ("ReplicaSet", "web-1")) for name in ("web-1-a", "web-1-b")]},
}


@pytest.mark.parametrize("change", CHANGES)
def test_disruption_counts_unless_the_user_asked_for_it(objects, change):
    after, status = collect(objects | CHANGES[change]), objects["deployments"][0]["status"]
    assert workloads.disruptions(collect(objects)[WEB], collect(objects)) == {}
    assert change in "".join(workloads.disruptions(collect(objects)[WEB], after).values())
    status["updatedReplicas"] = 0  # a rollout in progress replaces pods, and does nothing else
    assert bool(workloads.disruptions(collect(objects)[WEB], after)) is ("pods" not in CHANGES[change])
    status["observedGeneration"] = 0
    assert workloads.disruptions(collect(objects)[WEB], after) == {}


def test_sample_of_nodes_has_both_ends():
    assert workloads.spread("gfedcba", 3) == ["a", "d", "g"] and workloads.spread("ba", 3) == ["a", "b"]


def test_stored_pod_is_also_asked_about_without_its_defaults():
    condition, sidecar = {"key": "node.kubernetes.io/not-ready"}, {"name": "sidecar", "resources": {"limits": {"cpu": "1"}}}
    plain = {"spec": {"containers": [{"name": "main", "resources": {}}, sidecar], "tolerations": [condition]}}
    completed = {"spec": {"containers": [{**sidecar, "name": "main"}, sidecar], "tolerations": [{"key": "gpu"}, condition]}}
    for newest, expected in ((completed, plain), (plain, {})):
        workload = workloads.Workload(WEB, json.dumps(TEMPLATE), json.dumps(newest), pods={"uid": ("web-1", "w1")})
        assert workloads.without_defaults(workload) == expected


def test_pod_that_needs_a_webhooks_defaults_is_not_failing():
    answers = Answers({ADMISSION: "", ADMISSION._replace(without_defaults=True): "must specify limits.cpu"})
    assert impact.compare(answers, answers) == {"checked": 1, "affected": [], "already_failing": [], "not_checked": []}


def test_timeout_counts_on_the_live_side_only_where_its_answer_is_needed():
    late, failing, passing = Answers(), Answers({ADMISSION: "denied"}), Answers({ADMISSION: ""})
    late.time_out(ADMISSION)
    pairs = [(late, Answers()), (failing, late), (passing, late), (Answers(unknown={ADMISSION: "no answer"}), Answers())]
    assert [len(impact.late(*pair)) for pair in pairs] == [1, 1, 0, 0]


def test_cancelled_call_is_no_answer_of_a_webhook():
    samples = [
        ("request_total", "agrees", 'code="200"'),
        ("request_total", "denies", 'code="400"'),
        ("rejection_count", "denies", 'error_type="no_error"'),
        ("request_total", "hangs", 'code="503"'),
        ("request_total", "hangs", 'code="500"'),
        ("fail_open_count", "hangs", ""),
    ]
    metrics = "\n".join(
        f'apiserver_admission_webhook_{metric}{{name="{name}",type="admit",{label}}} 1' for metric, name, label in samples
    )
    assert [f"{name} {outcome}" for name, outcome in webhooks._calls(metrics)] == [
        "mutating webhook agrees answered",
        "mutating webhook denies answered",
        "mutating webhook hangs failed",
    ]

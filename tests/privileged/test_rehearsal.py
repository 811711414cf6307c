"""What is rehearsed together, by what is live on a node, declared, and passed before."""

import contextlib
import json
import time
from pathlib import Path
from unittest import mock

import pytest
from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError
from k8s_core.machine.clients import apiserver, readiness
from k8s_core.machine.generation import build, disk, store
from k8s_core.machine.rehearsal import exercises, release, sandbox, stamps, steps
from k8s_core.machine.rehearsal.exercises import ExerciseFailed
from k8s_core.model.util import clock
from k8s_core.system import https, pillar
from k8s_core.system.waiting import Deadline

A, M, S = "kube-apiserver", "kube-controller-manager", "kube-scheduler"


def settings(**sections):
    return {section: {"settings": {"v": level}} for section, level in sections.items()}


def promote(node, components):
    for component in components.values():
        store.promote(component["home"], node.run(store.prepare, component))


def stamp(node, components, *names, data="snapshot", age_s=0, **fields):
    """As a rehearsal of these together leaves it, with the others as they are live."""
    cast = {name: disk.links(component["home"])["live"] for name, component in components.items()}
    live = dict(cast)
    cast |= {name: node.run(store.prepare, components[name]) for name in names}
    for name in names:
        said = {
            cast[name]: {
                "passed": clock.timestamp(time.time() - age_s),
                "generations": cast,
                "live": live,
                "data": data,
                **fields,
            }
        }
        Path(components[name]["home"], "rehearsed.json").write_text(json.dumps(said))


def due(node, components):
    return sorted(node.run(stamps.due, components))


def test_nothing_is_due_where_nothing_runs_or_nothing_changed(node, components):
    resolved = components()
    assert due(node, resolved) == []
    promote(node, resolved)
    assert due(node, resolved) == []


def test_rehearsed_component_is_rehearsed_again_with_one_that_is_due(node, components):
    promote(node, components())
    resolved = components(settings(apiserver=3, scheduler=3))
    stamp(node, resolved, A)
    assert due(node, resolved) == [A, S]
    stamp(node, resolved, S)
    assert due(node, resolved) == [A, S]
    stamp(node, resolved, A, S)
    assert due(node, resolved) == []
    resolved = components(settings(apiserver=3, scheduler=3, controller_manager=4))
    assert due(node, resolved) == [A, M, S]


@pytest.mark.parametrize(
    ("fields", "rollout"),
    [({"age_s": 30 * 86400}, {"mode": "manual"}), ({"mode": "manual"},) * 2, ({"ignore": ["workloads"]},) * 2],
    ids=["a month old", "of a highstate", "with the override"],
)
def test_rollout_does_not_rely_on_a_rehearsal_under_other_conditions(node, components, fields, rollout):
    promote(node, components())
    resolved = components(settings(apiserver=3))
    stamp(node, resolved, A, **fields)
    assert due(node, resolved) == [A]
    assert due(node, components(settings(apiserver=3), {"rollout": rollout})) == []


def test_what_passed_with_an_earlier_edition_of_the_formula_counts(node, components):
    promote(node, components())
    resolved = components(settings(apiserver=3))
    stamp(node, resolved, A)
    path = Path(resolved[A]["home"], "rehearsed.json")
    path.write_text(path.read_text().replace('"generations"', '"cast"'))
    assert due(node, resolved) == []


def test_what_passed_before_something_else_became_live_is_rehearsed_again(node, components):
    """After an upgrade and the way back: what was live in between has written to the data."""
    old, new = components(settings(apiserver=3, scheduler=3)), components(settings(apiserver=4, scheduler=4))
    promote(node, components())
    stamp(node, old, A, S)
    promote(node, old)
    stamp(node, new, A, S)
    promote(node, new)
    node.fake(pillar.load, return_value={"components": old})
    assert due(node, old) == [A, S]
    assert node.run(stamps.needed, old[A], node.run(build.digest, old[A]))


def test_rehearsal_on_empty_data_is_repeated_once_there_is_real_data(node, components):
    """As in mode manual while etcd is down: a wrong encryption key passes on empty data, and later its gate."""
    promote(node, components())
    changed, empty = settings(apiserver=3), {"rollout": {"rehearsal": {"data": "empty"}}}
    resolved = components(changed)
    node.fake(pillar.load, return_value={"components": resolved})
    serves = node.fake(readiness.serves, return_value=False)
    stamp(node, resolved, A, data="empty")
    generation = node.run(build.digest, resolved[A])
    assert due(node, resolved) == []
    assert node.run(stamps.needed, resolved[A], generation) is False
    serves.return_value = True
    assert due(node, resolved) == [A]
    assert node.run(stamps.needed, resolved[A], generation)
    assert due(node, components(changed, empty)) == []
    stamp(node, resolved, A)
    assert due(node, resolved) == []


def test_rehearsal_on_empty_data_stays_valid_while_a_cluster_is_repaired(node, components):
    """etcd serves again first, then the API server: neither makes what passed together with them void."""
    promote(node, components())
    resolved = components(settings(apiserver=3, controller_manager=3))
    node.fake(pillar.load, return_value={"components": resolved})
    serving = {"etcd"}
    node.fake(readiness.serves, side_effect=lambda component: component["name"] in serving)
    stamp(node, resolved, A, M, data="empty")
    for name in (A, M):
        generation = node.run(build.digest, resolved[name])
        assert node.run(stamps.needed, resolved[name], generation) is False
        promote(node, {name: resolved[name]})
        serving.add(name)


def test_promoting_components_one_by_one_repeats_no_rehearsal(node, components):
    promote(node, components())
    resolved = components(settings(apiserver=3, scheduler=3))
    node.fake(pillar.load, return_value={"components": resolved})
    stamp(node, resolved, A, S)
    for name in (A, S):
        generation = node.run(store.prepare, resolved[name])
        assert node.run(stamps.needed, resolved[name], generation) is False
        promote(node, {name: resolved[name]})


def test_rehearsal_is_repeated_if_a_fellow_component_was_rolled_back(node, components):
    promote(node, components())
    resolved = components(settings(apiserver=3, controller_manager=3))
    node.fake(pillar.load, return_value={"components": resolved})
    stamp(node, resolved, A, M)
    manager = node.run(build.digest, resolved[M])
    assert node.run(stamps.needed, resolved[M], manager) is False
    store.record_failure(resolved[A]["home"], node.run(build.digest, resolved[A]), "it crashed")
    assert node.run(stamps.needed, resolved[M], manager)
    assert due(node, resolved) == [M]
    stamp(node, resolved, M)
    assert due(node, resolved) == []
    store.forget_failures(resolved[A]["home"])
    assert due(node, resolved) == [A, M], "tried again on the operator's word, and together"


def test_one_component_alone_is_rehearsed_with_the_others_as_they_are(node, components):
    promote(node, components())
    resolved = components(settings(apiserver=3, scheduler=3))
    node.fake(pillar.load, return_value={"components": resolved})
    stamp(node, resolved, A)
    needed = {name: node.run(store.prepare, resolved[name]) for name in (A, M, S)}
    assert {name: node.run(stamps.needed, resolved[name], generation) for name, generation in needed.items()} == {
        A: False,
        M: False,
        S: True,
    }


def test_resources_that_are_no_longer_declared_as_encrypted_are_read_too(node, components):
    def encrypted(*resources):
        entry = {"resources": list(resources), "providers": [{"secretbox": {"keys": ["encryption-key1"]}}, {"identity": {}}]}
        return components({"encryption": [entry]})

    assert steps._encrypted(encrypted("secrets", "*.apps")[A]) == ["secrets"]
    promote(node, {A: encrypted("secrets", "configmaps", "things.example.com", "*.apps")[A]})
    assert steps._encrypted(encrypted("secrets")[A]) == ["secrets", "configmaps", "things.example.com"]
    (Path(components()[A]["home"]) / "live/encryption.yaml").write_text("garbage")
    assert steps._encrypted(encrypted("secrets")[A]) == ["secrets"]


def test_a_resource_that_the_api_has_no_more_is_not_read(node):
    """As a custom resource's that went, and its live encryption with it: nothing could be declared that passes, else."""
    answers = {
        "/apis/example.com": {"versions": [{"groupVersion": "example.com/v2"}, {"groupVersion": "example.com/v1"}]},
        "/apis/example.com/v2": {"resources": [{"name": "others"}]},
        "/apis/example.com/v1": {"resources": [{"name": "others"}, {"name": "things"}]},
    }
    asked = []

    def respond(api, path, **words):
        asked.append(path.partition("?")[0])
        if path in answers:
            return {"status": 200, "body": json.dumps(answers[path])}
        return {"status": 500 if "things" in path else 404, "body": json.dumps({"message": "StorageError: not transformable"})}

    node.fake(apiserver.request, respond)
    assert exercises.unreadable({"name": A}, ["gone.example.com", "gone.example.org"], 7) is None
    assert "stored things.example.com cannot be read: 500 StorageError" in exercises.unreadable(
        {"name": A}, ["things.example.com"], 7
    )
    assert "/apis/example.com/v1/things" in asked


@pytest.mark.parametrize(
    ("status", "why", "told", "ends"),
    [
        (500, "connection refused", FormulaError, "so that it listens there, and run this again. Nothing was touched."),
        (500, "permission denied", ExerciseFailed, "kubernetes_controller:rollout:rehearsal:timeout_s."),
        (404, "", None, ""),
        (200, "ok", None, ""),
    ],
)
def test_error_about_a_stopped_kms_plugin_says_to_start_it(node, status, why, told, ends):
    """It was to correct its declaration, and once its data were called damaged."""
    node.fake(apiserver.request, lambda api, path, **words: {"status": status, "body": f"dial unix /a: {why}"})
    if not told:
        assert exercises.kms({"name": A, "user": "kube"}) is None
        return
    with pytest.raises(CommandExecutionError) as found:
        exercises.kms({"name": A, "user": "kube"})
    assert type(found.value) is told
    said = steps.explain(found.value)
    assert said.startswith(f"{A}: its KMS plugin does not respond: dial unix /a: {why}")
    assert said.endswith(ends)
    assert ("The account kube may not write to this socket. Name the socket's group in" in said) is (why == "permission denied")


def test_all_pages_are_read_as_they_were_before_most_of_it_was_left_out(node):
    asked = []

    def respond(api, path, method="GET", **words):
        if "/secrets?" in path:
            asked.append(path.partition("?")[2])
            assert "PartialObjectMetadataList" in words["accept"]
        more = {"continue": "b", "remainingItemCount": 100000} if len(asked) == 1 else {}
        return {"status": 200, "body": json.dumps({"metadata": more, "items": None})}

    node.fake(apiserver.request, respond)
    assert exercises.apiserver({"name": A}, ["secrets"], 7) is None
    assert asked == ["limit=500&resourceVersion=7&resourceVersionMatch=Exact", "limit=2500&continue=b"]


def test_what_a_rehearsal_writes_is_in_a_namespace_of_its_own(node):
    """A quota of the namespace default, used up, failed every rehearsal."""
    made = []

    def respond(api, path, method="GET", body=None, **words):
        if method == "POST":
            made.append(path)
        quota = "/namespaces/default/" in path
        return {"status": 403 if quota else 200, "body": json.dumps({"message": "exceeded quota"} if quota else {"metadata": {}})}

    node.fake(apiserver.request, respond)
    assert exercises.apiserver({"name": A}, ["secrets"], 7) is None
    namespace, configmaps, secrets = made
    assert namespace == "/api/v1/namespaces"
    assert configmaps.rpartition("/")[0] == secrets.rpartition("/")[0]
    assert configmaps.startswith("/api/v1/namespaces/rehearsal-")


def test_the_pod_of_a_rehearsal_does_not_wait_for_those_that_wait_already(node):
    """After an outage of the scheduler, 6000 new pods took it two minutes, and its repair was refused."""
    made, refused = {}, []

    def respond(api, path, method="GET", body=None, **words):
        if path.endswith("/pods") and not refused:
            refused.append(path)
            return {"status": 403, "body": json.dumps({"message": "no PriorityClass with name rehearsal-1 was found"})}
        made.update({json.loads(body)["kind"]: json.loads(body)} if method == "POST" else {})
        return {"status": 200, "body": json.dumps({"status": {"conditions": [{"type": "PodScheduled"}]}})}

    node.fake(apiserver.request, respond)
    assert exercises.controllers({"name": A}, {S: {"home": "/nonexistent"}}, 9) is None
    first = made["PriorityClass"]
    assert (first["value"], first["preemptionPolicy"]) == (10**9, "Never")
    assert made["Pod"]["spec"]["priorityClassName"] == first["metadata"]["name"]


def test_lost_response_is_requested_again_until_the_timeout(node):
    """A controller that had to show its work was judged by a traceback."""
    asked = []

    def respond(api, path, method="GET", **words):
        if method == "GET":
            asked.append(path)
            if len(asked) == 1 or "gone" in api:
                raise https.NoAnswer(TimeoutError("timed out"))
        return {"status": 200, "body": json.dumps({"status": {"conditions": [{"type": "PodScheduled"}]}})}

    node.fake(apiserver.request, respond)
    scheduler = {S: {"home": "/nonexistent"}}
    assert exercises.controllers({"name": A}, scheduler, 9) is None
    assert len(asked) == 2
    with pytest.raises(ExerciseFailed) as raised:
        exercises.controllers({"name": A, "gone": True}, scheduler, 0)
    assert (raised.value.component, str(raised.value)) == (A, f"{asked[-1]}: the API server does not respond: timed out")


@pytest.mark.parametrize(
    ("controllers", "signs"),
    [
        ("*", True),
        ("*,-ttl-controller,token-cleaner-controller", True),
        ("*,-certificatesigningrequest-signing-controller", False),
        ("*,-csrsigning", False),
        ("serviceaccount,csrsigning", True),
        ("serviceaccount,deployment", False),
    ],
)
def test_a_controller_that_is_switched_off_has_nothing_to_show(node, controllers, signs):
    asked = []

    def respond(api, path, method="GET", **words):
        asked.append(path)
        return {"status": 200, "body": json.dumps({"status": {"certificate": "x"}})}

    node.fake(apiserver.request, respond)
    node.fake(disk.flags, return_value={"controllers": controllers, "cluster-signing-cert-file": "/x"})
    assert exercises.controllers({"name": A}, {"kube-controller-manager": {"home": "/x"}}, 9) is None
    assert any("certificatesigningrequests" in path for path in asked) is signs


@pytest.mark.parametrize(
    ("review", "said"),
    [
        ({"authenticated": True}, None),
        (
            {"error": "invalid bearer token"},
            "it refuses a service account token that the live API server signed just now: invalid bear",
        ),
        ({}, "it refuses a service account token that the live API server signed just now: no reason given"),
    ],
)
def test_a_token_of_the_live_api_server_is_known_to_the_rehearsed_one(node, components, review, said):
    live, judged = mock.Mock(return_value={"status": 201, "body": '{"status": {"token": "of before"}}'}), []

    def respond(api, path, body, **words):
        if path.endswith("/default"):
            return {"status": 200, "body": '{"metadata": {"uid": "1"}}'}
        if "home" in api:
            return live()
        judged.append(json.loads(body)["spec"])
        return {"status": 201, "body": json.dumps({"status": review})}

    node.fake(apiserver.request, respond)
    component = components()[A]
    with contextlib.nullcontext() if said is None else pytest.raises(ExerciseFailed, match=said) as raised:
        exercises.tokens({"name": A}, component)
    assert judged == [{"token": "of before"}]
    assert said is None or raised.value.component == A
    assert exercises.tokens({"name": A}, {**component, "ignore": ["issuers"]}) is None, "they are to be lost"
    live.return_value = {"status": 404, "body": "{}"}
    assert exercises.tokens({"name": A}, component) is None, "a cluster without accounts"
    live.side_effect = https.NoAnswer(TimeoutError("timed out"))
    assert exercises.tokens({"name": A}, component) is None, "a cluster that is down can always be repaired"
    assert len(judged) == 1


@pytest.mark.parametrize("copied", [{"status": 404, "body": "{}"}, {"status": 200, "body": '{"metadata": {"uid": "former"}}'}])
def test_account_that_is_newer_than_the_copy_fails_no_rehearsal(node, components, copied):
    def respond(api, path, body, **words):
        if path.endswith("/default"):
            return {"status": 200, "body": '{"metadata": {"uid": "1"}}'} if "home" in api else copied
        return {"status": 201, "body": json.dumps({"status": {"token": "new", "error": 'serviceaccounts "default" not found'}})}

    node.fake(apiserver.request, respond)
    assert exercises.tokens({"name": A}, components()[A]) is None


def test_a_controller_without_an_api_server_beside_it_is_not_rehearsed(node, components):
    resolved = components()
    promote(node, {name: component for name, component in resolved.items() if name != A})
    changed = components(settings(scheduler=3), {"apiserver": {"enabled": False}})
    node.fake(pillar.load, return_value={"components": changed})
    assert due(node, changed) == []
    assert node.run(stamps.needed, changed[S], node.run(store.prepare, changed[S])) is False


def test_no_read_of_all_data_overlaps_with_a_leader(node, components):
    """A busy API server lets its clients' leases expire, and they exit."""
    resolved, events = components(), []
    staged = {**resolved[A], "home": "/staged"}

    def record(function, result=None):
        node.fake(function, lambda *_, **__: events.append(function.__name__) or result)

    for function in (steps._start_etcd, steps._wait, steps._check_identity, steps._leases, exercises.controllers):
        node.fake(function)
    node.fake(steps._start_apiserver, return_value=(staged, 7))
    node.fake(sandbox.adapt, return_value={})
    node.fake(release.changes, return_value=True)
    for function in (exercises.apiserver, exercises.wildcards, sandbox.start, steps._watch):
        record(function)
    record(release.read_all, [])
    node.run(steps._run, resolved, dict.fromkeys(resolved, "g"), [A, M, S], "/data", Deadline(0), lambda _: None)
    assert events == ["apiserver", "wildcards", "start", "start", "_watch", "read_all"]

"""When a member of etcd counts as broken or cut off, and what the checks of the cluster conclude."""

import json

import pytest

from k8s_core.machine.probe import checks, damage, extensions, rbac
from k8s_core.model.config.derive import corruption
from k8s_core.model.controllers.causes import BROKEN_MEMBER, Cause
from k8s_core.model.etcd.types import State

ROW = {"name": "etcd", "address": "10.0.0.1", "home": "/nowhere", "settings": {"data-dir": "/var/lib/etcd"}}
WELL, DOWN = {"healthy": True, "cluster": "a", "hash": "1", "reason": ""}, {"reason": "connection refused"}
LEADERLESS = {**WELL, "state": State.ANSWERS, "healthy": False, "reason": "it knows no leader"}
ALARMED = {**WELL, "healthy": False, "reason": "memberID:1 alarm:CORRUPT ", "errors": ["memberID:1 alarm:CORRUPT "]}
OWN_ID = 26
BLAMING = {**ALARMED, "errors": [f"memberID:{OWN_ID}  alarm:CORRUPT"]}
REFUSED = '{"level":"fatal","msg":"discovery failed","error":"1a found data inconsistency with peers"'
OTHER = {"hash": "2"}


@pytest.fixture
def cause(monkeypatch, tmp_path):
    def diagnose(answers, complaint="", has_data=True, alone=False, peers=State.ANSWERS, is_marked=False, scan=True):
        urls = [f"https://10.0.0.{number}:2379" for number in range(1, len(answers) + 1)]
        members = [
            {"id": format(number, "x"), "peer_urls": [url], "client_urls": [url], "learner": False}
            for number, url in enumerate(urls, OWN_ID)
        ]
        asked = {url: {**answer, "member": member["id"]} for url, member, answer in zip(urls, members, answers, strict=True)}
        if is_marked:
            (tmp_path / "member").mkdir(exist_ok=True)
            (tmp_path / corruption.MARK).touch()
        lists = {url: members[:1] if alone and url == urls[0] else members for url in urls}
        monkeypatch.setattr(damage.survey, "survey", lambda *_, **__: {"members": lists[urls[0]], "asked": asked})
        monkeypatch.setattr(damage.survey, "member_lists", lambda *_: lists)
        monkeypatch.setattr(damage.members, "of_another", lambda *_: [])
        monkeypatch.setattr(damage.datadir, "has_data", lambda _: has_data)
        monkeypatch.setattr(damage.leader, "is_isolated", lambda _: answers[0] is not DOWN)
        monkeypatch.setattr(damage.etcdctl, "reach", lambda *_: {"state": peers})
        monkeypatch.setattr(damage, "_own_urls", lambda _: urls[:1])
        finding = damage.failure(
            {**ROW, "settings": {"data-dir": str(tmp_path)}, "neighbours": dict.fromkeys(urls[1:])}, complaint, scan
        )
        return finding and finding.cause

    return diagnose


@pytest.mark.parametrize(
    ("complaint", "expected"),
    [
        ("panic: failed to open database", Cause.MEMBER_DAMAGED),
        ("panic: tocommit(9) is out of range [lastIndex(3)]. Was the raft log corrupted?", Cause.MEMBER_DAMAGED),
        ('{"level":"fatal","msg":"discovery failed","error":"walpb: crc mismatch"}', Cause.MEMBER_DAMAGED),
        ('{"level":"fatal","msg":"failed to open WAL","error":"permission denied"}', None),
        ('{"level":"fatal","msg":"failed to save Raft hard state","error":"no space left on device"}', None),
        ('{"level":"fatal","error":"listen tcp: bind: cannot assign requested address"}', None),
        ('{"level":"fatal","msg":"conflicting environment variable is shadowed","key":"ETCD_QUOTA_BACKEND_BYTES"}', None),
        ("flag provided but not defined: -snapshot-catchup", None),
    ],
)
def test_only_damage_is_repaired(cause, complaint, expected):
    assert cause([DOWN, WELL, WELL], complaint) == expected


@pytest.mark.parametrize("others", [[WELL, DOWN], [WELL], [], [WELL, {**WELL, "hash": "2"}], [WELL, WELL, DOWN, DOWN]])
def test_no_repair_without_an_agreeing_quorum(cause, others):
    assert cause([DOWN, *others], "panic: failed to open database", has_data=False) is None


@pytest.mark.parametrize("others", [WELL, ALARMED])
@pytest.mark.parametrize("own", [{"hash": "2"}, {"cluster": "b"}])
def test_minority_has_diverged(cause, own, others):
    assert cause([{**WELL, **own}, others, others]) is Cause.MEMBER_DIVERGED
    assert cause([WELL, others, others]) is None


def test_member_that_etcd_refuses_has_diverged_if_all_others_agree(cause):
    assert cause([DOWN, WELL, WELL], REFUSED) is Cause.MEMBER_DIVERGED


@pytest.mark.parametrize(
    "others",
    [[WELL, WELL | OTHER], [WELL, WELL, WELL, WELL | OTHER], [WELL, DOWN], [WELL], [WELL | {"hash": None}] * 2],
    ids=["one of three", "one of five", "no quorum", "two members", "no hashes"],
)
def test_member_is_not_rebuilt_for_the_word_of_a_peer_that_may_be_damaged(cause, others):
    assert cause([DOWN, *others], REFUSED) is Cause.MEMBERS_DIFFER


def test_check_that_scans_nothing_names_the_refused_member(cause):
    unhashed = {key: value for key, value in WELL.items() if key != "hash"}
    assert cause([DOWN, unhashed, unhashed], REFUSED, scan=False) is Cause.MEMBER_DIVERGED


def test_marked_member_is_rebuilt_only_from_a_quorum(cause):
    assert cause([DOWN, WELL, WELL], is_marked=True) is Cause.MEMBER_DIVERGED
    assert cause([DOWN, WELL, DOWN], is_marked=True) is Cause.MEMBERS_DIFFER


def test_member_that_the_alarm_names_is_named_although_the_hashes_agree_again(cause):
    assert cause([BLAMING] * 3) is Cause.MEMBER_DIVERGED
    assert cause([ALARMED] * 3) is None


@pytest.mark.parametrize("size", [3, 5])
def test_member_that_a_damaged_leader_blames_is_not_rebuilt(cause, size):
    assert cause([*[BLAMING] * (size - 1), BLAMING | OTHER]) not in BROKEN_MEMBER


def test_lost_data(cause):
    assert cause([WELL, WELL, WELL], has_data=False) is Cause.MEMBER_DAMAGED


def test_member_that_is_a_cluster_of_its_own_has_diverged(cause):
    assert cause([WELL, WELL, WELL], alone=True) is Cause.MEMBER_DIVERGED
    assert cause([WELL, WELL], alone=True) is not Cause.MEMBER_DIVERGED


def test_data_are_looked_for_where_the_live_flags_say(monkeypatch):
    monkeypatch.setattr(damage.live, "flags", lambda _: {"data-dir": "/live"})
    assert damage.as_live({**ROW, "settings": {"data-dir": "/live", "wal-dir": "/new"}})["settings"] == {"data-dir": "/live"}


def test_webhooks_of_one_name_are_told_apart_by_their_url():
    service = {"name": "policy", "namespace": "system", "port": 443}
    webhooks = [
        (path, {"name": "a.b.c", "clientConfig": {"service": {**service, "path": path}}}) for path in ("/check", "/check2")
    ]
    for path in ("/check", "/check2"):
        assert extensions._owner(webhooks, "a.b.c", f'Post "https://policy.system.svc:443{path}?timeout=4s": refused') == path


@pytest.mark.parametrize(
    ("own", "peers", "expected"),
    [
        (LEADERLESS, State.SILENT, Cause.MEMBER_CUT_OFF),
        (DOWN, State.SILENT, Cause.PEERS_UNREACHABLE),
        (DOWN, State.ANSWERS, None),
    ],
)
def test_member_without_its_peers_is_not_broken(cause, own, peers, expected):
    assert cause([own, WELL, WELL], peers=peers) is expected


def test_member_is_not_stopped_if_the_others_need_it(cause):
    assert cause([LEADERLESS, WELL, DOWN]) is Cause.NO_QUORUM


def test_aggregated_apis_of_one_service_are_one_finding(monkeypatch):
    def api_service(name, service, status):
        spec = {"service": service and {"namespace": "a", "name": service}}
        return {"metadata": {"name": name}, "spec": spec, "status": {"conditions": [{"type": "Available", "status": status}]}}

    items = [
        api_service(*row) for row in (("v2.x", "x", "False"), ("v1.x", "x", "False"), ("v1.y", "y", "True"), ("v1.", None, ""))
    ]
    monkeypatch.setattr(rbac.Client, "items", lambda *_, **__: items)
    assert [(finding.cause, finding.subject) for finding in extensions.unavailable_apis({})] == [(Cause.AGGREGATED_API, "v1.x")]


@pytest.mark.parametrize("check", [rbac.missing_rbac, extensions.blocking_webhook, extensions.unavailable_apis])
@pytest.mark.parametrize("status", [401, 403, 429, 500, 504])
def test_error_of_the_api_server_is_no_pass(monkeypatch, check, status):
    monkeypatch.setattr(rbac.live, "flags", lambda _: {"authorization-mode": "RBAC"})
    monkeypatch.setattr(rbac.apiserver, "request", lambda *_, **__: {"status": status, "body": "no"})
    assert [finding.cause for finding in checks.attempt("it", lambda: check({}))] == [Cause.CHECK_FAILED]


@pytest.mark.parametrize(
    ("policy", "log", "expected"),
    [
        ("Fail", [], [Cause.CHECK_FAILED]),
        ("Fail", ["Failed calling webhook, failing closed a.b.c: deadline exceeded"], [Cause.WEBHOOK]),
        ("Fail", ["Failed calling webhook, failing open d.e.f: deadline exceeded"], []),
        ("Fail", ["Failed calling webhook, failing open d.e.f: connection refused"], [Cause.CHECK_FAILED]),
        ("Ignore", [], []),
    ],
)
def test_dry_run_that_times_out(monkeypatch, policy, log, expected):
    webhook = {"name": "a.b.c", "failurePolicy": policy, "clientConfig": {"url": "https://a"}}
    monkeypatch.setattr(rbac.Client, "items", lambda *_, **__: [{"metadata": {"name": "a"}, "webhooks": [webhook]}])
    monkeypatch.setattr(rbac.Client, "find", lambda *_, **__: None)
    monkeypatch.setattr(rbac.apiserver, "request", lambda *_: {"status": 504, "body": "timeout"})
    monkeypatch.setattr(extensions.processes, "journal", lambda *_: log)
    assert [finding.cause for finding in checks.attempt("it", lambda: extensions.blocking_webhook({}))] == expected


@pytest.mark.parametrize("kind", ["clusterroles", "clusterrolebindings"])
@pytest.mark.parametrize(("labels", "is_missing"), [(None, False), ({"kubernetes.io/bootstrapping": "rbac-defaults"}, True)])
def test_only_a_default_role_or_binding_needs_its_counterpart(monkeypatch, kind, labels, is_missing):
    def api(_, path, **__):
        if (collection := path.partition("?")[0].rpartition("/")[2]) not in rbac.DEFAULTS:
            return {"status": 404, "body": ""}
        items = [{"metadata": {"name": name}} for name in rbac.DEFAULTS[collection]]
        items += [{"metadata": {"name": "system:controller:pvl-controller", "labels": labels}}] * (collection == kind)
        return {"status": 200, "body": json.dumps({"items": items})}

    monkeypatch.setattr(rbac.live, "flags", lambda _: {"authorization-mode": "Node,RBAC"})
    monkeypatch.setattr(rbac.apiserver, "request", api)
    assert bool(rbac.missing_rbac({})) is is_missing

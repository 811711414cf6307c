"""When a member of etcd counts as broken, and may be rebuilt."""

import json

import pytest

from k8s_core.model.causes import Cause
from k8s_core.node.diagnosis import cluster, member

ROW = {"name": "etcd", "address": "10.0.0.1", "home": "/nowhere", "settings": {"data-dir": "/var/lib/etcd"}}
WELL, DOWN = {"healthy": True, "cluster": "a", "hash": "1", "said": ""}, {"said": "connection refused"}
ALARMED = {**WELL, "healthy": False, "said": "memberID:1 alarm:CORRUPT "}


@pytest.fixture
def cause(monkeypatch):
    def diagnose(answers, complaint="", has_data=True, alone=False):
        urls = [f"https://10.0.0.{number}:2379" for number in range(1, len(answers) + 1)]
        members = [{"id": url, "peer_urls": [url], "client_urls": [url], "learner": False} for url in urls]
        asked = {url: {**answer, "member": url} for url, answer in zip(urls, answers, strict=True)}
        lists = {url: members[:1] if alone and url == urls[0] else members for url in urls}
        monkeypatch.setattr(member.survey, "survey", lambda *_, **__: {"members": lists[urls[0]], "asked": asked})
        monkeypatch.setattr(member.survey, "member_lists", lambda *_: lists)
        monkeypatch.setattr(member.members, "of_another", lambda *_: [])
        monkeypatch.setattr(member.datadir, "has_data", lambda _: has_data)
        monkeypatch.setattr(member.etcdctl, "is_isolated", lambda _: answers[0] is not DOWN)
        monkeypatch.setattr(member, "_own_urls", lambda _: urls[:1])
        finding = member.failure({**ROW, "neighbours": dict.fromkeys(urls[1:])}, complaint)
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


def test_lost_data(cause):
    assert cause([WELL, WELL, WELL], has_data=False) is Cause.MEMBER_DAMAGED


def test_member_that_is_a_cluster_of_its_own_has_diverged(cause):
    assert cause([WELL, WELL, WELL], alone=True) is Cause.MEMBER_DIVERGED
    assert cause([WELL, WELL], alone=True) is not Cause.MEMBER_DIVERGED


def test_data_are_looked_for_where_the_live_flags_say(monkeypatch):
    monkeypatch.setattr(member.endpoint, "live_flags", lambda _: {"data-dir": "/live"})
    assert member.as_live({**ROW, "settings": {"data-dir": "/live", "wal-dir": "/new"}})["settings"] == {"data-dir": "/live"}


def test_webhooks_of_one_name_are_told_apart_by_their_url():
    service = {"name": "policy", "namespace": "system", "port": 443}
    webhooks = [
        (path, {"name": "a.b.c", "clientConfig": {"service": {**service, "path": path}}}) for path in ("/check", "/check2")
    ]
    for path in ("/check", "/check2"):
        assert cluster._owner(webhooks, "a.b.c", f'Post "https://policy.system.svc:443{path}?timeout=4s": refused') == path


def rules(resource, *keys):
    return [{"resources": [resource], "providers": [{"secretbox": {"keys": [*keys]}}, {"identity": {}}]}]


@pytest.fixture
def unreadable(monkeypatch):
    """Return a function: the finding for one object that is stored under the key `new`, while only `old` is live."""

    def find(key, resource, declared_keys):
        pair = key.encode(), b"k8s:enc:secretbox:v1:new:data"
        monkeypatch.setattr(cluster.stored, "configured", lambda _: rules(resource, "old"))
        monkeypatch.setattr(cluster.stored, "_stored", lambda _, prefix: [pair] * pair[0].startswith(prefix))
        row = {"home": "/nowhere", "files": {"encryption.yaml": {"encryption": rules(resource, *declared_keys)}}}
        return cluster.unreadable_object(row)

    return find


@pytest.mark.parametrize(("key", "resource"), [("/registry/secrets/a/b", "secrets"), ("/registry/deployments/a/b", "*.apps")])
def test_only_an_object_without_a_declared_key_is_offered_for_quarantine(unreadable, key, resource):
    lost, outdated = unreadable(key, resource, ["old"]), unreadable(key, resource, ["old", "new"])
    assert (lost.cause, lost.subject) == (Cause.UNREADABLE_OBJECT, key)
    assert (outdated.cause, outdated.subject) == (Cause.DAMAGED_FILES, "")


@pytest.mark.parametrize("kind", ["clusterroles", "clusterrolebindings"])
@pytest.mark.parametrize(("labels", "is_missing"), [(None, False), ({"kubernetes.io/bootstrapping": "rbac-defaults"}, True)])
def test_only_a_default_role_or_binding_needs_its_counterpart(monkeypatch, kind, labels, is_missing):
    def api(_, path, **__):
        collection = path.rpartition("/")[2]
        items = [{"metadata": {"name": name}} for name in cluster.DEFAULTS[collection]]
        items += [{"metadata": {"name": "system:controller:pvl-controller", "labels": labels}}] * (collection == kind)
        return {"body": json.dumps({"items": items})}

    monkeypatch.setattr(cluster.endpoint, "live_flags", lambda _: {"authorization-mode": "Node,RBAC"})
    monkeypatch.setattr(cluster.endpoint, "api", api)
    monkeypatch.setattr(cluster.endpoint, "get_json", lambda *_: None)
    assert bool(cluster.missing_rbac({})) is is_missing

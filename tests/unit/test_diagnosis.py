"""When a member of etcd counts as broken, and may be rebuilt."""

import pytest

from k8s_core.model.causes import Cause
from k8s_core.node.diagnosis import member

ROW = {"name": "etcd", "address": "10.0.0.1", "settings": {"data-dir": "/var/lib/etcd"}}
WELL, DOWN = {"healthy": True, "cluster": "a", "hash": "1", "said": ""}, {"said": "connection refused"}
ALARMED = {**WELL, "healthy": False, "said": "memberID:1 alarm:CORRUPT "}


@pytest.fixture
def cause(monkeypatch):
    def diagnose(answers, complaint="", has_data=True):
        urls = [f"https://10.0.0.{number}:2379" for number in range(1, len(answers) + 1)]
        members = [{"id": url, "peer_urls": [url], "client_urls": [url], "learner": False} for url in urls]
        asked = {url: {**answer, "member": url} for url, answer in zip(urls, answers, strict=True)}
        monkeypatch.setattr(member.survey, "survey", lambda *_, **__: {"members": members, "asked": asked})
        monkeypatch.setattr(member.members, "of_another", lambda *_: [])
        monkeypatch.setattr(member.datadir, "has_data", lambda _: has_data)
        monkeypatch.setattr(member.etcdctl, "is_isolated", lambda _: answers[0] is not DOWN)
        monkeypatch.setattr(member, "_own_urls", lambda _: urls[:1])
        finding = member.failure(ROW, complaint)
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

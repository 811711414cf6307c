"""A diagnosis does not ask a dead service again."""

from unittest import mock

import pytest

from k8s_core.machine.clients import etcdctl
from k8s_core.machine.operations import restoration
from k8s_core.system import https, observations, outages
from k8s_core.system.outages import Outage, OutageKind

DEAD, LEADERLESS, HEALTHY = (f"https://127.0.0.{number}:2379" for number in (1, 2, 3))
OUTAGES = {
    ("127.0.0.1", 2379): Outage(OutageKind.DOWN, "it hangs"),
    ("127.0.0.2", 2379): Outage(OutageKind.LEADERLESS, "no leader"),
}
ETCD = {"etcdctl": "etcdctl"}


@pytest.fixture
def execute(monkeypatch):
    monkeypatch.setattr(etcdctl, "_expect_one", lambda urls: None)
    monkeypatch.setattr(
        etcdctl, "execute", mock.Mock(side_effect=lambda program, arguments, access, **_: etcdctl.servers(access))
    )
    return etcdctl.execute


def test_only_members_that_can_answer_are_asked(execute):
    access = etcdctl.access_to(f"{DEAD},{LEADERLESS},{HEALTHY}")
    with outages.known(OUTAGES):
        observations.forget()
        assert etcdctl.ask(ETCD, ["get", "key"], access) == [HEALTHY]
        assert etcdctl.ask(ETCD, ["endpoint", "status"], access) == [LEADERLESS, HEALTHY]
        with pytest.raises(etcdctl.EtcdError, match="it hangs"):
            etcdctl.ask(ETCD, ["get", "key", "--consistency=s"], etcdctl.at(access, DEAD))
    assert etcdctl.ask(ETCD, ["get", "key"], access) == [DEAD, LEADERLESS, HEALTHY]


def test_no_connection_is_made_to_a_dead_server():
    with outages.known(OUTAGES), pytest.raises(https.NoAnswer, match="it hangs"):
        https.request("127.0.0.1", 2379, "/health", None)


def test_preview_lists_no_keys_of_a_member_that_hangs(execute, monkeypatch):
    monkeypatch.setattr(etcdctl, "environment", lambda etcd: etcdctl.access_to(DEAD))
    execute.side_effect = etcdctl.EtcdError("context deadline exceeded")
    assert restoration._present_keys(ETCD) is None
    assert [call.kwargs.get("timeout_s", etcdctl.TIMEOUT_S) for call in execute.call_args_list] == [etcdctl.TIMEOUT_S]

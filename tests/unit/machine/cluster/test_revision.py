"""A checkpoint tells data that have gone back from those of a restore or of a member that lags."""

import pytest

from k8s_core.errors import FormulaError
from k8s_core.machine.clients import etcdctl
from k8s_core.machine.cluster import revision
from k8s_core.machine.probe import gate


class Etcd:
    def __init__(self):
        self.revision, self.marker, self.lags, self.rejected = 100, 0, False, ()

    def query(self, component, arguments, access):
        if arguments[0] in self.rejected:
            raise etcdctl.EtcdError("context deadline exceeded")
        if arguments[0] == "put":
            self.marker = self.revision = self.revision + 1
        if self.lags and "--consistency=s" in arguments:
            return {"header": {"revision": 1}}
        return {"header": {"revision": self.revision}, "kvs": [{"key": "", "mod_revision": self.marker}] if self.marker else []}


@pytest.fixture
def etcd(monkeypatch):
    server = Etcd()
    monkeypatch.setattr(etcdctl, "query", server.query)
    monkeypatch.setattr(etcdctl, "environment", lambda component, directory=None: etcdctl.access_to("https://127.0.0.1:2379"))
    monkeypatch.setattr(etcdctl, "closed", lambda url: None)
    return server


@pytest.fixture(params=["etcd", "kube-apiserver"])
def component(request, etcd, tmp_path):
    component = {"name": request.param, "etcd_managed": request.param == "etcd", "home": str(tmp_path), "ignore": []}
    component |= {"minion": "controller-1", "turn": {"key": "/formula/turn"}}
    revision.checkpoint(component)
    return component


@pytest.mark.parametrize("present", [50, 5000], ids=["behind", "caught up"])
def test_old_copy_never_passes_even_in_a_resumed_run(component, etcd, present):
    etcd.revision, etcd.marker = present, 0
    revision.checkpoint(component)
    assert f"they are at revision {present}, and lack what this controller saw at revision 101" in revision.regression(component)


def test_member_that_lags_passes(component, etcd):
    etcd.lags = True
    assert revision.regression(component) == ""


def test_restore_by_hand_passes(component, etcd):
    etcd.revision, etcd.marker = 50 + 10**9, 0
    assert revision.regression(component) == ""


def test_override_accepts_the_data_for_good(component, etcd):
    etcd.revision, etcd.marker = 50, 0
    revision.checkpoint({**component, "ignore": ["identity"]})
    assert revision.regression(component) == ""


def test_revision_counts_if_etcd_takes_no_write(component, etcd):
    etcd.revision, etcd.rejected = 200, ["put"]
    revision.checkpoint(component)
    etcd.revision = 199
    assert revision.regression(component)


def test_new_process_must_tell_its_revision(component, etcd):
    etcd.rejected = ["get"]
    with pytest.raises(FormulaError, match="cannot read etcd's revision"):
        gate._regression(component, is_required=True)

"""The members of a large etcd are compared without a pause, and the snapshot comes from one that has the majority's data."""

import pytest

from k8s_core.errors import FormulaError
from k8s_core.machine.backup import source
from k8s_core.machine.clients import etcdctl
from k8s_core.model.backups.backup import SnapshotSource
from tests.support.compacted_etcd import SMALL, URLS, Etcd, Member

OWN, SECOND, THIRD = URLS
DAMAGED = {30: {"hash": 8, "compact_revision": 20}}


@pytest.fixture
def etcd(node):
    etcd = Etcd()
    node.fake(etcdctl.environment, return_value={"ETCDCTL_ENDPOINTS": ",".join(URLS)})
    node.fake(etcdctl.ask, side_effect=etcd.ask)
    node.fake(source._probe, side_effect=lambda _, access: SnapshotSource(*etcdctl.servers(access), True, 50, "uid", "e1", 3))
    node.fake(source.save, side_effect=lambda _, path, sources: {"member": sources[0].url, "quorum": sources[0].quorum})
    return etcd


@pytest.fixture
def component(components):
    return components()["kube-apiserver"]


def test_large_etcd_is_not_scanned(etcd, component):
    assert source.save_compared(component, "db", (), True, "without majority") == {"member": OWN, "quorum": True, "diverged": []}
    assert etcd.scans == []


def test_member_with_another_kept_hash_gives_no_snapshot(etcd, component):
    etcd.members[OWN] = Member(kept=DAMAGED)
    assert source.save_compared(component, "db", (), True, "without majority") == {
        "member": SECOND,
        "quorum": True,
        "diverged": [OWN],
    }
    assert etcd.scans == []


@pytest.mark.parametrize("scan", ["without majority", "never"], ids=["by the master", "scheduled"])
def test_member_that_has_restarted_comes_after_those_that_agree(etcd, component, scan):
    etcd.members[OWN] = Member(kept={}, scanned=2)
    assert [(member.url, member.diverged) for member in source.members(component, scan=scan)] == [
        (SECOND, False),
        (THIRD, False),
        (OWN, False),
    ]
    assert etcd.scans == []


@pytest.mark.parametrize("kept", [{}, DAMAGED], ids=["one hash", "two that differ"])
def test_masters_backup_scans_if_the_kept_hashes_give_no_majority(etcd, component, kept):
    etcd.members |= {OWN: Member(kept=kept, scanned=2), SECOND: Member(kept={})}
    assert source.save_compared(component, "db", (), True, "without majority") == {
        "member": SECOND,
        "quorum": True,
        "diverged": [OWN],
    }


def test_backup_before_a_change_finds_damage_since_the_compaction(etcd, component):
    etcd.members[OWN] = Member(scanned=2)
    assert source.save_compared(component, "db", (), True, "always") == {"member": SECOND, "quorum": True, "diverged": [OWN]}


def test_member_that_was_not_compared_is_no_fallback(etcd, component, node):
    etcd.members[OWN] = Member(kept={})
    node.fake(source.save, side_effect=lambda _, path, sources: {"urls": [member.url for member in sources]})
    assert source.save_compared(component, "db", (), True, "without majority")["urls"] == [SECOND, THIRD]


def test_scheduled_backup_never_scans_a_large_etcd(etcd, component):
    etcd.members = {url: Member(kept={}) for url in URLS}
    assert source.members(component)[0].quorum
    assert etcd.scans == []


def test_small_etcd_is_compared_in_full(etcd, component):
    etcd.size, etcd.members[OWN] = SMALL, Member(scanned=2)
    assert [member.url for member in source.members(component) if member.diverged] == [OWN]


def test_members_that_all_differ_give_no_snapshot_with_a_quorum(etcd, component):
    etcd.members = {url: Member(kept={}, scanned=number) for number, url in enumerate(URLS, 1)}
    with pytest.raises(FormulaError, match="no member of the cluster's quorum"):
        source.save_compared(component, "db", (), True, "without majority")
    assert not source.save_compared(component, "db", (), False, "without majority")["quorum"]

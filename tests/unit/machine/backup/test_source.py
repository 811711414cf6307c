"""A large etcd gives its snapshot while its members are still being compared."""

import pytest

from k8s_core.errors import FormulaError
from k8s_core.machine.backup import source
from k8s_core.model.backups.backup import SnapshotSource

FIRST, SECOND = (SnapshotSource(url, True, 7, "cluster", "etcd")._replace(digest="same") for url in ("first", "second"))


@pytest.fixture
def save(monkeypatch, tmp_path):
    """Return a function that lists the members which gave a snapshot, if the comparison ranks them like this."""

    def run(*ranking):
        urls = []

        def snapshot(component, path, members):
            urls.append(members[0].url)
            (tmp_path / "db").touch()
            return {"member": urls[-1], "quorum": members[0].quorum}

        monkeypatch.setattr(source.quota, "is_small", lambda component: False)
        monkeypatch.setattr(source, "members", lambda component, neighbours, scan=False: [*ranking] if scan else [FIRST, SECOND])
        monkeypatch.setattr(source, "save", snapshot)
        assert source.save_compared({}, str(tmp_path / "db"), ["second"], True)["member"] == urls[-1]
        return urls

    return run


def test_snapshot_of_a_member_that_agrees_is_kept(save):
    assert save(SECOND, FIRST) == ["first"]


@pytest.mark.parametrize("flaw", [{"diverged": True}, {"quorum": False}, {"digest": ""}], ids=str)
def test_snapshot_of_another_member_is_replaced(save, flaw):
    assert save(SECOND, FIRST._replace(**flaw)) == ["first", "second"]


def test_lost_quorum_leaves_no_snapshot(save, tmp_path):
    with pytest.raises(FormulaError, match="no member of the cluster's quorum"):
        save(FIRST._replace(quorum=False))
    assert not (tmp_path / "db").exists()

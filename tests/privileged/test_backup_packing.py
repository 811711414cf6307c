"""A snapshot is verified and compressed while etcdctl writes it. Only etcdctl is replaced."""

import gzip
import hashlib
import os
import random
from pathlib import Path

import pytest

from k8s_core.errors import FormulaError
from k8s_core.machine.backup import packing, source
from k8s_core.machine.clients import etcdctl
from k8s_core.machine.etcd import snapshot
from k8s_core.model.backups.backup import SnapshotSource
from k8s_core.model.util.units import MIB
from k8s_core.system import compression, waiting
from k8s_core.system.run import CutOff, ProgramError
from tests.support import TIMEOUT_S


def with_trailer(database):
    return database + hashlib.sha256(database).digest()


DATA = with_trailer(random.Random(1).randbytes(12 * MIB + 5) + b"text" * MIB)
BEGUN = (2 * compression.THREADS + 1) * MIB  # after which the first block is written
DAMAGES = {
    "flipped bit": DATA[:MIB] + bytes([DATA[MIB] ^ 1]) + DATA[MIB + 1 :],
    "wrong trailer": DATA[:-32] + bytes(32),
    "no trailer": DATA[:-32],
    "nothing": b"",
}
MEMBERS = [SnapshotSource(url, True, 7, "uid", "e1") for url in ("first", "second")]


@pytest.fixture
def save(node, tmp_path):
    """Return a function that saves a snapshot with a stand-in for etcdctl, which gets the server and a directory."""
    directory = tmp_path / "snapshots"
    directory.mkdir()
    node.fake(etcdctl.environment, return_value={"ETCDCTL_ENDPOINTS": "first,second"})
    node.fake(etcdctl.status, return_value={"dbSize": len(DATA)})

    def run(program):
        node.fake(etcdctl.ask, side_effect=lambda _, __, access, **more: program(*access.values(), Path(more["directory"])))
        facts = source.save({}, str(directory / "db"), MEMBERS)
        packed = (directory / "db.gz").read_bytes()
        assert (gzip.decompress(packed), hashlib.sha256(packed).hexdigest()) == (DATA, facts["sha256"])
        assert os.listdir(directory) == ["db.gz"]
        return facts

    run.directory, run.facts = directory, node.fake(snapshot.facts, return_value={"totalKey": 5})
    return run


def as_etcdctl(server, place):
    (place / "snapshot.db.part").write_bytes(DATA)
    (place / "snapshot.db.part").rename(place / "snapshot.db")


def test_snapshot_is_compressed_before_it_is_whole(save, node):
    def slowly(server, place):
        with open(place / "snapshot.db.part", "wb", buffering=0) as file:
            file.write(DATA[: BEGUN + 7])
            packed = save.directory / "db.gz"
            assert any(packed.exists() and packed.stat().st_size >= MIB for _ in waiting.attempts(TIMEOUT_S, 0.01))
            file.write(DATA[BEGUN + 7 :])
        (place / "snapshot.db.part").rename(place / "snapshot.db")

    at_once = save(as_etcdctl)
    node.fake(packing.pack, side_effect=AssertionError("a second pass"))
    assert save(slowly) == at_once


def test_snapshot_that_etcdctl_writes_under_another_name_is_compressed_afterwards(save):
    assert save(lambda server, place: (place / "snapshot.db").write_bytes(DATA))["member"] == "first"


def test_half_a_snapshot_is_replaced_by_that_of_the_next_member(save):
    def first_breaks_off(server, place):
        if server == "first":
            (place / "snapshot.db.part").write_bytes(bytes(9 * MIB))
            raise etcdctl.EtcdError("connection reset")
        as_etcdctl(server, place)

    assert save(first_breaks_off)["member"] == "second"


@pytest.mark.parametrize("name", ["snapshot.db.part", "snapshot.db"], ids=["while it is written", "afterwards"])
@pytest.mark.parametrize("damage", DAMAGES)
def test_snapshot_that_does_not_match_its_checksum_is_replaced_by_that_of_the_next_member(save, damage, name):
    def first_is_damaged(server, place):
        (place / name).write_bytes(DAMAGES[damage] if server == "first" else DATA)
        (place / name).rename(place / "snapshot.db")

    facts = save(first_is_damaged)
    assert facts["member"] == "second"
    assert facts["warnings"] == ["The member at first gave no usable snapshot: the snapshot does not match its own SHA-256."]


def test_nothing_is_stored_if_no_snapshot_matches_its_checksum(save):
    with pytest.raises(FormulaError, match="at first .* SHA-256.* at second .* SHA-256"):
        save(lambda server, place: (place / "snapshot.db").write_bytes(DAMAGES["flipped bit"]))
    assert os.listdir(save.directory) == []


@pytest.mark.parametrize("beyond", [-32, -31, -1, 0])
def test_checksum_may_span_two_blocks(tmp_path, beyond):
    content = with_trailer(bytes(MIB + beyond))
    (tmp_path / "db").write_bytes(content)
    packing.pack(str(tmp_path / "db"))
    assert gzip.decompress((tmp_path / "db.gz").read_bytes()) == content


@pytest.mark.parametrize(
    "first", [{"totalKey": 0}, ProgramError(["etcdutl"], "integrity check failed")], ids=["empty", "unreadable"]
)
def test_snapshot_of_a_damaged_database_is_replaced_by_that_of_the_next_member(save, first):
    save.facts.side_effect = [first, {"totalKey": 5}]
    assert save(as_etcdctl)["member"] == "second"


def test_member_is_not_blamed_for_a_verification_that_is_cut_off(save):
    save.facts.side_effect = [CutOff(["etcdutl"], "timed out"), {"totalKey": 5}]
    with pytest.raises(CutOff):
        save(as_etcdctl)
    assert os.listdir(save.directory) == []


def test_snapshot_that_fails_its_verification_leaves_nothing(save):
    save.facts.return_value = {"totalKey": 0}
    with pytest.raises(FormulaError, match="the snapshot is empty"):
        save(as_etcdctl)
    assert os.listdir(save.directory) == []


@pytest.mark.parametrize("damage", [lambda data: data[:-9], lambda data: data[:99] + bytes(9) + data[108:]], ids=["cut", "hole"])
def test_damaged_snapshot_is_removed_so_that_it_is_sent_again(tmp_path, damage):
    (tmp_path / "db.gz").write_bytes(damage(gzip.compress(DATA, 1)))
    with pytest.raises(FormulaError, match="damaged. Run this again"):
        packing.unpack(str(tmp_path / "db"))
    assert list(tmp_path.glob("db*")) == []

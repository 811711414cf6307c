"""The rules that every backup follows, whoever writes it: which member gives the snapshot, and which backups expire."""

import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from k8s_core.model.backups import backup
from k8s_core.model.backups.backup import SnapshotSource
from k8s_core.system import backups

KNOWN = {"kube_system": "aa", "etcd_cluster": "e1"}
GOOD = {"cluster": "aa", "etcd_cluster": "e1", "quorum": True, "complete": True, "size": 9}
KINDS = {
    "good": GOOD,
    "proven": GOOD,
    "bootstrapped anew": {**GOOD, "cluster": "bb"},
    "restored elsewhere": {**GOOD, "etcd_cluster": "e2"},
    "1.0.0": {"revision": 1, "release": "1.37.2"},
    "no note": None,
    "unknown cluster": {**GOOD, "cluster": None},
    "no quorum": {**GOOD, "quorum": False},
    "no keys": {**GOOD, "complete": False},
    "interrupted": {**GOOD, "size": 10},
}
FOREIGN = ("bootstrapped anew", "restored elsewhere", "1.0.0", "no note", "unknown cluster")


def member(url, quorum=True, revision=5, cluster="aa", etcd_cluster="e1", peers=3, digest=""):
    return SnapshotSource(url, quorum, revision, cluster, etcd_cluster, peers * quorum, digest)


@pytest.mark.parametrize(
    ("members", "known", "best", "quorum"),
    [
        ([member("own"), member("b"), member("c")], KNOWN, "own", True),
        ([member("own", quorum=False), member("b"), member("c")], KNOWN, "b", True),  # cut off
        ([member("own", etcd_cluster="e2", revision=99), member("b"), member("c")], KNOWN, "b", True),  # restored alone
        ([member("own", peers=1), member("b"), member("c")], KNOWN, "b", True),  # --force-new-cluster
        ([member("own", peers=1)], KNOWN, "own", False),  # while the others are silent
        ([member("own", peers=1, revision=99), member("b", quorum=False)], KNOWN, "b", False),
        ([member("own", peers=1, etcd_cluster="e2")], {}, "own", False),
        ([member("own", digest="1"), member("b", digest="2"), member("c", digest="2")], KNOWN, "b", True),  # damaged
        ([member("own", digest="1"), member("b", digest="2")], KNOWN, "own", False),  # nobody knows which is right
        ([member("own"), member("b", peers=4)], KNOWN, "own", True),  # a member is just joining
        ([member("own", etcd_cluster="e2")], KNOWN, "own", False),  # and the others are silent
        ([member("own", cluster=""), member("b", cluster=""), member("c", quorum=False)], KNOWN, "c", False),  # two are empty
        ([member(url, etcd_cluster="e2") for url in ("own", "b")], KNOWN, "own", True),  # restored by other tools
        ([member("own", quorum=False), member("b", quorum=False, revision=6)], KNOWN, "b", False),
        ([member("own", cluster=None)], KNOWN, "own", True),  # namespaces are encrypted
        ([member("own")], {}, "own", True),
    ],
)
def test_source(members, known, best, quorum):
    first = backup.rank(members, 3, known)[0]
    assert (first.url, first.quorum, first.cluster) == (best, quorum, "aa")


def test_member_without_a_hash_is_not_blamed_for_another_members_damage():
    members = [member(url, peers=5, digest=digest) for url, digest in zip("abcde", ["", "1", "2", "2", "2"], strict=True)]
    assert [(source.url, source.diverged) for source in backup.rank(members, 5, KNOWN)[3:]] == [("a", False), ("b", True)]


@pytest.mark.parametrize(
    ("first", "second", "urls"),
    [((5, 6, 7), (9, 7, 8), ""), ((1, 90, 90), (2, 91, 91), "a"), ((5, 5, 90), (5, 5, 90), "c"), ((1, 90), (1, 90), "ab")],
)
def test_member_that_is_behind_or_ahead(first, second, urls):
    assert backup.out_of_step(*(dict(zip("abc", revisions, strict=False)) for revisions in (first, second))) == [*urls]


def name(position):
    return f"kubernetes-202001{position + 1:02}T000000Z"


def expired(kinds, keep, newest=-1):
    """Return the positions of the backups that expire."""
    listing = {"sizes": {"notes.txt": 1}, "notes": {}}
    for position, kind in enumerate(kinds):
        notes = {".json": json.dumps(KINDS[kind])} if KINDS[kind] else {}
        notes = {
            name(position) + suffix: text for suffix, text in (notes | ({".proven": ""} if kind == "proven" else {})).items()
        }
        listing["notes"] |= notes
        listing["sizes"] |= {f"{name(position)}.tar.age": 9, **dict.fromkeys(notes, 1)}
    files = backup.expired(listing, keep, name(newest % len(kinds)))
    positions = [position for position in range(len(kinds)) if f"{name(position)}.tar.age" in files]
    assert sorted(files) == sorted(file for file in listing["sizes"] if file.partition(".")[0] in map(name, positions))
    return positions


@pytest.mark.parametrize(
    ("kinds", "positions"),
    [
        (["good", "good", "good", "good"], [0, 1]),
        (["proven", "proven", "good", "good", "good"], [0, 2]),
        (["proven", "good", "good", "good"], [1]),
        (["good", "good", "good", "no quorum"], []),
        (["no quorum", "good", "no quorum", "no quorum", "good"], [0]),
        (["interrupted", "good", "interrupted", "good"], [0]),
        (["good", "good", "no keys", "no keys", "no keys"], [2]),
        (["no keys", "good", "no keys", "good"], [0]),
        (["good", "good", *["bootstrapped anew"] * 3], [2]),
        (["unknown cluster"] * 4, []),
        ([*FOREIGN, "good", "good"], []),
    ],
)
def test_retention(kinds, positions):
    assert expired(kinds, keep=2) == positions


def test_backups_of_one_scheduled_time_count_once(monkeypatch):
    kinds = [(period, node) for period in (1, 2, 3) for node in ("c1", "c2", "c3")]
    for period, node in kinds:
        monkeypatch.setitem(KINDS, (period, node), {**GOOD, "period": period, "node": node})
    assert (expired(kinds, keep=3), expired(kinds, keep=2)) == ([], [0, 1, 2])
    assert expired([kinds[0]] * 3, keep=2) == [0]  # started by hand


def test_backups_from_the_future_push_none_out():
    assert expired(["good"] * 5, keep=2, newest=2) == [0]


@settings(derandomize=True, deadline=None, database=None)
@given(st.lists(st.sampled_from([*KINDS]), max_size=15), st.sampled_from(["good", "no keys", "no quorum"]), st.integers(1, 4))
def test_pruning_keeps_the_good_and_the_foreign(earlier, newest, keep):
    kinds = [*earlier, newest]
    positions = expired(kinds, keep)
    good = [position for position, kind in enumerate(kinds) if kind in ("good", "proven")]
    assert not {*positions} & {*good[-keep:], len(earlier)}
    assert not [position for position in positions if kinds[position] in FOREIGN]


def test_usable_backups_are_this_clusters_and_current():
    kinds = ["good", "1.0.0", "restored elsewhere", "bootstrapped anew", "no quorum", "good"]
    sizes = {f"{name(position)}.tar.age": 9 for position in range(len(kinds))}
    notes = {f"{name(position)}.json": json.dumps(KINDS[kind]) for position, kind in enumerate(kinds)}
    usable = backup.usable(backup.copies("master", "/", sizes, notes), "aa", now=backup.epoch(name(4)))
    assert [copy["name"] for copy in usable] == [*map(name, range(3))]


@pytest.mark.parametrize(
    ("note", "ahead_s", "usable"),
    [(None, 0, True), ("{", 0, False), (json.dumps(GOOD), 60, True), (json.dumps(GOOD), 61, False)],
    ids=["no note", "damaged note", "clocks differ", "future"],
)
def test_usable_backup(note, ahead_s, usable):
    notes = {f"{name(0)}.json": note} if note else {}
    copies = backup.copies("master", "/", {f"{name(0)}.tar.age": 9, **dict.fromkeys(notes, 1)}, notes)
    assert backup.usable(copies, "aa", now=backup.epoch(name(0)) - ahead_s) == copies * usable


def test_directory_is_listed_without_other_files(tmp_path):
    own = {".tar.age": "encrypted", ".json": json.dumps({**GOOD, "release": "1.37.2"}), ".proven": "2020-02-02T00:00:00Z\n"}
    for suffix, text in {**own, ".txt": "", ".copy.json": ""}.items():
        (tmp_path / f"{name(0)}{suffix}").write_text(text)
    listing = backups.scan(str(tmp_path))
    assert {*listing["sizes"]} == {name(0) + suffix for suffix in own}
    assert {*listing["notes"]} == {f"{name(0)}.json", f"{name(0)}.proven"}
    (copy,) = backup.copies("master", str(tmp_path), **listing)
    assert (copy["location"], copy["size"], copy["release"], copy["proven"]) == ("master", 9, "1.37.2", "2020-02-02T00:00:00Z")
    assert backups.scan(str(tmp_path / "missing")) == {"sizes": {}, "notes": {}}


@pytest.mark.parametrize("requested", [{}, {"scheduled": False}], ids=["of release 1.3.0", "marked"])
@pytest.mark.parametrize("daily", [{"period": 1, "node": "c1"}, {"scheduled": True}], ids=["of release 1.3.0", "marked"])
def test_scheduled_backups_and_the_others_are_counted_apart(monkeypatch, requested, daily):
    monkeypatch.setitem(KINDS, "requested", GOOD | requested)
    monkeypatch.setitem(KINDS, "daily", GOOD | daily)
    assert expired(["requested", "daily", "daily", "requested", "daily"], keep=2) == [1]
    assert expired(["daily", "requested", "requested", "daily", "requested"], keep=2) == [1]

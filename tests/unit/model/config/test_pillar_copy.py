"""Copies of the pillar: what they hold, how they differ, and how one takes keys from another."""

import random

import pytest

from k8s_core.model.config import pillar_copy
from k8s_core.model.config.pillar_copy import CONTROLLERS, PillarCopy
from k8s_core.model.config.schema import PILLAR

SEEDS = range(500)
SECTIONS = ("controllers", "objects", "scheduler", "release")
VALUES = (None, "", "text", 0, 1, True, 1.5, [], ["a", {"b": 1}], b"\xff\x00")


def copy(**declared):
    return PillarCopy({PILLAR: declared}, {})


def drawn(chance, keys=SECTIONS, depth=3):
    """Return a dictionary with so few different keys that two of them overlap in every way."""
    names = chance.sample(keys, chance.randint(0, len(keys)))
    return {
        name: drawn(chance, ("a", "b", "data"), depth - 1) if depth and chance.random() < 0.7 else chance.choice(VALUES)
        for name in names
    }


def pairs():
    for chance in map(random.Random, SEEDS):
        yield copy(**drawn(chance)), copy(**drawn(chance))


def test_copy_that_takes_all_differences_has_none_left():
    for ours, theirs in pairs():
        before = pillar_copy.dumps([ours, theirs])
        assert ours.taking(theirs, ours.differences(theirs)).differences(theirs) == [], before
        assert pillar_copy.dumps([ours, theirs]) == before


def test_taking_a_section_changes_no_other():
    for ours, theirs in pairs():
        assert {path[:2] for path in ours.differences(ours.taking(theirs, [CONTROLLERS]))} <= {CONTROLLERS}


def test_differences_are_the_same_from_both_sides():
    for ours, theirs in pairs():
        assert ({*ours.differences(theirs)}, ours.differences(ours)) == ({*theirs.differences(ours)}, [])


def test_json_keeps_bytes_and_order():
    for ours, _ in pairs():
        assert repr(pillar_copy.stored(pillar_copy.loads(pillar_copy.dumps(ours))).pillar) == repr(ours.pillar)


@pytest.mark.parametrize(("section", "counts"), [("controllers", True), ("objects", True), ("scheduler", False)])
def test_order_counts_only_where_it_has_an_effect(section, counts):
    ours, theirs = copy(**{section: {"a": 1, "b": 2}}), copy(**{section: {"b": 2, "a": 1}})
    assert ours.differences(theirs) == [(PILLAR, section)] * counts


def test_taking_an_entry_takes_no_pending_order():
    ours, theirs = copy(objects={"a": 1, "b": 2}), copy(objects={"c": 3, "b": 2, "a": 1})
    assert [*ours.taking(theirs, [(PILLAR, "objects", "c")]).declared["objects"]] == ["a", "b", "c"]


def test_keys_of_a_secret_are_not_named():
    ours, theirs = (copy(scheduler={"config": {"stringData": {key: "x"}}}) for key in ("hunter2", "hunter3"))
    assert [*map(pillar_copy.name, ours.differences(theirs))] == ["scheduler:config:stringData"]


def test_copy_shows_no_secret_when_it_is_printed():
    assert "hunter2" not in repr(copy(password="hunter2"))


def test_copy_has_the_values_that_are_referred_to_and_no_certificates():
    files = {"a": {"pillar": "site:token"}, "b": {"pillar": "hosts:{id}:key"}, "c": {"pillar": "kubernetes_controller_pki:a.key"}}
    declared, hosts = {"apiserver": {"files": files}}, {"c1": {"key": b"\xff"}}
    pillar = {PILLAR: declared, "site": {"token": "t", "other": 1}, "hosts": hosts, "kubernetes_controller_pki": {"a.key": "k"}}
    assert pillar_copy.of(pillar, {}).pillar == {PILLAR: declared, "site": {"token": "t"}, "hosts": hosts}


def test_taken_key_brings_the_value_that_it_refers_to():
    def referring(**files):
        return {section: {"files": {"a": {"pillar": key}}} for section, key in files.items()}

    ours = pillar_copy.of({PILLAR: referring(apiserver="site:kept", scheduler="site:old"), "site": {"kept": 1, "old": 1}}, {})
    theirs = pillar_copy.of({PILLAR: referring(apiserver="site:kept", scheduler="site:new"), "site": {"kept": 2, "new": 2}}, {})
    assert ours.with_keys_of(theirs, [(PILLAR, "scheduler")]).pillar["site"] == {"kept": 1, "new": 2}


def test_removal_leaves_no_empty_dictionary():
    ours = copy(release="1.37.2", scheduler={"settings": {"v": 3}})
    assert ours.edited([{"path": [PILLAR, "scheduler", "settings", "v"]}]).declared == {"release": "1.37.2"}
    assert ours.edited([{"path": [PILLAR, "release", "below"]}, {"path": [PILLAR, "absent", "key"]}]) == ours


@pytest.mark.parametrize(("path", "overlaps"), [(("a",), True), (("a", "b"), True), (("a", "b", "c"), True), (("a", "c"), False)])
def test_key_overlaps_those_above_and_below_it(path, overlaps):
    assert pillar_copy.overlaps(path, [("a", "b")]) is overlaps


@pytest.mark.parametrize(("reference", "key"), [("audit_{id}", "audit_c1"), ("{id}:audit", "c1"), ("site:{id}", "site")])
def test_copy_has_the_values_of_a_reference_with_a_placeholder(reference, key):
    declared = {"apiserver": {"files": {"audit.yaml": {"pillar": reference}}}}
    pillar = {PILLAR: declared, "audit_c1": "text", "c1": {"audit": "text"}, "site": {"c1": "text"}, "other": {"key": "secret"}}
    assert pillar_copy.of(pillar, {}).pillar == {PILLAR: declared, key: pillar[key]}

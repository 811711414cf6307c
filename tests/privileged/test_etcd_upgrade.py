"""etcd's upgrade guides demand a least patch release of all members."""

import pytest

from k8s_core.machine.clients import etcdctl
from k8s_core.machine.generation import store
from k8s_core.machine.preflight import versions
from k8s_core.model.checks.skew import etcd_upgrade_refusals


@pytest.mark.parametrize(
    ("release", "members", "outdated"),
    [
        ("3.7.3", {"a": "3.6.4"}, "a runs 3.6.4"),
        ("3.7.3", {"a": "3.6.16", "b": "3.6.10", "c": "3.7.3"}, "b runs 3.6.10"),
        ("3.7.0-rc.0", {"a": "3.6.9"}, "a runs 3.6.9"),
        ("3.6.16", {"a": "3.5.21"}, "a runs 3.5.21"),
        ("3.7.3", {"a": "3.6.11", "b": "3.7.0"}, None),
        ("3.6.16", {"a": "3.6.4", "b": "3.5.32"}, None),
    ],
)
def test_patch_release(release, members, outdated):
    errors = etcd_upgrade_refusals(release, members)
    assert [error.partition(", but ")[2].partition(". ")[0] for error in errors] == ([outdated] if outdated else [])


def test_override():
    assert etcd_upgrade_refusals("3.7.3", {"a": "3.6.4"}, ["skew"]) == []


@pytest.mark.parametrize(
    ("live", "other", "refused"), [("3.6.4", "3.6.16", True), ("3.6.16", "3.6.4", True), ("3.6.16", "3.6.11", False)]
)
def test_preflight_counts_all_members(node, components, live, other, refused):
    component = components({"etcd": {"release": live}})["etcd"]
    store.promote(component["home"], node.run(store.prepare, component))
    node.fake(etcdctl.closed, return_value=None)
    node.fake(etcdctl.statuses, side_effect=lambda component, access, urls: {url: {"version": other} for url in urls})
    errors = node.run(versions.refusals, components({"etcd": {"release": "3.7.3"}}), {})
    assert ["3.6.11" in error for error in errors] == [True] * refused

"""Which commands work from the pillar, and which of its keys the others need."""

import pytest

from k8s_core.model.config import pillar_copy
from k8s_core.model.config.pillar_copy import PillarCopy
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.runs import needs
from k8s_core.model.runs.request import Request, Workflow

CONTROLLERS = {"c1": "10.8.0.1", "c2": "10.8.0.2", "c3": "10.8.0.3"}
NETWORK = {"interface", "endpoint", "binaries:mirror", "binaries:ca", "etcd:mirror"}
LEVEL = [PILLAR, "scheduler", "settings", "v"]


def copy(**declared):
    return PillarCopy({PILLAR: declared}, {})


def with_level(level, **more):
    return copy(scheduler={"settings": {"v": level}}, **more)


def config(keys=("old",), release="1.37.2", etcd="3.7.3", ignore=(), resource="secrets", managed=True):
    encryption = [{"resources": [resource], "providers": [{"secretbox": {"keys": [*keys]}}]}]
    section = {"release": etcd, "managed": managed}
    return {"encryption": encryption, "release": release, "etcd": section, "rollout": {"ignore": [*ignore]}}


def test_only_a_deploy_and_what_prepares_it_use_the_pillar():
    workflows = {workflow.value for workflow in Workflow if needs.uses_pillar(Request(workflow))}
    assert workflows == {"deploy", "rehearse", "adopt", "pki", "controllers"}
    assert not needs.uses_pillar(Request(Workflow.ADOPT, finish=True))


@pytest.mark.parametrize(
    ("present", "own", "pending", "applied"),
    [
        (with_level(1), [with_level(1)], [], []),
        (with_level(2), [with_level(1)], [LEVEL], []),
        (with_level(2), [with_level(2)], [], [LEVEL]),
        (with_level(2), [with_level(2), with_level(1)], [LEVEL], []),
        (with_level(1), [with_level(2)], [LEVEL], []),
        (with_level(2), [], [LEVEL], []),
        (with_level(1), [with_level(1, rollout={"ignore": ["turn"]})], [], []),
        (None, [with_level(1)], [[PILLAR]], []),
    ],
    ids=["as deployed", "edited", "applied", "half applied", "taken back", "reinstalled", "override", "unreadable"],
)
def test_controller_tells_pending_edits_from_applied_ones(present, own, pending, applied):
    assert needs.edits(present, own, with_level(1)) == {"pending": pending, "applied": applied, "keys": [], "has_own": bool(own)}


@pytest.mark.parametrize("present", [None, with_level(2)], ids=["unreadable", "edited"])
def test_controller_without_any_copy_knows_no_edit(present):
    assert needs.edits(present, [], None) == {"pending": [], "applied": [], "keys": [], "has_own": False}


def test_key_counts_as_applied_once_all_installed_controllers_have_it():
    def report(*paths, has_own=True):
        return {"pending": [], "applied": [*paths], "keys": [], "has_own": has_own}

    untouched = [[PILLAR, "worker", "batch_size"], [PILLAR, "admin", "kubeconfig"]]
    reports = [report(LEVEL, [PILLAR, "release"], *untouched), report(LEVEL, *untouched), report(has_own=False)]
    assert (needs.applied(reports), needs.applied([])) == ({tuple(LEVEL)}, set())


@pytest.mark.parametrize(
    ("controllers", "silent", "keys"),
    [
        (CONTROLLERS, {"c3"}, set()),
        ({}, {"c3"}, set()),
        ({"c1": "10.8.0.1"}, set(), set()),
        ({"c1": "10.8.0.1"}, {"c3"}, {"controllers:c3", "workers:c3"}),
        (CONTROLLERS | {"c4": "10.8.0.4"}, set(), set()),
        (CONTROLLERS | {"c3": "10.9.0.3", "c4": "10.8.0.4"}, set(), {"controllers:c3", *NETWORK}),
        ({"c1": "10.8.0.1", "c4": "10.8.0.4"}, {"c3"}, {"controllers:c3", "workers:c3", "controllers:c4", *NETWORK}),
        (
            {"c4": "10.8.0.4"},
            set(),
            {"controllers:c4", *NETWORK, *(f"{key}:{name}" for key in ("controllers", "workers") for name in CONTROLLERS)},
        ),
    ],
    ids=["silent", "no pillar", "omitted", "gone", "added", "moved", "replaced", "other machines"],
)
def test_restore_needs_the_controllers_that_are_gone_or_have_moved(controllers, silent, keys):
    paths = needs.of_lost_controllers(copy(controllers=CONTROLLERS), copy(controllers=controllers), silent.intersection)
    assert {*map(pillar_copy.name, paths)} == keys


@pytest.mark.parametrize("form", [str, lambda address: {"address": address}], ids=["short", "long"])
def test_restore_in_another_network_takes_the_addresses_of_deployed_workers(form):
    def pillar(network, *workers):
        addresses = {name: form(f"{network}.1.{name[1:]}") for name in workers}
        return pillar_copy.of({PILLAR: {"controllers": {"c1": f"{network}.0.1"}, "workers": addresses}}, {})

    deployed, present = pillar("10.8", "w1", "w2"), pillar("10.9", "w1", "w3")
    workers = deployed.taking(present, needs.of_lost_controllers(deployed, present, lambda _: ())).declared["workers"]
    assert workers == {"w1": present.declared["workers"]["w1"], "w2": deployed.declared["workers"]["w2"]}


@pytest.mark.parametrize(
    ("edit", "ignore", "keys"),
    [
        ({}, ["downgrade"], []),
        ({"keys": ["old", "older"]}, [], ["encryption"]),
        ({"keys": ["new", "old"]}, [], []),
        ({"keys": ["old", "older"], "resource": "configmaps"}, [], []),
        ({"managed": False}, [], []),
        ({"release": "1.36.3"}, [], []),
        ({"release": "1.36.3"}, ["downgrade"], ["release", "binaries:checksums"]),
        ({"etcd": "3.6.5"}, ["downgrade"], ["etcd:release", "etcd:checksums"]),
        ({"release": "1.37.1"}, ["downgrade"], []),
        ({"release": "1.38.0"}, ["downgrade"], []),
    ],
    ids=str,
)
def test_restore_needs_only_what_reads_older_data(edit, ignore, keys):
    assert [*map(pillar_copy.name, needs.of_old_data(config(ignore=ignore), config(**edit, ignore=ignore)))] == keys


def test_restore_needs_the_managed_etcd_that_replaces_an_external_one():
    assert needs.of_old_data(config(managed=False), config()) == [needs.ETCD]


def test_restore_needs_the_settings_that_name_a_former_address():
    settings = {"etcd": {"settings": {"a": "https://10.8.0.3:2381", "b": "https://10.8.0.30:2381"}}}
    present = copy(controllers=CONTROLLERS | {"c3": "10.9.0.3"})
    paths = needs.of_lost_controllers(copy(controllers=CONTROLLERS, **settings), present, lambda _: ())
    assert {*map(pillar_copy.name, paths)} == {"controllers:c3", "etcd:settings:a", *NETWORK}

"""A machine with ``pillar_cache: True``. Salt's own compiler and cache work on real files here."""

import contextvars
from unittest import mock

import pytest
import salt.cache
import salt.config
import salt.pillar
import yaml

from k8s_core.model.util.job import Job
from k8s_core.system import loader, pillar_cache, salt_minion

DECLARED = {"kubernetes_controller": {"release": "1", "files": {"a": {"pillar": "site:token"}}}, "site": {"token": "a"}}


@pytest.fixture
def opts(tmp_path):
    (tmp_path / "top.sls").write_text("base: {'*': [declared]}")
    (tmp_path / "declared.sls").write_text(yaml.safe_dump(DECLARED))
    places = {key: str(tmp_path / key) for key in ("cachedir", "extension_modules")}
    own = {"id": "salt_master", "pillar_roots": {"base": [str(tmp_path)]}, "pillar_cache": True}
    return {**salt.config.master_config(None), **places, **own}


def served(opts, minion, pillarenv=None):
    return salt.pillar.get_pillar(dict(opts), {"id": minion}, minion, "base", pillarenv=pillarenv).compile_pillar()


@pytest.mark.parametrize("settings", [{}, {"pillar.cache_driver": "mmap_cache"}, {"cache": "mmap_cache"}], ids=str)
def test_only_the_named_minions_get_a_new_pillar(opts, tmp_path, settings):
    opts |= settings
    requests = [("controller-1", None), ("controller-1", "base"), ("controller-10", None)]
    assert [served(opts, *request) for request in requests] == [DECLARED] * 3
    (tmp_path / "declared.sls").write_text("new: 1")
    assert pillar_cache.forget(opts, ["controller-1"]) is True
    assert [served(opts, *request) for request in requests] == [{"new": 1}, {"new": 1}, DECLARED]


def test_targeting_by_pillar_keeps_its_data(opts):
    cache = salt.cache.factory(opts)
    cache.store("pillar", "controller-1", {"role": "controller"})
    is_shared = served(opts, "controller-1") == {"role": "controller"}  # earlier releases of Salt have one bank for both
    pillar_cache.forget(opts, ["controller-1"])
    assert is_shared or cache.fetch("pillar", "controller-1") == {"role": "controller"}


@pytest.mark.parametrize(
    ("role", "change", "is_outdated"),
    [
        ("master", {"unrelated": 1}, False),
        ("master", {"kubernetes_controller": {"release": "2"}}, True),
        ("master", {"force": True}, True),
        ("minion", {"site": {"token": "b"}}, True),
        ("minion", {"kubernetes_controller_pki": {"ca.crt": "new"}}, True),
    ],
)
def test_own_outdated_pillar_is_noticed_and_replaced(opts, tmp_path, role, change, is_outdated):
    opts["__role"] = role
    job = Job({**opts, "pillar": served(opts, opts["id"]) | {"kubernetes_controller_cluster": "typed"}}, {}, {}, {}, {})
    (tmp_path / "declared.sls").write_text(yaml.safe_dump(DECLARED | change))
    assert pillar_cache.outdated(job) is is_outdated
    assert not is_outdated or served(opts, opts["id"]) == DECLARED | change


def test_master_without_a_cache_is_left_alone(monkeypatch):
    monkeypatch.delattr("salt.cache.factory")
    assert (pillar_cache.forget({}, ["controller-1"]), pillar_cache.outdated(Job({}, {}, {}, {}, {}))) == (False, False)


def test_salt_gets_options_and_grains_that_another_thread_can_read(node, monkeypatch):
    """Salt 3006 and 3007 ask the master in one, where the names of the loader mean nothing."""
    get_pillar = mock.Mock()
    monkeypatch.setattr("salt.pillar.get_pillar", get_pillar)
    node.run(salt_minion.present_pillar)
    assert [type(argument) for argument in get_pillar.call_args.args[:2]] == [dict, dict]


def test_outside_of_a_call_by_salt_a_dry_run_does_not_pass_for_a_real_one():
    with pytest.raises(AttributeError):
        contextvars.Context().run(lambda: loader.JOB.test)

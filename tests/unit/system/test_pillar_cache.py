"""A master with ``pillar_cache: True``."""

from unittest import mock

import pytest

from k8s_core.model.job import Job
from k8s_core.system import pillar

OPTS = {"pillar_cache": True, "id": "salt_master", "pillarenv": None}


class Cache(dict):
    def list(self, bank):
        return list(self)

    def flush(self, bank, key):
        del self[key]

    def fetch(self, bank, key):
        return self.get(key) or {}


@pytest.fixture
def cache(monkeypatch):
    cache = Cache()
    monkeypatch.setattr("salt.cache.factory", lambda opts, **_: cache)
    return cache


def test_only_the_named_minions_are_forgotten(cache):
    cache.update({"controller-1": {}, "controller-1:base": {}, "controller-10": {}, "web-1": {}})
    assert pillar.forget(OPTS, ["controller-1"]) is True
    assert list(cache) == ["controller-10", "web-1"]


@pytest.mark.parametrize(("cached", "outdated"), [({}, False), ({"release": "1"}, False), ({"release": "0"}, True)])
def test_outdated_pillar_is_noticed_and_forgotten(cache, monkeypatch, cached, outdated):
    cache["salt_master"] = {"kubernetes_controller": cached} if cached else {}
    monkeypatch.setattr(pillar, "present_pillar", lambda job: {"kubernetes_controller": {"release": "1"}})
    assert pillar.outdated(Job(OPTS, {}, {}, {}, {})) is outdated
    assert cache == {}


def test_master_without_a_cache_is_left_alone(cache, monkeypatch):
    cache["controller-1"] = {}
    assert (pillar.forget({}, ["controller-1"]), pillar.outdated(Job({}, {}, {}, {}, {})), list(cache)) == (
        False,
        False,
        ["controller-1"],
    )


def test_salt_gets_options_and_grains_that_another_thread_can_read(node, monkeypatch):
    """Salt 3006 and 3007 ask the master in one, where the names of the loader mean nothing."""
    get_pillar = mock.Mock()
    monkeypatch.setattr("salt.pillar.get_pillar", get_pillar)
    node.core["system.pillar.present_pillar"]()
    assert [type(argument) for argument in get_pillar.call_args.args[:2]] == [dict, dict]

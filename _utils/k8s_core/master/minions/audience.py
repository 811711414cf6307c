"""
This module finds the other minions that get a cluster's pillar. It asks none of them, so those that are offline count, too.

Compiling the pillar of every minion would take minutes on a large master. So only suspects are compiled: those that an entry of
the top file with one of the cluster's files matches, and those whose last pillar, in the master's cache, had the cluster.
"""

import random
from collections.abc import Collection, Iterator, Mapping
from typing import Any, NamedTuple

import salt.cache
import salt.utils.minions
from salt.exceptions import SaltCacheError

from k8s_core.errors import suppress
from k8s_core.master.minions import minion_keys
from k8s_core.master.minions.declaration import Declaration
from k8s_core.model.config import pillar_copy
from k8s_core.model.config.parse.clusters import CLUSTERS
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.pillar_copy import CONTROLLERS, PINS
from k8s_core.model.config.schema import PILLAR
from k8s_core.system.waiting import Deadline

# What a run spends on each source at most. The order is random, so later runs reach the minions that this one has left out.
CACHE_S, COMPILE_S = 0.25, 1.0


class Strangers(NamedTuple):
    """Holds the minions that get a pillar which is not theirs."""

    certain: list[str]
    unchecked: list[str]  # suspects for which the time did not suffice, or whose pillar does not render
    likely: list[str]  # those of them to which the top file assigns the file with the controllers


def strangers(declaration: Declaration, declared: Any, own: Collection[str], foreign: Collection[str]) -> Strangers:
    """
    Return the accepted minions, other than ``own``, that get the cluster which is ``declared``.

    ``foreign`` are the machines of other clusters, which may share files with this one, but not the one with its controllers.
    """
    if not declaration.targets and not declaration.opts.get("minion_data_cache"):
        return Strangers([], [], [])
    others = {*minion_keys.known(declaration.opts).get(minion_keys.ACCEPTED, ())} - {*own}
    if not others:
        return Strangers([], [], [])
    matches = [*_matched(declaration, foreign)]
    matched = others & {minion for minion, _ in matches}
    order = [*_shuffled(matched), *_shuffled(others - matched)]
    cached = {minion for minion, pillar in _cached(declaration.opts, order) if _has(pillar, declared, minion in foreign)}
    certain, unchecked, deadline = [*matched & cached], list[str](), Deadline(COMPILE_S)
    for minion in [*_shuffled(cached - matched), *_shuffled(matched - cached)]:
        if deadline.is_over() or not (pillar := declaration.of_controller(minion)):
            unchecked += [minion] if deadline.is_over() or declaration.rendering_errors(minion) else []
        elif _has(pillar, declared, minion in foreign):
            certain.append(minion)
    likely = {minion for minion, has_controllers in matches if has_controllers} & {*unchecked}
    return Strangers(sorted(certain), sorted(unchecked), sorted(likely))


def _matched(declaration: Declaration, foreign: Collection[str]) -> Iterator[tuple[str, bool]]:
    """Yield each minion that an entry of the top file matches, and whether that entry has the file with the controllers."""
    checker = salt.utils.minions.CkMinions(declaration.opts)
    for target in declaration.targets:
        minions = checker.check_minions(target.expression, target.matcher, greedy=False)["minions"]
        yield from ((minion, target.has_controllers) for minion in minions if target.has_controllers or minion not in foreign)


def _cached(opts: Mapping[str, Any], minions: list[str]) -> Iterator[tuple[str, Any]]:
    """Yield the pillars that the master last gave to some minions, as far as it keeps them."""
    if not opts.get("minion_data_cache"):
        return
    cache, deadline = salt.cache.factory(opts), Deadline(CACHE_S)
    for minion in minions:
        if deadline.is_over():
            return
        with suppress(SaltCacheError, OSError, ValueError):
            yield minion, cache.fetch("pillar", minion)


def _has(pillar: Any, declared: Any, is_foreign: bool) -> bool:
    """Tell whether a pillar has the cluster, also in a master's list of clusters, or a part of it that is of no other cluster."""
    named = value_at(pillar, CLUSTERS)
    for own in (pillar, *(named.values() if isinstance(named, Mapping) else ())):
        if not isinstance(theirs := value_at(own, PILLAR), Mapping):
            continue
        controllers = value_at(own, *CONTROLLERS)
        if isinstance(controllers, Mapping) and controllers:
            if {*map(str, controllers)} & {*declared["controllers"]}:
                return True
        elif not is_foreign and _settings(theirs) & _settings(declared):
            return True
    return False


def _settings(declared: Mapping[str, Any]) -> set[tuple[pillar_copy.Path, str]]:
    """Return the values of a declaration, except releases and their checksums, which are public."""
    leaves = pillar_copy.leaves({PILLAR: declared})
    return {(path, text) for path, text in leaves.items() if not pillar_copy.overlaps(path, [*PINS, *PINS.values()])}


def _shuffled(minions: Collection[str]) -> list[str]:
    return random.sample([*minions], len(minions))

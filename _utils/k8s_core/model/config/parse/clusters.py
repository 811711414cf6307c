"""
This module selects the cluster of a run on a master with several clusters, and sets that cluster's directories.

The rest of the formula works on the configuration of one cluster, and knows of no other.
"""

import copy
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

from k8s_core.errors import ConfigError
from k8s_core.model.config import masking
from k8s_core.model.config.parse import merge, normalise, remotes
from k8s_core.model.config.schema import PILLAR, PREFIX, listed

LOCAL = re.compile(r"https?://(localhost|127\.|\[::1\])")  # such a URL names a different etcd on each machine
CLUSTERS = "kubernetes_controller_clusters"  # of the master's pillar: {name: the pillar of that cluster's minions}
CLUSTER = "kubernetes_controller_cluster"  # of the pillar of a run: the name
NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,62}")
ROOT_DIR = "/srv/kubernetes_controller/pki"
PLACES = {  # the default directories of a named cluster
    "pki": {"directory": "/srv/kubernetes_controller/clusters/{name}/pki", "file_tree": ROOT_DIR},
    "backups": {"sets": "/srv/kubernetes_controller/clusters/{name}/backups"},
    "rollout": {"record_dir": "/var/log/kubernetes_controller/{name}"},
}
BACKUPS = (("backups", "sets"), ("backups", "destination"))
OWN = (("pki", "directory"), *BACKUPS, ("rollout", "record_dir"), ("admin", "kubeconfig"))


def names(pillar: Mapping[str, Any]) -> list[str]:
    """Return the names of the clusters in the master's pillar, in their order there; [] for a single unnamed cluster."""
    return list(_named(pillar))


def declared(
    pillar: Mapping[str, Any], name: str | None = None, is_deployed: Callable[[str], bool] = lambda directory: False
) -> Any:
    """
    Return what the master's pillar declares for one cluster, as its minions have it below ``kubernetes_controller``, normalised.

    pillar
        The pillar of the master's own ID, or of a run. With named clusters, its top-level ``kubernetes_controller`` has only the
        overrides of this run.
    name
        Which cluster (default: the one that the pillar of the run names). Needed only if there are several.
    is_deployed
        Tells whether the cluster in a ``pki:directory`` has been deployed. A conflict with an undeployed cluster does not block a
        deployed one.

    Raises ConfigError if it is not clear which cluster is meant, or if it shares a controller, path or etcd prefix with another.
    """
    named, once = _named(pillar), normalise.form(pillar.get(PILLAR))
    name = str(name or pillar.get(CLUSTER) or (next(iter(named)) if len(named) == 1 else ""))
    if not named and (not name or "_errors" in pillar):  # Salt itself refuses to go on with an SLS that does not render
        return once
    if name not in named:
        raise ConfigError([_unknown(masking.without_private_key(name), [*map(masking.without_private_key, named)])])
    if errors := _own_errors(name, pillar_of(pillar, name)):
        raise ConfigError(errors)
    if once and (not isinstance(once, dict) or once.get("controllers")):
        raise ConfigError([
            f"The master's pillar has {PILLAR}:controllers beside {CLUSTERS}, so their cluster is not known. In top.sls, give "
            f"the master only {CLUSTERS}, not the pillar of a cluster."
        ])  # fmt: skip
    deployed = {other: theirs for other, theirs in named.items() if is_deployed(str(_section(theirs, "pki").get("directory")))}
    if errors := [*_common(name, deployed if name in deployed else named)]:
        raise ConfigError(errors)
    return copy.deepcopy(merge.with_overrides(named[name], once or {}))


def unchecked(pillar: Mapping[str, Any], name: str | None) -> Any:
    """Return as much as is known of a cluster for which ``declared`` raises, so that the failure can be recorded."""
    if name not in (named := _named(pillar)) or not NAME.fullmatch(name):
        return declared(pillar, name)
    return named[name] or places(name)


def foreign_machines(pillar: Mapping[str, Any], name: str) -> set[str]:
    """Return the controllers and workers that the other clusters declare."""
    groups = [_section(theirs, key) for theirs in _others(pillar, name) for key in ("controllers", "workers")]
    return {minion for group in groups for minion, entry in group.items() if entry is not None}


def foreign_paths(pillar: Mapping[str, Any], name: str) -> set[str]:
    """Return the directories and files that the other clusters have on the master."""
    places = [_section(theirs, section).get(key) for theirs in _others(pillar, name) for section, key in OWN]
    return {place for place in places if isinstance(place, str) and place.startswith("/")}


def _others(pillar: Mapping[str, Any], name: str) -> list[dict[str, Any]]:
    return [declared for other, declared in _named(pillar).items() if other != name]


def pillar_of(pillar: Mapping[str, Any], name: str | None) -> Any:
    """Return the whole pillar of a cluster, as far as the master has it. See ``declared``, which checks the name."""
    named = {str(key): own for key, own in (pillar.get(CLUSTERS) or {}).items()}
    return named.get(str(name or pillar.get(CLUSTER) or next(iter(named), "")), pillar)


def _named(pillar: Mapping[str, Any]) -> dict[str, dict[str, Any]]:
    """Return the declaration of each cluster by its name, merged over its default directories on the master."""
    given, clusters = pillar.get(CLUSTERS) or {}, {}
    if not isinstance(given, dict):
        raise ConfigError([f"{CLUSTERS}: expected a dictionary of clusters by their names."])
    for name, own in ((str(name), own) for name, own in given.items()):
        declaration = normalise.form(own.get(PILLAR) if isinstance(own, dict) else None)
        is_valid = isinstance(declaration, dict) and NAME.fullmatch(name)
        clusters[name] = merge.with_overrides(places(name), declaration) if is_valid else {}
    return clusters


def places(name: str) -> dict[str, Any]:
    """Return the default directories and files of a named cluster on the master, as a pillar."""
    return {section: {key: path.format(name=name) for key, path in keys.items()} for section, keys in PLACES.items()}


def _own_errors(name: str, pillar: Any) -> list[str]:
    """Return what is wrong with the name of a cluster, or why its files do not render."""
    if not NAME.fullmatch(name):
        error = f"{CLUSTERS}: {name!r} is not the name of a cluster: up to 63 letters, digits, and . _ - within."
        return [masking.without_private_key(error)]
    return [*map(str, listed(pillar.get("_errors") or []))] if isinstance(pillar, dict) else []


def _unknown(name: str, known: list[str]) -> str:
    """Return the error for an unknown or missing cluster name."""
    if not known:
        return f"There is no cluster {name!r}: this master has a single one, without a name ({CLUSTERS} names several)."
    problem = f"There is no cluster {name!r}" if name else "Name the cluster that you mean"
    how = f"add `cluster={known[0]}`, or to the pillar of a run `{CLUSTER}: {known[0]}`"
    return f"{problem}. This master has {', '.join(known)}: {how}."


def _common(name: str, named: dict[str, dict[str, Any]]) -> Iterator[str]:
    """Yield an error for each controller, path or etcd prefix that this cluster shares with another cluster."""
    mine = named[name]
    if not mine:
        yield f"{CLUSTERS}:{name}: no key {PILLAR}. Include the pillar SLS of its minions there (docs/multi-cluster.md)."
    for other, theirs in named.items():
        if other == name:
            continue
        for minion in _section(mine, "controllers"):
            if minion in _section(theirs, "controllers"):
                yield f"{minion} is a controller of {name} and of {other}. A minion belongs to one cluster: take it out of one."
        for section, key in OWN:
            place = _section(mine, section).get(key)
            rivals = BACKUPS if (section, key) in BACKUPS else [(section, key)]
            if place and "{" not in str(place) and _locations(mine, [(section, key)]) & _locations(theirs, rivals):
                yield f"{PILLAR}:{section}:{key}: {name} and {other} have the same {place}; each needs its own."
        if places := sorted(_keyspace(mine) & _keyspace(theirs)):
            server, prefix = places[0]
            yield (
                f"{PILLAR}:etcd:servers: {name} and {other} have the same {server}, and there the same prefix {prefix}, so each "
                f"would serve and delete the objects of the other. Give the new one its own {PILLAR}:apiserver:settings:"
                f"etcd-prefix and its own {PILLAR}:rollout:lock:key. One that runs must keep its prefix."
            )


def _locations(declared: dict[str, Any], keys: Iterable[tuple[str, str]]) -> set[object]:
    """Return the locations that these keys name, both as written and in a canonical form."""
    places = [str(place) for section, key in keys if (place := _section(declared, section).get(key))]
    return {*places, *(remotes.location(place, _section(_section(declared, "backups"), "remotes")) for place in places)}


def _keyspace(declared: dict[str, Any]) -> set[tuple[str, str]]:
    """Return each (server, prefix) of a cluster's objects in an external etcd. Local URLs and placeholders are skipped."""
    etcd, settings = _section(declared, "etcd"), _section(_section(declared, "apiserver"), "settings")
    servers = [] if etcd.get("managed") is True else listed(etcd.get("servers") or [])
    prefix = "/" + str(settings.get("etcd-prefix") or PREFIX).strip("/")
    return {
        (str(server).lower().rstrip("/"), prefix)
        for server in servers
        if "{" not in f"{server}{prefix}" and not LOCAL.match(str(server))
    }


def _section(declared: dict[str, Any], key: str) -> dict[str, Any]:
    """Return a section of a pillar, or {} if it is not a dictionary. The rollout of its own cluster reports that error."""
    section = declared.get(key)
    return section if isinstance(section, dict) else {}

"""
This module decides what takes the place of an encryption key that an evicted machine had.

Kubernetes stores a key's name with each object, so a name never gets other material: old backups could not be read any more. An
exposed key gets a *successor* with a new name instead. Where the pillar still names the exposed key for writing, it means that
successor, so the pillar needs no edit and no deploy takes the key back.
"""

import itertools
import re
from collections.abc import Callable, Collection, Mapping
from typing import Any, TypedDict, TypeVar

from k8s_core.model.config import schema
from k8s_core.model.config.schema import PILLAR, PROVIDERS
from k8s_core.model.config.types import Config, ControllerConfig
from k8s_core.model.keys import configuration
from k8s_core.model.keys.configuration import Entry, Pair, Pairs

KMS = "kms "  # precedes the name of a KMS provider among the names of keys, which have no spaces
IN_MARK = "encryption"  # the field of the cluster mark that has the ``Handout``
SUFFIX = re.compile(r"-r\d+$")
Resolved = TypeVar("Resolved", Config, ControllerConfig)


class Successor(TypedDict):
    """Describes what has replaced a key for writing."""

    name: str
    drops: list[str]  # the exposed keys that were declared for reading then, and were dropped with it


Successors = Mapping[str, Successor]  # by the name of the replaced key


class Handout(TypedDict, total=False):
    """Holds what the controllers know of the past keys. It has no secrets."""

    successors: dict[str, Successor]
    former: list[str]  # the fingerprints of the keys that have stopped encrypting


def followed(entries: list[Entry], successors: Successors) -> list[Entry]:
    """Return a configuration in which each replaced key that is declared for writing has made way for its last successor."""
    return [{**entry, "providers": _followed(entry["providers"], successors)} for entry in entries]


def resolved(resolve: Callable[[Any], Resolved], declared: Any, successors: Callable[[Resolved], Successors]) -> Resolved:
    """Return the configuration of a pillar, with the ``successors`` that are found for that configuration."""
    config = resolve(declared)
    entries = followed(config["encryption"], successors(config))
    return config if entries == config["encryption"] else resolve({**declared, "encryption": entries})


def names(pairs: Pairs) -> list[str]:
    """Return the names of all keys and KMS providers of a configuration."""
    return [*dict.fromkeys(filter(None, map(_name, itertools.chain(*pairs.values()))))]


def writers(*configurations: Pairs) -> list[str]:
    """Return the names of the keys and KMS providers that encrypt new writes."""
    return names({str(number): [own[0] for own in pairs.values()] for number, pairs in enumerate(configurations)})


def planned(entries: list[Entry], exposed: Collection[str], is_taken: Callable[[str], bool]) -> dict[str, Successor]:
    """Return a successor for each exposed key that is declared for writing. A resumed run comes to the same names."""
    pairs, successors = configuration.flat(entries), dict[str, Successor]()
    used = {*names(pairs), *exposed}
    for key in (key for key in writers(pairs) if key in exposed):
        candidates = (f"{SUFFIX.sub('', key)}-r{number}" for number in itertools.count(2))
        used.add(name := next(name for name in candidates if name not in used and not is_taken(name)))
        successors[key] = {"name": name, "drops": [other for other in names(pairs) if other in exposed and other != key]}
    return successors


def own_task(config: Config, exposed: Collection[str]) -> str:
    """Return what the operator has to do before ``rotate_encryption`` can replace the exposed keys; "" for nothing."""
    pairs, key = configuration.flat(config["encryption"]), f"{PILLAR}:encryption"
    writing = [name for name in writers(pairs) if name in exposed]
    if providers := [name.removeprefix(KMS) for name in writing if name.startswith(KMS)]:
        return (
            "Revoke the machine's login to the KMS, and rotate the key there. "
            f"Then give the provider {', '.join(providers)} a new `name` in {key}."
        )
    if (declared := [name for name in names(pairs) if name in exposed]) and not is_rewritable(config):
        return (
            f"{key} has a wildcard or a resource in a second etcd, so replace and remove {', '.join(declared)} as in "
            "docs/encryption.md, 'Wildcards and a second etcd'."
        )
    if writing and not config["pki"]["encryption"]["managed"]:
        return (
            f"Write a new key (32 random bytes in base64) to a new file in {config['pki']['directory']}/brought. "
            f"Then put that file's name in the place of {', '.join(writing)} in {key}."
        )
    return ""


def is_rewritable(config: Config) -> bool:
    """Tell whether the formula can find all encrypted objects in etcd."""
    flag = ",".join(map(str, schema.listed(config["apiserver"]["settings"].get("etcd-servers-overrides") or [])))
    apart = configuration.in_other_etcds(flag)
    return not any("*" in name or configuration.is_among(apart, name) for name in configuration.flat(config["encryption"]))


def _name(pair: Pair) -> str:
    kind, name, _ = configuration.provider_identity(pair)
    return f"{KMS}{name}" if kind == "kms" else name


def _followed(providers: list[dict[str, Any]], successors: Successors) -> list[dict[str, Any]]:
    if not providers:
        return providers
    ((kind, options),) = providers[0].items()
    if not PROVIDERS.get(kind) or options["keys"][0] not in successors:
        return providers
    (writer, *readers), dropped = options["keys"], set[str]()
    for _ in successors:  # bounded, in case a damaged file has a circle
        if writer in successors:
            dropped |= {*successors[writer]["drops"]}
            writer = successors[writer]["name"]
    result = [{kind: {**options, "keys": [writer, *(name for name in readers if name not in {writer, *dropped})]}}]
    for provider in providers[1:]:
        ((kind, options),) = provider.items()
        if not PROVIDERS.get(kind):
            result.append(provider)
        elif keys := [name for name in options["keys"] if name not in dropped]:
            result.append({kind: {**options, "keys": keys}})
    return result

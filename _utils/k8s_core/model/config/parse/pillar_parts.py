"""This module selects the parts of a pillar that the formula reads, so that two copies of a pillar can be compared."""

import hashlib
import itertools
import json
from collections.abc import Iterator, Mapping
from typing import Any

from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.schema import PILLAR


def declared(pillar: Mapping[str, Any]) -> dict[str, Any]:
    """Return each section of the formula's key, and each value that a ``pillar:`` in it refers to, by its key."""
    own = pillar.get(PILLAR)
    sections = {f"{PILLAR}:{name}": value for name, value in own.items()} if isinstance(own, Mapping) else {PILLAR: own}
    return sections | {":".join(path): value_at(pillar, *path) for path in references(own)}


def fingerprints(pillar: Mapping[str, Any], share: str) -> dict[str, str]:
    """
    Return a fingerprint of each ``declared`` part, and one of the private keys in the pillar key ``share``.

    They end up in the job cache. Those keys go into each of them, so that nobody can test guesses of a password there.
    """
    files = pillar.get(share)
    keys = {name: text for name, text in files.items() if str(name).endswith(".key")} if isinstance(files, Mapping) else {}
    secret, parts = hashlib.sha256(_encoded(keys)).digest(), declared(pillar) | {share: None}
    return {name: hashlib.blake2b(_encoded(value), key=secret, digest_size=8).hexdigest() for name, value in parts.items()}


def differing(first: Mapping[str, Any], second: Mapping[str, Any]) -> list[str]:
    """Return the names of the parts that are not the same in both."""
    return [name for name in {**first, **second} if first.get(name) != second.get(name)]


def references(value: object) -> Iterator[list[str]]:
    """Yield the path of each reference, up to its first placeholder."""
    if isinstance(value, Mapping):
        if isinstance(key := value.get("pillar"), str):
            yield [*itertools.takewhile(lambda part: "{" not in part, key.strip().split(":"))] or [key]
        value = list(value.values())
    for entry in value if isinstance(value, (list, tuple)) else ():
        yield from references(entry)


def _encoded(value: object) -> bytes:
    return json.dumps(_plain(value), sort_keys=True).encode()


def _plain(value: object) -> object:
    """Return a value in a form that is the same before and after Salt's transport, which turns bytes into text, for example."""
    if isinstance(value, Mapping):
        return {str(_plain(key)): _plain(entry) for key, entry in value.items()}
    if isinstance(value, (list, tuple, set)):
        return [*map(_plain, value)]
    if isinstance(value, bytes):
        return value.decode(errors="surrogateescape")
    return repr(value) if isinstance(value, (int, float)) else value and str(value)

"""
This module defines a copy of all that decides what a machine runs, compares copies, and takes keys from one to another.

A deploy stores such copies, and they are the cluster's deployed configuration. A copy has secrets; the names of its keys do not.
"""

import base64
import json
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any, TypedDict

from k8s_core.model.config import masking
from k8s_core.model.config.parse import normalise, pillar_parts
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.parse.merge import SECRET, nested, with_overrides
from k8s_core.model.config.schema import PILLAR, VERSION
from k8s_core.model.config.sections import TABLE

Path = tuple[str, ...]  # of a key, from the top of the pillar
CONTROLLERS: Path = (PILLAR, "controllers")
WORKERS: Path = (PILLAR, "workers")
MACHINES = (CONTROLLERS, WORKERS, (PILLAR, "pools"))  # which are valid only together
OBJECTS: Path = (PILLAR, "objects")
ORDERED = (CONTROLLERS, WORKERS, OBJECTS)  # the order of their entries has an effect
RELEASE: Path = (PILLAR, "release")
ETCD_RELEASE: Path = (PILLAR, "etcd", "release")
PINS = {RELEASE: (PILLAR, "binaries", "checksums"), ETCD_RELEASE: (PILLAR, "etcd", "checksums")}
SHARE, FILE = "kubernetes_controller_deployed", "pillar.json"  # of a controller's copy, in its host directory and its pillar
BYTES = "$base64"
MAX_NAMES = 5  # of keys in a message


class Edit(TypedDict, total=False):
    """Sets one key. Without ``value``, it removes the key."""

    path: list[str]
    value: Any


@dataclass(frozen=True, repr=False)
class PillarCopy:
    """Holds the formula's key and the values that it refers to, and the formula's defaults at the time."""

    pillar: dict[str, Any]
    defaults: dict[str, Any]

    def __deepcopy__(self, _: object) -> "PillarCopy":
        return self  # nothing changes a copy

    @property
    def declared(self) -> Any:
        return self.pillar.get(PILLAR)

    @property
    def present_defaults(self) -> dict[str, Any]:
        """Return the defaults for this version of the formula, which adds only those of keys that the copy does not know."""
        return TABLE.completed({**self.defaults, "version": VERSION})

    def edited(self, edits: Iterable[Edit]) -> "PillarCopy":
        pillar = self.pillar
        for edit in edits:
            pillar = _edited(pillar, edit["path"], edit)
        return replace(self, pillar=pillar)

    def edits(self, paths: Iterable[Path]) -> list[Edit]:
        """Return the edits that give another copy this one's values of some keys."""
        return [_edit(self.pillar, path) for path in paths]

    def taking(self, other: "PillarCopy", paths: Iterable[Path]) -> "PillarCopy":
        """Return this copy with the other one's values of some keys. New entries get their place in its order."""
        result = self.edited(other.edits(paths))
        for section in ORDERED:
            before, after, theirs = (value_at(copy.pillar, *section) for copy in (self, result, other))
            if _is_reordered(after, theirs) and after.keys() == theirs.keys() and not _is_reordered(before, theirs):
                result = result.edited([{"path": [*section], "value": {entry: after[entry] for entry in theirs}}])
        return result

    def with_keys_of(self, other: "PillarCopy", paths: Iterable[Path]) -> "PillarCopy":
        """Return the result of ``taking``, with the values that those keys refer to."""
        pillar = self.taking(other, paths).pillar
        return of({**with_overrides(other.pillar, pillar), PILLAR: pillar[PILLAR]}, self.defaults)

    def differences(self, other: "PillarCopy") -> list[Path]:
        """Return the keys of the pillar whose values differ."""
        ours, theirs = leaves(self.pillar), leaves(other.pillar)
        paths = [path for path in {**ours, **theirs} if ours.get(path) != theirs.get(path)]
        return paths + [path for path in ORDERED if _is_reordered(value_at(self.pillar, *path), value_at(other.pillar, *path))]


def of(pillar: Mapping[str, Any], defaults: Mapping[str, Any]) -> PillarCopy:
    """Return the copy of a whole pillar, which need not be valid. Raises ConfigError if it is too large."""
    declared, values = normalise.form(pillar.get(PILLAR)), dict[str, Any]()
    for path in (path for reference in pillar_parts.references(declared) for path in _matching(pillar, reference)):
        if path[0] not in (PILLAR, SHARE, share(declared)):  # certificates change without a deploy
            values = with_overrides(values, _referenced(pillar, path))
    return PillarCopy(loads(dumps({PILLAR: declared, **values})), dict(defaults))


def share(declared: object) -> str:
    """Return the key of the pillar that has a controller's certificates."""
    key = value_at(declared, "pki", "pillar")
    return key if key and isinstance(key, str) else str(TABLE.completed({})["pki"]["pillar"])


def stored(document: Mapping[str, Any]) -> PillarCopy:
    return PillarCopy(document["pillar"], document["defaults"])


def dumps(document: object) -> str:
    """Return JSON with the order of all keys. A binary file of Salt's ``file_tree`` keeps its bytes."""
    return json.dumps(document, default=_encoded, skipkeys=True)


def loads(text: str) -> Any:
    return json.loads(text, object_hook=lambda value: base64.b64decode(value[BYTES]) if value.keys() == {BYTES} else value)


def leaves(pillar: Mapping[str, Any]) -> dict[Path, str]:
    """Return the text of each value. An entry of ``objects``, and a dictionary whose keys may be secret, count as one."""
    return {path: json.dumps(value, default=_encoded, sort_keys=True) for path, value in _leaves(pillar, ())}


def name(path: Iterable[str]) -> str:
    """Return a key as the manual writes it, which leaves out the formula's own key."""
    return masking.without_private_key(":".join(path).removeprefix(f"{PILLAR}:"))


def overlaps(path: Path, others: Collection[Path]) -> bool:
    """Tell whether a key is one of the others, or lies above or below one."""
    return any(path[: len(other)] == other[: len(path)] for other in others)


def _leaves(value: object, path: Path) -> Iterator[tuple[Path, object]]:
    is_whole = path[:-1] == OBJECTS or (path and path[-1] in SECRET)
    if not isinstance(value, Mapping) or is_whole or (not value and len(path) > 2):
        yield path, value
    else:
        for key, entry in value.items():
            yield from _leaves(entry, (*path, key))


def _is_reordered(first: object, second: object) -> bool:
    if not (isinstance(first, Mapping) and isinstance(second, Mapping)):
        return False
    return [key for key in first if key in second] != [key for key in second if key in first]


def _matching(tree: object, path: list[str]) -> Iterator[list[str]]:
    """Yield the path of a reference. If it begins with a placeholder, yield each path of the pillar that it may stand for."""
    if not any("{" in part for part in path):
        yield path
        return
    first, *rest = ":".join(path).split(":")
    pattern = ".+".join(map(re.escape, re.split(r"{\w+}", first)))
    for key, value in tree.items() if isinstance(tree, Mapping) else ():
        if re.fullmatch(pattern, str(key)):
            yield from ([str(key), *below] for below in _matching(value, rest))


def _referenced(pillar: Mapping[str, Any], path: list[str]) -> dict[str, Any]:
    """Return a pillar with only the value at ``path``, or the list that contains it."""
    value: Any = pillar
    for depth, part in enumerate(path):
        if not isinstance(value, Mapping):
            return nested({tuple(path[:depth]): value}) if isinstance(value, list) else {}
        if (value := next((value[key] for key in value if str(key) == part), None)) is None:
            return {}
    return nested({tuple(path): value})


def _edit(pillar: Mapping[str, Any], path: Path) -> Edit:
    """Return the edit for a key. If a key above it has no dictionary, that key is set instead."""
    value: Any = pillar
    for depth, part in enumerate(path):
        if not isinstance(value, Mapping):
            return {"path": [*path[:depth]], "value": value}
        if part not in value:
            return {"path": [*path]}
        value = value[part]
    return {"path": [*path], "value": value}


def _edited(tree: object, path: list[str], edit: Edit) -> dict[str, Any]:
    """Return a dictionary with the edit at ``path``. A dictionary that a removal leaves empty is removed, too."""
    (key, *rest), result = path, dict(tree) if isinstance(tree, Mapping) else {}
    if "value" in edit:
        result[key] = _edited(result.get(key), rest, edit) if rest else edit["value"]
    elif rest and not (isinstance(result.get(key), Mapping) and rest[0] in result[key]):
        pass
    elif rest and (below := _edited(result[key], rest, edit)):
        result[key] = below
    else:
        result.pop(key, None)
    return result


def _encoded(value: object) -> object:
    if isinstance(value, bytes):
        return {BYTES: base64.b64encode(value).decode()}
    return vars(value) if isinstance(value, PillarCopy) else str(value)

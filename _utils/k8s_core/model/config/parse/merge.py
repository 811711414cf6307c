"""This module merges the normalised pillar over the defaults: dictionaries merge, null removes, and other values replace."""

import copy
from collections.abc import Iterator, Mapping
from typing import Any, cast

from k8s_core.model.config.grammar import kinds
from k8s_core.model.config.grammar.kinds import Error, Path, Place, Table, TableEntry, ValueKind
from k8s_core.model.config.node_schema import NETWORK_FILES
from k8s_core.model.config.parse import fields, limits, placeholders
from k8s_core.model.config.schema import CONTROL_PLANE, PILLAR, SECTIONS
from k8s_core.model.config.sections import TABLE, Declared, NodeSettings
from k8s_core.model.util import messages

SECRET = {"remotes", "stringData", "data", "Environment"}  # below these, a stray key may be the end of a secret
FORMER_RUNC = "1.5.3"  # the default of release 1.2.0


def over(defaults: dict[str, Any], pillar: dict[str, Any]) -> tuple[Declared, list[Error]]:
    """Return the merged configuration, and an error for each incomplete entry. Incomplete entries are left out."""
    known, place = copy.deepcopy({key: value for key, value in TABLE.completed(defaults).items() if key != "version"}), Place()
    if is_pinned_to_former_runc(known["worker"]["runtime"]["runc_release"], pillar):
        known["worker"]["runtime"]["runc_release"] = FORMER_RUNC
    if not fields.value_at(pillar, "flannel", "managed"):
        known["worker"]["files"] = {name: file for name, file in known["worker"]["files"].items() if name not in NETWORK_FILES}
    cfg = _laid(known, {key: value for key, value in pillar.items() if key != "pools"}, TABLE, place)
    common = {key: cfg["worker"][key] for key in NodeSettings.__annotations__} | {"labels": {}, "taints": [], "batch_size": ""}
    pools = pillar.get("pools", {})
    limits.check_inherited(common, len(pools), f"{PILLAR}:pools")
    cfg["pools"] = _laid({name: copy.deepcopy(common) for name in pools}, pools, TABLE.child("pools"), place / "pools")
    for name, pool in cfg["pools"].items():
        # Where a null has removed what ``worker`` sets, the formula's default counts.
        pool.update({key: copy.deepcopy(known["worker"][key]) for key in NodeSettings.__annotations__ if key not in pool})
        for host, registry in pool["registries"].items():  # an inherited ``fallback`` goes with the mirrors that it is about
            if not registry.get("mirrors") and fields.value_at(pools, name, "registries", host, "fallback") is None:
                registry.pop("fallback", None)
    return cast(Declared, cfg), place.errors


def is_pinned_to_former_runc(default: str, pillar: Mapping[str, Any]) -> bool:
    """Tell whether the pillar pins the former default of runc, and not the present one, which nodes would fetch unpinned."""
    pinned = {name.rpartition(".")[0] for name, pin in pillar.get("binaries", {}).get("checksums", {}).items() if pin}
    return f"runc-{FORMER_RUNC}" in pinned and f"runc-{default}" not in pinned


def _laid(default: Any, given: Any, kind: ValueKind, place: Place) -> Any:
    """Return ``given`` merged recursively over ``default``, and record the errors of incomplete entries at ``place``."""
    if not isinstance(given, dict):
        return given
    merged = dict(default) if isinstance(default, dict) else {}
    if isinstance(kind, TableEntry) and any(given.get(key) is not None for key in kind.sources):
        merged = {key: value for key, value in merged.items() if key in given or key not in kind.sources}
    for key, value in given.items():
        count = len(place.errors)
        if value is not None:
            merged[key] = _laid(merged.get(key), value, kind.child(key), place / key)
        elif isinstance(kind, Table) and kind.keeps_null:
            merged[key] = None
        else:
            merged.pop(key, None)
        if isinstance(kind, Table) and len(place.errors) > count:
            del merged[key]
            place.errors[count:] = [error._replace(meant=(place / key).path) for error in place.errors[count:]]
    if isinstance(kind, TableEntry):
        kind.check(merged, place)
    return merged


def idle_nulls(defaults: Mapping[str, Any], pillar: Mapping[str, Any]) -> Iterator[str]:
    """Yield a note for each null that removes nothing. It may be a typo, or a value that was left out."""
    known = dict(defaults)
    for key in CONTROL_PLANE:  # its unit is merged over the common one
        units = (defaults["unit"], pillar.get("unit", {}), defaults[key]["unit"])
        options = {name: {option: 1 for unit in units for option in unit.get(name, {})} for name in SECTIONS}
        known[key] = {**known[key], "unit": options}
    if pillar.get("pools"):  # each is merged over ``worker``
        common = _laid(TABLE.completed(defaults)["worker"], pillar.get("worker", {}), TABLE.child("worker"), Place())
        known["pools"] = dict.fromkeys(pillar["pools"], common)
    return _idle(known, {key: value for key, value in pillar.items() if key != "workers"}, (PILLAR,))


def _idle(known: Any, given: Any, path: Path, is_merged: bool = True) -> Iterator[str]:
    """
    Yield a note for each null in ``given`` that has no default in ``known`` to remove.

    A null inside a list is passed on and not merged, so there only an unquoted placeholder gets a note.
    """
    known = known if isinstance(known, dict) else {}
    if isinstance(given, list):
        yield from (note for item in given for note in _idle({}, item, path, is_merged=False))
    for key, value in given.items() if isinstance(given, dict) else ():
        if value is not None:
            yield from _idle(known.get(key), value, (*path, key), is_merged)
        elif fields.is_field((*path[1:], key)):  # kubeadm writes null for a program's default
            continue
        elif key in placeholders.DISTINCTIVE and (advice := kinds.unquoted(given)):
            yield f"{':'.join(path)}: {advice}."
        elif is_merged and key not in known:
            place = f"{':'.join(path)}: a key" if SECRET & {*path} else f"{':'.join((*path, key))}:"
            advice = "Write a value, or remove it."
            if key != next(iter(given)):
                advice += f" {kinds.COMMA}."
            yield f"{place} has no value, and no default to remove{messages.hint(key, known)}. {advice}"


def with_overrides(base: Mapping[str, Any], overrides: Mapping[str, Any]) -> dict[str, Any]:
    """Merge as Salt merges pillars: dictionaries are merged recursively, and lists and other values are replaced."""
    merged = dict(base)
    for key, value in overrides.items():
        is_nested = isinstance(value, Mapping) and isinstance(base.get(key), Mapping)
        merged[key] = with_overrides(base[key], value) if is_nested else value
    return merged


def nested(entries: Mapping[Path, Any]) -> dict[str, Any]:
    """Turn entries, which are keyed by their paths, into a nested pillar."""
    pillar: dict[str, Any] = {}
    for (*parents, key), value in entries.items():
        section = pillar
        for parent in parents:
            section = section.setdefault(parent, {})
        section[key] = value
    return pillar

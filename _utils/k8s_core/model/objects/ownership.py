"""
This module takes over the fields of an object that Helm or kubectl has installed.

Server-side apply removes a field only if no other manager has it. So the formula first makes the installer's entries in
``managedFields`` its own, as kubectl does when it moves from client-side to server-side apply. What controllers have written, or
people with commands such as ``kubectl edit``, keeps its manager.
"""

import functools
import json
from collections.abc import Iterable, Mapping
from typing import Any

from k8s_core.model.config.schema import FORMULA

Object = dict[str, Any]
Fields = dict[str, Any]  # the format FieldsV1: {} is a field, and "." says so of one that also has fields within it
INSTALLERS = ("helm", "kubectl", "kubectl-client-side-apply", "kubectl-create", "kubectl-last-applied", "kubectl-replace")
LAST_APPLIED = "f:kubectl.kubernetes.io/last-applied-configuration"


def has_installer(present: Object) -> bool:
    return any(map(_is_installer, _managers(present)))


def taken_over(present: Object) -> list[Object]:
    """Return an object's ``managedFields``, in which the formula has the fields of the installers."""
    managers = _managers(present)
    merged = [own for own in managers if _is_installer(own) or (own["manager"], own["operation"]) == (FORMULA, "Apply")]
    ours = merged[-1] | {"manager": FORMULA, "operation": "Apply", "fieldsV1": _union_of(merged)}
    return [ours, *(own for own in managers if own not in merged)]


def without_leftovers(applied: Object) -> Object:
    """Return an applied object without the fields that only the installers have. A dry run cannot show that by itself."""
    managers = _managers(applied)
    kept = _union_of(own for own in managers if not _is_installer(own))
    return dict(_pruned(applied, _union_of(filter(_is_installer, managers)), kept))


def _managers(document: Object) -> list[Object]:
    return [{"manager": "", **own} for own in document["metadata"].get("managedFields") or ()]


def _is_installer(entry: Object) -> bool:
    annotations = entry.get("fieldsV1", {}).get("f:metadata", {}).get("f:annotations", {})
    is_kubectl = entry["operation"] == "Update" and LAST_APPLIED in annotations  # with any --field-manager
    return not entry.get("subresource") and (entry["manager"] in INSTALLERS or is_kubectl)


def _union_of(entries: Iterable[Object]) -> Fields:
    sets = [fields for own in entries if (fields := own.get("fieldsV1"))]
    return functools.reduce(_union, sets) if sets else {}


def _union(first: Fields, second: Fields) -> Fields:
    if bool(first) != bool(second):
        return {".": {}, **first, **second}
    return first | second | {key: _union(first[key], second[key]) for key in first.keys() & second.keys()}


def _pruned(value: Any, dropped: Fields, kept: Fields) -> Any:
    """Return a dictionary or a list without the fields and items that are in ``dropped``, and not in ``kept``."""
    if isinstance(value, dict):
        parts = [(name, item, f"f:{name}") for name, item in value.items()]
    elif isinstance(value, list):
        parts = [(index, item, next((key for key in dropped if _names(key, item)), "")) for index, item in enumerate(value)]
    else:
        return value
    result = {}
    for name, item, key in parts:
        if key not in dropped:
            result[name] = item
        elif key in kept or (dropped[key] and "." not in dropped[key]):
            result[name] = _pruned(item, dropped[key], kept.get(key, {}))
    return result if isinstance(value, dict) else [*result.values()]


def _names(key: str, item: object) -> bool:
    """Tell whether a key of FieldsV1 names an item of a list, by its value or by some of its fields."""
    if key.startswith("k:") and isinstance(item, Mapping):
        return all(item.get(name) == value for name, value in json.loads(key[2:]).items())
    return key.startswith("v:") and json.loads(key[2:]) == item

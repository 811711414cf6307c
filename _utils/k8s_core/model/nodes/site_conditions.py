"""This module decides whether Kubernetes objects meet a site's own condition, which is an entry of ``worker:between_waves``."""

import json
import re
from collections.abc import Iterable, Mapping
from typing import Any

from k8s_core.model.config.grammar.condition_values import PART
from k8s_core.model.config.sections import WaveCondition
from k8s_core.model.keys.review import name_of

MAX_OBJECTS, MAX_VALUE_CHARS = 10, 80  # a rebuild can involve thousands of volumes
# YAML turns these words of a condition into booleans, so an object's value has to be read in the same way.
BOOLEANS = {"yes": "true", "on": "true", "no": "false", "off": "false"}
OMITTED = {"0", "false", ""}  # Kubernetes leaves out most fields that have these values, such as readyReplicas


def collection(condition: WaveCondition) -> str:
    """Return the path at which the API lists the objects of a condition."""
    root = "apis" if "/" in condition["api_version"] else "api"
    scope = f"/namespaces/{condition['namespace']}" if condition.get("namespace") else ""
    return f"/{root}/{condition['api_version']}{scope}/{condition['resource']}"


def expectation(condition: WaveCondition) -> str:
    """Return what a condition asks for, as a clause."""
    verb, values = ("must be", condition["one_of"]) if "one_of" in condition else ("must not be", condition["none_of"])
    return f"{condition['field']} of all {_subject(condition)} {verb} {' or '.join(map(_shown, values))}"


def unmet(condition: WaveCondition, objects: Iterable[Mapping[str, Any]] | None) -> list[str]:
    """
    Return why the objects do not meet a condition; nothing if they do. None stands for a resource that the API does not serve.

    Whatever a typo in the condition would lead to is a reason, too. Otherwise the typo would turn the condition off.
    """
    if objects is None:
        return [f"the API serves no {_subject(condition)}. Check api_version, resource and namespace"]
    field = condition["field"]
    values = {name_of(entry): _value(entry, field) for entry in objects}
    if not values:
        return [f"there are no {_subject(condition)}"]
    if all(value is None for value in values.values()):
        return [f"none of the {_subject(condition)} has the field {field}"]
    reasons = [f"{name} {reason}" for name, value in values.items() if (reason := _objection(condition, value))]
    return [*reasons[:MAX_OBJECTS], f"and {len(reasons) - MAX_OBJECTS} more"] if len(reasons) > MAX_OBJECTS else reasons


def _objection(condition: WaveCondition, value: object) -> str:
    """Return what is wrong with one object's value; "" if nothing is."""
    listed = {*map(_comparable, condition["one_of"] if "one_of" in condition else condition["none_of"])}
    if value is None:
        return "lacks the field" if "one_of" in condition or listed & OMITTED else ""
    if isinstance(value, (Mapping, list)):
        return f"has a {'list' if isinstance(value, list) else 'dictionary'} there, and not a single value"
    is_listed = _comparable(_text(value)) in listed
    return "" if is_listed == ("one_of" in condition) else f"is {_shown(_text(value))}"


def _comparable(text: str) -> str:
    """Return a value without what YAML does not keep. It turns the True of a status condition into a boolean, for example."""
    return BOOLEANS.get(text.lower(), text.lower())


def _value(entry: Mapping[str, Any], field: str) -> object:
    """Return the value of an object's field; None if it has none."""
    value: object = entry
    for key, selector, wanted in re.findall(PART, field):
        value = value.get(key) if isinstance(value, Mapping) else None
        if selector:
            items = [item for item in value if isinstance(item, Mapping)] if isinstance(value, list) else []
            value = next((item for item in items if _text(item.get(selector)) == wanted), None)
    return value


def _text(value: object) -> str:
    return value if isinstance(value, str) else json.dumps(value)


def _shown(text: str) -> str:
    """Return a value for a message. Whoever can write the object chooses it, so control characters are escaped."""
    return text if re.fullmatch(rf"[\w./-]{{1,{MAX_VALUE_CHARS}}}", text) else json.dumps(text[:MAX_VALUE_CHARS])


def _subject(condition: WaveCondition) -> str:
    scope = f" in the namespace {condition['namespace']}" if condition.get("namespace") else ""
    return f"{condition['resource']} ({condition['api_version']}){scope}"

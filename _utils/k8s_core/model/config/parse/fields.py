"""This module compares a configuration file of Kubernetes or containerd with the fields that its program reads."""

import functools
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from k8s_core.model.config import node_schema
from k8s_core.model.config.grammar.kinds import Path, unquoted
from k8s_core.model.config.parse import kind_fields, node_fields
from k8s_core.model.config.schema import listed
from k8s_core.model.util import messages

POLICY, IMAGE_POLICY = "audit.k8s.io/Policy", "imagePolicy"
ANY_CASE = (IMAGE_POLICY, node_schema.RUNTIME_CONFIG)  # their programs ignore the case of a field
TABLES = {
    "kubelet.yaml": node_fields.KUBELET,
    "kube-proxy.yaml": node_fields.PROXY,
    node_schema.RUNTIME_CONFIG: node_fields.CONTAINERD,
}
DURATION = re.compile(r"0|[-+]?((\d+\.?\d*|\.\d+)(ns|us|µs|ms|s|m|h))+")
SOURCES = ("yaml", "text", "pillar")  # of a component's file
SOURCE_ADVICE = "Unlike a component's file, a node's file has its content directly below its name."


@functools.cache
def schema(file: str) -> Any:
    """Return the fields of a file and their types, or "any" for an unknown file. Where the name is free, ``file`` is its kind."""
    return json.loads(TABLES[file]) if file in TABLES else _kinds().get(file, "any")


@functools.cache
def _kinds() -> dict[str, Any]:
    return dict(json.loads(kind_fields.KINDS))


def kind_of(document: Any) -> str:
    """Return the API group and kind of a configuration file, as GROUP/KIND; "" for another document."""
    if not isinstance(document, Mapping):
        return ""
    if IMAGE_POLICY in document and "kind" not in document:
        return IMAGE_POLICY
    return f"{str(document['apiVersion']).rpartition('/')[0]}/{document.get('kind')}" if "apiVersion" in document else ""


def of_kind(document: Any, program: str) -> Iterator[tuple[Path, str]]:
    """Yield the fields that a program ignores in a file of any name. A kind that is decoded strictly has no table."""
    kind = kind_of(document)
    if kind == IMAGE_POLICY:  # such a file may configure another plugin, too
        document = {kind: document[kind]}
    return ((path, unknown(kind, path, program)) for path in ignored(kind, document))


def converted(value: Any, expected: Any) -> Any:
    """Return a document in which each value has its field's type, where that leaves no doubt: "200" is 200, and 1 is "1"."""
    if value is None or expected in (None, "any"):
        return value
    if isinstance(expected, dict) and "[]" in expected:
        is_joined = isinstance(value, str) and re.search(r"[,\s]|^$", value)
        return value if is_joined or value == {} else [converted(item, expected["[]"]) for item in listed(value)]
    if isinstance(expected, dict):
        if not isinstance(value, Mapping):
            return value
        return {key: _field(key, item, expected) for key, item in value.items()}
    return _scalar(value, expected)


def _field(key: str, value: Any, table: Mapping[str, Any]) -> Any:
    if isinstance(value, bool) and key in table and key != "value":  # "false" suits an option or a taint, but is no path or name
        return value
    return converted(value, table.get(key, table.get("*")))


def is_field(key: Path) -> bool | None:
    """Tell whether a pillar key is a field that a node's program reads; None where any name is allowed."""
    match key:
        case ("worker", "files", file, *path) | ("pools", _, "files", file, *path):
            expected = schema(file)
        case ("worker", "containerd", *path) | ("pools", _, "containerd", *path):
            expected = schema(node_schema.RUNTIME_CONFIG)
        case _:
            return None
    result = None
    for name in path:
        if expected == "any":
            return None
        table = expected.get("[]", expected) if isinstance(expected, dict) else None
        if not isinstance(table, dict) or not (expected := table.get(name, table.get("*"))):
            return False
        result = True if name in table else None
    return result


def _scalar(value: Any, expected: str) -> Any:
    if expected == "text" and isinstance(value, (int, float)):
        return json.dumps(value)
    if expected == "duration" and type(value) is int and not value:
        return "0s"
    if expected == "boolean" and isinstance(value, str) and value.lower() in ("true", "false"):
        return value.lower() == "true"
    if expected in ("integer", "number") and isinstance(value, str) and re.fullmatch(r"-?(0|[1-9][0-9]{0,17})(\.[0-9]+)?", value):
        return json.loads(value)
    return value


def ignored(file: str, document: Any) -> list[Path]:
    """Return the fields of a document that its program does not know."""
    return [path for path, _, expected in _walk(document, schema(file), (), file in ANY_CASE) if not expected]


def invalid_durations(file: str, document: Any) -> list[Path]:
    """Return the fields of a document that take a duration, and have another value."""
    durations = [(path, value) for path, value, expected in _walk(document, schema(file), ()) if expected == "duration"]
    return [path for path, value in durations if value is not None and not DURATION.fullmatch(str(value))]


def _walk(value: Any, expected: Any, path: Path, ignores_case: bool = False) -> Iterator[tuple[Path, Any, str | None]]:
    """Yield path, value and expected type of each field. An unknown field has no type."""
    if not isinstance(expected, dict):
        yield path, value, expected
    elif "[]" in expected:
        yield from (entry for item in listed(value) for entry in _walk(item, expected["[]"], path, ignores_case))
    elif isinstance(value, Mapping) and not unquoted(value):  # a placeholder without quotes has its own note
        table = {name.lower(): child for name, child in expected.items()} if ignores_case else expected
        for key, item in value.items():
            child = table.get(str(key).lower() if ignores_case else key, table.get("*"))
            yield from _walk(item, child, (*path, str(key)), ignores_case)


def unknown(file: str, path: Path, program: str) -> str:
    """Describe a field that a program does not know, with the field that may be meant."""
    text = f"{program} has no such field, and ignores it"
    if len(path) == 1 and path[0] in SOURCES and program.startswith((node_schema.KUBELET, node_schema.PROXY)):
        return f"{text}. {SOURCE_ADVICE}"
    known = [other for other in _paths(schema(file), ()) if not _matches(other, path)]
    siblings = [other[-1] for other in known if _matches(other[:-1], path[:-1])]
    if spelling := next((name for name in siblings if _letters(name) == _letters(path[-1])), ""):
        return f"{text} (nearest: {spelling})."
    if places := [":".join(other) for other in known if _letters(other[-1]) == _letters(path[-1])]:
        return f"{text} (nearest: {' or '.join(places[-2:])})."
    return f"{text}{messages.hint(path[-1], siblings)}."


def _paths(expected: Any, path: Path) -> Iterator[Path]:
    for key, child in expected.items() if isinstance(expected, dict) else ():
        if key not in ("[]", "*"):
            yield (*path, key)
        yield from _paths(child, path if key == "[]" else (*path, key))


def _matches(pattern: Path, path: Path) -> bool:
    return len(pattern) == len(path) and all(part in ("*", key) for part, key in zip(pattern, path, strict=True))


def _letters(name: str) -> str:
    return re.sub(r"[_-]", "", name).lower()


def has(document: Any, path: Sequence[str]) -> bool:
    """Tell whether a document sets the field at a path, in any item of the lists on the way."""
    if isinstance(document, list) and path:
        return any(has(item, path) for item in document)
    return not path or (isinstance(document, Mapping) and path[0] in document and has(document[path[0]], path[1:]))


def value_at(document: Any, *path: str) -> Any:
    """Return the value below these keys; None if there is none."""
    for key in path:
        if not isinstance(document, Mapping):
            return None
        document = document.get(key)
    return document

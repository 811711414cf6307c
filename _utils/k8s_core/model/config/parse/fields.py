"""This module compares a configuration file of Kubernetes or containerd with the fields that its program reads."""

import functools
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from k8s_core.model.config import node_schema
from k8s_core.model.config.grammar.kinds import Path, unquoted
from k8s_core.model.config.parse import kind_fields, node_fields
from k8s_core.model.config.schema import listed
from k8s_core.model.util import messages

TABLES = {
    "kubelet.yaml": node_fields.KUBELET,
    "kube-proxy.yaml": node_fields.PROXY,
    node_schema.RUNTIME_CONFIG: node_fields.CONTAINERD,
}
DURATION = re.compile(r"0|[-+]?((\d+\.?\d*|\.\d+)(ns|us|µs|ms|s|m|h))+")
# Texts that the program reads as durations later, and dictionaries of those.
TEXT_DURATIONS = {
    *("evictionSoftGracePeriod", "drain_exec_sync_io_timeout", "image_pull_progress_timeout", "stats_collect_period"),
    *("stats_retention_period", "stream_idle_timeout", "timeouts"),
}
TYPES = {"boolean": (bool,), "integer": (int,), "number": (int, float), "text": (str,), "duration": (str,)}
EXPECTED = {
    "boolean": "true or false",
    "integer": "a whole number",
    "number": "a number",
    "text": "a text",
    "duration": "a duration in hours, minutes or seconds, such as 30s",
}
SOURCES = ("yaml", "text", "pillar")  # of a component's file
SOURCE_ADVICE = "Unlike a component's file, a node's file has its content directly below its name."
STRICT = "kubelet.config.k8s.io/CredentialProviderConfig"  # in files of the other kinds, an unknown field is ignored


class _Reader(NamedTuple):
    """Describes how a program reads a file."""

    program: str
    fields: Any
    is_strict: bool = False
    ignores_case: bool = False


@functools.cache
def schema(file: str) -> Any:
    """Return the fields of a node's file and their types, or "any" for an unknown file."""
    return json.loads(TABLES.get(file, '"any"'))


@functools.cache
def _kinds() -> dict[str, Any]:
    return dict(json.loads(kind_fields.KINDS))


def kind_of(document: Any) -> str:
    """Return the API group and kind of a configuration file, as GROUP/KIND; "" for another document."""
    if not isinstance(document, Mapping):
        return ""
    if "imagePolicy" in document and "kind" not in document:
        return "imagePolicy"
    return f"{str(document['apiVersion']).rpartition('/')[0]}/{document.get('kind')}" if "apiVersion" in document else ""


def of_kind(document: Any, program: str) -> Iterator[tuple[Path, str]]:
    """Yield the problems of a file that has any name, by its kind. What a program refuses in time has no table."""
    kind = kind_of(document)
    if kind == "imagePolicy":  # such a file may configure another plugin, too
        document = {kind: document[kind]}
    if kind in _kinds():
        reader = _Reader(program, _kinds()[kind], is_strict=kind == STRICT, ignores_case=kind == "imagePolicy")
        yield from _problems(reader, document, reader.fields, ())


def knows(kind: str, path: Path) -> bool:
    """Tell whether files of a kind have a field at this path."""
    return any(_matches(pattern, path) for pattern in _paths(_kinds()[kind], ()))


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


def problems(file: str, document: Any) -> Iterator[tuple[Path, str]]:
    """Yield each field that the program would ignore or reject. No value is shown, as it may be a secret."""
    reader = _Reader(file.partition(".")[0], schema(file), ignores_case=file == node_schema.RUNTIME_CONFIG)
    return _problems(reader, document, reader.fields, ())


def _problems(reader: _Reader, value: Any, expected: Any, path: Path) -> Iterator[tuple[Path, str]]:
    program = reader.program
    if value is None or expected == "any" or unquoted(value):  # a placeholder without quotes has its own note
        return
    if expected == "text" and value != "" and TEXT_DURATIONS & {*path[-2:]}:
        expected = "duration"
    if isinstance(expected, str):
        is_whole = expected == "integer" and isinstance(value, float) and value.is_integer()
        if not (is_whole or type(value) in TYPES[expected]) or (expected == "duration" and not DURATION.fullmatch(value)):
            yield path, f"{program} expects {EXPECTED[expected]} here, and would not start."
    elif not isinstance(value, list if "[]" in expected else Mapping):
        yield path, f"{program} expects a {'list' if '[]' in expected else 'dictionary'} here, and would not start."
    elif isinstance(value, list):
        yield from (problem for item in value for problem in _problems(reader, item, expected["[]"], path))
    else:
        if reader.ignores_case:
            expected = {name.lower(): child for name, child in expected.items()}
        for key, item in value.items():
            name = str(key).lower() if reader.ignores_case else key
            if child := expected.get(name, expected.get("*")):
                yield from _problems(reader, item, child, (*path, str(key)))
            else:
                yield (*path, str(key)), _unknown(reader, (*path, str(key)))


def unknown(file: str, path: Path, program: str) -> str:
    """Describe a field that a program does not know, with the field that may be meant. ``file`` may be a kind."""
    return _unknown(_Reader(program, schema(file) if file in TABLES else _kinds().get(file)), path)


def _unknown(reader: _Reader, path: Path) -> str:
    text = f"{reader.program} has no such field, and {'would not start' if reader.is_strict else 'ignores it'}"
    if len(path) == 1 and path[0] in SOURCES and reader.program.startswith((node_schema.KUBELET, node_schema.PROXY)):
        return f"{text}. {SOURCE_ADVICE}"
    known = [other for other in _paths(reader.fields, ()) if not _matches(other, path)]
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

"""This module reads and writes containerd's TOML. Salt's package has no TOML writer, and before Python 3.11 no reader."""

import json
import re
import sys
from collections.abc import Iterator, Mapping
from typing import Any

if sys.version_info >= (3, 11):
    import tomllib

PART = r"""(?:"[^"]*"|'[^']*'|[\w-]+)"""
LINE = re.compile(rf"^[ \t]*(?:\[+ *({PART}(?: *\. *{PART})*) *\]+[ \t]*(?:#.*)?$|({PART}(?: *\. *{PART})*) *=)", re.M)


def load(text: str) -> dict[str, Any] | None:
    """Parse TOML. Return None if this Python has no TOML parser. Raises ValueError."""
    if sys.version_info >= (3, 11):
        return tomllib.loads(text)
    return None


def keys(text: str) -> list[tuple[str, ...]]:
    """Return the path of each key that has a value in a valid text. An inline table counts as one value."""
    paths, table = [], tuple[str, ...]()
    for header, key in LINE.findall(text):
        parts = tuple(part.strip("\"'") for part in re.findall(PART, header or key))
        if header:
            table = parts
        else:
            paths.append(table + parts)
    return paths


def dump(document: Mapping[str, Any]) -> str:
    return "".join(f"{line}\n" for line in _table(document, ()))


def _table(table: Mapping[str, Any], path: tuple[str, ...]) -> Iterator[str]:
    pairs = [f"{_value(key)} = {_value(value)}" for key, value in table.items() if not isinstance(value, Mapping)]
    if path and (pairs or not table):
        yield f"\n[{'.'.join(map(_value, path))}]"
    yield from pairs
    for key, value in table.items():
        if isinstance(value, Mapping):
            yield from _table(value, (*path, key))


def _value(value: Any) -> str:
    """Format a value as TOML. Scalars are written as in JSON, except for surrogate pairs and the character DEL."""
    if isinstance(value, Mapping):
        return "{" + ", ".join(f"{_value(key)} = {_value(item)}" for key, item in value.items() if item is not None) + "}"
    if isinstance(value, list):
        return f"[{', '.join(_value(item) for item in value if item is not None)}]"
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")

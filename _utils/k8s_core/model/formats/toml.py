"""TOML for containerd. Salt's package has no writer for it."""

import json
from collections.abc import Iterator, Mapping
from typing import Any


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
    """JSON's scalars are TOML's, but for surrogate pairs and the character DEL."""
    if isinstance(value, Mapping):
        return "{" + ", ".join(f"{_value(key)} = {_value(item)}" for key, item in value.items() if item is not None) + "}"
    if isinstance(value, list):
        return f"[{', '.join(_value(item) for item in value if item is not None)}]"
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")

"""This module limits the size of a pillar. The limits are far above real use, and keep YAML aliases from expanding endlessly."""

import dataclasses
import re
from collections.abc import Mapping
from typing import Any

import yaml

from k8s_core.errors import ConfigError, suppress

MAX_DEPTH, MAX_VALUES, MAX_CHARACTERS = 100, 250_000, 32 << 20
CONTAINERS = (Mapping, list, tuple, set)
TOO_DEEP = f"is nested more than {MAX_DEPTH} levels deep, or a YAML alias refers to itself."
TOO_MANY = f"has more than {MAX_VALUES:,} values, with its YAML aliases expanded."
TOO_LONG = f"has more than {MAX_CHARACTERS >> 20} MiB of text, with its YAML aliases expanded."
TOO_MANY_HEIRS = (
    f"{{:,}} pools would inherit more than {MAX_VALUES:,} values or {MAX_CHARACTERS >> 20} MiB of text from `worker`. Declare "
    "fewer pools, or move settings into the pools that need them."
)
NODES = {yaml.ScalarEvent, yaml.AliasEvent, yaml.MappingStartEvent, yaml.SequenceStartEvent}
ANCHOR = re.compile(r"&[^\s&]")
KEY = re.compile(r"[\w.-]{1,40}")  # a top-level key that an error may name
TOP = 2  # the length of the parser's stack at a top-level key
PARSER: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


def check_inherited(common: object, heirs: int, key: str) -> None:
    """Raise ConfigError if the settings that the pools inherit are beyond a limit, as each pool gets a copy of them."""
    try:
        check([common] * heirs, key)
    except ConfigError:
        raise ConfigError([f"{key}: {TOO_MANY_HEIRS.format(heirs)}"]) from None


def check(value: object, key: str) -> None:
    """Raise ConfigError if the value of a pillar key is beyond a limit. What an alias stands for counts at each use."""
    level, count, characters = [value], 1, 0
    for _ in range(MAX_DEPTH + 1):
        children: list[object] = []
        for item in level:
            if isinstance(item, (str, bytes)):
                characters += len(item)
            elif isinstance(item, CONTAINERS):
                if (count := count + len(item)) > MAX_VALUES:
                    raise ConfigError([f"{key}: {TOO_MANY}"])
                children += [*item, *item.values()] if isinstance(item, Mapping) else item
        if characters > MAX_CHARACTERS:
            raise ConfigError([f"{key}: {TOO_LONG}"])
        if not (level := children):
            return
    raise ConfigError([f"{key}: {TOO_DEEP}"])


@dataclasses.dataclass(slots=True)
class _Collection:
    """Tracks a list or dictionary that is being parsed, with the totals from before it began."""

    anchor: str | None
    is_mapping: bool
    values: int
    characters: int
    depth: int = 1
    children: int = 0


def check_yaml(text: str, path: str) -> None:
    """Raise ConfigError if YAML is beyond a limit, before anything expands it. Syntax errors are left to whoever loads it."""
    with suppress(yaml.YAMLError, UnicodeError):
        _scan(text, path, only_aliases=False)


def check_aliases(text: str, path: str) -> None:
    """Raise ConfigError if what the aliases of YAML stand for is beyond a limit. The text itself may have any size."""
    if ANCHOR.search(text):
        with suppress(yaml.YAMLError, UnicodeError):
            _scan(text, path, only_aliases=True)


def _scan(text: str, path: str, only_aliases: bool) -> None:
    """Add up the parser's events, and stop at the first one beyond a limit. An alias adds the size of its anchor."""
    parser, stack = PARSER(text), [_Collection(None, False, 0, 0)]
    anchors: dict[str | None, tuple[int, int, int]] = {}  # values, characters, depth
    characters = aliased_values = aliased_characters = 0
    values = -1  # the first top-level key is not among its own values
    key, before_key = "", (0, 0)  # the present top-level key, and the totals at its start
    event: Any
    while event := parser.get_event():
        kind, parent, depth = type(event), stack[-1], 0
        if kind is yaml.MappingEndEvent or kind is yaml.SequenceEndEvent:
            stack.pop()
            stack[-1].depth = max(stack[-1].depth, parent.depth + 1)
            if parent.anchor:
                anchors[parent.anchor] = (values - parent.values, characters - parent.characters, parent.depth)
            continue
        if kind not in NODES:
            continue
        parent.children += 1
        if not parent.is_mapping or not parent.children % 2:
            if len(stack) > 1:
                values += 1
        elif len(stack) == TOP:
            key = event.value if kind is yaml.ScalarEvent and KEY.fullmatch(event.value) else ""
            before_key = (values, characters)
        if kind is yaml.ScalarEvent:
            characters += len(event.value)
            if event.anchor:
                anchors[event.anchor] = (0, len(event.value), 0)
        elif kind is yaml.AliasEvent:
            more_values, more_characters, depth = anchors.get(event.anchor, (0, 0, 0))
            values, characters = values + more_values, characters + more_characters
            aliased_values, aliased_characters = aliased_values + more_values, aliased_characters + more_characters
            parent.depth = max(parent.depth, depth + 1)
        else:
            stack.append(_Collection(event.anchor, kind is yaml.MappingStartEvent, values, characters))
            anchors[event.anchor] = (0, 0, MAX_DEPTH + 1)  # an alias to an unfinished collection is recursive
        totals = (aliased_values, aliased_characters) if only_aliases else (values, characters)
        levels = len(stack) + depth - TOP
        if fault := _fault(*totals, levels):
            is_alone = key and _fault(values - before_key[0], characters - before_key[1], levels)
            raise ConfigError([f"{path}, line {event.start_mark.line + 1}: {key if is_alone else 'the file'} {fault}"])


def _fault(values: int, characters: int, levels: int) -> str:
    return (
        TOO_MANY if values > MAX_VALUES else TOO_LONG if characters > MAX_CHARACTERS else TOO_DEEP if levels > MAX_DEPTH else ""
    )

"""This module finds names that YAML reads as numbers or booleans. It scans the source text, because 007 is 7 once loaded."""

import dataclasses
import re
from collections.abc import Iterator
from typing import Any, NamedTuple

import yaml

from k8s_core.errors import suppress
from k8s_core.model.config.grammar.node_values import INHERITED
from k8s_core.model.config.parse import fields, placeholders
from k8s_core.model.config.parse.clusters import CLUSTER, CLUSTERS
from k8s_core.model.config.parse.limits import PARSER
from k8s_core.model.config.schema import PILLAR

RESOLVER = yaml.resolver.Resolver()
READINGS = {"int": "a number", "float": "a number", "bool": "true or false", "null": "null"}
# Where values are names, as paths of keys that end with a colon.
NAMES = re.compile(
    rf"(?:evict|{CLUSTER}|{PILLAR}_(?:worker:name|reboot:(?:nodes|sls)|restore:source:\w+)"
    rf"|{PILLAR}:(?:rollout:replace|backups:remotes:[^:]+:\w+|workers:[^:]+:(?:pool|node_name))):"
)
# Where keys are names. Below other keys, the table of the pillar refuses a boolean by itself.
NAMED = re.compile(rf"(?:{CLUSTERS}|{PILLAR}:(?:controllers|workers|pools|backups:remotes|objects|pki:certificates)):")
# Where values are texts for Kubernetes or a registry. There, `true` and `false` keep their spelling.
TEXTS = re.compile(
    rf"{PILLAR}:(?:worker|(?:workers|pools):[^:]+):(?:(?:flags:node-)?labels:[^:]+|.*[tT]aints:value|.*:username):"
)
# Where values are compared with those of objects. That comparison allows for each spelling of a boolean.
COMPARED = re.compile(rf"{PILLAR}:worker:between_waves:[^:]+:(?:one|none)_of:")
# Where a key without a value is more likely unfinished than meant to remove something, with what it needs.
ENTRIES = {
    re.compile(rf"{PILLAR}:workers:[^:]+:"): "its address",
    re.compile(rf"{PILLAR}:workers:[^:]+:(?:pool|node_name):"): "a name",
    re.compile(rf"{PILLAR}:(?:workers|pools):[^:]+:labels:[^:]+:"): '"" for an empty label',
    re.compile(rf"{PILLAR}:pools:[^:]+:"): "{} for a pool without settings",
    re.compile(rf"{PILLAR}:pools:[^:]+:(?:{'|'.join(INHERITED)}):"): "{} to keep that of `worker`",
    re.compile(rf"{PILLAR}:(?:worker|pools:[^:]+):(?:files|containerd):.+"): "its content",
}
CLUSTER_PREFIX = re.compile(rf"^{CLUSTERS}:[^:]+:")


class Loss(NamedTuple):
    """Describes a scalar that YAML does not read as it was written."""

    line: int
    is_name: bool
    message: str  # without the value, which may be a credential


@dataclasses.dataclass(slots=True)
class _Parent:
    path: str
    is_mapping: bool
    key: str | None = None  # of the value that comes next


def losses(text: str, prefix: str = "") -> list[Loss]:
    """Return the scalars of the formula's keys whose spelling Salt loses. Syntax errors are left to whoever loads the text."""
    results = []
    with suppress(yaml.YAMLError, UnicodeError):
        for path, is_key, event in _plain_scalars(text, prefix):
            place, line = CLUSTER_PREFIX.sub("", path), event.start_mark.line + 1
            if (NAMED if is_key else NAMES).fullmatch(place):
                if reading := _reading(event.value, is_key, ":remotes:" in place):
                    results.append(Loss(line, True, f"{path} YAML reads a name here as {reading}, not as written. Quote it."))
            elif not is_key and not event.value:
                for pattern, advice in ENTRIES.items():
                    if pattern.fullmatch(place) and not _is_stray(place):
                        message = f"{path} has no value, so it is removed. Write {advice}, or null if you mean that."
                        results.append(Loss(line, False, message))
            elif not is_key and (TEXTS.fullmatch(place) or COMPARED.fullmatch(place)):
                if not _is_kept_or_refused(place, event.value) and (reading := _reading(event.value, False, False)):
                    results.append(Loss(line, False, f"{path} YAML reads this as {reading}, not as written. Quote it."))
            elif not is_key and place.startswith(f"{PILLAR}:") and re.fullmatch(r"0[0-7]*[1-7][0-7]+", event.value):
                message = f"{path} Salt drops a leading zero and reads a decimal number. Quote it, or write it in decimal."
                results.append(Loss(line, False, message))
    return results


def _is_stray(place: str) -> bool:
    """Tell whether a key in a node's file is a typo or a placeholder without quotes. The merge has a note for those."""
    key = tuple(place.split(":")[1:-1])
    is_field = fields.is_field(key)
    return is_field is False or (not is_field and bool({"files", "containerd"} & {*key}) and key[-1] in placeholders.DISTINCTIVE)


def _is_kept_or_refused(place: str, value: str) -> bool:
    """Tell whether a value needs no note. The table of the pillar refuses a fraction, except in flags and files."""
    if re.fullmatch(r"[0-9]+\.[0-9]+", value):
        return str(float(value)) == value or not re.search(":(flags|files|containerd):", place)
    return value in ("true", "false") or (value.isalpha() and bool(COMPARED.fullmatch(place)))


def _reading(value: str, is_key: bool, is_option: bool) -> str:
    """Describe the type that YAML gives an unquoted scalar; "" if the scalar keeps its intended meaning."""
    tag = RESOLVER.resolve(yaml.ScalarNode, value, (True, False)).rpartition(":")[2]
    is_meant = not is_key and (tag == "null" or is_option and (tag == "bool" or tag == "float" and value[-1] != "0"))
    return "" if is_meant or re.fullmatch(r"0|-?[1-9][0-9]*", value) else READINGS.get(tag, "")


def _plain_scalars(text: str, prefix: str) -> Iterator[tuple[str, bool, Any]]:
    """Yield (path, whether it is a key, event) for each scalar without quotes or tag. A key has the path of its dictionary."""
    parser, stack = PARSER(text), [_Parent(prefix, False)]
    event: Any
    while event := parser.get_event():
        parent = stack[-1]
        if isinstance(event, yaml.CollectionEndEvent):
            stack.pop()
        elif isinstance(event, yaml.NodeEvent):
            is_key = parent.is_mapping and parent.key is None
            path = parent.path if parent.key is None else f"{parent.path}{parent.key[:100]}:"[:1000]
            parent.key = getattr(event, "value", "") if is_key else None
            if isinstance(event, yaml.CollectionStartEvent):
                stack.append(_Parent(path, isinstance(event, yaml.MappingStartEvent)))
            elif isinstance(event, yaml.ScalarEvent) and event.implicit[0] and not event.tag:
                yield path, is_key, event

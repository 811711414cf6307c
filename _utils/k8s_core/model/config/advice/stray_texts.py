"""This module finds texts that may be at any key: Jinja's None, a broken NO_PROXY, an unfilled placeholder."""

import re
from collections.abc import Iterator, Mapping
from typing import Any

from k8s_core.model.config.advice import proxies
from k8s_core.model.config.grammar.kinds import Path
from k8s_core.model.config.parse import placeholders
from k8s_core.model.config.schema import CONTROL_PLANE, PILLAR

NONE = re.compile(r"^None(:[0-9]+)?$|://None\b|[:=]None$|=None:|^None[./]|/None(/|$)")
MAY_BE_NONE = ("level", "memoryManagerPolicy", "memory-manager-policy")  # and many fields of ``objects``
PLACEHOLDER = re.compile(r"(?<![{$%])\{([a-z_]+)\}")
NO_PROXY = re.compile(r"\bno_proxy=([^\s\"']+)", re.I)
OF_CONTROLLERS = {"live", "api_server", "etcd_client_url", "etcd_peer_url"}
KNOWN = placeholders.DISTINCTIVE | OF_CONTROLLERS


def notes(pillar: Mapping[str, Any]) -> Iterator[str]:
    """Yield a note for each key with such a text. No value is shown, as it may be a secret."""
    for path, text in _texts(pillar, ()):
        key = ":".join((PILLAR, *path))
        if path[0] == "accepted_notes":
            continue
        if NONE.search(text) and path[-1] not in MAY_BE_NONE and (path[0] != "objects" or "://None" in text):
            yield f"{key}: has the word None, which Jinja prints for a variable without a value. For no value, write null."
        if words := [word for word in PLACEHOLDER.findall(text) if word in _unfilled(path)]:
            yield f"{key}: the placeholder {{{words[0]}}} is not filled in here (docs/pillar.md). Write its value."
        if "Environment" in path or path[-1].endswith(".service"):
            lists = [text] if path[-1].lower() == "no_proxy" else NO_PROXY.findall(text)
            entries = [entry for line in lists for entry in line.split(",") if not re.search(r"[{$%@]", entry)]
            if note := proxies.unmatched(entries):
                yield f"{key}: {note}"


def _texts(value: Any, path: Path) -> Iterator[tuple[Path, str]]:
    if isinstance(value, str):
        yield path, value
    elif isinstance(value, list):
        yield from (pair for item in value for pair in _texts(item, path))
    elif isinstance(value, Mapping):
        yield from (pair for key, item in value.items() for pair in _texts(item, (*path, key)))


def _unfilled(path: Path) -> set[str]:
    """Return the placeholders that have no value at a key. In ``settings`` and ``directories``, an unknown one is an error."""
    match path:
        case ("worker", "files" | "flags" | "containerd", *_) | ("pools", _, "files" | "flags" | "containerd", *_):
            return OF_CONTROLLERS
        case ("flannel", "flags", *_):
            return OF_CONTROLLERS
        case (component, "files" | "pairs" | "unit" | "config", *_) if component in CONTROL_PLANE:
            return {"server"}
        case (component, "settings" | "directories", *_) if component in CONTROL_PLANE:
            return set()
        case ("unit", *_):
            return {"server"}
        case ("pki", "certificates", *_):
            return {"live", "server"}
        case ("objects", *_):  # the data of other programs, which have placeholders, too
            return KNOWN - {"id", "address", "server"}
    return KNOWN

"""This module turns the TypedDicts of ``sections`` into the kinds that parse the pillar."""

from collections.abc import Collection
from typing import Any, Literal, get_args, get_origin, is_typeddict

from k8s_core.model.config.grammar import values
from k8s_core.model.config.grammar.kinds import Section, ValueKind


def section(fields: type, kind: type[Section] = Section, without: Collection[str] = (), **options: Any) -> Section:
    """Return a parser of the class ``kind`` for the TypedDict ``fields``. The fields in ``without`` are not pillar keys."""
    keys, defaults = {}, {}
    for name, annotation in fields.__annotations__.items():
        if name not in without:
            hint, *metadata = get_args(annotation) if hasattr(annotation, "__metadata__") else [annotation]
            keys[name] = metadata.pop(0) if metadata and isinstance(metadata[0], ValueKind) else _implied(hint)
            if metadata:
                (defaults[name],) = metadata
    return kind(keys, defaults=defaults, **options)


def _implied(hint: Any) -> ValueKind:
    if is_typeddict(hint):
        return section(hint)
    return values.choice(*get_args(hint)) if get_origin(hint) is Literal else {bool: values.switch, str: values.text}[hint]

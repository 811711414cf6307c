"""This module turns the pillar as it was written into the canonical form that the rest of the formula reads."""

import copy
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from k8s_core.model.config import masking
from k8s_core.model.config.grammar.kinds import Error, Many, Path, Place
from k8s_core.model.config.parse import limits
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.config.sections import TABLE

KEY = re.compile(rf"{PILLAR}((?::[^\s:,)]*[^\s:,.)])+)")


def read(pillar: Any) -> tuple[Any, list[Error]]:
    """Return the canonical form of the key ``kubernetes_controller``, and its errors. Raises ConfigError if it is too large."""
    limits.check(pillar, PILLAR)
    place = Place()
    return TABLE.read(pillar, place), place.errors


def form(pillar: Any) -> Any:
    """Return the canonical form, for callers that leave the errors to ``resolve``. Invalid or missing values are unchanged."""
    return pillar and read(pillar)[0]


def of_whole(pillar: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return a whole pillar with the formula's key in canonical form, so that lists of pairs and empty sections can merge."""
    return {**pillar, PILLAR: form(pillar[PILLAR])} if PILLAR in pillar else pillar


def without(pillar: Any, errors: Iterable[Error]) -> dict[str, Any]:
    """Return a copy without the values that have errors, so that the rest can be checked in the same run."""
    valid = copy.deepcopy(pillar)
    for error in errors:
        if not error.path:
            return {}
        parent, kind, path = valid, TABLE.child, [*error.path]
        while len(path) > 1 and isinstance(parent.get(path[0]), dict) and not isinstance(kind(path[0]), Many):
            kind, parent = kind(path[0]).child, parent[path.pop(0)]
        parent.pop(path[0], None)
    return dict(valid)


def sentences(errors: Sequence[Error], incomplete: Sequence[Error] = (), later: Iterable[str] = ()) -> list[str]:
    """
    Return the messages of the errors from parsing, merging and ``later`` checks, each with its pillar key.

    An error is omitted if it only follows from an invalid value that was left out.
    """
    unread = _parents(error.path for error in errors)
    suspects = {error.meant or error.path for error in (*errors, *incomplete)}
    parents = _parents(suspects)

    def follows(sentence: str) -> bool:
        paths = [tuple(match[1].split(":")[1:]) for match in KEY.finditer(sentence)]
        is_below = any(path[:length] in suspects for path in paths for length in range(len(path) + 1))
        return is_below or bool(KEY.match(sentence)) and paths[0] in parents

    shown = [*errors, *(error for error in incomplete if error.meant not in unread)]
    own = [f"{':'.join((PILLAR, *error.path))}: {error.sentence}" for error in shown]
    later = (sentence for sentence in later if not follows(sentence))
    return [*dict.fromkeys(map(masking.without_private_key, [*own, *later]))]


def _parents(paths: Iterable[Path]) -> set[Path]:
    return {path[:length] for path in paths for length in range(1, len(path))}

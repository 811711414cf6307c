"""This module parses the entries of ``worker:between_waves``, which are a site's own conditions."""

import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from k8s_core.model.config.grammar import values
from k8s_core.model.config.grammar.kinds import Invalid, Many, Place, Scalar, TableEntry, outline
from k8s_core.model.config.grammar.values import DNS_LABEL

TIMEOUT_S, STABLE_S = 1800, 0  # the defaults of an entry
# One part of a field's path: a key, and for a list the key and value that select one of its items.
PART = r"([\w-]+)(?:\[([\w-]+)=([\w./-]+)\])?"
# What a list, a pattern, a comparison, or the quotes and commas of a word processor leave in a single value.
SYNTAX = re.compile(r"""[][{}|;*"'\u2018-\u201f\u200b\u3001\uff0c]|^[!<>=^~]""")


class ConditionEntry(TableEntry):
    """Parses a condition, and refuses one that could never pass, or whose messages would show a secret."""

    def check(self, entry: Mapping[str, Any], place: Place) -> None:
        super().check(entry, place)
        stable_s, timeout_s = entry.get("stable_s", STABLE_S), entry.get("timeout_s", TIMEOUT_S)
        if stable_s >= timeout_s:
            (place / "stable_s").fail(f"{stable_s:g}, expected less than timeout_s, which is {timeout_s:g}. Raise timeout_s")
        if (entry.get("api_version"), entry.get("resource")) == ("v1", "secrets"):
            (place / "resource").fail("the values of Secrets would appear in messages and logs. Name another resource")


def _field(value: Any) -> str:
    """Parse the path of a field. It may begin with a dot, as it does for kubectl."""
    return re.sub(r"^\.", "", values.word(value))


def _value(value: Any) -> str:
    """Return a value as text, even if YAML has read it as a boolean or an integer."""
    if isinstance(value, float):
        raise Invalid(f"YAML reads this as the number {value}, which may not be its spelling. Quote it")
    return str(value).lower() if isinstance(value, int) else str(values.word(value))


def _forbidden_value(value: Any) -> str:
    """Parse a value of ``none_of``. One that is not meant literally would never match, so the condition could never fail."""
    text = _value(value)
    if SYNTAX.search(text):
        raise Invalid(
            f"{outline(text)} is compared as it is, so it would never match. List each value, as in [degraded, faulted]"
        )
    if len(text.split()) > 1:
        raise Invalid(
            f"{outline(text)} is a single value. Separate several with commas, as in [degraded, faulted]. If the field's values "
            "contain spaces, list the good ones in one_of"
        )
    return text


name = values.matching("the name of a condition: letters, digits, _ and -", r"\w[\w-]{0,62}", clean=values.minion.function)
api_version = values.matching(
    "an API group with its version, such as longhorn.io/v1beta2, or v1", rf"v1|{DNS_LABEL}(\.{DNS_LABEL}){{0,9}}/{DNS_LABEL}"
)
resource = values.matching("a resource in the plural and in lower case, without its group, such as volumes", DNS_LABEL)
namespace = values.optional(values.matching("the name of a namespace", DNS_LABEL, clean=values.minion.function))
field = values.matching(
    "a path such as status.phase or status.conditions[type=Ready].status", rf"\.?{PART}(\.{PART}){{0,19}}", clean=_field
)
VALUE = Scalar("a text, a whole number or a boolean", _value, {"type": ["string", "integer", "boolean"]})
allowed_values = Many(VALUE, required=True)
forbidden_values = Many(replace(VALUE, function=_forbidden_value), required=True)

"""
This module defines the kinds, which are the parsers of pillar values. A kind accepts the spellings that people write, and returns
the canonical form or records an error.

An invalid value is returned unchanged, so parsing twice gives the same value and the same errors.
"""

import datetime
import functools
import math
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

from k8s_core.model.util import messages

Path = tuple[str, ...]
Notes = Iterator[tuple[Path, str]]  # sentences, each with the path of the key that it is about
Json = dict[str, Any]  # a JSON Schema

LONG = 21  # the longest string that an error shows; a key in base64 is longer
SHOWN = 8  # how many entries of a list or dictionary an error shows
# The sentences for a value that is not of its kind.
EXPECTED = "expected {words}, found {found}"
OUTSIDE = "{found}, expected {words}"
IS_NOT = "{found} is not {words}"
SWITCHED_OFF = "expected {words}, found false. To have none, write null"
COMMA = "Between braces a comma ends a value: write a list, such as [a, b], or quote the value"
# Released keys and choices, and what the manual calls them. The pillar may have either; the configuration has the released one.
RENAMED = {"found": "bootstrap", "turn": "lock"}
# The keys of other installers, each with the formula's key that an error suggests.
FOREIGN = {"extraArgs": "settings", "extra_args": "settings", "args": "settings", "flags": "settings", "version": "release"}
FOREIGN |= dict.fromkeys(("http_proxy", "https_proxy", "HTTP_PROXY", "HTTPS_PROXY", "httpProxy", "httpsProxy"), "url")
FOREIGN |= dict.fromkeys(("insecure", "insecure_skip_verify"), "skip_verify")
FOREIGN |= {"NO_PROXY": "no_proxy", "endpoint": "mirrors", "ca_file": "ca"}
ELSEWHERE = {
    "certSANs": "Write these names as pki:certificates:apiserver:extra_sans",
    "extraVolumes": "Write a file as an entry of `files`, and a place to write to in `directories`",
    "extraEnvs": "Write variables as unit:Service:Environment",
}


class Invalid(ValueError):
    """Reports an invalid value. The message is the whole text that follows the pillar key."""


class Error(NamedTuple):
    """Holds an error message and the path of its pillar key."""

    path: Path
    sentence: str
    meant: Path = ()  # the key that the error leaves unset, if not ``path``: the correctly spelled key, or the whole entry


@dataclass(frozen=True)
class Place:
    """Holds the path of a value in the pillar. All places of one pillar share one list of errors."""

    path: Path = ()
    errors: list[Error] = field(default_factory=list)

    def __truediv__(self, key: str) -> "Place":
        return Place((*self.path, key), self.errors)

    def fail(self, sentence: str, meant: Path = ()) -> None:
        """Record an error at this place."""
        self.errors.append(Error(self.path, f"{sentence.rstrip('.')}.", meant))


def outline(value: Any) -> str:
    """Describe a value, without content that may be a secret: somebody may have written a key instead of its name."""
    if isinstance(value, Mapping):
        return f"a dictionary of {messages.some([*map(str, value)], SHOWN)}" if value else "an empty dictionary"
    if isinstance(value, (list, tuple, set)):
        return f"[{messages.some([*map(outline, value)], SHOWN)}]"
    if isinstance(value, bytes):
        return f"{len(value)} bytes that are not UTF-8"
    if isinstance(value, int) and value.bit_length() > 64:
        return "a very large number"
    if not isinstance(value, str):
        return repr(value)
    is_harmless = (len(value) <= LONG and "@" not in value[1:]) or re.fullmatch(r"https?://[\w.:/-]{0,200}", value)
    return repr(value) if is_harmless else f"a text of {len(value)} characters"


def plain(value: Any) -> Any:
    """Return a value in the types of JSON. External pillars and other renderers also have dates, bytes and tuples."""
    if isinstance(value, bytes):
        value = value.decode(errors="surrogateescape")
    if isinstance(value, str) and re.search("[\ud800-\udfff]", value):
        raise Invalid("is not text in UTF-8")
    if isinstance(value, float) and not math.isfinite(value):
        raise Invalid(f"YAML reads this as {value}, which is no usable number. Write another one, or quote it")
    if isinstance(value, (datetime.date, datetime.time)):
        return value.isoformat()
    if isinstance(value, int) and value.bit_length() > 64:
        raise Invalid("is too large for a number. Quote it")
    if not isinstance(value, (str, int, float, list, tuple, Mapping, type(None))):
        raise Invalid(f"is a {type(value).__name__}, expected a string, number, boolean, list or dictionary")
    return list(value) if isinstance(value, tuple) else value


def unquoted(value: Any) -> str:
    """Return the advice for a placeholder without quotes, which YAML reads as a dictionary; "" for any other value."""
    if isinstance(value, Mapping) and [*value.values()] == [None] and re.fullmatch(r"[a-z][a-z_-]*", str(word := [*value][0])):
        return f'YAML reads {{{word}}} as a dictionary. Quote it: "{{{word}}}"'
    return ""


@dataclass(frozen=True)
class ValueKind:
    """Parses one type of pillar value, and describes it for error messages and the JSON Schema."""

    doc: str = field(default="", kw_only=True)  # docs/tools/pillar.py fills this in from the comments in ``sections``

    @property
    def words(self) -> str:
        """Describe the expected value, for error messages and the reference."""
        return "a dictionary"

    def read(self, value: Any, place: Place) -> Any:
        """Return the canonical form of a value. If it is invalid, record the error at ``place`` and return it unchanged."""
        try:
            return self.parse(plain(value), place)
        except Invalid as exc:
            place.fail(str(exc))
        return value

    def parse(self, value: Any, place: Place) -> Any:
        """Return the canonical form of a value, or raise Invalid. Errors of nested values are recorded at their own places."""
        raise NotImplementedError

    def json(self) -> Json:
        """Return the JSON Schema of the accepted spellings."""
        raise NotImplementedError

    def child(self, key: str) -> "ValueKind":
        """Return the kind of the value below ``key``."""
        return self

    def mismatch(self, value: Any, says: str = EXPECTED) -> Invalid:
        """Return the error for a value that is not of this kind. ``says`` is the template of the message."""
        if value is None:
            return Invalid(f"has no value. Write {self.words}, or remove this line")
        return Invalid(unquoted(value) or says.format(words=self.words, found=outline(value)))


@dataclass(frozen=True)
class Scalar(ValueKind):
    """Parses a value with a single function, which raises ValueError, or Invalid for a more specific message."""

    expected: str
    function: Callable[[Any], Any]
    forms: Json
    says: str = EXPECTED
    optional: bool = False  # the default is empty, so null can only mean empty

    @property
    def words(self) -> str:
        return self.expected

    def parse(self, value: Any, place: Place) -> Any:
        if self.optional and value in (None, ""):
            return ""
        try:
            return self.function(value)
        except Invalid:
            raise
        except ValueError:
            if self.optional and value is False:
                raise self.mismatch(value, SWITCHED_OFF) from None
            raise self.mismatch(value, f"{EXPECTED}. Quote it" if self._needs_quotes(value) else self.says) from None

    def _needs_quotes(self, value: Any) -> bool:
        """Tell whether a number or boolean would be valid in quotes. YAML reads 0640 as 640, 22:30 as 1350 and `no` as False."""
        if self.forms.get("type") != "string" or not isinstance(value, (int, float)):
            return False
        trial = Place()
        self.read(str(value), trial)
        return not trial.errors

    def json(self) -> Json:
        return {"anyOf": [self.forms, {"enum": ["", None]}]} if self.optional else self.forms

    def __call__(self, value: Any) -> Any:
        """Read the argument of a command. Raises ValueError with what is expected."""
        try:
            return self.function(value)
        except ValueError:
            raise ValueError(self.words) from None


@dataclass(frozen=True)
class Many(ValueKind):
    """Parses a list. It also accepts a single item, or a string of items joined by ``separator``, which no item may contain."""

    item: ValueKind
    separator: str = ","
    required: bool = False  # at least one
    optional: bool = False  # as for ``Scalar``
    distinct: bool = False

    @property
    def words(self) -> str:
        return f"a list, each {self.item.words}"

    def parse(self, value: Any, place: Place) -> Any:
        if value in (None, "") and not self.optional:
            raise self.mismatch(value)
        if value is False and self.optional:
            raise self.mismatch(value, SWITCHED_OFF)
        count = len(place.errors)
        entries = value if isinstance(value, list) else [] if value in (None, "") else [value]
        items = [self.item.read(part, place) for entry in entries for part in self._parts(entry)]
        if len(place.errors) > count:
            return value
        if self.required and not items:
            raise Invalid(f"is empty, expected {self.item.words}")
        if self.distinct and len({*items}) < len(items):
            raise Invalid(f"a name occurs twice in {outline(items)}")
        return items

    def _parts(self, entry: Any) -> list[Any]:
        if not (self.separator and isinstance(entry, str) and self.separator in entry):
            return [entry]
        return [part for part in map(str.strip, entry.split(self.separator)) if part and not part.startswith("#")]

    def json(self) -> Json:
        item = self.item.json()
        forms: list[Json] = [{"type": "array", "items": item}, item]
        if self.separator:
            forms.append({"type": "string", "pattern": self.separator})
        if self.optional:
            forms.append({"type": "null"})
        return {"anyOf": forms}


def pairs(items: Iterable[tuple[Any, Any]]) -> dict[str, Any]:
    """Return a dictionary whose keys are texts. Raises Invalid if a key has two values, or YAML has lost its spelling."""
    result: dict[str, Any] = {}
    for key, value in items:
        if key is None or isinstance(key, bool):
            raise Invalid(f"YAML reads a key here as {key}, as it does on, off, yes, no and null. Quote it")
        name = str(plain(key))
        if value is None and (match := re.match(r"[\w./-]+[:=](?=\S)", name)):  # the rest may be a secret
            raise Invalid(f"YAML reads {match[0]}… as a key without a value. Write NAME: VALUE, with a colon and a space")
        if name in result and result[name] != value:
            raise Invalid(f"has {name} twice, with different values. Keep one")
        result[name] = value
    return result


@dataclass(frozen=True)
class Section(ValueKind):
    """Parses a dictionary with known keys, each of which has a default."""

    keys: Mapping[str, ValueKind]
    defaults: Mapping[str, Any] = field(default_factory=dict, kw_only=True)
    advice: str = field(default="", kw_only=True)  # for an unknown key
    elsewhere: Mapping[str, str] = field(default_factory=dict, kw_only=True)  # advice for keys that belong to another section

    @functools.cached_property
    def names(self) -> dict[str, str]:
        """Map the name that the manual uses for each key to the key in the configuration."""
        return {RENAMED.get(key, key): key for key in self.keys}

    def completed(self, data: Mapping[str, Any]) -> dict[str, Any]:
        """Return all defaults: those that the keys declare, and ``data``, this section's part of ``defaults.yaml``."""
        parts = {key: kind.completed(data.get(key, {})) for key, kind in self.keys.items() if isinstance(kind, Section)}
        return {**self.defaults, **data, **parts}

    def child(self, key: str) -> ValueKind:
        return self.keys[self.names.get(key, key)]

    def parse(self, value: Any, place: Place) -> Any:
        if not isinstance(value, (Mapping, type(None))):
            raise self.mismatch(value)
        section = {key: self._entry(key, item, place) for key, item in pairs((value or {}).items()).items()}
        for name in [name for name in section if self.names.get(name, name) != name]:
            _rename(section, name, self.names[name], place)
        return section

    def _entry(self, key: str, value: Any, place: Place) -> Any:
        if key in self.keys or key in self.names:
            return self.child(key).read(value, place / key)
        if advice := self.elsewhere.get(key, ELSEWHERE.get(key)):
            (place / key).fail(f"no such key. {advice}")
            return value
        spelling = FOREIGN[key] if FOREIGN.get(key) in self.keys else key
        meant = (*place.path, closest) if (closest := messages.closest(spelling, self.names)) else ()
        (place / key).fail(f"no such key{messages.nearest(spelling, self.names)}. {self.advice}".strip(), meant)
        return value

    def json(self) -> Json:
        properties = {name: described(self.child(name)) for name in self.names}
        for key in (key for key in self.keys if key in RENAMED):
            properties[key] = described(replace(self.keys[key], doc=f"The earlier name of `{RENAMED[key]}`."))
        return {"type": ["object", "null"], "properties": properties, "additionalProperties": False}


def _rename(section: dict[str, Any], name: str, key: str, place: Place) -> None:
    """Move a value from its documented name to its internal key. An invalid value stays, so its error names the written key."""
    if any(error.path[: len(place.path) + 1] in ((place / name).path, (place / key).path) for error in place.errors):
        return
    new, old = section[name], section.get(key, section[name])
    joined = new | old if isinstance(new, dict) else old
    if joined == (old | new if isinstance(new, dict) else new):
        section[key] = joined
        del section[name]
        return
    what = ", ".join(part for part in new if new[part] != joined[part]) if isinstance(new, dict) else "it"
    (place / name).fail(f"its earlier name {key} sets {what} to another value. Rename {key} to {name}, and keep one value")


@dataclass(frozen=True)
class TableEntry(Section):
    """Parses an entry of a ``Table`` that has known keys. It is merged over the default entry, in which null removes a key."""

    required: tuple[str, ...] = ()
    sources: tuple[str, ...] = ()  # exactly one of these keys has to be there

    @property
    def words(self) -> str:
        return f"a dictionary of {', '.join(self.keys)}"

    def _entry(self, key: str, value: Any, place: Place) -> Any:
        return None if value is None else super()._entry(key, value, place)

    def mismatch(self, value: Any, says: str = EXPECTED) -> Invalid:
        is_content = self.sources and isinstance(value, str)  # it may be a secret
        return super().mismatch(value, "expected {words}, found a text" if is_content else says)

    def check(self, entry: Mapping[str, Any], place: Place) -> None:
        """Report what the entry lacks, once it is merged."""
        if self.sources and len(given := [key for key in self.sources if key in entry]) != 1:
            several = f"has {' and '.join(given)}, " if given else ""
            place.fail(f"{several}expected exactly one of {', '.join(self.sources)}")
        for key in self.required:
            if entry.get(key) is None:
                (place / key).fail(f"missing, expected {self.keys[key].words}")

    def json(self) -> Json:
        schema = super().json()
        return schema | {"properties": {key: nullable(forms) for key, forms in schema["properties"].items()}}


@dataclass(frozen=True)
class Table(ValueKind):
    """
    Parses a dictionary to which the pillar may add entries, and in which null removes an entry.

    It also accepts a list of single pairs, as is common in Salt.
    """

    entry: ValueKind
    name: Scalar | None = None
    keeps_null: bool = False  # a null survives the merge, to remove an entry of another table later
    if_null: str = ""  # the error for an entry without a value, where a null must not remove anything

    def child(self, key: str) -> ValueKind:
        return self.entry

    def items(self, value: Any) -> Iterator[tuple[Any, Any]]:
        for part in value if isinstance(value, list) else [] if value is None else [value]:
            if not isinstance(part, Mapping) or part is not value and len(part) > 1:
                raise self.mismatch(value)
            yield from part.items()

    def parse(self, value: Any, place: Place) -> Any:
        return {name: self._entry(name, item, place / name) for name, item in pairs(self.items(value)).items()}

    def _entry(self, name: str, value: Any, place: Place) -> Any:
        count = len(place.errors)
        if self.if_null and value in (None, ""):
            place.fail(self.if_null)
        if self.name and value is not None:
            self.name.read(name, place)
        return value if value is None or len(place.errors) > count else self.entry.read(value, place)

    def json(self) -> Json:
        names = {"propertyNames": self.name.forms} if self.name else {}
        entry = described(self.entry) if self.if_null else nullable(described(self.entry))
        return {"type": ["object", "array", "null"], "additionalProperties": entry, **names, "items": {"type": "object"}}


@dataclass(frozen=True)
class Document(ValueKind):
    """Accepts any YAML, which the formula passes on. ``check`` raises Invalid for an unsuitable document."""

    expected: str = "YAML"
    check: Callable[[Any], object] = lambda value: None
    forms: Json = field(default_factory=dict)

    @property
    def words(self) -> str:
        return self.expected

    def child(self, key: str) -> ValueKind:
        return ANY

    def parse(self, value: Any, place: Place) -> Any:
        self.check(value)
        if isinstance(value, Mapping):
            return {key: ANY.read(item, place / key) for key, item in pairs(value.items()).items()}
        return [ANY.read(item, place) for item in value] if isinstance(value, list) else value

    def json(self) -> Json:
        return self.forms


ANY = Document()


def described(kind: ValueKind) -> Json:
    """Return the JSON Schema of a kind, with its description."""
    return {"description": kind.doc, **kind.json()} if kind.doc else kind.json()


def nullable(forms: Json) -> Json:
    """Return a JSON Schema that also accepts null."""
    if "type" in forms and "enum" not in forms:
        types = [forms["type"]] if isinstance(forms["type"], str) else forms["type"]
        return forms | {"type": [*dict.fromkeys([*types, "null"])]}
    if "enum" in forms:
        return {key: part for key, part in forms.items() if key != "type"} | {"enum": [*forms["enum"], None]}
    return forms | {"anyOf": [*forms["anyOf"], {"type": "null"}]} if "anyOf" in forms else forms

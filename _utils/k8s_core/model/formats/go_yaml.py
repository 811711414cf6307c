"""
This module writes and reads YAML as Kubernetes does, which uses sigs.k8s.io/yaml.

PyYAML quotes the strings that it would itself read as another type. Go reads further strings as numbers or booleans: see
``resolve`` in go.yaml.in/yaml/v2. Exactly those strings are quoted too, and no others, because any change of a file restarts its
component.
"""

import base64
import json
import math
import re
from collections.abc import Iterator
from typing import Any

import yaml

from k8s_core.errors import FormulaError
from k8s_core.model.util.units import MIB

BOOLEANS = ("y", "Y", "n", "N")
INTEGER = re.compile(r"[-+]?0([xX][0-9a-fA-F]+|[oO][0-7]+|[bB][01]+)")
SIGNED_BINARY = re.compile(r"0b([-+][01]+)")
DECIMAL = re.compile(r"[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?")
FRACTION = re.compile(r"\.[0-9]+(_[0-9]+)*([eE][-+]?[0-9]+(_[0-9]+)*)?")
MAX_KEY = 1024  # the longest key that YAML allows without the explicit `?` indicator
WORDS: dict[str, bool | float | None] = {
    form: value
    for value, words in (
        (True, "y yes true on"),
        (False, "n no false off"),
        (None, "null ~ "),
        (math.inf, ".inf +.inf -.inf .nan"),
    )
    for word in words.split(" ")
    for form in (word, word.title(), word.upper())
}
STRAY = "has a tab in its indentation, or a value that begins with @, % or ` and is not quoted"
TAG = "tag:yaml.org,2002:"
NO_BREAK = "has a no-break space (U+00A0), where YAML needs a plain one"
TOO_DEEP, NO_NUMBER = "is nested too deeply", "has a number that JSON cannot hold"
MAX_DEPTH = 200
MAX_ALIASED = 16 * MIB  # characters in all documents, because a few aliases of aliases can stand for billions
UNPRINTABLE = re.compile("[\x7f-\x9f\u2028\u2029\ufeff\ufffe\uffff]")  # YAML refuses these, or takes them for line breaks


def dump(document: object, sort_keys: bool = True, compact: bool = False) -> str:
    """Serialize plain dictionaries, lists and scalars as YAML. ``compact`` writes the innermost collections in flow style."""
    return yaml.dump(document, Dumper=_Dumper, sort_keys=sort_keys, default_flow_style=None if compact else False)


def flow(document: object) -> str:
    """Serialize as JSON, which is far quicker, but with YAML's escapes: Go refuses JSON's surrogate pairs for an emoji."""
    text = json.dumps(document, ensure_ascii=False, separators=(",", ": "))
    return UNPRINTABLE.sub(lambda match: f"\\u{ord(match[0]):04x}", text)


def load_all(text: str, number: int = 1) -> Iterator[tuple[int, Any]]:
    """
    Yield the first line and the value of each document, in the types of JSON. ``number`` is that of the first document.

    Raises FormulaError, which names document and line but quotes nothing: the text may have secrets.
    """
    data = text.encode(errors="surrogatepass")
    events = yaml.parse(data, getattr(yaml, "CBaseLoader", yaml.BaseLoader))
    reader = _Reader(events)
    try:
        for event in events:
            if isinstance(event, yaml.DocumentStartEvent):
                first = next(events)
                value = reader.document(first)
                next(events)  # the document's end, which an error may precede
                yield getattr(first.start_mark, "line", 0) + 1, value
                number += value is not None
    except yaml.MarkedYAMLError as exc:
        line = getattr(exc.problem_mark, "line", 0) + 1
        problem = STRAY if "cannot start any token" in str(exc.problem) else re.sub(r", but .*", "", str(exc.problem))
        raise Unreadable(number, line, problem) from None
    except yaml.reader.ReaderError as exc:
        raise Unreadable(number, data.count(b"\n", 0, exc.position) + 1, "has a control character") from None


class Unreadable(FormulaError):
    """A document is not valid YAML or JSON."""

    def __init__(self, number: int, line: int, problem: str) -> None:
        super().__init__(f"document {number}, line {line}: {problem}")
        self.number, self.line = number, line


class _Reader:
    """Builds documents from the parser's events. PyYAML's own rules differ from Go's for ``=``, ``y``, dates and numbers."""

    def __init__(self, events: Iterator[Any]) -> None:
        self._events, self._anchors = events, dict[str, tuple[Any, int, int]]()  # value, size and depth
        self._size, self._aliased = 0, 0  # about as many characters as the values have in JSON
        self._deepest = 0  # within the present value

    def document(self, first: Any) -> Any:
        self._anchors = {}
        return self.value(first, 0)

    def value(self, event: Any, depth: int) -> Any:
        if depth > MAX_DEPTH:
            raise _fault(event, TOO_DEEP)
        if isinstance(event, yaml.AliasEvent):
            return self._alias(event, depth)
        outer, self._deepest = self._deepest, depth
        before, self._size = self._size, self._size + len('"": ')
        if isinstance(event, yaml.ScalarEvent):
            result = _scalar(event)
            self._size += len(event.value)
        elif isinstance(event, yaml.SequenceStartEvent):
            result = [self.value(item, depth + 1) for item in self._until(yaml.SequenceEndEvent)]
        else:
            result = self._mapping(depth + 1)
        if event.anchor:
            self._anchors[event.anchor] = result, self._size - before, self._deepest - depth
        self._deepest = max(outer, self._deepest)
        return result

    def _alias(self, event: Any, depth: int) -> Any:
        if event.anchor not in self._anchors:
            raise _fault(event, "has an alias without an anchor. Quote a value that begins with *")
        result, size, levels = self._anchors[event.anchor]
        if depth + levels > MAX_DEPTH:
            raise _fault(event, TOO_DEEP)
        self._deepest = max(self._deepest, depth + levels)
        self._size, self._aliased = self._size + size, self._aliased + size
        if self._aliased > MAX_ALIASED:
            raise _fault(event, f"the file's aliases stand for more than {MAX_ALIASED // MIB} MiB")
        return result

    def _until(self, end: type) -> Iterator[Any]:
        while not isinstance(event := next(self._events), end):
            yield event

    def _mapping(self, depth: int) -> dict[str, Any]:
        """Return a mapping. Of a repeated key the last value counts, as for kubectl, unless a whole object would be lost."""
        result, written = dict[str, Any](), set[str]()
        for event in self._until(yaml.MappingEndEvent):
            key, value = self.value(event, depth), self.value(next(self._events), depth)
            if isinstance(key, str) and key.startswith("\xa0") and not getattr(event, "style", None):
                raise _fault(event, NO_BREAK)
            if key is None or isinstance(key, (dict, list)):
                raise _fault(event, "has a key that is no text. If {{ }} is left of a template, render the file first")
            if key == "<<" and not getattr(event, "style", None):
                parts = value if isinstance(value, list) else [value]
                if not all(isinstance(part, dict) for part in parts):
                    raise _fault(event, "has << before something other than a mapping")
                result |= {name: item for part in reversed(parts) for name, item in part.items()}
            elif key == "kind" and depth == 1 and key in written:
                raise _fault(event, "has a second `kind`. Write a line of --- between two objects")
            else:
                written.add(name := key if isinstance(key, str) else json.dumps(key))
                result[name] = value
        return result


def _scalar(event: Any) -> Any:
    text = event.value
    if event.tag == f"{TAG}binary":
        try:
            return base64.b64decode(text).decode(errors="replace")
        except ValueError:
            raise _fault(event, "has !!binary before something other than base64") from None
    if event.tag not in (f"{TAG}bool", f"{TAG}int", f"{TAG}float", f"{TAG}null") and (event.tag or event.style):
        return text
    if WORDS.get(text) == math.inf or text == ".NaN":
        raise _fault(event, f"{NO_NUMBER}. Quote it")
    if text in WORDS:
        return WORDS[text]
    return _number(text.replace("_", "")) if text[0] in "+-.0123456789" and _is_number(text) else text


def _number(digits: str) -> int | float:
    """Return the value of a number. A leading zero means octal."""
    if binary := SIGNED_BINARY.fullmatch(digits):
        return int(binary[1], 2)
    if INTEGER.fullmatch(digits):
        return int(digits, 0)
    if re.fullmatch(r"[-+]?[0-9]{1,22}", digits):
        whole = int(digits, 8 if re.fullmatch(r"[-+]?0[0-7]+", digits) else 10)
        if -(2**63) <= whole < 2**64:
            return whole
    return fraction(digits)


def fraction(digits: str) -> int | float:
    """Return a number with a point or an exponent as Go passes it on, which writes 1.0 as 1."""
    number = float(digits)
    return int(number) if number.is_integer() and abs(number) < 2**53 else number


def _fault(event: Any, problem: str) -> yaml.MarkedYAMLError:
    return yaml.MarkedYAMLError(problem=problem, problem_mark=event.start_mark)


class _Dumper(yaml.SafeDumper):
    def represent_str(self, data: str) -> yaml.ScalarNode:
        return self.represent_scalar("tag:yaml.org,2002:str", data, style="'" if data in BOOLEANS or _is_number(data) else None)

    def check_simple_key(self) -> bool:
        # PyYAML measures a key before it escapes it.
        return bool(super().check_simple_key()) and len(ascii(getattr(self.event, "value", ""))) <= MAX_KEY


_Dumper.add_representer(str, _Dumper.represent_str)


def _is_number(text: str) -> bool:
    """Tell whether Go reads a plain scalar as a number. One that does not fit into 64 bits stays a string."""
    digits = text.replace("_", "")
    if text.startswith("."):
        return bool(FRACTION.fullmatch(text)) and math.isfinite(float(digits))
    if text.startswith("_"):
        return False
    if INTEGER.fullmatch(digits):
        return -(2**63) <= int(digits, 0) < (2**63 if digits[0] == "+" else 2**64)
    if binary := SIGNED_BINARY.fullmatch(digits):
        return -(2**63) <= int(binary[1], 2) < 2**63
    return bool(DECIMAL.fullmatch(digits)) and math.isfinite(float(digits))

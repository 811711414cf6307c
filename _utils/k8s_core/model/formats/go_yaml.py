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
MAX_DEPTH, MAX_ALIASED = 200, 1_000_000  # the second counts values, because a few aliases of aliases can stand for billions


def dump(document: object, sort_keys: bool = True, compact: bool = False) -> str:
    """Serialize plain dictionaries, lists and scalars as YAML. ``compact`` writes the innermost collections in flow style."""
    return yaml.dump(document, Dumper=_Dumper, sort_keys=sort_keys, default_flow_style=None if compact else False)


def flow(document: object) -> str:
    """Serialize as JSON, which is far quicker, but with YAML's escapes: Go refuses JSON's surrogate pairs for an emoji."""
    return re.sub(r"[^ -~]", lambda match: f"\\U{ord(match[0]):08x}", json.dumps(document, ensure_ascii=False))


def load_all(content: str | bytes) -> Iterator[tuple[int, Any]]:
    """
    Yield the first line and the value of each document, in the types of JSON.

    Raises FormulaError, which names document and line but quotes nothing: the text may have secrets.
    """
    data = content.encode(errors="surrogateescape") if isinstance(content, str) else content
    # Files that were joined may each have begun with a byte order mark.
    events = yaml.parse(data.replace(b"\n\xef\xbb\xbf", b"\n"), getattr(yaml, "CBaseLoader", yaml.BaseLoader))
    number = 1
    try:
        for event in events:
            if isinstance(event, yaml.DocumentStartEvent):
                first = next(events)
                value = _DocumentReader(events).value(first, 0)
                next(events)  # the document's end, which an error may precede
                yield getattr(first.start_mark, "line", 0) + 1, value
                number += value is not None
    except yaml.MarkedYAMLError as exc:
        line = getattr(exc.problem_mark, "line", 0) + 1
        problem = STRAY if "cannot start any token" in str(exc.problem) else re.sub(r", but .*", "", str(exc.problem))
        raise FormulaError(f"document {number}, line {line}: {problem}") from None
    except yaml.reader.ReaderError as exc:
        line = data.count(b"\n", 0, exc.position) + 1
        raise FormulaError(f"line {line}: has a control character, or is not text in UTF-8") from None


class _DocumentReader:
    """Builds one document from the parser's events. PyYAML's own rules differ from Go's for ``=``, ``y``, dates and numbers."""

    def __init__(self, events: Iterator[Any]) -> None:
        self._events, self._anchors, self._count, self._aliased = events, dict[str, tuple[Any, int]](), 0, 0

    def value(self, event: Any, depth: int) -> Any:
        if depth > MAX_DEPTH or self._aliased > MAX_ALIASED:
            raise _fault(event, "is nested too deeply, or its aliases stand for too much")
        if isinstance(event, yaml.AliasEvent):
            if event.anchor not in self._anchors:
                raise _fault(event, "has an alias without an anchor. Quote a value that begins with *")
            result, size = self._anchors[event.anchor]
            self._count, self._aliased = self._count + size, self._aliased + size
            return result
        before, self._count = self._count, self._count + 1
        if isinstance(event, yaml.ScalarEvent):
            result = _scalar(event)
        elif isinstance(event, yaml.SequenceStartEvent):
            result = [self.value(item, depth + 1) for item in self._until(yaml.SequenceEndEvent)]
        else:
            result = self._mapping(depth + 1)
        if event.anchor:
            self._anchors[event.anchor] = result, self._count - before
        return result

    def _until(self, end: type) -> Iterator[Any]:
        while not isinstance(event := next(self._events), end):
            yield event

    def _mapping(self, depth: int) -> dict[str, Any]:
        """Return a mapping. Of a repeated key the last value counts, as for kubectl, unless a whole object would be lost."""
        result, written = dict[str, Any](), set[str]()
        for event in self._until(yaml.MappingEndEvent):
            key, value = self.value(event, depth), self.value(next(self._events), depth)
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
        raise _fault(event, "has a number that JSON cannot hold. Quote it")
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
    number = float(digits)
    return int(number) if number.is_integer() and abs(number) < 2**53 else number  # Go writes 1.0 as 1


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

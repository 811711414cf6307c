"""
This module splits a file into documents as kubectl does: see ``YAMLOrJSONDecoder`` in k8s.io/apimachinery.

A file that begins with ``{`` is a row of JSON objects. If the first or second of them is no JSON, the rest is YAML.
"""

import json
import math
import re
from collections.abc import Generator, Iterator
from typing import Any

from k8s_core.errors import FormulaError
from k8s_core.model.formats import go_yaml
from k8s_core.model.formats.go_yaml import Unreadable
from k8s_core.model.util.units import MIB

MAX_BYTES = 32 * MIB
UTF16_MARKS = (b"\xff\xfe", b"\xfe\xff")
SPACE, SURROGATE = re.compile(r"[ \t\r\n]*"), re.compile("[\ud800-\udfff]")
HELM_KEYS = ("Pulled", "Digest", "NAME", "LAST DEPLOYED", "NOTES", "WARNING", "Error")
OF_HELM = "is a message of helm's, and no part of a manifest. Delete such lines"
# What gets into a file by mistake, as a pattern for the start of a line.
PASTED = {
    rf"({'|'.join(HELM_KEYS)}):|\w+\.go:\d+: ": OF_HELM,
    r"[ -]*\xa0|[\w ./-]*:\xa0": go_yaml.NO_BREAK,
    r"//|/\*": "is a comment of a kind that neither YAML nor JSON has. Delete it",
    r"```": "is the fence of a code block. Delete it",
    r"\$ \w": "is a shell's prompt. Delete it",
    r"(?i:<!doctype html|<html)|404: Not Found": "is a web server's page, and no manifest. Check the address of the download",
    r"<{7} |>{7} ": "is left of a merge conflict",
}


def documents(content: str | bytes) -> Iterator[tuple[str, Any]]:
    """Yield the place and the value of each document that is not empty. Raises FormulaError, which quotes nothing."""
    text = _decoded(content)
    try:
        for number, (line, body) in enumerate(_values(text), 1):
            # To YAML, such lines are a document, or further keys of the one before them.
            if not _is_object(body) or any(key in body for key in HELM_KEYS):
                _refuse_pasted(text, number, line)
            yield f"document {number} (line {line})", body
    except Unreadable as exc:
        _refuse_pasted(text, exc.number, exc.line)
        raise


def _is_object(body: object) -> bool:
    return isinstance(body, dict) and ("items" in body or ("kind" in body and isinstance(body.get("metadata"), dict)))


def _decoded(content: str | bytes) -> str:
    """Return a file as text, with the line ends that kubectl gives it."""
    data = content.encode(errors="surrogatepass") if isinstance(content, str) else content
    if len(data) > MAX_BYTES:
        raise FormulaError(f"its size is above the limit of {MAX_BYTES // MIB} MiB. Split it")
    try:
        text = data.decode("utf-16" if data.startswith(UTF16_MARKS) else "utf-8-sig")
    except UnicodeDecodeError as exc:
        line = data.count(b"\n", 0, exc.start) + 1
        raise FormulaError(f"line {line}: is not text in UTF-8") from None
    text = text.replace("\n\ufeff", "\n")  # files that were joined may each have begun with a byte order mark
    return text if text.endswith("\n") else f"{text}\n"


def _values(text: str) -> Iterator[tuple[int, Any]]:
    count, end = (yield from _json_values(text)) if text.lstrip().startswith("{") else (0, 0)
    rest = "\n" * text.count("\n", 0, end) + text[end:]
    rest = re.sub(r"^---#", "--- #", rest, flags=re.M)  # a separator for kubectl, but not for YAML
    yield from ((line, body) for line, body in go_yaml.load_all(rest, count + 1) if body is not None)


def _json_values(text: str) -> Generator[tuple[int, Any], None, tuple[int, int]]:
    """Yield the line and the value of each document in JSON. Return their number, and where YAML begins."""
    decoder = json.JSONDecoder(parse_float=go_yaml.fraction)
    count, line, counted, end = 0, 1, 0, 0
    while (start := _after_space(text, end)) < len(text):
        line, counted = line + text.count("\n", counted, start), start
        try:
            value, end = decoder.raw_decode(text, start)
            value = _as_in_go(value, 0)
        except json.JSONDecodeError as exc:
            if count <= 1:
                return count, end
            raise Unreadable(count + 1, exc.lineno, f"is not valid JSON: {exc.msg.lower()}") from None
        except RecursionError:
            raise Unreadable(count + 1, line, go_yaml.TOO_DEEP) from None
        except ValueError:
            raise Unreadable(count + 1, line, go_yaml.NO_NUMBER) from None
        count += 1
        if value is not None:
            yield line, value
    return count, len(text)


def _after_space(text: str, start: int) -> int:
    return match.end() if (match := SPACE.match(text, start)) else start


def _as_in_go(value: Any, depth: int) -> Any:
    """Return a value of JSON in which half a surrogate pair is replaced. Raises RecursionError and ValueError."""
    if depth > go_yaml.MAX_DEPTH:
        raise RecursionError
    if isinstance(value, str):
        return value if value.isascii() else SURROGATE.sub("\ufffd", value)
    if isinstance(value, dict):
        return {_as_in_go(key, depth): _as_in_go(item, depth + 1) for key, item in value.items()}
    if isinstance(value, list):
        return [_as_in_go(item, depth + 1) for item in value]
    if isinstance(value, float) and not math.isfinite(value):
        raise ValueError
    return value


def _refuse_pasted(text: str, number: int, line: int) -> None:
    """Raise FormulaError if the faulty document around a line has a line that does not belong into a manifest."""
    lines = text.split("\n")
    separators = [index for index, own in enumerate(lines) if own.startswith("---")]
    first = max((index for index in separators if index < line - 1), default=0)
    last = min((index for index in separators if index >= line - 1), default=len(lines))
    for index in range(first, last):
        for pattern, problem in PASTED.items():
            if re.match(pattern, lines[index]):
                raise FormulaError(f"document {number}, line {index + 1}: {problem}")

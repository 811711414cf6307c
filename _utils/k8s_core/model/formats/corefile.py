"""This module writes the blocks of a Corefile, and reads their content by the rules of CoreDNS's parser."""

import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

# A quote counts only at the start of a word, and a comment begins anywhere outside of quotes.
TOKEN = re.compile(r'"(?P<quoted>(?:\\.|[^"\\])*)(?P<end>"?)|#[^\n]*|(?P<word>[^\s#]+)', re.S)


class Token(NamedTuple):
    text: str
    line: int


class Directive(NamedTuple):
    """Holds the entry of one plugin in a zone's block."""

    name: str
    arguments: list[str]  # the other words outside of its braces
    options: list[Token]  # the words between its braces
    is_one_line: bool


class UnclosedQuote(ValueError):
    """Signals a quote without an end, which takes the rest of the Corefile."""


class UnmatchedBrace(ValueError):
    """Signals a brace without its counterpart."""


def block(head: str, entries: Iterable[str]) -> str:
    return "\n".join([f"{head} {{", *(f"    {line}".rstrip() for entry in entries for line in entry.splitlines()), "}"])


def directives(text: str) -> list[Directive]:
    """Parse the content of a zone's block. Raises UnclosedQuote or UnmatchedBrace."""
    entries, depth, line = list[list[tuple[Token, int]]](), 0, -1  # each token with the number of braces around it
    for token in _tokens(text):
        if not entries or (not depth and token.line > line and token.text != "{"):
            entries.append([])
        depth -= token.text == "}"
        if depth < 0:
            raise UnmatchedBrace
        entries[-1].append((token, depth))
        depth += token.text == "{"
        line = token.line + token.text.count("\n")
    if depth:
        raise UnmatchedBrace
    return [*map(_directive, entries)]


def _tokens(text: str) -> Iterator[Token]:
    line, position = 0, 0
    for match in TOKEN.finditer(text):
        line, position = line + text.count("\n", position, match.start()), match.start()
        if match["word"]:
            yield Token(match["word"], line)
        elif match["quoted"] is not None:
            if not match["end"]:
                raise UnclosedQuote
            yield Token(match["quoted"], line)


def _directive(entry: list[tuple[Token, int]]) -> Directive:
    (first, _), *rest = entry
    arguments = [token.text for token, depth in rest if not depth and token.text not in ("{", "}")]
    options = [token for token, depth in rest if depth]
    return Directive(first.text, arguments, options, is_one_line=first.line == entry[-1][0].line)

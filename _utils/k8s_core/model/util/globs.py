"""This module expands globs in lists of names, as Salt does in its targets."""

import fnmatch
import re
from collections.abc import Collection, Iterable

# A class that means to fnmatch what it looks like: [135], [1-3] or [a-z0-9]. To fnmatch, [01-12] is 0, 1 or 2.
CLASS = re.compile(r"\[(?:[^\W_]+|(?:[^\W_]-[^\W_])+)\]")
# The syntax of other tools: any other class, a shell's braces, a range with dots, a negation, and Salt's compound targets.
FOREIGN = re.compile(r"[][{}\s]|\.\.|^[!^]|^[A-Z]@")
ADVICE = "Ranges, negations and compound targets are not supported. List the names with commas, or use *, ? or [1-3]"


def is_supported(word: str) -> bool:
    """Tell whether a word is a name, or a glob that matches what its author can expect."""
    return not FOREIGN.search(CLASS.sub("?", word))


def expand(words: Iterable[str], known: Collection[str]) -> list[str]:
    """
    Replace each glob by the known names that it matches, and keep only the first of equal names.

    A word that matches nothing stays, so that the caller refuses it: an empty list could mean all.
    """
    names = []
    for word in words:
        matches = [word] if word in known else [name for name in known if fnmatch.fnmatchcase(name, word)]
        names += matches or [word]
    return [*dict.fromkeys(names)]

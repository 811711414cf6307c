"""This module expands globs in lists of names, as Salt does in its targets."""

import fnmatch
from collections.abc import Collection, Iterable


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

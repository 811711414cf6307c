"""Globs in lists of names."""

import pytest

from k8s_core.model.util import globs


@pytest.mark.parametrize(
    ("words", "names"),
    [("w*", "w1 w2 w10"), ("w2 w?", "w2 w1"), ("[cw]1", "c1 w1"), ("W*", "W*"), ("c* x*", "c1 x*"), ("w", "w"), ("", "")],
)
def test_glob_becomes_its_matches_or_stays(words, names):
    assert globs.expand(words.split(), ["c1", "w1", "w2", "w10"]) == names.split()

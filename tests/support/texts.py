"""Generates texts that are hard to quote, for the tests of the formats that other programs read."""

import subprocess

from hypothesis import settings
from hypothesis import strategies as st

SEEDED = settings(derandomize=True, database=None, deadline=None, max_examples=20)
SYNTAX = [*"\"'`\\$%#!;:=&<>{}[]*~ \t\n\r\x7f\x85\u2028é😀", "%n", "${HOME}", "\\n", '"""', "&amp;", "</p>", " \\\n"]


def texts(without="", **sizes):
    """Any text that an argument of a program can be, and systemd takes for UTF-8."""
    characters = st.characters(exclude_categories=["Cs", "Cn"], exclude_characters="\0" + without)
    syntax = st.sampled_from([part for part in SYNTAX if not {*part} & {*without}])
    return st.lists(syntax | characters, **sizes).map("".join)


def batches(elements):
    return st.lists(elements, min_size=10, max_size=20)


def output(*command, **options):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, **options).stdout.decode()

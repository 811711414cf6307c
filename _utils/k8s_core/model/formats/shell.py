"""This module writes commands for a POSIX shell. To quote a single word, use ``shlex.quote``."""

import shlex
from collections.abc import Iterable


def exec_command(words: Iterable[str]) -> str:
    """Return the command that replaces the shell with a program, one word on each line."""
    return "exec " + " \\\n  ".join(map(shlex.quote, words)) + "\n"

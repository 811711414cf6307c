"""This module writes commands for a POSIX shell. Each name or path in a printed command goes through ``shlex.quote``."""

import re
import shlex
from collections.abc import Iterable


def target(minion: str) -> str:
    """Return the arguments with which ``salt`` addresses exactly one minion. Salt would take an ID with ``*`` for a pattern."""
    return f"-L {shlex.quote(minion)}" if re.search(r"[*?\[]", minion) else shlex.quote(minion)


def filled(template: str, **values: str) -> str:
    """
    Return a command with quoted values. ``{words}`` stands for the value ``subject``, split into words.

    Between single quotes, a template has a command for the minion's shell, so values there are quoted for both shells.
    """
    quoted = {name: shlex.quote(value) for name, value in values.items()}
    nested = {name: word.replace("'", "'\"'\"'") for name, word in quoted.items()}
    outer = {**quoted, "target": target(values.get("node", "")), "words": shlex.join(values.get("subject", "").split())}
    parts = template.replace("salt {node}", "salt {target}").split("'")
    return "'".join(part.format(**(nested if number % 2 else outer)) for number, part in enumerate(parts))


def exec_command(words: Iterable[str]) -> str:
    """Return the command that replaces the shell with a program, one word on each line."""
    return "exec " + " \\\n  ".join(map(shlex.quote, words)) + "\n"

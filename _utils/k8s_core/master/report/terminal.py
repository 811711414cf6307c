"""The operator's terminal."""

import sys
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from k8s_core.errors import suppress


def printer(opts: Mapping[str, Any], aside: bool = False) -> Callable[[str], None]:
    """
    Return a function that prints on standard output; on standard error with ``aside``, and if Salt prints the result itself
    (``--out``). It works in any thread, which the loader's options do not.
    """
    quiet, aside = bool(opts.get("quiet")), aside or bool(opts.get("output"))

    def show(text: str) -> None:
        with suppress(OSError, ValueError):  # the terminal may be gone
            if not quiet:
                print(printable(text), file=sys.stderr if aside else sys.stdout, flush=True)

    return show


def printable(text: str) -> str:
    """Return the text without what would control a terminal: much of it comes from minions."""
    return "".join(char if char in "\n\t" or char.isprintable() else "?" for char in text)


def line(source: str, text: str) -> str:
    return f"{time_of_day(time.time())}  {source:<12}  {' '.join(text.splitlines())}"


def table(rows: Sequence[Sequence[object]]) -> str:
    widths = [max(len(str(cell)) for cell in column) for column in zip(*rows, strict=True)]
    return "\n".join("  ".join(f"{cell!s:<{width}}" for cell, width in zip(row, widths, strict=True)).rstrip() for row in rows)


def time_of_day(seconds: float) -> str:
    return time.strftime("%H:%M:%S", time.gmtime(seconds))

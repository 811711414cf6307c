"""The operator's terminal."""

import sys
import time
from collections.abc import Mapping
from typing import Any

from k8s_core.errors import suppress


def show(opts: Mapping[str, Any], text: str, aside: bool = False) -> None:
    """Print on standard output; on standard error with ``aside``, and if Salt prints the result itself (``--out``)."""
    with suppress(OSError, ValueError):  # the terminal may be gone
        if not opts.get("quiet"):
            print(printable(text), file=sys.stderr if aside or opts.get("output") else sys.stdout, flush=True)


def printable(text: str) -> str:
    """Return the text without what would control a terminal: much of it comes from minions."""
    return "".join(char if char in "\n\t" or char.isprintable() else "?" for char in text)


def line(source: str, text: str) -> str:
    return f"{time_of_day(time.time())}  {source:<12}  {' '.join(text.splitlines())}"


def time_of_day(seconds: float) -> str:
    return time.strftime("%H:%M:%S", time.gmtime(seconds))

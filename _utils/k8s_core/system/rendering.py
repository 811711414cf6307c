"""
Pillars that Salt cannot render. Its answer names neither file nor line: those are in its log, below a traceback.
"""

import contextlib
import glob
import logging
import re
from collections.abc import Iterator, Mapping
from typing import Any

from k8s_core.errors import ConfigError
from k8s_core.system.loader import __opts__

COMPILER, JINJA = "salt.pillar", "salt.utils.templates"  # loggers
ERRORS = "_errors"  # of a pillar: what Salt says of it
SLS = re.compile(r"Rendering SLS '([^']+)' failed")


class Unrendered(ConfigError):
    """Salt cannot render the master's pillar, so nobody knows what it declares."""


@contextlib.contextmanager
def heard() -> Iterator[list[str]]:
    """Take what Salt's compiler of pillars says of errors from the log, and yield a list that gets a sentence for each file."""
    listener = _Listener()
    loggers = [logging.getLogger(name) for name in (COMPILER, JINJA)]
    for logger in loggers:
        logger.addFilter(listener)
    try:
        yield listener.said
    finally:
        for logger in loggers:
            logger.removeFilter(listener)


def faults(pillar: Mapping[str, Any], said: list[str]) -> list[str]:
    """
    Return a sentence for each thing that keeps Salt from rendering a pillar; [] if nothing does.

    pillar
        As Salt compiled it.
    said
        What was ``heard`` meanwhile.
    """
    others = [f"The pillar: {error}" for error in pillar.get(ERRORS, ()) if not str(error).startswith("Rendering ")]
    return [*dict.fromkeys(said), *others] or [f"The pillar: {error}" for error in pillar.get(ERRORS, ())]


class _Listener(logging.Filter):
    def __init__(self) -> None:
        super().__init__()
        self.said: list[str] = []

    def filter(self, record: logging.LogRecord) -> bool:
        if record.levelno < logging.ERROR:
            return True
        if record.name == COMPILER and (exc := record.exc_info and record.exc_info[1]):
            named = SLS.search(record.getMessage())
            self.said.append(_sentence(named[1] if named else "top", exc))
        return False


def _sentence(sls: str, exc: BaseException) -> str:
    """Return file, line and reason. The rest of what Salt says quotes the file, which may have secrets."""
    cause = getattr(exc, "error", exc)  # of YAML or Jinja
    mark = getattr(cause, "problem_mark", None)
    line = getattr(exc, "line_num", None) or (mark.line + 1 if mark else None)
    why = getattr(cause, "problem", None) or (str(cause).splitlines() or [type(cause).__name__])[0]
    return f"{_path(sls)}{f', line {line}' if line else ''}: {why}. Salt cannot read the pillar until this is corrected."


def _path(sls: str) -> str:
    """Return where an SLS of the pillar is; its name if it is in no directory of this master (git_pillar)."""
    roots = [root for several in (__opts__.get("pillar_roots") or {}).values() for root in several]
    name = sls.replace(".", "/")
    found = [path for root in roots for end in (".sls", "/init.sls") for path in glob.glob(f"{glob.escape(root)}/{name}{end}")]
    return found[0] if found else f"pillar SLS {sls}"

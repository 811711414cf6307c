"""
Pillars that Salt cannot render. Its answer names neither file nor line: those are in its log, below a traceback.
"""

import contextlib
import logging
from collections.abc import Callable, Iterator, Mapping
from typing import Any

import salt.pillar

from k8s_core.errors import ConfigError

COMPILER, JINJA = "salt.pillar", "salt.utils.templates"  # loggers
ERRORS = "_errors"  # of a pillar: what Salt says of it


class Unrendered(ConfigError):
    """Salt cannot render the master's pillar, so nobody knows what it declares."""


def compile_pillar(
    opts: Mapping[str, Any], grains: Mapping[str, Any], minion_id: str, saltenv: str | None = None, pillarenv: str | None = None
) -> dict[str, Any]:
    """Compile a pillar on the master, bypassing the pillar cache. Raises ``Unrendered`` with a sentence for each broken file."""
    # Salt writes into the options, and starts from the pillar that they hold.
    options = {**opts, "pillar": {}, "pillar_safe_render_error": True}
    compiler = _Compiler(options, dict(grains), minion_id, saltenv, pillarenv=pillarenv)
    try:
        with _without_error_log():
            pillar: dict[str, Any] = compiler.compile_pillar()
    finally:
        compiler.destroy()
    if pillar.get(ERRORS):
        raise Unrendered(faults(pillar, compiler.render_errors))
    return pillar


class _Compiler(salt.pillar.Pillar):  # type: ignore[misc]  # Salt has no types
    """Salt's compiler, which keeps the exceptions of its renderers. Its own result names neither file nor line."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        self.render_errors: list[str] = []
        super().__init__(*args, **kwargs)

    @property
    def rend(self) -> "_Renderers":
        return self._renderers

    @rend.setter
    def rend(self, loader: Any) -> None:  # with ext_pillar_first, Salt loads them twice
        self._renderers = _Renderers(loader, self.render_errors)


class _Renderers:
    """Salt's renderers, which add a sentence to ``errors`` when one fails."""

    def __init__(self, loader: Any, errors: list[str]) -> None:
        self.loader, self.errors = loader, errors

    def __getattr__(self, name: str) -> Any:
        return getattr(self.loader, name)

    def __contains__(self, name: str) -> bool:
        return name in self.loader

    def __getitem__(self, name: str) -> Callable[..., Any]:
        renderer = self.loader[name]

        def render(*args: Any, **kwargs: Any) -> Any:
            try:
                return renderer(*args, **kwargs)
            except Exception as exc:
                self.errors.append(_describe(kwargs.get("tmplpath") or "The pillar", exc))
                raise

        return render


def _describe(path: str, exc: BaseException) -> str:
    """Return file, line and reason. The rest of the exception quotes the file, which may have secrets."""
    cause = getattr(exc, "error", exc)  # of YAML or Jinja
    mark = getattr(cause, "problem_mark", None)
    line = getattr(exc, "line_num", None) or (mark.line + 1 if mark else None)
    reason = getattr(cause, "problem", None) or (str(cause).splitlines() or [type(cause).__name__])[0]
    return f"{path}{f', line {line}' if line else ''}: {reason}. Salt cannot read the pillar until this is corrected."


@contextlib.contextmanager
def _without_error_log() -> Iterator[None]:
    """Keep Salt's tracebacks, which quote the pillar, off the operator's terminal."""

    def is_shown(record: logging.LogRecord) -> bool:
        return record.levelno < logging.ERROR

    loggers = [logging.getLogger(name) for name in (COMPILER, JINJA)]
    for logger in loggers:
        logger.addFilter(is_shown)
    try:
        yield
    finally:
        for logger in loggers:
            logger.removeFilter(is_shown)


def faults(pillar: Mapping[str, Any], errors: list[str]) -> list[str]:
    """Return why Salt cannot render a pillar: ``errors``, the errors with file and line, or else what Salt tells a minion."""
    # Only the first line: the others may quote the file.
    return [*dict.fromkeys(errors)] or [f"The pillar: {str(error).splitlines()[0]}" for error in pillar.get(ERRORS, ())]

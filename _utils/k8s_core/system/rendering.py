"""
This module compiles a pillar on the master, with errors that name file and cause.

Salt's own answer names neither: they are in its log, below a traceback.
"""

import contextlib
import fnmatch
import logging
import re
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

import salt.pillar

from k8s_core.errors import ConfigError
from k8s_core.model.config.parse.clusters import CLUSTERS
from k8s_core.model.config.schema import PILLAR
from k8s_core.system import pillar_files, sealed_pillar
from k8s_core.system.salt_minion import ERRORS

LOGGERS = ("salt.pillar", "salt.utils.templates", pillar_files.log.name)


class Unrendered(ConfigError):
    """Salt cannot render the master's pillar, so nobody knows what it declares."""


class TopEntry(NamedTuple):
    """Describes an entry of the top file that assigns a file with a key of the formula."""

    expression: str
    matcher: str
    has_controllers: bool  # otherwise several clusters may share the file


def compile_pillar(
    opts: Mapping[str, Any],
    grains: Mapping[str, Any],
    minion_id: str,
    saltenv: str | None = None,
    pillarenv: str | None = None,
    warn: bool = True,
    targets: set[TopEntry] | None = None,
) -> dict[str, Any]:
    """
    Compile a pillar on the master, unsealed and without the cache. Raises ``Unrendered`` with a sentence for each broken file.

    A broken file that is included only for named clusters does not raise. Their pillars have the sentences as ``ERRORS`` then.
    Without ``warn``, nothing is logged about doubtful spellings. The entries of the top file that assign a file with a key of
    the formula are added to ``targets``.
    """
    # Salt writes into the options, and starts from the pillar that they hold.
    options = {**opts, "pillar": {}, "pillar_safe_render_error": False, sealed_pillar.IN_THE_CLEAR: True}
    options["render_dirs"] = [pillar_files.RENDERERS, *opts.get("render_dirs", ())]
    files = pillar_files.RenderedFiles()
    compiler = salt.pillar.Pillar(options, dict(grains), minion_id, saltenv, pillarenv=pillarenv)
    token = pillar_files.CURRENT.set(files)
    try:
        with _discreet_log(warn):
            pillar: dict[str, Any] = compiler.compile_pillar()
    finally:
        pillar_files.CURRENT.reset(token)
        compiler.destroy()
    if targets is not None:
        targets.update(_targets(files))
    if pillar.get(ERRORS):
        others = [error for error in map(str, pillar[ERRORS]) if not (files.raised and " Top file " in error)]
        errors = [_explained(error, options) for error in others]
        raise Unrendered([*dict.fromkeys([*files.raised, *errors, *files.errors.values()])])
    return _with_broken_clusters(pillar, files.errors) if files.errors else pillar


def _targets(files: pillar_files.RenderedFiles) -> Iterator[TopEntry]:
    """Yield the entries of the top files, also those for other minions, that assign a file with a key of the formula."""
    bodies = [body for top in files.tops for body in top.values() if isinstance(body, Mapping)]
    others = {sls for sls in files.keys if CLUSTERS in files.places(sls)}  # a master has the files of all clusters
    for expression, items in (entry for body in bodies for entry in body.items() if isinstance(entry[1], list)):
        matcher = next((item["match"] for item in items if isinstance(item, Mapping) and "match" in item), "compound")
        names = {sls for item in items if isinstance(item, str) for sls in fnmatch.filter(files.keys, item)}
        for keys in map(files.declared_keys, names - others):
            if any(key[0] in (PILLAR, CLUSTERS) for key in keys):
                has_controllers = any(key[0] == CLUSTERS or key[:2] == (PILLAR, "controllers") for key in keys)
                yield TopEntry(str(expression), str(matcher), has_controllers)


def _with_broken_clusters(pillar: dict[str, Any], errors: Mapping[str, str]) -> dict[str, Any]:
    """Replace each named cluster that includes a broken file by its errors. Raises ``Unrendered`` if more depends on one."""

    def within(value: object) -> list[str]:
        items = value.items() if isinstance(value, Mapping) else ()
        return [error for key, inner in items for error in ([errors[key]] if key in errors else within(inner))]

    named = pillar[CLUSTERS] if isinstance(pillar.get(CLUSTERS), dict) else {}
    intact = {name: own for name, own in named.items() if not within(own)}
    if within({**pillar, CLUSTERS: intact}) or {*errors.values()} - {*within(named)}:
        raise Unrendered([*dict.fromkeys(errors.values())])
    return {**pillar, CLUSTERS: {name: intact.get(name, {ERRORS: within(own)}) for name, own in named.items()}}


def _explained(error: str, opts: Mapping[str, Any]) -> str:
    """Return a sentence for an error that has reached none of the formula's renderers, as when Salt cannot decode a file."""
    head, *details = error.splitlines()
    if not (match := re.fullmatch(r"Rendering (?:SLS '(.+)'|Primary Top file) failed, render error:", head)):
        return f"The pillar: {head}"
    name = (match[1] or "top").replace(".", "/")
    try:
        for roots in opts["pillar_roots"].values():
            if path := pillar_files.find(roots, f"{name}.sls", f"{name}/init.sls"):
                pillar_files.read(path)
    except ConfigError as exc:
        return exc.errors[0]
    return " ".join(["The pillar:", head, *details[:1]])  # further lines quote the file


@contextlib.contextmanager
def _discreet_log(warn: bool) -> Iterator[None]:
    """Keep Salt's tracebacks and debug messages, which quote the pillar, out of the log. Without ``warn``, warnings too."""

    def is_shown(record: logging.LogRecord) -> bool:
        return record.levelno < (logging.ERROR if warn else logging.WARNING)

    loggers = [logging.getLogger(name) for name in LOGGERS]
    for logger in loggers:
        logger.addFilter(is_shown)
    disabled = logging.root.manager.disable
    logging.disable(max(disabled, logging.DEBUG))  # each renderer and each ext_pillar has a logger of its own
    try:
        yield
    finally:
        logging.disable(disabled)
        for logger in loggers:
            logger.removeFilter(is_shown)


def faults(pillar: Mapping[str, Any]) -> list[str]:
    """Return why Salt cannot render a pillar, as it tells a minion."""
    # Only the first line: the others may quote the file.
    return [f"The pillar: {str(error).splitlines()[0]}" for error in pillar.get(ERRORS, ())]

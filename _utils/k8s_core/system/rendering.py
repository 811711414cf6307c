"""
Salt's pillar compiler, with errors that name file, line and cause, and with the formula's limits checked before Salt parses.

Salt's own answer names neither file nor line: those are in its log, below a traceback.
"""

import codecs
import contextlib
import fnmatch
import functools
import io
import logging
import mmap
import os
import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

import salt.pillar
import yaml

from k8s_core.errors import ConfigError
from k8s_core.model.config import masking
from k8s_core.model.config.parse import limits, spellings
from k8s_core.model.config.parse.clusters import CLUSTERS
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.util.encoding import BOM
from k8s_core.system import sealed_pillar
from k8s_core.system.salt_minion import ERRORS

log = logging.getLogger(__name__)

COMPILER, JINJA = "salt.pillar", "salt.utils.templates"  # loggers
LIMITED = (PILLAR, CLUSTERS)
DECLARATION = rf"""({PILLAR}(?:{CLUSTERS.removeprefix(PILLAR)})?)["']?[ \t]*:"""  # a literal start is searched fast
TAG = re.compile(r"\{[{%#].{0,1000}?[}%#]\}", re.S)  # of Jinja
LARGE = 1 << 19
SHOWN = 20  # warnings of one file
TYPOS = {  # of a line, for which YAML names no cause
    r" *\t": "a tab, where YAML allows only spaces",
    r"[\w ./-]*:?\xa0": "a no-break space (U+00A0), where YAML needs a plain one",
    r"```": "a code fence of Markdown",
}
REASONS = {  # YAML's words that are unclear, or quote a value
    r"found conflicting ID (.*)": r"the key \1 is there twice",
    r"exceeded maximum nesting depth": f"is nested more than {limits.MAX_DEPTH} levels deep",  # libyaml looks ahead
    r"found unacceptable key.*": "a list or dictionary is used as a key. Quote text that begins with { or [",
    r"could not determine a constructor.*": "an unknown YAML tag. Quote text that begins with !",
}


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
    options = {**opts, "pillar": {}, "pillar_safe_render_error": True, sealed_pillar.IN_THE_CLEAR: True}
    compiler = _Compiler(options, dict(grains), minion_id, saltenv, pillarenv=pillarenv)
    try:
        with _discreet_log(warn):
            pillar: dict[str, Any] = compiler.compile_pillar()
    finally:
        compiler.destroy()
    if targets is not None:
        targets.update(compiler.targets())
    if pillar.get(ERRORS):
        raise Unrendered(faults(pillar, compiler.guard.errors))
    if compiler.broken and isinstance(named := pillar.get(CLUSTERS) or {}, dict):
        pillar[CLUSTERS] = {**named, **{name: {ERRORS: errors} for name, errors in compiler.broken.items()}}
    return pillar


class _Compiler(salt.pillar.Pillar):  # type: ignore[misc]  # Salt has no types
    """Salt's compiler, which shows each file to a ``_Guard`` first."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        self.guard = _Guard()
        self.broken: dict[str, list[str]] = {}  # errors by cluster
        self._including: list[str] = []  # the SLS that are being rendered
        self._top: Mapping[str, Any] = {}
        self._declaring: dict[str, bool] = {}  # the top file's SLS with a key of the formula: whether each has controllers
        super().__init__(*args, **kwargs)
        get_file = self.client.get_file  # finds SLS, and what Jinja imports
        self.client.get_file = lambda *args, **kwargs: self.guard.admit(get_file(*args, **kwargs))

    @property
    def rend(self) -> "_Renderers":
        return self._renderers

    @rend.setter
    def rend(self, loader: Any) -> None:  # with ext_pillar_first, Salt loads them twice
        self._renderers = _Renderers(loader, self.guard)

    def top_matches(self, top: Mapping[str, Any], *args: Any, **kwargs: Any) -> Any:
        self._top = top
        return super().top_matches(top, *args, **kwargs)

    def targets(self) -> Iterator[TopEntry]:
        """Yield the entries of the top file, also those for other minions, that assign a file with a key of the formula."""
        for expression, items in (entry for body in self._top.values() for entry in body.items()):
            matcher = next((item["match"] for item in items if isinstance(item, Mapping) and "match" in item), "compound")
            for sls in (sls for item in items if isinstance(item, str) for sls in fnmatch.filter(self._declaring, item)):
                yield TopEntry(str(expression), str(matcher), self._declaring[sls])

    def render_pstate(self, sls: str, saltenv: str, mods: Any, *args: Any, **kwargs: Any) -> Any:
        names = _clusters_of(sls, self.guard.includes.get(self._including[-1], [])) if self._including else []
        count = len(self.guard.errors)
        self._including.append(sls)
        try:
            state, mods, errors = super().render_pstate(sls, saltenv, mods, *args, **kwargs)
        except ConfigError as exc:  # go on, to report the other files too
            state, errors = None, exc.errors
        finally:
            self._including.pop()
        if not self._including and isinstance(state, Mapping) and state.keys() & {*LIMITED}:
            self._declaring[sls] = CLUSTERS in state or bool(value_at(state, PILLAR, "controllers"))
        if errors:
            mods.pop(sls, None)  # or the next SLS that includes it would get a part of it, and no error
        if errors and names:
            self.broken |= dict.fromkeys(names, faults({ERRORS: errors}, self.guard.errors[count:]))
            return None, mods, []
        return state, mods, errors


class _Renderers:
    """Salt's renderers, each run by the guard."""

    def __init__(self, loader: Any, guard: "_Guard") -> None:
        self.loader, self.guard = loader, guard

    def __getattr__(self, name: str) -> Any:
        return getattr(self.loader, name)

    def __contains__(self, name: str) -> bool:
        return name in self.loader

    def __getitem__(self, name: str) -> Callable[..., Any]:
        return functools.partial(self.guard.render, name, self.loader[name])


class _Guard:
    """
    Refuses what Salt cannot read, or would expand without end, and keeps a sentence for each such file in ``errors``.

    It changes no file's content: minions get their pillar from Salt's own compiler, and must get the same.
    """

    def __init__(self) -> None:
        self.errors: list[str] = []
        self.nested: list[str] = []  # patterns of the SLS that `include` puts below the formula's key
        self.includes: dict[str, list[tuple[str, str]]] = {}  # by SLS: see ``_includes``
        self.template = ""  # the text that Jinja is rendering, if it declares something of the formula
        self.imports: dict[str, bool] = {}  # of the present renderer: whether each begins with a byte order mark
        self.checked = ""
        self.is_in_jinja = False

    def admit(self, path: str) -> str:
        """Return the path of a file that Salt is about to read, or raise ConfigError."""
        if not path:
            return path
        try:
            _check_size(path, whole=bool(self.template))
            text = _read(path)
            if text.startswith(f"{BOM}#!") and not self.template and re.search(DECLARATION, text):
                error = f"{path}, line 1: a byte order mark hides the #! line from Salt. Save it as UTF-8 without BOM."
                raise ConfigError([error])
            if re.search(r"import_(yaml|json)", self.template):
                limits.check_yaml(text, path)
            elif self.is_in_jinja:  # Jinja's own `json` or `yaml` would expand what it imports
                limits.check_aliases(text, path)
        except ConfigError as exc:
            self.errors += exc.errors
            raise
        self.imports[path] = text.startswith(BOM)
        return path

    def render(
        self, name: str, renderer: Callable[..., Any], source: Any, saltenv: str = "base", sls: str = "", **kwargs: Any
    ) -> Any:
        path, text = kwargs.get("tmplpath") or "The pillar", _text(source)
        is_nested = any(fnmatch.fnmatch(sls, pattern) for pattern in self.nested)
        is_ours = is_nested or bool(re.search(DECLARATION, text))
        outer, count = (self.template, self.imports, self.is_in_jinja), len(self.errors)
        self.template, self.imports = text if is_ours and name == "jinja" else "", {}
        self.is_in_jinja = name == "jinja"
        try:
            # Jinja is slow on a large file, so that is checked before it too, without its tags.
            if is_ours and (name in ("yaml", "yamlex") or (name == "jinja" and len(text) > LARGE)):
                document = TAG.sub("", text) if name == "jinja" else text
                if document != self.checked:
                    limits.check_yaml(document, path)
                self.checked = document
            elif name in ("yaml", "yamlex"):  # a site's own file may be large, but the formula copies and compares its values
                limits.check_aliases(text, path)
            if is_ours and name in ("yaml", "yamlex"):
                for loss in spellings.losses(text, f"{PILLAR}:" if is_nested else "")[:SHOWN]:
                    log.warning("%s, line %s: %s", path, loss.line, masking.without_private_key(loss.message))
            result = renderer(source, saltenv, sls, **kwargs)
            if isinstance(result, Mapping):
                for key in LIMITED:
                    limits.check(result.get(key), f"{path}: {key}")
                if is_ours and name not in ("yaml", "yamlex"):
                    limits.check(result, f"{path}: the file")
                self.includes[sls] = [*_includes(result.get("include"))]
                self.nested += [pattern for pattern, key in self.includes[sls] if is_nested or key.partition(":")[0] == PILLAR]
            elif self.template and any(self.imports.values()) and re.search(rf"(?i){BOM}|\\ufeff", _text(result)[1:]):
                for file in filter(self.imports.get, self.imports):
                    log.warning("%s: its byte order mark becomes part of the imported text. Save it as UTF-8 without BOM.", file)
            return result
        except Exception as exc:
            if len(self.errors) == count:  # else an import was refused
                self.errors += exc.errors if isinstance(exc, ConfigError) else [_describe(path, text, [*self.imports], exc)]
            raise
        finally:
            self.template, self.imports, self.is_in_jinja = outer


def _text(source: object) -> str:
    return source.getvalue() if isinstance(source, io.StringIO) else source if isinstance(source, str) else ""


def _clusters_of(sls: str, includes: list[tuple[str, str]]) -> list[str]:
    """Return the names of the clusters below which these ``includes`` put an SLS; none if it also lands elsewhere."""
    keys = [key for pattern, key in includes if fnmatch.fnmatch(sls, pattern)]
    return [key.split(":")[1] for key in keys] if all(key.startswith(f"{CLUSTERS}:") for key in keys) else []


def _includes(includes: object) -> Iterator[tuple[str, str]]:
    """Yield a pattern for each SLS of an ``include``, and the key below which it lands."""
    for entry in includes if isinstance(includes, list) else ():
        for sls, options in entry.items() if isinstance(entry, Mapping) else [(entry, None)]:
            key = options.get("key") if isinstance(options, Mapping) else None
            yield re.sub(r"^\.", "*", str(sls)).replace("/", "."), str(key or "")


def _check_size(path: str, whole: bool) -> None:
    """Raise ConfigError if a file is too long to be worth reading. Only one with a key of the formula is, unless ``whole``."""
    if os.path.getsize(path) <= limits.MAX_CHARACTERS:
        return
    if whole:
        raise ConfigError([f"{path}: the file {limits.TOO_LONG}"])
    with open(path, "rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data:
        for match in re.finditer(DECLARATION.encode(), data):
            end = match.end() + limits.MAX_CHARACTERS
            is_top_level = data[max(match.start() - 1, 0) : match.start()] in (b"", b"\n")
            if is_top_level:
                is_alone = end < len(data) and not re.compile(rb"\n[\w\"']").search(data, match.end(), end)
                raise ConfigError([f"{path}: {match[1].decode() if is_alone else 'the file'} {limits.TOO_LONG}"])


def _read(path: str) -> str:
    """Return the text of a file. Raises ConfigError unless it is UTF-8, the only encoding that Salt reads."""
    try:
        with open(path, "rb") as file:
            data = file.read()
        if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) or b"\0" in data[:2]:
            raise ConfigError([f"{path}: is UTF-16 or UTF-32, which Salt cannot read. Save it as UTF-8."])
        return data.decode()
    except OSError as exc:
        raise ConfigError([f"{path}: {exc.strerror}."]) from None
    except UnicodeDecodeError as exc:
        line = data.count(b"\n", 0, exc.start) + 1
        error = f"{path}, line {line}: is not UTF-8, but perhaps Latin-1 or Windows-1252. Save it as UTF-8."
        raise ConfigError([error]) from None


def _describe(path: str, text: str, imports: list[str], exc: BaseException) -> str:
    """Return file, line and reason. The rest of the exception quotes the file, which may have secrets."""
    cause: BaseException | None = exc
    while cause and not isinstance(cause, yaml.MarkedYAMLError):
        cause = cause.__context__
    if isinstance(cause, yaml.MarkedYAMLError) and cause.problem_mark:
        if imports and "load_yaml" not in text:  # so it was import_yaml
            path, text = imports[-1], _read(imports[-1])
        line, reason = cause.problem_mark.line + 1, str(cause.problem)
        # YAML notices a no-break space only in the next line.
        for number, content in [*enumerate(text.split("\n", line)[:line], 1)][-2:]:
            for pattern, words in TYPOS.items():
                if re.match(pattern, content):
                    line, reason = number, words
        for pattern, words in REASONS.items():
            reason = re.sub(pattern, words, reason, flags=re.S)
    else:
        line, reason = getattr(exc, "line_num", 0), (str(getattr(exc, "error", exc)).splitlines() or [type(exc).__name__])[0]
    position = f", line {line}" if line else ""
    return f"{path}{position}: {reason}. Salt cannot read the pillar until this is corrected."


@contextlib.contextmanager
def _discreet_log(warn: bool) -> Iterator[None]:
    """Keep Salt's tracebacks and debug messages, which quote the pillar, out of the log. Without ``warn``, warnings too."""

    def is_shown(record: logging.LogRecord) -> bool:
        return record.levelno < (logging.ERROR if warn else logging.WARNING)

    loggers = [logging.getLogger(name) for name in (COMPILER, JINJA, __name__)]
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


def faults(pillar: Mapping[str, Any], errors: list[str]) -> list[str]:
    """Return why Salt cannot render a pillar: ``errors``, the errors with file and line, or else what Salt tells a minion."""
    # Only the first line: the others may quote the file.
    return [*dict.fromkeys(errors)] or [f"The pillar: {str(error).splitlines()[0]}" for error in pillar.get(ERRORS, ())]

"""
This module checks each file of a pillar as Salt renders it, and notes which keys it declares.

It changes no content: minions get their pillar from Salt's own renderers, and must get the same.
"""

import contextvars
import fnmatch
import io
import json
import logging
import os
import pathlib
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

import salt.loader
import yaml

from k8s_core.errors import ConfigError, FormulaError, suppress
from k8s_core.model.config import masking
from k8s_core.model.config.parse import limits, spellings
from k8s_core.model.config.parse.clusters import CLUSTERS
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.util import encoding
from k8s_core.model.util.encoding import BOM
from k8s_core.system.loader import JOB  # that of the renderer which has called

log = logging.getLogger(__name__)

RENDERERS = os.path.join(os.path.dirname(__file__), "renderers")
CURRENT: contextvars.ContextVar["RenderedFiles"] = contextvars.ContextVar("k8s_pillar_files")
DECLARATION = re.compile(rf"""{PILLAR}(?:{CLUSTERS.removeprefix(PILLAR)})?["']?[ \t]*:""")  # a literal start is searched fast
TAG = re.compile(r"\{[{%#].{0,1000}?[}%#]\}", re.S)  # of Jinja
COMMENT = re.compile(r"\{#.{0,1000}?#\}", re.S)
IMPORT = re.compile(r"""\{%[-+]?\s*(import\w*|include|from)\s+(?:["']([^"']+)["'](?!\s*[~+%|.][^}]))?""")  # no name: computed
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
Keys = tuple[str, ...]


@dataclass
class RenderedFiles:
    """Holds what the renderers have seen of one pillar."""

    # A broken SLS renders to one key of this, so that Salt's own `include` shows which clusters need that file.
    errors: dict[str, str] = field(default_factory=dict)
    raised: list[str] = field(default_factory=list)  # errors of top files, which Salt reports itself
    tops: list[Mapping[Any, Any]] = field(default_factory=list)
    keys: dict[str, set[Keys]] = field(default_factory=dict)  # by SLS: its own keys, two levels deep
    includes: dict[str, list[tuple[str, Keys]]] = field(default_factory=dict)  # by SLS: patterns, and the key of each
    below: list[tuple[str, str]] = field(default_factory=list)  # included patterns, and the top-level key of each

    def render(self, name: str, source: Any, saltenv: str = "base", sls: str = "", **kwargs: Any) -> Any:
        """Run one of Salt's own renderers, unless it would misread the text or expand it without end."""
        path = kwargs.get("tmplpath") or "The pillar"
        text = source.getvalue() if isinstance(source, io.StringIO) else source if isinstance(source, str) else ""
        is_nested = PILLAR in self.places(sls)
        is_ours, imports = is_nested or bool(DECLARATION.search(text)), list[str]()
        try:
            _check_text(name, text, path, is_ours, is_nested)
            if name == "jinja":
                imports += _check_imports(text, path, JOB.opts["pillar_roots"].get(saltenv, []), is_ours, {path})
            result = _own_renderers()[name](source, saltenv, sls, **kwargs)
            if isinstance(result, Mapping):
                if is_ours and name in ("json", "py"):
                    limits.check(result, f"{path}: the file")
                self._note(sls, result)
            return result
        except Exception as exc:  # a template can raise anything
            error = exc.errors[0] if isinstance(exc, ConfigError) else _describe(name, path, text, imports, exc)
            if not sls:
                self.raised.append(error)
                raise
            self.errors[mark := f"{PILLAR} cannot read {path}"] = error
            return io.StringIO(json.dumps({mark: True}, ensure_ascii=False)) if name == "jinja" else {mark: True}

    def places(self, sls: str) -> set[str]:
        """Return the top-level keys below which ``include`` puts an SLS."""
        return {key for pattern, key in self.below if fnmatch.fnmatch(sls, pattern)}

    def declared_keys(self, pattern: str, above: frozenset[str] = frozenset()) -> set[Keys]:
        """Return the keys of the rendered SLS that match a pattern, with those of the files that they include."""
        keys = set[Keys]()
        for sls in {*fnmatch.filter(self.keys, pattern)} - above:
            keys |= self.keys[sls]
            for other, key in self.includes[sls]:
                keys |= {key + inner for inner in self.declared_keys(other, above | {sls})}
        return keys

    def _note(self, sls: str, data: Mapping[Any, Any]) -> None:
        if not sls:
            self.tops.append(dict(data))
            return
        self.keys[sls] = {(key,) for key in data}
        if isinstance(data.get(PILLAR), Mapping):
            self.keys[sls] |= {(PILLAR, key) for key, value in data[PILLAR].items() if value}
        self.includes[sls] = [*_includes(data.get("include"))]
        places = self.places(sls)
        self.below += [(pattern, place) for pattern, key in self.includes[sls] for place in places or key[:1]]


def find(roots: list[str], *names: str) -> str:
    """Return the first of these files below the roots of a pillar; "" if there is none."""
    paths = (os.path.normpath(f"{root}/{name}") for name in names for root in roots)
    return next(filter(os.path.isfile, paths), "")


def read(path: str) -> str:
    """Return the text of a file as Salt reads it, with its byte order mark. Raises ConfigError."""
    try:
        encoding.decode(data := pathlib.Path(path).read_bytes())
    except OSError as exc:
        raise ConfigError([f"{path}: {exc.strerror}."]) from None
    except FormulaError as exc:
        raise ConfigError([f"{path}: {exc}."]) from None
    return data.decode()


def _own_renderers() -> Any:
    """Return the renderers that Salt would use without those of the formula."""
    if __name__ not in JOB.context:
        directories = [directory for directory in JOB.opts["render_dirs"] if directory != RENDERERS]
        opts = {**JOB.opts, "render_dirs": directories, "pillar": dict(JOB.pillar)}
        JOB.context[__name__] = salt.loader.render(opts, JOB.functions)
    return JOB.context[__name__]


def _check_text(renderer: str, text: str, path: str, is_ours: bool, is_nested: bool) -> None:
    """Raise ConfigError if a renderer must not get this text, and warn of the spellings that it would lose."""
    if "\0" in text:
        raise ConfigError([f"{path}: {encoding.HAS_NUL}."])
    if is_ours and text.startswith(f"{BOM}#!"):
        raise ConfigError([f"{path}, line 1: a byte order mark hides the #! line from Salt. Save it as UTF-8 without BOM."])
    if renderer == "jinja" and is_ours and len(text) > LARGE:  # Jinja is slow on a large file
        limits.check_yaml(TAG.sub("", text), path)
    elif renderer in ("yaml", "yamlex") and is_ours:
        limits.check_yaml(text, path)
        for loss in spellings.losses(text, f"{PILLAR}:" if is_nested else "")[:SHOWN]:
            log.warning("%s, line %s: %s", path, loss.line, masking.without_private_key(loss.message))
    elif renderer in ("yaml", "yamlex"):  # a site's own file may be large, but the formula copies and compares its values
        limits.check_aliases(text, path)


def _check_imports(template: str, path: str, roots: list[str], is_ours: bool, seen: set[str]) -> Iterator[str]:
    """Check the files that a template imports, as no renderer gets them. Yield those that it imports as YAML."""
    for statement, name in dict.fromkeys(IMPORT.findall(COMMENT.sub("", template))):
        file = find([os.path.dirname(path)] if name.startswith(("./", "../")) else roots, name)
        if statement == "import_yaml":
            yield file
        if statement == "import_yaml" and not name:  # it may be any YAML file
            for other in (other for root in roots for kind in ("*.y*ml", "*.sls") for other in pathlib.Path(root).rglob(kind)):
                with suppress(OSError):
                    limits.check_aliases(encoding.plain(other.read_bytes()), str(other))
        if not file or file in seen:
            continue
        seen.add(file)
        text = read(file)
        if is_ours and len(text) > limits.MAX_CHARACTERS:
            raise ConfigError([f"{file}: the file {limits.TOO_LONG}"])
        if is_ours and statement in ("import_yaml", "import_json"):
            limits.check_yaml(text, file)
        else:
            limits.check_aliases(text, file)
        if is_ours and statement == "import_text" and text.startswith(BOM):
            log.warning("%s: its byte order mark becomes part of the imported text. Save it as UTF-8 without BOM.", file)
        yield from _check_imports(text, file, roots, is_ours, seen)


def _includes(includes: object) -> Iterator[tuple[str, Keys]]:
    """Yield a pattern for each SLS of an ``include``, and the key below which it lands."""
    for entry in includes if isinstance(includes, list) else ():
        for sls, options in entry.items() if isinstance(entry, Mapping) else [(entry, None)]:
            key = options.get("key") if isinstance(options, Mapping) else None
            yield re.sub(r"^\.", "*", str(sls)).replace("/", "."), tuple(str(key).split(":")) if key else ()


def _describe(renderer: str, path: str, text: str, imports: list[str], exc: BaseException) -> str:
    """Return file, line and reason. The rest of the exception quotes the file, which may have secrets."""
    cause: BaseException | None = exc
    while cause and not isinstance(cause, yaml.MarkedYAMLError):
        cause = cause.__context__
    if isinstance(cause, yaml.MarkedYAMLError) and cause.problem_mark:
        if renderer == "jinja":
            is_known = len(imports) == 1 and imports[0] and "load_yaml" not in text
            path, text = (imports[0], read(imports[0])) if is_known else (f"{path}, in YAML that it imports or loads", "")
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

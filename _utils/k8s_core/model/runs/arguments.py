"""
This module parses and validates the arguments of commands.

Each kind of argument is an ``Annotated`` type that carries its parser, so a command's signature defines all its checks. A parser
returns the value in its canonical form, or raises ValueError with a description of what it expected. If it raises
Invalid, the message is the whole sentence.
"""

import datetime
import difflib
import inspect
import itertools
import re
import shlex
import urllib.parse
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Annotated, Any, NamedTuple, get_args

import yaml

from k8s_core.errors import ConfigError, suppress
from k8s_core.model.config import masking
from k8s_core.model.config.grammar import node_values
from k8s_core.model.config.grammar import values as kinds
from k8s_core.model.config.grammar.kinds import Invalid, outline
from k8s_core.model.config.parse import spellings
from k8s_core.model.config.schema import PILLAR, listed
from k8s_core.model.config.sections import TABLE, override
from k8s_core.model.util import globs

Parser = Callable[[Any], Any]
DATE = re.compile(
    r"(\d{4})(?:[-/]?(\d\d)(?:[-/]?(\d\d)(?:[T ](\d\d)(?::?(\d\d)(?::?(\d\d))?)?(?:Z|([+-]\d\d):?(\d\d))?)?)?)?", re.ASCII
)
WORD = re.compile(r"[\w*?,][\w*?,.:@\[\]-]*")  # matches names, but no inline pillar, which may have secrets
SECRET = ("pillar", "identity")  # no message shows the values of these arguments
NO_NAMES = ("none", "null", "and", "or", "not", *kinds.BOOLEANS)  # other values, and the operators of compound targets


boolean: Parser = replace(kinds.switch, expected="True or False")
batch_size: Parser = replace(
    node_values.batch_size, expected="a whole number of at least 1, or a whole percentage from 1% to 100%"
)


def text(value: object) -> str:
    """
    Parse a name or path that will be looked up.

    An integer is accepted, because a wrong spelling only makes the lookup fail.
    """
    if isinstance(value, bool) or not isinstance(value, (str, int)) or value == "":
        raise ValueError("a name or path")
    return str(value)


def known_name(value: object) -> str:
    """Parse the name of something that the pillar declares. Unlike a ``text``, the name may be the word null."""
    return text(value)


def exact_name(value: object) -> str:
    """Parse a name that no lookup verifies. A number is refused, because YAML turns 007 into 7 and 12:30 into 750."""
    if isinstance(value, (int, float)):
        raise ValueError("a name in quotes, because YAML reads this one as a number or boolean")
    return text(value)


def output_path(value: object) -> str:
    if (path := exact_name(value)).startswith("~"):
        raise ValueError("a path without ~, which only a shell expands")
    return path


def output_file(value: object) -> str:
    if is_directory(path := output_path(value)):
        raise ValueError("the path of a file, not of a directory")
    return path


def is_directory(path: str) -> bool:
    """Tell whether a path can only mean a directory."""
    return path.rpartition("/")[2] in ("", ".", "..")


def token(value: object) -> str | None:
    """
    Parse a ``confirm`` that takes a token, as that of a restore does.

    Other commands take a boolean there, so True is refused with advice, and False counts as no token.
    """
    is_on = kinds.BOOLEANS.get(str(value).lower())
    if is_on:
        raise ValueError("the token that a run without `confirm` prints")
    return text(value) if is_on is None else None


def plan(value: object) -> str:
    """Parse the ID of a plan. An empty one is refused, because a pipeline that has lost its ID must not deploy without it."""
    if not (isinstance(value, str) and re.fullmatch(r"p[0-9a-f]{12}", value)):
        raise ValueError("the ID that k8s_rollout.plan prints, such as p3fa9c2d41b07")
    return value


def _list_of(parser: Parser) -> Callable[[object], list[str]]:
    def parse(value: object) -> list[str]:
        items = re.split(r"\s*,\s*", value.strip()) if isinstance(value, str) else listed(value)
        if not items or not all(isinstance(item, (str, int, float)) and item != "" for item in items):
            raise ValueError("a name, or a list of names")
        return [*map(parser, items)]

    return parse


def names(value: object) -> list[str]:
    """Parse a list of names or globs. Unlike a group in ``exact_names``, none of them can contain a space."""
    items = _list_of(known_name)(value)
    words = " ".join(items).split()
    if len(words) > len(items) and all(map(_is_name, words)):
        raise Invalid(f"a space does not separate names. Write {_joined(words)} with commas")
    if not all(map(globs.is_supported, items)):
        raise Invalid(f"{outline(value)} is not a list of names or globs. {globs.ADVICE}")
    return items


def checks(value: object) -> list[str]:
    """Parse entries for ``rollout:ignore``. They keep their spelling, because printed commands repeat them."""
    items = _list_of(str)(value)
    words = _with_checks(" ".join(items).split())
    if words != items and all(map(_is_check, words)):
        raise Invalid(f"each node needs its check, and a space separates nothing. Write {_joined(words)} with commas")
    for item in items:
        override.function(item)
    return items


def _is_check(word: str) -> bool:
    with suppress(ValueError):
        return bool(override.function(word))
    return False


def _with_checks(words: Sequence[str]) -> list[str]:
    """Return the entries that a list such as drain:w1,w2 stands for."""
    entries, prefix = [], ""
    for word in words:
        check, colon, _ = word.partition(":")
        if colon or _is_check(word):
            prefix = f"{check}:" if colon else ""
            entries.append(word)
        else:
            entries.append(prefix + word)
    return entries


exact_names = _list_of(exact_name)
LISTS = (names, exact_names, checks)
NAMING = (known_name, exact_name, *LISTS)


def integer(least: int, most: int, unit: str = "") -> Parser:
    """Return a parser for integers in a range. With a ``unit``, the parser accepts the same suffixes as the pillar."""
    number = f"a whole number of {unit}" if unit else "a whole number"
    return replace(kinds.number(unit, least, most), expected=f"{number} from {least} to {most}")


def until(value: object) -> str:
    """Parse the stage at which a rotation is to pause."""
    if value not in ("trust", "sign"):
        raise ValueError("trust or sign")
    return str(value)


def https_url(value: object) -> str:
    with suppress(ValueError):
        url = urllib.parse.urlsplit(str(value))
        if url.scheme == "https" and url.hostname and url.port != 0:
            return str(value)
    raise ValueError("a URL such as https://k8s.example.com:6443")


def past_time(value: object) -> str:
    """Return a date or time in the form of Kubernetes' timestamps, which compare as text. It is UTC unless it has an offset."""
    try:
        match = DATE.fullmatch(str(value))
        if not match:
            raise ValueError(value)
        parts = zip(match.groups(), "011000", strict=False)
        year, month, day, hour, minute, second = (int(part or default) for part, default in parts)
        zone = datetime.datetime.strptime(f"{match[7] or '+00'}{match[8] or '00'}", "%z").tzinfo
        moment = datetime.datetime(year, month, day, hour, minute, second, tzinfo=zone).astimezone(datetime.timezone.utc)
    except (ValueError, OverflowError):
        raise ValueError("a date such as 2026-12-17, or a time such as 2026-12-17T20:00:00Z") from None
    if moment > datetime.datetime.now(datetime.timezone.utc):
        raise ValueError("a time in the past (UTC)")
    return moment.isoformat().replace("+00:00", "Z")


def overrides(value: object) -> dict[str, Any]:
    """Parse ``pillar={...}``. Keys that are not the formula's are accepted, because a site's own states may read them."""
    if not isinstance(value, dict) or not isinstance(value.get(PILLAR, {}), dict):
        raise ValueError(f"""a dictionary such as '{{"{PILLAR}": {{"rollout": {{"adopt": true}}}}}}'""")
    for key in map(str, value):
        if key in TABLE.keys:
            raise ValueError(f"{key} below the key {PILLAR}")
        if not key.startswith(f"{PILLAR}_") and key != PILLAR and difflib.get_close_matches(key, [PILLAR], cutoff=0.9):
            raise ValueError(f"{PILLAR} in the place of {key}")
    return value


SECONDS = integer(1, 86400, "seconds")
Switch = Annotated[bool, boolean]
Test = Annotated[bool | None, boolean]
Name = Annotated[str, text]
OptionalName = Annotated[str | None, text]
KnownName = Annotated[str | None, known_name]
ExactName = Annotated[str, exact_name]
ExactNames = Annotated[list[str] | None, exact_names]
OutputPath = Annotated[str | None, output_path]
OutputFile = Annotated[str | None, output_file]
Token = Annotated[str | None, token]
PlanId = Annotated[str | None, plan]
Names = Annotated[str | list[str], names]
OptionalNames = Annotated[list[str] | None, names]
Checks = Annotated[list[str] | None, checks]
BatchSize = Annotated[int | str | None, batch_size]
Seconds = Annotated[int, SECONDS]
Address = Annotated[str, kinds.address]
Url = Annotated[str, https_url]
PastTime = Annotated[str, past_time]
Until = Annotated[str | None, until]
Overrides = Annotated[dict[str, Any] | None, overrides]


class Typed(NamedTuple):
    """Holds the arguments of a command line as the operator typed them, before Salt parsed them as YAML."""

    words: Sequence[tuple[str, str]]  # keyword and value; "" for the keyword of a positional argument

    @property
    def positional(self) -> list[str]:
        return [value for name, value in self.words if not name]

    @property
    def keywords(self) -> dict[str, str]:
        return {name: value for name, value in self.words if name}


def refuse_private_keys(positional: Sequence[Any], keywords: Mapping[str, Any]) -> None:
    """
    Raise ConfigError if an argument contains a private key.

    The error does not quote the key. Only the options of rclone's remotes may contain keys.
    """
    values = [*map(_without_remotes, positional), *((name, _without_remotes(value)) for name, value in keywords.items())]
    # A shell splits an unquoted PEM file into words.
    if masking.has_private_key([values, " ".join(value for value in positional if isinstance(value, str))]):
        raise ConfigError([
            "An argument contains a private key. Pass the path of a file, not the key itself, as in identity=PATH. Salt sends "
            "the arguments of a job as events and keeps them in its job cache, so replace this key."
        ])  # fmt: skip


def _without_remotes(value: Any, path: tuple[str, ...] = (PILLAR, "backups", "remotes")) -> Any:
    if not isinstance(value, Mapping):
        return value
    if not path:
        return {name: [*options] if isinstance(options, Mapping) else options for name, options in value.items()}
    return {key: _without_remotes(item, path[1:]) if key == path[0] else item for key, item in value.items()}


def refuse_unnamed(leading: Sequence[str], positional: Sequence[Any]) -> None:
    """Raise ConfigError if more arguments than the ``leading`` ones come by position, where a True could land in any switch."""
    if len(positional) > len(leading):
        raise ConfigError([
            f"Too many arguments without a name ({len(positional)}). Only {' and '.join(leading)} can be given by position. "
            "Write each other argument as NAME=VALUE, such as test=True, and a list with commas and without spaces."
        ])  # fmt: skip


def refuse_lost_names(pillar: str) -> None:
    """Raise ConfigError if YAML changes a name in the text of ``pillar={...}``."""
    if errors := [f"pillar: {loss.message}" for loss in spellings.losses(pillar) if loss.is_name]:
        raise ConfigError([*map(masking.without_private_key, errors)])


def parse(parsers: Mapping[str, Parser], values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values in their canonical form. Raises ConfigError with a sentence for each invalid or unknown argument."""
    refuse_private_keys((), values)
    parsed, errors = {}, []
    for name, value in values.items():
        if name not in parsers:
            errors.append(f"{name}: there is no such argument. The arguments are: {', '.join(parsers) or 'none'}.")
            continue
        try:
            parsed[name] = parsers[name](value)
        except Invalid as exc:
            errors.append(f"{name}: {exc}.")
        except ValueError as exc:
            may_be_secret = isinstance(value, (dict, list)) or name in SECRET
            actual = "" if may_be_secret else f", got {value!r}"
            errors.append(f"{name}: expected {exc}{actual}.")
    if errors:
        raise ConfigError(errors)
    return parsed


def parsers_of(annotations: Mapping[str, Any]) -> dict[str, Parser]:
    """Return the parser that each argument's type carries."""
    return {name: annotation.__metadata__[0] for name, annotation in annotations.items()}


def bind(
    function: Callable[..., Any],
    positional: Sequence[Any],
    keywords: Mapping[str, Any],
    extra: Mapping[str, Any] | None = None,
    typed: Typed | None = None,
) -> dict[str, Any]:
    """
    Return the parsed arguments of a call by their names, without those that have their default. Raises ConfigError.

    extra
        Types of the arguments that ``**options`` takes.
    typed
        The same arguments as texts, if they come from a command line. Names and paths are taken from there. ``None`` leaves
        out an optional argument, and so does ``null`` before another positional one.
    """
    declared = inspect.signature(function).parameters
    parameters = {name: parameter for name, parameter in declared.items() if parameter.kind is not parameter.VAR_KEYWORD}
    annotations = {name: parameter.annotation for name, parameter in parameters.items()} | dict(extra or {})
    parsers = parsers_of(annotations)
    if typed:
        _refuse_repeated(typed, parsers)
    _refuse_spaces([*parameters], typed.positional if typed else [*map(str, positional)], parsers)
    values = dict(zip(parameters, positional, strict=False))
    if len(values) < len(positional):
        raise ConfigError([f"Too many arguments ({len(positional)}). The arguments are: {', '.join(parameters) or 'none'}."])
    if repeated := [name for name in values if name in keywords]:
        raise ConfigError([f"{name}: given twice, by its position and by its name." for name in repeated])
    # Salt adds keywords of its own, such as __pub_jid, and some of its clients pass all defaults.
    values |= {name: value for name, value in keywords.items() if not name.startswith("__")}
    defaults = {name: parameter.default for name, parameter in parameters.items()}
    required = [name for name, default in defaults.items() if default is inspect.Parameter.empty]
    if typed:
        words = dict(zip(parameters, typed.positional, strict=False))
        for name, word in {**words, **typed.keywords}.items():
            is_left_out = values.get(name) is None and name not in required and (word == "None" or name in [*words][:-1])
            if parsers.get(name) is plan:  # a pipeline that has lost its ID may well say null
                values[name] = word
            elif name in annotations and not is_left_out:
                values[name] = _as_typed(values.get(name), word, annotations[name])
    values = {name: value for name, value in values.items() if name not in defaults or not _is_unset(value, defaults[name])}
    if missing := [name for name in required if name not in values]:
        raise ConfigError([f"{name}: this argument is required." for name in missing])
    return parse(parsers, values)


def refuse_stray_words(command: str, parsers: Mapping[str, Parser], typed: Typed) -> None:
    """
    Raise ConfigError if a word without a name follows a list, as in ``skip=w1 w2``.

    Salt passes that word as the first argument, which may choose the machines that the command acts on.
    """
    groups: list[tuple[str, list[str]]] = []
    for name, word in typed.words:
        if not name and groups and parsers.get(groups[-1][0]) in LISTS:
            groups[-1][1].append(word)
        else:
            groups.append((name, [word]))
    split = {name: words for name, words in groups if len(words) > 1}
    if not split:
        return
    refuse_private_keys([word for name, word in typed.words if name != "pillar"], {})  # Salt drops a repeated keyword
    first = next(iter(split))
    error = f"{first}: a space ends this list, but a word follows it. Put any other argument before {first}=, or give its name."
    if not all(_is_name(word) for words in split.values() for word in words if word):
        raise ConfigError([f"{error} In a list, use commas without spaces."])
    arguments = [shlex.quote(command), *(_corrected(name, words, parsers.get(name)) for name, words in groups)]
    raise ConfigError([f"{error} In a list, use commas without spaces: salt-run {' '.join(arguments)}"])


def _corrected(name: str, words: Sequence[str], parser: Parser | None) -> str:
    """Return one argument of a command line, with the words of a list joined. A value that may be a secret is left out."""
    if parser in LISTS:
        value = _joined(_with_checks(_items(words)) if parser is checks else words)
    elif name in SECRET or words[0].startswith("{"):
        value = "…"
    else:
        value = shlex.quote(words[0])
    return f"{name}={value}" if name else value


def refuse_unordered(parsers: Mapping[str, Parser], optional: Sequence[str], keywords: Mapping[str, Any]) -> None:
    """
    Raise ConfigError if ``optional`` arguments come by position in a call that also names a list.

    Only salt-run tells the order of the words. In other calls, such an argument may be the rest of the list.
    """
    lists = [name for name, value in keywords.items() if parsers.get(name) in LISTS and value is not None]
    if optional and lists:
        raise ConfigError([
            f"{optional[0]}: given by position, so it may have been meant as a part of {lists[0]}. Write {optional[0]}=VALUE, "
            "and a list with commas and without spaces."
        ])  # fmt: skip


def refuse_stray_keys(pillar: Mapping[str, Any], parsers: Mapping[str, Parser]) -> None:
    """Raise ConfigError if YAML has made a key without a value of an argument, as it does in {skip: w1,w2} and {skip:w1}."""
    keys, errors = [*pillar], []
    strays = [key for key in keys if pillar[key] is None and key not in parsers and not str(key).startswith(PILLAR)]
    for index, name in enumerate(keys):
        rest = [*itertools.takewhile(strays.__contains__, keys[index + 1 :])]
        if rest and parsers.get(name) in LISTS and isinstance(pillar[name], str):
            example = outline([pillar[name], *rest])
            errors.append(f"{name}: between braces, a comma ends the value. Write a list: {name}: {example}")
    for name in (re.split("[:=]", str(key))[0] for key in strays):
        if name in parsers:
            errors.append(f"{name}: YAML reads this as a key without a value. Write {name}: VALUE, with a colon and a space.")
    if errors:
        raise ConfigError(errors)


def _refuse_repeated(typed: Typed, parsers: Mapping[str, Parser]) -> None:
    """Raise ConfigError if a keyword is given several times with different values. Salt would pass only the last value."""
    errors = []
    for name in filter(parsers.get, typed.keywords):
        values = [*dict.fromkeys(value for keyword, value in typed.words if keyword == name)]
        if len(values) > 1:
            if name != "pillar":  # whose remotes may have keys
                refuse_private_keys(values, {})
            is_list = parsers[name] in LISTS and all(map(WORD.fullmatch, values))
            advice = f"Separate the names with commas: {name}={_joined(values)}" if is_list else "Give it once."
            errors.append(f"{name}: given more than once, with different values. {advice}")
    if errors:
        raise ConfigError(errors)


def _refuse_spaces(order: Sequence[str], words: Sequence[str], parsers: Mapping[str, Parser]) -> None:
    """Raise ConfigError if the names of a positional list are separated by spaces, and the next argument cannot take a name."""
    for index, (name, following) in enumerate(itertools.pairwise(order)):
        items = [*itertools.takewhile(_is_name, words[index:])]
        if parsers[name] in LISTS and len(items) > 1:
            advice = f"To list several names, use commas without spaces: {name}={_joined(items)}"
            if items[0].endswith(","):
                raise ConfigError([f"{name}: ends with a comma. {advice}"])
            try:
                parsers[following](items[1])
            except ValueError as exc:
                raise ConfigError([f"{following}: expected {exc}, got {items[1]!r}. {advice}"]) from None


def _is_name(word: str) -> bool:
    """Tell whether a word of a command line looks like names, and not like another kind of value."""
    return bool(WORD.fullmatch(word)) and not word.isdigit() and word.lower() not in NO_NAMES


def _items(words: Sequence[str]) -> list[str]:
    return [name for word in words for name in word.split(",") if name]


def _joined(words: Sequence[str]) -> str:
    return shlex.quote(",".join(_items(words)))


def _as_typed(value: Any, word: str, annotation: Any) -> Any:
    """Return a text argument as the operator typed it, if Salt has parsed it into another type."""
    base, parser = get_args(annotation)
    if parser is overrides and isinstance(value, dict):
        refuse_lost_names(word)
    if not {str, list[str]} & {base, *get_args(base)}:
        return value
    if isinstance(value, list):
        return yaml.load(word, yaml.BaseLoader)  # noqa: S506 (it makes only strings, lists and dictionaries)
    if parser in LISTS and isinstance(value, str) and word.startswith("!"):  # YAML takes "! w1" for w1 with a tag
        return word
    return word if isinstance(value, (int, float)) or value is None and parser in NAMING else value


def _is_unset(value: object, default: object) -> bool:
    return value is None or (isinstance(value, str) and value == default)

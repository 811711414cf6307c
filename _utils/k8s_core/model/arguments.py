"""
The arguments of commands. Each kind is a type whose annotation is its parser, so a signature says all there is to check.

A parser returns the value in its one form, or raises ValueError with what it expected.
"""

import datetime
import difflib
import inspect
import re
import urllib.parse
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Annotated, Any

from k8s_core.errors import ConfigError, suppress
from k8s_core.model.config import values as kinds
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.config.sections import Declared

Parser = Callable[[Any], Any]
DATE = re.compile(
    r"(\d{4})(?:[-/]?(\d\d)(?:[-/]?(\d\d)(?:[T ](\d\d)(?::?(\d\d)(?::?(\d\d))?)?(?:Z|([+-]\d\d):?(\d\d))?)?)?)?", re.ASCII
)
# The keys of defaults.yaml, for an override that lacks the key above them.
SECTIONS = Declared.__annotations__.keys() - {"unsaid"}


boolean: Parser = replace(kinds.switch, expected="True or False")


def text(value: object) -> str:
    """Salt reads ``7`` as a number, which has one spelling; it reads ``1.10`` and ``yes`` so that the spelling is lost."""
    if isinstance(value, bool) or not isinstance(value, (str, int)) or value == "":
        raise ValueError("a name or path")
    return str(value)


def identity(value: object) -> str:
    if "AGE-SECRET-KEY" in str(value).upper() or "PRIVATE KEY" in str(value):
        raise ValueError("the path of a file, not the key itself")
    return text(value)


def names(value: object) -> list[str]:
    try:
        return [text(name) for name in (value if isinstance(value, list) and value else re.split(r"\s*,\s*", text(value)))]
    except ValueError:
        raise ValueError("a name, or a list of names") from None


def integer(least: int, most: int) -> Parser:
    def parse(value: object) -> int:
        if not re.fullmatch(r"[0-9]{1,9}", str(value)) or not least <= int(str(value)) <= most:
            raise ValueError(f"a whole number from {least} to {most}")
        return int(str(value))

    return parse


def until(value: object) -> str:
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
        year, month, day, hour, minute, second = (
            int(part or default) for part, default in zip(match.groups(), "011000", strict=False)
        )
        zone = datetime.datetime.strptime(f"{match[7] or '+00'}{match[8] or '00'}", "%z").tzinfo
        moment = datetime.datetime(year, month, day, hour, minute, second, tzinfo=zone).astimezone(datetime.timezone.utc)
    except (ValueError, OverflowError):
        raise ValueError("a date such as 2026-12-17, or a time such as 2026-12-17T20:00:00Z") from None
    if moment > datetime.datetime.now(datetime.timezone.utc):
        raise ValueError("a time in the past (UTC)")
    return moment.isoformat().replace("+00:00", "Z")


def overrides(value: object) -> dict[str, Any]:
    """Parse ``pillar={...}``. Keys that are not the formula's pass: a site's own states may read them."""
    if not isinstance(value, dict) or not isinstance(value.get(PILLAR, {}), dict):
        raise ValueError(f"""a dictionary such as '{{"{PILLAR}": {{"rollout": {{"adopt": true}}}}}}'""")
    for key in map(str, value):
        if key in SECTIONS:
            raise ValueError(f"{key} below the key {PILLAR}")
        if not key.startswith(f"{PILLAR}_") and key != PILLAR and difflib.get_close_matches(key, [PILLAR], cutoff=0.9):
            raise ValueError(f"{PILLAR} in the place of {key}")
    return value


SECONDS = integer(1, 86400)
Switch = Annotated[bool, boolean]
Test = Annotated[bool | None, boolean]
Name = Annotated[str, text]
OptionalName = Annotated[str | None, text]
Identity = Annotated[str, identity]
Names = Annotated[str | list[str], names]
OptionalNames = Annotated[list[str] | None, names]
Seconds = Annotated[int, SECONDS]
Address = Annotated[str, kinds.address]
Url = Annotated[str, https_url]
PastTime = Annotated[str, past_time]
Until = Annotated[str | None, until]
Overrides = Annotated[dict[str, Any] | None, overrides]


def parse(parsers: Mapping[str, Parser], values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values in their one form. Raises ConfigError with a sentence for each that is wrong or unknown."""
    parsed, errors = {}, []
    for name, value in values.items():
        if name not in parsers:
            errors.append(f"{name}: there is no such argument. The arguments are: {', '.join(parsers) or 'none'}.")
            continue
        try:
            parsed[name] = parsers[name](value)
        except ValueError as exc:
            may_be_secret = isinstance(value, (dict, list)) or name in ("pillar", "identity")
            actual = "" if may_be_secret else f", got {value!r}"
            errors.append(f"{name}: expected {exc}{actual}.")
    if errors:
        raise ConfigError(errors)
    return parsed


def bind(
    function: Callable[..., Any],
    positional: Sequence[Any],
    keywords: Mapping[str, Any],
    order: Sequence[str] = (),
    extra: Mapping[str, Parser] | None = None,
) -> dict[str, Any]:
    """
    Return the parsed arguments of a call by their names, without those that have their default. Raises ConfigError.

    order
        The names of the positional arguments, if they are not in the order of the signature.
    extra
        Parsers of the arguments that ``**options`` takes.
    """
    parameters = {
        name: parameter
        for name, parameter in inspect.signature(function).parameters.items()
        if parameter.kind is not parameter.VAR_KEYWORD
    }
    parsers = {name: parameter.annotation.__metadata__[0] for name, parameter in parameters.items()}
    values = dict(zip(order or parameters, positional, strict=False))
    if len(values) < len(positional):
        raise ConfigError([f"Too many arguments ({len(positional)}). The arguments are: {', '.join(parameters) or 'none'}."])
    if repeated := [name for name in values if name in keywords]:
        raise ConfigError([f"{name}: given twice, by its position and by its name." for name in repeated])
    # Salt adds keywords of its own, such as __pub_jid, and some of its clients pass all defaults.
    values |= {name: value for name, value in keywords.items() if not name.startswith("__")}
    defaults = {name: parameter.default for name, parameter in parameters.items()}
    values = {name: value for name, value in values.items() if name not in defaults or not _is_unset(value, defaults[name])}
    if missing := [name for name, default in defaults.items() if default is inspect.Parameter.empty and name not in values]:
        raise ConfigError([f"{name}: this argument is required." for name in missing])
    return parse({**parsers, **(extra or {})}, values)


def _is_unset(value: object, default: object) -> bool:
    return value is None or (isinstance(value, str) and value == default)

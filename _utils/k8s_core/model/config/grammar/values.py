"""This module parses single values, in the pillar and in the arguments of commands."""

import ipaddress
import math
import posixpath
import re
import urllib.parse
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

from k8s_core.model.config.grammar import oncalendar
from k8s_core.model.config.grammar.kinds import EXPECTED, IS_NOT, OUTSIDE, RENAMED, Invalid, Json, Scalar, outline
from k8s_core.model.util import messages, net

BOOLEANS = {"true": True, "yes": True, "on": True, "1": True, "false": False, "no": False, "off": False, "0": False}
SUFFIXES: Mapping[str, Mapping[str, float]] = {  # that a number of this unit may have
    "seconds": {"s": 1, "m": 60, "h": 3600},
    "hours": {"h": 1, "d": 24},
    "days": {"d": 1, "h": 1 / 24},
    "MiB": {"Mi": 1, "MiB": 1, "Gi": 1024, "GiB": 1024},
}
SYNONYMS = {"ecdsa": "ec", "sha-256": "sha256", "sha-512": "sha512"}
MOST_DAYS = 36500  # a date has no room for a year of five digits
PATH_MAX = 4095
LEAST_SERVICES = 8  # addresses that the API server wants to have for services
FILE_NAME = r"[A-Za-z0-9][\w.-]*"
CLUSTER_NAME = r"\w[\w.@:/-]*"
NODE_NAME = r"[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?"
LABEL_VALUE = r"[A-Za-z0-9]([A-Za-z0-9_.-]{0,61}[A-Za-z0-9])?"
DNS_LABEL = r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?"
LABEL_KEY = rf"({DNS_LABEL}(\.{DNS_LABEL}){{0,9}}/)?{LABEL_VALUE}"
EFFECTS = ("NoSchedule", "PreferNoSchedule", "NoExecute")
TAINT = f"{LABEL_KEY}(=({LABEL_VALUE})?)?:({'|'.join(EFFECTS)})"
# What is left in place of a host by a variable without a value, by a switch, or by a mistyped scheme.
NO_HOSTS = {*BOOLEANS, "none", "null", "nil", "undefined", "direct", "disabled", "http", "https"}
AUTO_CONFIGURATION = re.compile(r"://[^\s/]*/\S*(\.pac|wpad\.dat)(?![\w./~-])", re.I)  # a file that tells browsers their proxy
STRING: Json = {"type": "string"}
ABSOLUTE: Json = {"type": "string", "pattern": "^/"}


def _text(value: Any) -> str:
    if not isinstance(value, str):
        raise ValueError
    return value


def _word(value: Any) -> str:
    return _text(value).strip()


def matching(words: str, pattern: str, says: str = IS_NOT, clean: Callable[[Any], str] = _word) -> Scalar:
    """Return a kind for strings that match ``pattern`` after ``clean``. ``words`` describes the expected value in errors."""

    def parse(value: Any) -> str:
        if not re.fullmatch(pattern, word := clean(value)):
            raise ValueError
        return word

    return Scalar(words, parse, {"type": "string", "pattern": f"^({pattern})$"}, says)


def optional(kind: Scalar) -> Scalar:
    """Return a copy of a kind that also accepts null and the empty string."""
    return replace(kind, optional=True)


def choice(*options: str, noun: str = "", former: Mapping[str, str] | None = None) -> Scalar:
    """
    Return a kind that accepts one of ``options``, case-insensitively.

    With a ``noun`` for the options, the error suggests the nearest name instead of listing all of them. ``former`` has the
    advice for each option that was removed.
    """
    names = [RENAMED.get(option, option) for option in options]  # as the manual has them
    known = {spelling: option for option, name in zip(options, names, strict=True) for spelling in (name, option)}
    known |= {synonym: option for synonym, option in SYNONYMS.items() if option in options}

    def parse(value: Any) -> str:
        name = {spelling.lower(): option for spelling, option in known.items()}.get(_word(value).lower())
        if former and (advice := former.get(_word(value).lower())):
            raise Invalid(f"the {noun} {outline(value)} is gone. {advice}")
        if not name and noun:
            raise Invalid(f"no such {noun} as {outline(value)}{messages.nearest(value, names)}")
        return _text(name)

    words = f"the name of an {noun}" if noun else f"one of {', '.join(names)}" if len(names) > 2 else " or ".join(names)
    pattern = re.sub("[A-Za-z]", lambda letter: f"[{letter[0].lower()}{letter[0].upper()}]", "|".join(known))
    # An editor completes the enum.
    return Scalar(words, parse, {"type": "string", "anyOf": [{"enum": [*names]}, {"pattern": f"^({pattern})$"}]}, OUTSIDE)


def _boolean(value: Any) -> bool:
    if not isinstance(value, (str, int)) or str(value).strip().lower() not in BOOLEANS:
        raise ValueError
    return BOOLEANS[str(value).strip().lower()]


def number(unit: str = "", least: float = 0, most: float = math.inf, fraction: bool = False, words: str = "") -> Scalar:
    """Return a kind for numbers from ``least`` to ``most``. Errors describe a ``least`` between 0 and 1 as "more than 0"."""
    suffixes = SUFFIXES.get(unit, {})
    term = rf"([0-9]{{1,18}}(?:\.[0-9]{{1,18}})?) ?({'|'.join(sorted(suffixes, key=len, reverse=True))})"
    pattern = rf"\s*(?:{term}?|(?:{term}){{2,3}})\s*" if suffixes else rf"\s*{term}\s*"
    bounds = f"{least} to {most}" if most < math.inf else "more than 0" if 0 < least < 1 else f"{least} or more"

    def parse(value: Any) -> float:
        if isinstance(value, str) and re.fullmatch(pattern, value):
            terms = re.findall(f"{term}?", value)
            value = round(sum((float if "." in digits else int)(digits) * suffixes.get(suffix, 1) for digits, suffix in terms), 9)
        if isinstance(value, float) and not fraction and value.is_integer():
            value = int(value)
        if isinstance(value, bool) or not isinstance(value, (int, float) if fraction else int):
            raise ValueError
        if not (least <= value <= most and value < 1 << 63):
            raise Invalid(f"{value:g} is not {words}" if words else f"{value:.12g}, expected {bounds} {unit}".strip())
        return value

    forms: Json = {"type": ["number" if fraction else "integer", "string"], "pattern": f"^{pattern}$", "minimum": least}
    expected = "a number" if fraction else "a whole number"
    if unit:
        expected += f" of {unit}"
    return Scalar(expected, parse, forms | ({"maximum": most} if most < math.inf else {}))


def _release(value: Any) -> str:
    word = (str(value) if isinstance(value, (int, float)) else _word(value)).lstrip("vV")
    if re.fullmatch(r"[0-9]{1,4}(\.[0-9]{1,4})?(\.[xX*])?", word):
        raise Invalid(
            f"{outline(value)} is not a release, expected three numbers, such as 1.37.2 for Kubernetes or 3.7.3 for etcd"
        )
    if not re.fullmatch(RELEASE, word):
        raise ValueError
    return word


def plain_path(path: str) -> str:
    """Return a normalised absolute path with exactly one leading slash."""
    return posixpath.normpath(f"/{path.lstrip('/')}")


def _path(value: Any) -> str:
    if not (word := _word(value)).startswith("/") or re.search(r"[\0\n\r]", word) or len(word) > PATH_MAX:
        raise ValueError
    return plain_path(word).rstrip()


def _directory(value: Any) -> str:
    if invalid := re.sub(r"[\w/.@+:-]", "", path := _path(value)):
        raise Invalid(f"{outline(value)} contains {invalid[0]!r}, which systemd would misread")
    return path


def _admin_file(value: Any) -> str:
    if (word := _word(value)).endswith("/") or "\0" in word:
        raise ValueError
    return word if not word or word.startswith("{directory}/") else _path(word)


def _address(value: Any) -> str:
    """Parse an IP address. It may have a prefix length, as ``ip address`` prints it, or brackets, as IPv6 has in a URL."""
    value = value[0] if isinstance(value, list) and len(value) == 1 else value  # as Salt's mine has it
    interface = ipaddress.ip_interface(word := _word(value).removeprefix("[").removesuffix("]"))
    if "/" in word and interface.network.num_addresses > 2 and interface.ip == interface.network.network_address:
        raise Invalid(f"{word} is a range, expected one IP address")
    return str(ipaddress.ip_address(word.partition("/")[0]))


def ranges(least: int = 1) -> Scalar:
    """
    Return a kind for one or two ranges of at least ``least`` addresses, which it joins by a comma.

    An IPv6 range keeps its spelling, because it appears in flags, where another spelling would restart the components.
    """

    def parse_range(word: str) -> str:
        example = "expected something like 10.32.0.0/16"
        try:
            network = ipaddress.ip_network(word)
        except ValueError as exc:
            reason = exc if "host bits" in str(exc) else f"{outline(word)} is not a range"
            raise Invalid(f"{reason}, {example}") from None
        if "/" not in word:
            raise Invalid(f"{word} is one address, {example}")
        if network.num_addresses < least:
            raise Invalid(f"{word} has {network.num_addresses} addresses, the API server needs at least {least}, {example}")
        return word if network.version == 6 else str(network)

    def parse(value: Any) -> str:
        words = [word for part in (value if isinstance(value, list) else [value]) for word in re.findall(r"[^\s,]+", _text(part))]
        if not words:
            raise ValueError
        networks = [*map(parse_range, words)]
        if len({":" in word for word in networks}) < len(networks):
            raise Invalid("has several ranges of one IP family. Kubernetes takes one of IPv4 and one of IPv6")
        return ",".join(networks)

    forms = {"type": ["string", "array"], "pattern": r"^\s*([0-9A-Fa-f.:]+/[0-9.]+[\s,]*){1,2}$", "items": STRING}
    return Scalar("a range such as 10.32.0.0/16, or two", parse, forms)


def _host(value: Any) -> str:
    word = _word(value).removeprefix("[").removesuffix("]")
    if net.is_ip(word.partition("/")[0]):
        return _address(word)
    if re.fullmatch(r"[0-9.]+", word):
        raise Invalid(f"{outline(value)} is not an IP address")
    if re.match(r"https?://", word):
        raise Invalid("is a URL that is not https, or has a path. Write HOST:PORT")
    if not re.fullmatch(FILE_NAME, word):
        raise ValueError
    return word.rstrip(".")


def host_fault(host: str) -> str:
    """Return why a URL's host, without its brackets, can be neither a DNS name nor an IP address; "" if it can."""
    name = host.lower().removesuffix(".")
    if net.is_ip(name):
        return ""
    if name in ("http", "https"):
        return f"has {name} as its host. Write the scheme once, as {name}://"
    if ":" in name or re.fullmatch(r"(.*\.)?[0-9]+", name):
        return "has a host that ends like an IP address, but is not a valid one"
    if name in NO_HOSTS:
        return f"has the word {name} as its host. Jinja prints None for a variable without a value"
    return "has a host with a stray dot or hyphen" if re.search(r"^[.-]|\.[.-]|-\.|-$", name) else ""


def url_fault(url: str, hint: str = ", expected something like https://10.8.0.101:2379") -> str | None:
    """Return why a URL is unusable for connecting or listening, or None. Placeholders must already be filled in."""
    try:
        where = urllib.parse.urlsplit(url)
        port = where.port
    except ValueError as exc:
        reason = f" ({exc})" if "@" not in url and len(str(exc)) < 80 else ""
        return f"{outline(url)} is not a URL{reason}{hint}"
    if port == 0 or where.scheme in ("http", "https") and not where.hostname:
        return f"{outline(url)} is not a usable URL ({'port 0' if port == 0 else 'no host'}){hint}"
    if where.scheme in ("http", "https") and (fault := host_fault(where.hostname or "")):
        return f"{outline(url)} {fault}"
    return None


def https_url(example: str) -> Scalar:
    def parse(value: Any) -> str:
        word = _word(value)
        url = f"https://{word}" if re.fullmatch(r"[^\s/@]+:[0-9]+", word) else word
        if not url.startswith("https://") or re.search(r"[\s\0]", url):
            raise ValueError
        if fault := url_fault(url):
            raise Invalid(fault)
        return url

    return Scalar(f"an https URL, such as {example}", parse, {"type": "string", "pattern": "^https://|^[^/]+:[0-9]+$"}, IS_NOT)


def _mirror(value: Any) -> str:
    """Parse a mirror's URL. A login is refused, because the URL appears in state names, logs and events."""
    where = urllib.parse.urlsplit(word := _word(value).rstrip("/"))
    if "@" in where.netloc:
        raise Invalid(
            "contains a login, which would appear in logs and events. Leave it out, and write it to .netrc in the home of the "
            f"minion's user on each machine, mode 0600: `machine {where.hostname} login USER password PASSWORD`"
        )
    if where.scheme not in ("http", "https", "salt") or not where.netloc or re.search(r"\s$|\0", word):
        raise ValueError
    if where.scheme != "salt" and (fault := host_fault(where.hostname or "")):
        raise Invalid(fault)
    return word


def _destination(value: Any) -> str:
    if (word := _word(value)).startswith("/"):
        return _path(word)
    if not re.fullmatch(r"\w[\w-]*:(?!//)[^\n\0]*", word):
        raise ValueError
    return word


def _true(value: Any) -> bool:
    if not _boolean(value):
        raise ValueError
    return True


def _name(value: Any) -> str:
    """Parse a name. An integer is accepted too, and becomes its decimal spelling."""
    return str(value) if type(value) is int else _word(value)


def _label_value(value: Any) -> str:
    """Return a label's value as the string that Kubernetes needs, even if YAML has read it as a boolean or an integer."""
    if isinstance(value, float):
        raise Invalid(f"YAML reads this as the number {value}, which may not be its spelling. Quote it")
    return str(value).lower() if isinstance(value, bool) else _name(value)


def _taint(value: Any) -> str:
    """Return a taint in kubectl's syntax. It may be a dictionary, as in a Node, or have an empty value, as in kubespray."""
    if isinstance(value, Mapping) and {"key", "effect"} <= {*value} <= {"key", "value", "effect"}:
        value = f"{value['key']}={_label_value('' if value.get('value') is None else value['value'])}:{value['effect']}"
    text = _word(value).replace("=:", ":")
    if not re.fullmatch(TAINT, text) and re.fullmatch(r"[\w./= -]{1,320}(:[\w -]{0,30})?", text):
        raise Invalid(f"{text!r} is not a taint. Write KEY=VALUE:EFFECT or KEY:EFFECT, with one of {', '.join(EFFECTS)}")
    return text


def _subject_name(value: Any) -> str:
    return re.sub(r"^(?:(?:DNS|IP)(?: Address)?:\s*)+", "", _word(value), flags=re.I)


RELEASE = r"[0-9]{1,4}\.[0-9]{1,4}\.[0-9]{1,4}([-+][0-9A-Za-z.]+)?"
BOOLEAN: Json = {"type": ["boolean", "string"], "pattern": "^([Tt]rue|[Ff]alse|TRUE|FALSE|[Yy]es|[Nn]o|[Oo]n|[Oo]ff)$"}

text = Scalar("a string", _text, STRING)
word = Scalar("a string", _word, STRING)
minion = Scalar("the ID of a minion", _name, {"type": ["string", "integer"]})
switch = Scalar("true or false", _boolean, BOOLEAN)
true = Scalar("true", _true, BOOLEAN)
port = number(least=1, most=65535, words="a port")
seconds, timeout = number("seconds", fraction=True), number("seconds", 0.001, fraction=True)
whole_seconds, mebibytes = number("seconds", 1), number("MiB")
days = number("days", 1, MOST_DAYS)
release = Scalar("a release such as 1.37.2", _release, {"type": "string", "pattern": f"^[vV]?{RELEASE}$"}, IS_NOT)
mode = matching('an octal mode in quotes, such as "0640"', "[0-7]{3,4}", EXPECTED)
path = Scalar("an absolute path", _path, ABSOLUTE, IS_NOT)
directory = Scalar("an absolute path", _directory, ABSOLUTE, IS_NOT)
admin_file = Scalar("an absolute path", _admin_file, {"type": "string", "pattern": r"^(/|\{directory\}/|$)"}, IS_NOT)
address = Scalar("an IP address", _address, {"type": "string", "pattern": r"^\[?[0-9A-Fa-f.:]+\]?(/[0-9]+)?$"}, IS_NOT)
host = Scalar("a name or an address", _host, STRING, IS_NOT)
subject_name = Scalar("a name or an address", _subject_name, STRING)
mirror = Scalar(
    "the URL of a mirror, such as https://dl.k8s.io, or salt://PATH on the master",
    _mirror,
    {"type": "string", "pattern": "^(https?|salt)://"},
    IS_NOT,
)
destination = Scalar(
    "an absolute path, or REMOTE:PATH with a name from kubernetes_controller:backups:remotes",
    _destination,
    STRING,
    "expected {words}",  # a URL may have a password in it
)
calendar = Scalar(oncalendar.EXPECTED, oncalendar.check_unless_off, {"anyOf": [STRING, {"enum": [False, None]}]}, IS_NOT)
file_name = matching("the name of a file", FILE_NAME, EXPECTED)
worker_file = matching(
    "the name of a file in /etc/kubernetes, without a directory. For containerd, see `registries` and `proxy`",
    FILE_NAME,
    "not {words}",
    _text,
)
option_name = matching("the name of an option of systemd", r"[A-Za-z][\w.-]*", "not {words}", _text)
generation_file = matching("a file name that a generation can have", rf"(?!start$|unit$){FILE_NAME}", "not {words}", _text)
material = matching("the name of certificate material", r"[\w{][\w.{}-]*", EXPECTED)
account = matching("the name of an account", r"[A-Za-z_][\w.-]{0,30}")
cluster_name = matching("a name", CLUSTER_NAME)
domain = matching(
    "a DNS domain, such as cluster.local", r"[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?", clean=lambda value: _word(value).strip(".")
)
pillar_key = matching("a key of the pillar", r"\w[\w.-]*")
etcd_key = matching("a key such as /kubernetes_controller/turn", r"/?[\w.-]+(/[\w.-]+)*")
probe_path = matching("a path such as /readyz", r"/\S*")
lease = matching("a lease: NAME, NAMESPACE/NAME, or empty for none", r"(\{lease\}|([a-z0-9.-]+/)?[a-z0-9.-]+)?")
label_key = matching("the key of a label, such as example.com/zone", LABEL_KEY, "not {words}", _text)
label_value = matching("the value of a label: up to 63 letters, digits, _, . and -", f"({LABEL_VALUE})?", clean=_label_value)
label_value = replace(label_value, forms={**label_value.forms, "type": ["string", "integer", "boolean"]})
taint = matching("a taint, such as dedicated=gpu:NoSchedule", TAINT, clean=_taint)
taint = replace(taint, forms={**taint.forms, "type": ["string", "object"]})
remote_name = matching("the name of a remote: letters, digits, _ and -", r"\w[\w-]*", clean=_text)

"""
The kinds of values that the pillar has. Each is called with a value and its place, and returns a sentence for each fault.

``schema.TABLE`` says which key has which kind. If a key has a default, the value has the type of that already.
"""

import ipaddress
import math
import posixpath
import re
import urllib.parse
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any

from k8s_core.model import messages, net

Check = Callable[[Any, str], list[str]]

LONG = 21  # characters of a text that is shown; a key in base64 has more
MOST_DAYS = 36500  # a date has no room for a year of five digits
LEAST_SERVICES = 8  # addresses that the API server wants to have for services
# uname -m to the names that dl.k8s.io and etcd's releases use.
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64", "ppc64le": "ppc64le", "s390x": "s390x", "riscv64": "riscv64"}
FILE_NAME = r"[A-Za-z0-9][\w.-]*"
PROVIDERS = {"aescbc": True, "aesgcm": True, "secretbox": True, "kms": False, "identity": False}  # whether it has keys

# The sentences of a kind: for a value of any type, and two for one whose type is right.
EXPECTED = "expected {words}, found {found}"
OUTSIDE = "{found}, expected {words}"
IS_NOT = "{found} is not {words}"


def outline(value: Any) -> str:
    """
    Describe a value, without content that may be a secret: somebody may have written a key instead of its name.

    value
        Anything that a pillar can have.
    """
    if isinstance(value, dict):
        return f"a dictionary of {', '.join(map(str, value))}" if value else "an empty dictionary"
    if isinstance(value, list):
        return f"[{', '.join(map(outline, value))}]"
    if not isinstance(value, str) or len(value) <= LONG and "@" not in value or re.fullmatch(r"https?://[\w.:/-]*", value):
        return repr(value)
    return f"a text of {len(value)} characters"


@dataclass(frozen=True)
class Kind:
    """A kind that one test can tell: what it is in words, the test, and the sentence for a value that fails."""

    words: str
    test: Callable[[Any], object]
    says: str = EXPECTED
    quoted: bool = False  # a number in the place of such a text was written without quotes

    def __call__(self, value: Any, here: str) -> list[str]:
        return [] if self.test(value) else [self.fault(value, here)]

    def fault(self, value: Any, here: str) -> str:
        """Return the sentence for a value that is not of this kind."""
        bare = self.quoted and isinstance(value, (int, float)) and not isinstance(value, bool)
        return f"{here}: {self.says.format(words=self.words, found=outline(value))}{'. Quote it' * bare}."


@dataclass(frozen=True)
class Number:
    """A number that is not negative, and its unit."""

    unit: str = ""
    positive: bool = False  # 0 makes no sense
    fraction: bool = False  # it need not be a whole number

    def __call__(self, value: Any, here: str) -> list[str]:
        if (value > 0 if self.positive else value >= 0) and value < math.inf:
            return []
        least = "0 or more" if not self.positive else "1 or more" if isinstance(value, int) else "more than 0"
        return [f"{here}: {value}, expected {' '.join(filter(None, (least, self.unit)))}."]


@dataclass(frozen=True)
class Table:
    """An open dictionary: the pillar may add entries, and null takes one away."""

    entry: Check | None = None
    name: Check | None = None
    keeps_null: bool = False  # the null takes away an entry of another table, too


@dataclass(frozen=True)
class Entry:
    """An entry of an open dictionary that is itself a dictionary, with known keys."""

    keys: Mapping[str, "Kind | Entry"]
    required: tuple[str, ...] = ()
    sources: tuple[str, ...] = ()  # exactly one of these keys has to be there

    @property
    def words(self) -> str:
        """What is expected, in words."""
        return f"a dictionary of {', '.join(self.keys)}"

    def __call__(self, value: Any, here: str) -> list[str]:
        entry = value if isinstance(value, dict) else {}
        unknown = [key for key in entry if key not in self.keys]
        given = [key for key in self.sources if key in entry]
        if self.sources and len(given) != 1 and not unknown:
            several = f"has {' and '.join(given)} (null removes one), " if given else ""
            others = " or ".join(key for key in self.keys if key not in self.sources)
            return [f"{here}: {several}expected exactly one of {', '.join(self.sources)} (and {others})."]
        if not isinstance(value, dict):
            return [f"{here}: expected {self.words}, found {outline(value)}."]
        errors = [f"{here}:{key}: no such key{messages.nearest(key, self.keys)}." for key in unknown]
        for key, check in self.keys.items():
            if key in value:
                errors += check(value[key], f"{here}:{key}")
            elif key in self.required:
                errors.append(f"{here}:{key}: missing, expected {check.words}.")
        return errors


def choice(*names: str) -> Kind:
    """Return the kind of a text that has to be one of ``names``."""
    return Kind(" or ".join(names), lambda value: value in names, OUTSIDE)


def one_of(*names: str) -> Kind:
    """Return the same kind for an entry of a table, whose type nobody has looked at."""
    words = f"one of {', '.join(names)}" if len(names) > 1 else names[0]
    return Kind(words, lambda value: isinstance(value, str) and value in names)


def _matching(pattern: str) -> Callable[[Any], object]:
    """Return the test for a text that has this form."""
    return lambda value: isinstance(value, str) and re.fullmatch(pattern, value)


def _all_text(values: Any) -> bool:
    return isinstance(values, list) and all(isinstance(value, str) for value in values)


def _is_by_architecture(value: Any) -> bool:
    known = ARCHITECTURES.values()
    return (
        isinstance(value, dict)
        and bool(value)
        and all(name in known and isinstance(digest, str) for name, digest in value.items())
    )


# Kinds for the entries of open dictionaries, where a value can be of any type.
anything = Kind("anything", lambda value: True)
text = Kind("a string", lambda value: isinstance(value, str), quoted=True)
texts = Kind("a list of strings", _all_text)
switch = Kind("true or false", lambda value: isinstance(value, bool))
true = Kind("true", lambda value: value is True)
mode = Kind('an octal mode in quotes, such as "0640"', _matching("[0-7]{3,4}"), quoted=True)
days = Kind(f"1 to {MOST_DAYS} days", lambda value: type(value) is int and 0 < value <= MOST_DAYS)
file_name = Kind("the name of a file", _matching(FILE_NAME), quoted=True)
material = Kind("the name of certificate material", _matching(r"[\w{][\w.{}-]*"))
materials = Kind(
    "a name or a list of names",
    lambda value: value != [] and all(map(material.test, value if isinstance(value, list) else [value])),
)
usages = Kind(
    "a list of serverAuth or clientAuth",
    lambda value: value and isinstance(value, list) and all(one in ("serverAuth", "clientAuth") for one in value),
)
unit_option = Kind(
    "an option",
    lambda value: not any("\n" in str(part) for part in (value if isinstance(value, list) else [value])),
    "an option cannot have a line break; a list is written once per entry",
)
generation_file = Kind(
    "a file name",
    lambda value: re.fullmatch(FILE_NAME, value) and value not in ("start", "unit"),
    "not a file name that a generation can have",
)
content = Kind("a text, or a dictionary that becomes YAML", lambda value: isinstance(value, (str, dict)))
kubernetes_object = Kind(
    "an object with apiVersion, kind and metadata:name",
    lambda value: (
        isinstance(value, dict)
        and {"apiVersion", "kind"} <= set(value)
        and isinstance(value.get("metadata"), dict)
        and "name" in value["metadata"]
    ),
    "expected {words}",
)

checksum = Kind(
    f"a checksum, or a dictionary with that of each architecture ({', '.join(ARCHITECTURES.values())})",
    lambda value: isinstance(value, str) or _is_by_architecture(value),
    quoted=True,
)

# Kinds for keys that have a default, and so a type.
names = Kind("names of files", lambda value: all(map(file_name.test, value)), IS_NOT)
account = Kind("the name of an account", _matching(r"[A-Za-z_][\w.-]{0,30}"), IS_NOT)
cluster_name = Kind("a name", _matching(r"\w[\w.@:/-]*"), IS_NOT)
domain = Kind("a DNS domain, such as cluster.local", _matching(r"(?i)[a-z0-9]([a-z0-9.-]*[a-z0-9])?"), IS_NOT)
pillar_key = Kind("a key of the pillar", _matching(r"\w[\w.-]*"), IS_NOT)
etcd_key = Kind("a key such as /kubernetes_controller/turn", _matching(r"/?[\w.-]+(/[\w.-]+)*"), IS_NOT)
probe_path = Kind("a path such as /readyz", _matching(r"/\S*"), IS_NOT)
lease = Kind("a lease: NAME, NAMESPACE/NAME, or empty for none", _matching(r"(\{lease\}|([a-z0-9.-]+/)?[a-z0-9.-]+)?"), IS_NOT)
lifetime = replace(days, says=OUTSIDE)
port = Kind("a port", lambda value: 0 < value < 65536, IS_NOT)
release = Kind("a release, expected something like 1.37.2", _matching(r"\d+\.\d+\.\d+([-+][0-9A-Za-z.]+)?"), IS_NOT)
admin_file = Kind(
    "an absolute path", lambda value: not value or value.startswith(("/", "{directory}/")) and not value.endswith("/"), IS_NOT
)
node_file = Kind("an absolute path", lambda value: not value or value.startswith("/"), IS_NOT)
api_url = Kind("an https URL, such as https://10.8.0.101:6443", lambda value: not value or value.startswith("https://"), IS_NOT)
host = Kind(
    "a name or an address",
    lambda value: not value or net.is_ip(value) or re.fullmatch(FILE_NAME, value),
    f"{IS_NOT}; the port is kubernetes_controller:endpoint:port",
)


def directory(value: str, here: str) -> list[str]:
    """A directory, by its absolute path in the one form that can be compared."""
    if not value.startswith("/"):
        return [f"{here}: {outline(value)} is not an absolute path."]
    plain = posixpath.normpath(f"/{value.lstrip('/')}")
    if value != plain:
        return [f"{here}: {outline(value)} is not in its plain form; write {plain}."]
    invalid = re.sub(r"[\w/.@+:-]", "", value)
    return [f"{here}: {outline(value)} contains {invalid[0]!r}, which systemd would misread."] if invalid else []


def directory_or_memory(value: str, here: str) -> list[str]:
    """A directory; empty for none on a disk."""
    return directory(value, here) if value else []


def mirror(value: str, here: str) -> list[str]:
    """Where releases are fetched: a URL that everybody may read, as it stands in names of states, logs and events."""
    where = urllib.parse.urlsplit(value)
    if "@" in where.netloc:
        return [
            f"{here}: contains a login, which would appear in logs and events. Leave it out, and write it to .netrc in the home "
            f"of the minion's user on each node, mode 0600: `machine {where.hostname} login "
            "USER password PASSWORD`."
        ]
    if where.scheme not in ("http", "https", "salt") or not where.netloc:
        return [f"{here}: {outline(value)} is not the URL of a mirror, such as https://dl.k8s.io, or salt://PATH on the master."]
    return []


def address(value: Any, here: str) -> list[str]:
    """An IP address, in the one form that can be compared."""
    if not isinstance(value, str) or not net.is_ip(value):
        return [f"{here}: {outline(value)} is not an IP address."]
    plain = str(ipaddress.ip_address(value))
    return [] if value == plain else [f"{here}: write {value} as {plain}."]


def address_or_none(value: str, here: str) -> list[str]:
    """An IP address, or empty for none."""
    return address(value, here) if value else []


def ranges(value: str, here: str, least: int = 1) -> list[str]:
    """Ranges of addresses, joined by commas, with so many addresses at least."""
    errors, example = [], "expected something like 10.32.0.0/16"
    for part in value.split(","):
        try:
            size = ipaddress.ip_network(part).num_addresses
        except ValueError as exc:
            errors.append(f"{here}: {exc}, {example}.")
            continue
        if "/" not in part:
            errors.append(f"{here}: {part} is one address, {example}.")
            continue
        if size < least:
            errors.append(f"{here}: {part} has {size} addresses, the API server needs at least {least}, {example}.")
    return errors


def service_ranges(value: str, here: str) -> list[str]:
    """Ranges of addresses for services."""
    return ranges(value, here, LEAST_SERVICES)


def distinct(value: list[Any], here: str) -> list[str]:
    """A list of names of files, each once."""
    if not _all_text(value):
        return texts(value, here)
    if errors := names(value, here):
        return errors
    return [f"{here}: a name occurs twice in {outline(value)}."] if len(set(value)) < len(value) else []


def recipients(value: list[Any], here: str) -> list[str]:
    """Public keys to which age encrypts."""
    known = _matching(r"age1[0-9a-z]{20,}|ssh-(ed25519|rsa) [A-Za-z0-9+/=]{20,}( .*)?")
    wanted = "a public key of age (age1…), ssh-ed25519 or ssh-rsa"
    return [f"{here}: {outline(key)} is not {wanted}." for key in value if not known(key)]


remote_name = Kind("the name of a remote: letters, digits, _ and -", _matching(r"\w[\w-]*"), IS_NOT)
destination = Kind(
    "an absolute path, or REMOTE:PATH with a name from kubernetes_controller:backups:remotes",
    _matching(r"(/[^\n]*|\w[\w-]*:(?!//)[^\n]*)?"),
    "expected {words}",  # a URL may have a password in it
)


def remote(value: Any, here: str) -> list[str]:
    """The options of one of rclone's remotes. No value is shown."""
    if not isinstance(value, dict) or not isinstance(value.get("type"), str):
        return [f"{here}: expected the options of an rclone remote, with `type: s3` or `type: sftp`, for instance."]
    wrong = [name for name, option in value.items() if not re.fullmatch(r"\w+", name) or isinstance(option, (dict, list))]
    return [f"{here}:{name}: expected an option of rclone with one value, such as access_key_id." for name in wrong]


def refusals(*names: str) -> Check:
    """Return the kind of a list of refusals that the operator may overrule, which have these ``names``."""

    def check(value: list[Any], here: str) -> list[str]:
        unknown = [name for name in value if name not in names]
        return [f"{here}: no such override as {outline(name)}{messages.nearest(name, names)}." for name in unknown]

    return check


def url_fault(url: str) -> str | None:
    """
    Return why a URL cannot be used to ask or listen, or None.

    url
        What was written, with placeholders filled in.
    """
    example = "expected something like https://10.8.0.101:2379"
    try:
        where = urllib.parse.urlsplit(url)
        port = where.port
    except ValueError as exc:
        return f"{outline(url)} is not a URL ({exc}), {example}"
    if port == 0 or where.scheme in ("http", "https") and not where.hostname:
        return f"{outline(url)} is not a usable URL ({'port 0' if port == 0 else 'no host'}), {example}"
    return None


def etcd_servers(value: list[Any], here: str) -> list[str]:
    """URLs at which an etcd cluster answers."""
    errors = []
    for server in value:
        if not str(server).startswith("https://"):
            errors.append(f"{here}: {outline(server)} is not an https URL, such as https://10.8.0.101:2379.")
        elif fault := url_fault(server):
            errors.append(f"{here}: {fault}.")
    return errors


def _is_provider(value: Any) -> bool:
    """Tell whether this is one provider of encryption at rest, whose options fit."""
    if not isinstance(value, dict) or len(value) != 1:
        return False
    ((name, options),) = value.items()
    if not PROVIDERS[name]:
        return options is None or isinstance(options, dict) and "keys" not in options
    keys = options.get("keys") if isinstance(options, dict) else None
    return isinstance(keys, list) and bool(keys) and all(map(file_name.test, keys))


# Those of the core group, which gets no more: https://kubernetes.io/docs/reference/kubernetes-api/. All others have a dot.
CORE_RESOURCES = (
    *("configmaps", "endpoints", "events", "limitranges", "namespaces", "nodes", "persistentvolumeclaims", "persistentvolumes"),
    *("pods", "podtemplates", "replicationcontrollers", "resourcequotas", "secrets", "serviceaccounts", "services"),
)
encrypted = Entry({"resources": texts, "providers": anything})
provider = Kind(
    "a provider such as `secretbox: {keys: [NAME]}`, where NAME is that of a file of certificate material", _is_provider
)


def encryption(value: list[Any], here: str) -> list[str]:
    """What is encrypted at rest: resources, and providers whose keys are names of certificate material."""
    errors = []
    for entry in value:
        if not isinstance(entry, dict) or not isinstance(entry.get("resources"), list):
            errors.append(f"{here}: expected a list of resources and providers, found {outline(entry)}.")
            continue
        errors += encrypted(entry, here)
        for name in entry["resources"]:
            if isinstance(name, str) and "." not in name and name not in CORE_RESOURCES:
                close = messages.hint(name, CORE_RESOURCES)
                errors.append(
                    f"{here}: no such resource as {outline(name)}{close}. Write one of an API group as deployments.apps."
                )
        providers = entry.get("providers")
        if not isinstance(providers, list) or not providers:
            errors.append(provider.fault(providers, here))
            continue
        for candidate in providers:
            name = next(iter(candidate)) if isinstance(candidate, dict) and len(candidate) == 1 else None
            if name is not None and name not in PROVIDERS:
                errors.append(f"{here}: no such provider as {outline(name)}{messages.nearest(name, PROVIDERS)}.")
            else:
                errors += provider(candidate, here)
    return errors

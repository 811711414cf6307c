"""This module parses the pillar values of nodes: addresses, labels, registries, the proxy, and references to secrets."""

import re
from collections.abc import Iterator, Mapping
from typing import Any

from k8s_core.model.config import masking
from k8s_core.model.config.grammar import kinds, values
from k8s_core.model.config.grammar.kinds import Invalid, Json, Many, Place, Scalar, Section, Table, TableEntry, nullable, outline
from k8s_core.model.util import globs

HOST = r"(?:[a-z0-9](?:[a-z0-9.-]{0,200}[a-z0-9])?|\[[0-9a-f:]{2,39}\])(?::[0-9]{1,5})?"
# In an image's name, any other first word is an account of Docker Hub.
REGISTRY = rf"\*|localhost|(?=.*[.:]){HOST}"
# The dictionaries that a pool gets from ``worker``.
INHERITED = ("files", "flags", "runtime", "containerd", "registries", "proxy")
PERCENTAGE = r"(100|[1-9][0-9]?)%"
NODE = r"[^\s,]+"  # a name or a glob
REFERENCE: Json = {
    "type": "object",
    "properties": {"pillar": values.STRING},
    "required": ["pillar"],
    "additionalProperties": False,
}
ADDRESSES: Json = {"type": ["string", "array"], "pattern": r"^[\[\]0-9A-Fa-f.:/, ]+$", "items": values.address.forms}
HIDDEN = "expected {words}"  # the value may be a secret
NO_PROXY_WORDS = ("none", "null", "false", "no", "off", "direct")  # as people write it, and as Jinja prints an unset value
CA_DIRECTORY = re.compile(r".*/(certs(\.d)?|ca-certificates|anchors|ssl|tls|pki)")
COUNT = values.number("nodes", 1)


class Short(Section):
    """Parses a dictionary that may be abbreviated to the value of its first key."""

    def parse(self, value: Any, place: Place) -> Any:
        key, kind = next(iter(self.keys.items()))
        return super().parse(value, place) if isinstance(value, Mapping) else {key: kind.parse(value, place)}

    def json(self) -> Json:
        schema = super().json()
        forms = [{"type": schema.pop("type")}, next(iter(self.keys.values())).json()]
        return schema | {"anyOf": forms}


class ShortEntry(Short, TableEntry):
    """Parses a table entry that may be abbreviated to the value of its first key."""


class Words(Many):
    """Parses a list whose items may also be separated by spaces, line breaks or semicolons."""

    def _parts(self, entry: Any) -> list[Any]:
        parts = super()._parts(entry)
        return [word for part in parts for word in (re.findall(r"[^\s;]+", part) if isinstance(part, str) else [part])]

    def json(self) -> Json:
        return {"type": ["array", "string", "null"], "items": values.STRING}


class PoolSection(Section):
    """Parses a pool. A null in place of an inherited dictionary is kept, because it removes what ``worker`` has set there."""

    def _entry(self, key: str, value: Any, place: Place) -> Any:
        if value is False and key in INHERITED and key != "proxy":
            (place / key).fail(str(self.mismatch(value, kinds.SWITCHED_OFF)))
            return value
        return None if value is None and key in INHERITED else super()._entry(key, value, place)

    def json(self) -> Json:
        schema = super().json()
        return schema | {"properties": schema["properties"] | {key: nullable(schema["properties"][key]) for key in INHERITED}}


class Registries(Table):
    """Parses the registries by their hosts. No error shows a value, or a key that may contain a login."""

    def mismatch(self, value: Any, says: str = HIDDEN) -> Invalid:
        return Invalid("expected a dictionary with the host of each registry as its key")

    def parse(self, value: Any, place: Place) -> Any:
        names = [str(name) for name, _ in self.items(value)]
        if isinstance(self.entry, Section) and (keys := [name for name in names if name in self.entry.keys]):
            raise Invalid(f"has {', '.join(keys)} in place of a host. Indent that below a registry, such as docker.io")
        if not all(re.fullmatch(r"(https?://)?([\w.*-]*|\[[\w:]+\])(:[0-9]{1,5})?(/[\w./-]*)?", name) for name in names):
            raise Invalid("has a key that is not a host. Write a login as `username` and `password` below the host")
        return super().parse(value, place)


class Labels(Table):
    """Parses labels from a dictionary, or from kubectl's ``KEY=VALUE``, alone or in a list."""

    def items(self, value: Any) -> Iterator[tuple[Any, Any]]:
        if not isinstance(value, (str, list)):
            yield from super().items(value)
            return
        for entry in value.split(",") if isinstance(value, str) else value:
            if not isinstance(entry, str):
                yield from super().items([entry])
            elif "=" in entry:
                yield entry.strip().partition("=")[::2]
            else:
                name = repr(entry.strip()) if re.fullmatch(r"[\w./: -]{0,320}", entry) else kinds.outline(entry)
                raise Invalid(f"the entry {name} has no =. Write KEY=VALUE, or KEY= for a label without a value")

    def json(self) -> Json:
        return super().json() | {"items": {"type": ["object", "string"]}}


def _addresses(value: Any) -> str:
    entries = value.split(",") if isinstance(value, str) else value if isinstance(value, list) and value else [value]
    parsed = [*map(values.address.function, entries)]
    if len({":" in address for address in parsed}) < len(parsed):
        raise Invalid("has several addresses of one IP family. A Node takes one of IPv4 and one of IPv6")
    return ",".join(parsed)


def for_nodes(check: Scalar, limitable: tuple[str, ...]) -> Scalar:
    """Return a kind that accepts what ``check`` does, and CHECK:NODE for the ``limitable`` checks. NODE keeps its spelling."""

    def parse(value: Any) -> str:
        if isinstance(value, Mapping) and len(value) == 1 and [*value][0] in limitable:
            raise Invalid(f"YAML reads this entry as a dictionary. Write {[*value][0]}:NODE, without a space")
        if not isinstance(value, str) or ":" not in value:
            return str(check.function(value))
        word, _, node = map(str.strip, value.partition(":"))
        if (name := check.function(word)) not in limitable:
            raise Invalid(f"{word} cannot be limited to nodes. Write {word} alone. Only these can: {', '.join(limitable)}")
        if not re.fullmatch(NODE, node):
            raise Invalid(f"expected a Node's name, a minion ID or a glob after {name}:, found {outline(node)}")
        if not globs.is_supported(node):
            raise Invalid(f"{outline(node)} is neither a name nor a glob. {globs.ADVICE}")
        return f"{name}:{node}"

    limited = {"pattern": f"^({'|'.join(limitable)}):{NODE}$"}
    return Scalar(check.words, parse, check.forms | {"anyOf": [*check.forms["anyOf"], limited]}, check.says)


def _batch_size(value: Any) -> Any:
    is_percentage = isinstance(value, str) and re.fullmatch(PERCENTAGE, value.replace(" ", ""))
    if isinstance(value, str) and "%" in value and not is_percentage:
        raise Invalid(f"expected a whole percentage from 1% to 100%, or a number of nodes, found {outline(value)}")
    return value.replace(" ", "") if is_percentage else COUNT.function(value)


def _reference(value: Any) -> dict[str, str]:
    if not isinstance(value, Mapping) or [*value] != ["pillar"] or not (key := values.word(value["pillar"])):
        raise ValueError
    return {"pillar": key}


def _authority(value: Any) -> Any:
    if not isinstance(value, str):
        return _reference(value)
    if masking.has_private_key(value):
        raise Invalid("contains a private key. Write only the CA's certificate")
    if "CERTIFICATE-----" in value:
        return value
    path = values.path(value)
    if value.rstrip().endswith("/") or CA_DIRECTORY.fullmatch(path):
        raise Invalid(
            "is a directory, so every pull from this host would fail. Name the CA's file. The system's CAs need no `ca`"
        )
    return path


def _url(value: Any, scheme: str) -> str:
    word = values.word(value).rstrip("/")
    if "@" in word:
        raise Invalid("contains a login, which would appear in logs. Write it as `username` and `password`")
    match = re.fullmatch(rf"(?:(https?)://)?({HOST})(/[\w./~-]+)?", word, re.I | re.A)
    if not match:
        raise ValueError
    url, path = f"{match[1] or scheme}://{match[2]}".lower(), match[3] or ""
    if not match[1] and path.startswith("//"):
        raise Invalid("lacks the colon of its scheme. Begin it with https:// or http://")
    if fault := _host_fault(match[2]):
        raise Invalid(fault)
    if values.url_fault(url):
        raise ValueError
    return url + path


def _host_fault(host_and_port: str) -> str:
    return values.host_fault(re.sub(r":[0-9]+$", "", host_and_port).strip("[]"))


def _proxy_url(value: Any) -> str:
    if value is False or (isinstance(value, str) and value.strip().lower() in NO_PROXY_WORDS):
        return ""
    url = _url(value, "http")
    if values.AUTO_CONFIGURATION.search(url):
        raise Invalid("is a proxy auto-configuration file, which containerd cannot read. Write the proxy that the file names")
    return url


def _registry(value: Any) -> str:
    """Parse a key of ``registries``. ``Registries`` has made sure that it has no login, so an error may show it."""
    name: str = values.text(value)
    host = re.sub(r"^https?://", "", name).partition("/")[0]
    if "://" in name:
        raise Invalid(f"has a scheme, which the names of images do not have. Write {host}. A URL belongs into `mirrors`")
    if "/" in name:
        raise Invalid(f"has a path, but containerd has one entry for all images of a host. Write {host}")
    if "*" in name and name != "*":
        raise Invalid('containerd matches no patterns. Write each host, or "*" for all')
    if name != name.lower():
        raise Invalid(f"has capital letters. Write {name.lower()}")
    if "." in name and not re.fullmatch(HOST, name):
        raise Invalid("is not a host as images name it, which has letters, digits and hyphens between its dots")
    return name


def _image(value: Any) -> str:
    name: str = values.word(value)
    if re.match(r"[^/]*[.:][^/]*/", name) and re.match(f"{HOST}/", name) and (fault := _host_fault(name.partition("/")[0])):
        raise Invalid(fault)
    return name


addresses = Scalar("an IP address", _addresses, ADDRESSES, kinds.IS_NOT)
labels = Labels(values.label_value, values.label_key)
own_labels = Labels(values.label_value, values.label_key, keeps_null=True)  # a null removes a label of the pool
taints = Many(values.taint, distinct=True)
node_name = values.matching(
    "the name of a Node: lower-case letters, digits, hyphens and dots", values.NODE_NAME, clean=values.minion.function
)
pool = values.matching("the name of a pool: letters, digits, _ and -", r"\w[\w-]{0,62}", clean=values.minion.function)
batch_size = Scalar(COUNT.words, _batch_size, COUNT.forms | {"pattern": f"{COUNT.forms['pattern']}|^{PERCENTAGE}$"})
secret = Scalar("a reference to a key of the master's pillar, such as {pillar: 'site:password'}", _reference, REFERENCE, HIDDEN)
username = values.matching("a user name on one line, without a colon", r"(?:[^:\s]| )+", HIDDEN, values.minion.function)
authority = Scalar(
    "a certificate in PEM, a path on the nodes, or a reference such as {pillar: 'site:ca'}",
    _authority,
    {"anyOf": [values.STRING, REFERENCE]},
    HIDDEN,
)
registry = values.matching(
    'a registry as images name it, such as docker.io or registry.example.com:5000, or "*" for all',
    REGISTRY,
    "not {words}. A host without a dot needs its port, such as mirror:443",
    _registry,
)
mirrors = Many(
    Scalar("a URL such as https://registry.example.com", lambda value: _url(value, "https"), values.STRING, HIDDEN), distinct=True
)
proxy_url = Scalar(
    "a URL such as http://proxy.example.com:3128", _proxy_url, {"anyOf": [values.STRING, {"enum": [False]}]}, HIDDEN
)
no_proxy = Words(values.matching("a host, domain, address or range", r"[\w.*:/\[\]-]+"), optional=True)
image = values.matching(
    "an image with a tag or digest, such as registry.example.com/pause:3.10",
    rf"({HOST}/)?[a-z0-9][a-z0-9._/-]*(:\w[\w.-]*|(:\w[\w.-]*)?@sha256:[0-9a-f]{{64}})",
    clean=_image,
)

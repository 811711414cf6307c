"""This module parses a component's ``settings``, and turns their values into command-line flags."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from k8s_core.model.config import schema
from k8s_core.model.config.grammar import kinds
from k8s_core.model.config.grammar.kinds import Invalid, Json, Place, Table, ValueKind

WRITTEN = ("audit-log-path", "log-outputs", "wal-dir")  # flags that name a file or directory to write to
# These lists exist because no binary can be asked for a flag's type while an SLS renders. The preflight does ask the binary, and
# a test compares the lists with all binaries.
# Flags that Kubernetes takes once per element and never splits at commas: stringArray, namedCertKey and a mapStringString
# that is not split, in k8s.io/kubernetes pkg/kubeapiserver/options and k8s.io/apiserver pkg/server/options.
REPEATED = ("oidc-required-claim", "service-account-issuer", "service-account-key-file", "tls-sni-cert-key")
# Flags that are split at commas, where a space becomes part of the element.
LISTS = (
    *("admission-control", "api-audiences", "authorization-always-allow-paths", "authorization-mode", "controllers"),
    *("cors-allowed-origins", "disable-admission-plugins", "disabled-metrics", "enable-admission-plugins", "etcd-servers"),
    *("etcd-servers-overrides", "kubelet-preferred-address-types", "oidc-signing-algs", "requestheader-allowed-names"),
    *("requestheader-extra-headers-prefix", "requestheader-group-headers", "requestheader-uid-headers"),
    *("requestheader-username-headers", "tls-cipher-suites", "watch-cache-sizes"),
    *("cipher-suites", "client-cert-allowed-hostname", "peer-cert-allowed-cn", "peer-cert-allowed-hostname"),  # of etcd
)
MAPS = ("feature-gates", "runtime-config")  # a second flag adds to the first
OF_KUBELET = (  # likewise, or to its list
    *("allowed-unsafe-sysctls", "cluster-dns", "enforce-node-allocatable", "eviction-hard", "eviction-minimum-reclaim"),
    *("eviction-soft", "eviction-soft-grace-period", "kube-reserved", "node-labels", "qos-reserved", "system-reserved"),
    "topology-manager-policy-options",
)
OF_FLANNELD = ("iface", "iface-regex")  # it takes these once for each candidate
NAME = re.compile(r"[a-z0-9][a-z0-9.-]*")
SEVERAL = {"service-account-issuer": r"[,\s]", "service-account-key-file": ",", "oidc-required-claim": r",\s*\w+="}
ARGUMENT = re.compile(r"(-*[A-Za-z][\w.-]*)(?:(?: ?= ?| +)(.*))?", re.S)


class Value(ValueKind):
    """
    Parses the value of a flag.

    A string such as "True" keeps its spelling: only the binary knows the flag's type, and another spelling would restart the
    component.
    """

    words = "a string, number, boolean, list or dictionary of those"

    def parse(self, value: Any, place: Place) -> Any:
        flag = place.path[-1]
        if advice := kinds.unquoted(value):
            raise Invalid(advice)
        if isinstance(value, Mapping):
            entries = kinds.pairs(value.items())
            if entries and flag not in MAPS and all(part is None for part in entries.values()):
                raise Invalid("YAML reads the braces as a dictionary, so the flag would be empty. Quote it, or write a list")
            return {self._part(name, flag): None if part is None else self._part(part, flag) for name, part in entries.items()}
        if isinstance(value, list) and value and all(isinstance(part, Mapping) and flag in MAPS for part in value):
            return self.parse(kinds.pairs(pair for part in value for pair in part.items()), place)
        if isinstance(value, list):
            return [self._part(part, flag) for part in value]
        if flag in SEVERAL and re.search(SEVERAL[flag], str(value).strip()):
            raise Invalid("Kubernetes does not split this flag. Write a list; if it is one value, a list of one")
        if flag.endswith("-version") and isinstance(value, float) and re.fullmatch(r"1\.[0-9]", str(value)):
            raise Invalid(f"YAML reads this version as the number {value}. Quote it")
        return self._part(value, flag)

    def _part(self, value: Any, flag: str) -> Any:
        if not isinstance(value := kinds.plain(value), (str, int, float)):
            raise Invalid(kinds.unquoted(value) or f"expected {self.words}")  # it may be a secret
        if not isinstance(value, str):
            return int(value) if isinstance(value, float) and value.is_integer() and 1e6 <= value < 1e18 else value  # 8.0e+9
        text = ",".join(map(str.strip, value.split(","))) if flag in LISTS else value.rstrip("\r\n")
        if re.search(r"[\n\0]", text):
            raise Invalid("a flag cannot have a line break")
        return text

    def json(self) -> Json:
        scalar = ["string", "number", "boolean"]
        parts = {"items": {"type": scalar}, "additionalProperties": {"type": [*scalar, "null"]}}
        return {"type": [*scalar, "array", "object"], **parts}


@dataclass(frozen=True)
class Flags(Table):
    """Parses flags from a dictionary, or from a list of ``--name=value`` or of kubeadm's ``{name: …, value: …}``."""

    entry: ValueKind = Value()
    repeatable: tuple[str, ...] = ()  # further flags that this program takes several times
    words = "a dictionary of flags, or a list of --name=value"

    def items(self, value: Any) -> Iterator[tuple[Any, Any]]:
        if isinstance(value, str) and value.lstrip().startswith("--"):
            value = [value]
        if isinstance(value, list):
            entries = [pair for entry in value for pair in _pairs(entry)]
        elif isinstance(value, (Mapping, type(None))):
            entries = [*kinds.pairs((value or {}).items()).items()]
        else:
            raise self.mismatch(value)
        given: dict[str, list[Any]] = {}
        for name, part in entries:
            # The name of a null is not normalised: `--profiling: null` has never removed the flag, and gets a note.
            given.setdefault(_name(name) if part is not None and NAME.fullmatch(_name(name)) else name, []).append(part)
        for name, parts in given.items():
            is_joined = isinstance(value, list) and len(parts) > 1 and name in (*REPEATED, *LISTS, *MAPS, *self.repeatable)
            yield from [(name, parts)] if is_joined else ((name, part) for part in parts)

    def _entry(self, name: str, value: Any, place: Place) -> Any:
        spelling = re.sub(r"(?<=[a-z0-9])(?=[A-Z])|\s+", "-", _name(name.strip().removeprefix("ETCD_"))).lower()
        if spelling == "extra-args":
            place.fail("not a flag. Write what is below it directly below `settings`")
        elif NAME.fullmatch(_name(name)):
            return super()._entry(name, value, place)
        elif value is None:
            place.fail(f"not a flag name. {kinds.COMMA}")
        elif NAME.fullmatch(spelling):
            place.fail(f"not a flag name; write {spelling}")
        else:
            place.fail("not a flag name")
        return value

    def json(self) -> Json:
        names = {"pattern": "^-*[a-z0-9][a-z0-9._-]*$"}
        return super().json() | {"items": {"type": ["object", "string"]}, "propertyNames": names}


def _name(name: str) -> str:
    """Return a flag's name without leading dashes, and with dashes for underscores, as Kubernetes reads it."""
    return name.replace("_", "-").lstrip("-")


def _pairs(entry: Any) -> Iterator[tuple[str, Any]]:
    """Yield name and value of the flags in one entry of a list."""
    if isinstance(entry, Mapping) and {*entry} == {"name", "value"} and isinstance(entry["name"], str):
        if entry["value"] is None:
            raise Invalid(f"{entry['name']} has no value. Write one, or remove the entry")
        yield entry["name"], entry["value"]
    elif isinstance(entry, Mapping) and not {"name", "value"} & {*entry}:
        yield from kinds.pairs(entry.items()).items()
    elif isinstance(entry, str):  # perhaps pasted from a unit or a shell
        words = [word.strip() for word in re.split(r"\s(?=--[a-z])", entry)]
        yield from (_argument(word.removesuffix(" \\").strip()) for word in words if word)
    else:
        raise Invalid(f"expected --name=value, or a dictionary of name and value, found {kinds.outline(entry)}")


def _argument(word: str) -> tuple[str, str]:
    match = ARGUMENT.fullmatch(word)
    if not match or match[2] is None and not word.startswith("--"):
        name = kinds.outline(word.partition("=")[0])
        raise Invalid(f"{name} is no flag. Write --name=value, and quote an entry that has a comma")
    quoted = re.fullmatch(r"""(["'])([^"']*)\1""", match[2] or "")
    return match[1], "true" if match[2] is None else quoted[2] if quoted else match[2]


def is_on(value: object) -> bool | None:
    """Return what Go reads for a boolean flag; None if it is not set, or no boolean."""
    return {"1": True, "t": True, "true": True, "0": False, "f": False, "false": False}.get(str(value).lower())


def as_text(value: Any) -> str:
    """Return a value in command-line syntax, with lower-case booleans, and with lists and dictionaries joined by commas."""
    if isinstance(value, (dict, list)):
        return ",".join(each(value))
    return str(value).lower() if isinstance(value, bool) else str(value)


def each(value: Any) -> list[str]:
    """Return the elements of a value as texts, those of a dictionary as k=v."""
    if isinstance(value, dict):
        return [f"{name}={as_text(part)}" for name, part in sorted(value.items())]
    return [*map(as_text, schema.listed(value))]

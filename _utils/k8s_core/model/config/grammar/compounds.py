"""This module parses structured pillar values: the endpoint, unit options, encryption rules and documents."""

import re
from collections.abc import Mapping
from typing import Any

from k8s_core.model.config.grammar import kinds, values
from k8s_core.model.config.grammar.kinds import Invalid, Json, Many, Place, Section, Table, TableEntry, ValueKind, outline
from k8s_core.model.config.schema import ARCHITECTURES, PROVIDERS, SECTIONS
from k8s_core.model.util import messages

# The core API group gets no new resources (https://kubernetes.io/docs/reference/kubernetes-api/). The names of all other
# resources have a dot.
CORE_RESOURCES = (
    *("configmaps", "endpoints", "events", "limitranges", "namespaces", "nodes", "persistentvolumeclaims", "persistentvolumes"),
    *("pods", "podtemplates", "replicationcontrollers", "resourcequotas", "secrets", "serviceaccounts", "services"),
)
HOST = r"(\[[^]]+]|[^:/]+)"
HOST_AND_PORT = re.compile(rf"https://{HOST}(?::([0-9]{{1,5}}))?/?|{HOST}:([0-9]{{1,5}})")
SCALARS = ["string", "number", "boolean"]
# Fields of the components' configuration files that take no string.
NUMBERS = (
    *("bindTimeoutSeconds", "burst", "hardPodAffinityWeight", "maxSkew", "minCandidateNodesAbsolute"),
    *("minCandidateNodesPercentage", "minDomains", "parallelism", "percentageOfNodesToScore", "podInitialBackoffSeconds"),
    *("podMaxBackoffSeconds", "qps", "score", "utilization", "weight", "cacheSize", "samplingRatePerMillion", "maxPods"),
)
BOOLEANS = (
    *("delayCacheUntilActive", "enableContentionProfiling", "enableHTTPS", "enableProfiling", "ignorable", "ignoredByScheduler"),
    *("ignorePreferredTermsOfExistingPods", "insecure", "leaderElect", "nodeCacheCapable", "enabled", "omitManagedFields"),
)
# The scheduler's own plugins that have arguments. The arguments of other plugins may have any type.
PLUGINS = (
    *("DefaultPreemption", "InterPodAffinity", "NodeResourcesBalancedAllocation", "NodeResourcesFit", "PodTopologySpread"),
    "VolumeBinding",
)


class EndpointParser(Section):
    """Parses the endpoint, whose host may include the port, like kubeadm's ``controlPlaneEndpoint``."""

    def parse(self, value: Any, place: Place) -> Any:
        value = {"host": value} if isinstance(value, str) else value
        host = value.get("host") if isinstance(value, Mapping) else None
        if match := HOST_AND_PORT.fullmatch(host.strip()) if isinstance(host, str) else None:
            port = match[2] or match[4] or value.get("port", 443)
            own = values.port.read(value.get("port", port), Place())
            if own != values.port.read(port, Place()):
                raise Invalid(f"host has the port {port}, and port is {outline(own)}. Keep one")
            value = {**value, "host": match[1] or match[3], "port": port}
        return super().parse(value, place)

    def json(self) -> Json:
        return super().json() | {"type": ["object", "string", "null"]}


class UnitOption(ValueKind):
    """Parses a unit option: a value in systemd's syntax, or a list with one per line. ``Environment`` may be a dictionary."""

    words = "a string, number, boolean or list of those"

    def parse(self, value: Any, place: Place) -> Any:
        is_environment = place.path[-1] == "Environment"
        if isinstance(value, list):
            return [self._line(kinds.plain(part), is_environment, place) for part in value]
        return self._line(value, is_environment, place)

    def _line(self, value: Any, is_environment: bool, place: Place) -> Any:
        if not isinstance(value, Mapping):
            line = self._scalar(value)
            if (len(str(line).rstrip()) - len(str(line).rstrip().rstrip("\\"))) % 2:
                raise Invalid("ends with a backslash, so systemd would join the next option to it. Remove or double it")
            return line
        if is_environment and {*value} == {"name", "value"}:  # kubeadm's extraEnvs
            value = {str(value["name"]): "" if value["value"] is None else value["value"]}
        if kinds.unquoted(value) or len(value) > 1 and not is_environment:
            raise self.mismatch(value)
        variables = {name: kinds.plain(part) for name, part in kinds.pairs(value.items()).items()}
        if not all(re.fullmatch(r"[\w/.-]+", name) for name in variables):
            raise Invalid("has a key that is not the name of a variable. Write NAME: VALUE, and quote a value that has a comma")
        return {name: self._variable(part) for name, part in variables.items()}

    def _variable(self, value: Any) -> Any:
        if isinstance(value, list):
            return [self._scalar(kinds.plain(part)) for part in value]
        return None if value is None else self._scalar(value)

    def _scalar(self, value: Any) -> Any:
        if not isinstance(value, (str, int, float)):
            raise Invalid(kinds.unquoted(value) or f"expected {self.words}")  # a variable may be a secret
        if isinstance(value, str) and re.search(r"[\n\r\0]", value := value.rstrip("\r\n")):
            raise Invalid("an option cannot have a line break; a list is written once per entry")
        return value

    def json(self) -> Json:
        return {"type": [*SCALARS, "array", "object"]}


class Provider(ValueKind):
    """Parses one provider of encryption at rest. Its ``keys`` are the names of keys, not their content."""

    words = "a provider such as `secretbox: {keys: [NAME]}`, where NAME is that of a file of certificate material"

    def parse(self, value: Any, place: Place) -> Any:
        if value == "identity":
            return {"identity": {}}
        if not isinstance(value, Mapping) or len(value) != 1:
            raise self.mismatch(value)
        ((name, options),) = value.items()
        if name not in PROVIDERS:
            raise Invalid(f"no such provider as {outline(name)}{messages.nearest(name, PROVIDERS)}")
        if not isinstance(options, (Mapping, type(None))) or ("keys" in (options or {})) != PROVIDERS[name]:
            raise self.mismatch(value)
        options = kinds.ANY.read(options, place)
        if PROVIDERS[name]:
            trial = Place()
            options = {**options, "keys": Many(values.file_name, required=True).read(options["keys"], trial)}
            if trial.errors:  # they may be the keys themselves
                raise self.mismatch(value, f"{kinds.EXPECTED}. Write only the names of keys, never their content")
        return {name: options}

    def json(self) -> Json:
        options = {name: {"type": "object", "required": ["keys"]} if has_keys else {} for name, has_keys in PROVIDERS.items()}
        return {"type": ["object", "string"], "pattern": "^identity$", "properties": options, "additionalProperties": False}


class Rule(TableEntry):
    """Parses an encryption rule. A list item is not merged with a default, so the rule must have all required keys."""

    def parse(self, value: Any, place: Place) -> Any:
        if not isinstance(value, Mapping) or any(value.get(key) is None for key in self.required):
            raise self.mismatch(value)
        return Section(self.keys).parse(value, place)


class SchedulerConfig(Table):
    """Parses the scheduler's configuration, and converts quoted numbers and booleans to the types that the scheduler needs."""

    def parse(self, value: Any, place: Place) -> Any:
        return with_types(super().parse(value, place))


def with_types(value: Any, field: str = "") -> Any:
    """Return a document in which the quoted values of the fields in ``NUMBERS`` and ``BOOLEANS`` have their proper types."""
    if isinstance(value, list):
        return [*map(with_types, value)]
    if isinstance(value, dict) and field != "matchLabels" and ("args" not in value or value.get("name") in PLUGINS):
        return {key: with_types(item, key) for key, item in value.items()}
    if isinstance(value, str) and field in NUMBERS and re.fullmatch(r"-?[0-9]{1,10}(\.[0-9]{1,10})?", value):
        return float(value) if "." in value else int(value)
    if isinstance(value, str) and field in BOOLEANS and value.lower() in ("true", "false"):
        return value.lower() == "true"
    return value


def _resource(value: Any) -> str:
    name = values.word(value)
    if name not in CORE_RESOURCES and not re.fullmatch(r"[^\s.]+\.(?!v[0-9]+$)\S*", name):
        hint = messages.hint(name, [known for known in CORE_RESOURCES if known[0] == name[:1].lower()])
        raise Invalid(f"no such resource as {outline(name)}{hint}. Write one of an API group as deployments.apps")
    return str(name)


def _checksum(value: Any) -> Any:
    if isinstance(value, Mapping) and value and all(name in ARCHITECTURES.values() for name in value):
        return {name: None if digest is None else values.word(digest) for name, digest in value.items()}
    return values.word(value)


def _not_text(value: Any) -> None:
    if isinstance(value, str):
        raise Invalid("is a text, so the file would be one quoted string. Remove the | before it, or use `text` for `yaml`")


def _content(value: Any) -> None:
    if not isinstance(value, (str, Mapping)):
        raise Invalid(f"expected a text, or a dictionary that becomes YAML, found {outline(value)}")


def _remote(value: Any) -> None:
    """Check the options of an rclone remote. Errors show no value, because it may be a credential."""
    if not isinstance(value, Mapping) or not isinstance(value.get("type"), str):
        raise Invalid("expected the options of an rclone remote, with `type: s3` or `type: sftp`, for instance")
    for name, option in value.items():
        if option is not None and (not re.fullmatch(r"\w+", str(name)) or isinstance(option, (Mapping, list, tuple))):
            raise Invalid(f"{name}: expected an option of rclone with one value, such as access_key_id")
        if re.search(r"%\([^)]+\)s", str(option)):
            raise Invalid(f"{name}: contains %(…)s, which rclone would replace by another option. Use a value without it")


resource = kinds.Scalar("a resource such as secrets or deployments.apps", _resource, values.STRING)
resources, providers = Many(resource, required=True), Many(Provider(), separator="", required=True)
unit = Section(
    {
        name: Table(UnitOption(), values.option_name, keeps_null=True, doc=f"Options of `[{name}]`, in systemd's syntax.")
        for name in SECTIONS
    },
    advice="An option belongs below its section",
)
checksum = kinds.Scalar(
    f"a checksum, or a dictionary with that of each architecture ({', '.join(ARCHITECTURES.values())})",
    _checksum,
    {"type": ["string", "object"], "propertyNames": {"enum": [*ARCHITECTURES.values()]}},
)
yaml = kinds.Document("YAML", _not_text, {"type": ["object", "array"]})
content = kinds.Document("a text, or a dictionary that becomes YAML", _content, {"type": ["string", "object"]})
remote = kinds.Document("the options of an rclone remote", _remote, {"type": "object", "required": ["type"]})

"""This module parses the entries of ``objects``: single Kubernetes objects, and files of manifests."""

import re
from collections.abc import Mapping
from typing import Any

from k8s_core.model.config.grammar import kinds, values
from k8s_core.model.config.grammar.kinds import Invalid, Json, Place, TableEntry, ValueKind, outline
from k8s_core.model.config.grammar.values import DNS_LABEL

TIMEOUT_S = 300  # the default of a file
EXPECTED = "expected an object with apiVersion, kind and metadata:name, as strings, or a file with `source: salt://PATH`"


def is_file(entry: Mapping[str, Any]) -> bool:
    """Tell whether an entry names a file. An object may have a field with the name of one of a file's keys."""
    is_object = any(key in entry for key in ("apiVersion", "kind", "metadata"))
    return not is_object and any(key in entry for key in ("source", "pillar", "apply", "namespace", "timeout_s"))


def is_object(document: Mapping[str, Any]) -> bool:
    metadata = document["metadata"] if isinstance(document.get("metadata"), dict) else {}
    names = (document.get("apiVersion"), document.get("kind"), metadata.get("name"), metadata.get("namespace", ""))
    return all(isinstance(name, str) for name in names)


class ObjectEntry(TableEntry):
    """Parses an object, or the entry of a file. Its keys are those of a file."""

    def child(self, key: str) -> ValueKind:
        return self.keys.get(key, kinds.ANY)

    def parse(self, value: Any, place: Place) -> Any:
        value = {"source": value} if isinstance(value, str) and value.startswith("salt://") else value
        if not isinstance(value, Mapping):
            raise Invalid(f"{EXPECTED}, found {outline(value)}")
        return super().parse(value, place) if is_file(value) else kinds.ANY.parse(value, place)

    def check(self, entry: Mapping[str, Any], place: Place) -> None:
        if not is_file(entry):
            if not is_object(entry):
                place.fail(EXPECTED)
        elif re.fullmatch(DNS_LABEL, place.path[-1]):
            super().check(entry, place)
        else:
            place.fail("the name of a file becomes that of a ConfigMap. Use at most 63 small letters, digits and -")

    def json(self) -> Json:
        of_file = {"if": {"anyOf": [{"required": [key]} for key in self.sources], "not": {"required": ["kind"]}}}
        return {
            "type": ["object", "string"],
            "pattern": "^salt://",
            **of_file,
            "then": super().json() | {"type": ["object", "string"]},
        }


source = values.matching("a file of Salt's file server, such as salt://k8s/cilium.yaml", r"salt://.*[^\s/]")

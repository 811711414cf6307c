"""This module parses the entries of ``objects``: single Kubernetes objects, and files of manifests."""

import json
import re
from collections.abc import Mapping
from typing import Any

from k8s_core.model.config.grammar import kinds, values
from k8s_core.model.config.grammar.kinds import Invalid, Json, Place, TableEntry, ValueKind, outline
from k8s_core.model.config.grammar.values import DNS_LABEL
from k8s_core.model.util.units import MIB

TIMEOUT_S = 300  # the default of a file
# The API server's limits for the data of a ConfigMap or Secret, for annotations and for a request, and etcd's for a value.
MAX_DATA, MAX_ANNOTATIONS, MAX_REQUEST, MAX_STORED = MIB, MIB // 4, 3 * MIB, 3 * MIB // 2
EXPECTED = "expected an object with apiVersion, kind and metadata:name, as strings, or a file with `source: salt://PATH`"


def is_file(entry: Mapping[str, Any]) -> bool:
    """Tell whether an entry names a file. An object may have a field with the name of one of a file's keys."""
    is_object = any(key in entry for key in ("apiVersion", "kind", "metadata"))
    return not is_object and any(key in entry for key in ("source", "pillar", "apply", "namespace", "timeout_s"))


def is_object(document: Mapping[str, Any]) -> bool:
    metadata = document["metadata"] if isinstance(document.get("metadata"), dict) else {}
    names = (document.get("apiVersion"), document.get("kind"), metadata.get("name"), metadata.get("namespace", ""))
    return all(isinstance(name, str) for name in names)


def excess(document: Mapping[str, Any]) -> str:
    """Return a phrase that says why an object is too large for the API; "" if it is not."""
    size = _size(json.dumps(document, ensure_ascii=False, separators=(",", ":"), default=str))
    if size <= MAX_ANNOTATIONS:
        return ""
    annotations = _texts(document["metadata"].get("annotations"))
    sizes = [("has annotations of", sum(map(_size, [*annotations, *annotations.values()])), MAX_ANNOTATIONS)]
    if document["apiVersion"] == "v1" and document["kind"] in ("ConfigMap", "Secret"):
        plain, encoded = ("stringData", "data") if document["kind"] == "Secret" else ("data", "binaryData")
        values = {key: len("".join(text.split()).rstrip("=")) * 3 // 4 for key, text in _texts(document.get(encoded)).items()}
        values |= {key: _size(text) for key, text in _texts(document.get(plain)).items()}
        sizes += [("has data of", sum(values.values()), MAX_DATA), ("has a size of", size, MAX_REQUEST)]
    else:
        sizes.append(("has a size of", size, MAX_STORED))
    phrases = (f"{words} {own:,} bytes, and Kubernetes takes at most {limit:,}" for words, own, limit in sizes if own > limit)
    return next(phrases, "")


def _texts(value: object) -> dict[str, str]:
    return {str(key): str(text) for key, text in value.items()} if isinstance(value, Mapping) else {}


def _size(text: str) -> int:
    return len(text.encode(errors="replace"))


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
            elif phrase := excess(entry):
                place.fail(f"this object {phrase}")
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

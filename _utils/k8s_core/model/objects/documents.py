"""This module turns files of manifests, such as the output of ``helm template``, into objects in the order to apply them."""

import base64
import enum
import functools
import hashlib
import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from k8s_core.errors import FormulaError
from k8s_core.model.config.derive import coredns
from k8s_core.model.config.grammar import object_values
from k8s_core.model.config.node_schema import CNI_LISTS
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.config.sections import ManifestFile, Shared
from k8s_core.model.objects import kinds, stream
from k8s_core.model.objects.kinds import CRD, WEBHOOKS, WORKLOADS, ObjectIdentity

Scopes = Callable[[str, str], bool | None]  # tells whether a group's kind is cluster-wide; None if that is not known
MAX_OBJECTS = 20_000  # in one file
HOOK = "helm.sh/hook"
INSTALL_HOOKS = {"pre-install", "post-install", "crd-install"}  # the others would test, upgrade, roll back or uninstall a release
# An exported object has these, but only the API server may set them.
GENERATED = ("creationTimestamp", "generation", "managedFields", "resourceVersion", "selfLink", "uid")
FORMS = {  # a pattern, and its words
    "apiVersion": (r"([a-z0-9.-]+/)?[a-z0-9]+", "a version such as v1 or apps/v1"),
    "kind": (r"[A-Za-z][A-Za-z0-9-]*", "a word of ASCII letters, such as Deployment"),
    "metadata.name": (r"(?!\.\.?$)[^/%\0\n]+", "a name without / and %"),
}


class Stage(enum.IntEnum):
    """Lists what is applied after what."""

    NAMESPACES = enum.auto()
    DEFINITIONS = enum.auto()
    SETTINGS = enum.auto()  # what pods need at their start, such as accounts and ConfigMaps
    WORKLOADS = enum.auto()
    WEBHOOKS = enum.auto()  # they may refuse everything until their own pods run
    CUSTOM = enum.auto()
    HOOKS = enum.auto()  # the Jobs that Helm runs after an installation, such as one that writes a CA into a webhook


STAGES = {"Namespace": Stage.NAMESPACES, CRD: Stage.DEFINITIONS}
STAGES |= dict.fromkeys(WORKLOADS, Stage.WORKLOADS) | dict.fromkeys(WEBHOOKS, Stage.WEBHOOKS)


@dataclass(frozen=True)
class Manifest:
    """Holds one object of a file."""

    entry: str  # the file's name in ``objects``
    place: str  # in the file; "" for a Namespace that only the entry names
    body: dict[str, Any]
    default_namespace: str = "default"
    number: int = 0  # counts the objects of the file
    is_cluster_wide: bool = False  # see ``scoped``

    @property
    def kind(self) -> str:
        return str(self.body["kind"])

    @property
    def name(self) -> str:
        return str(self.body["metadata"]["name"])

    @property
    def group(self) -> str:
        return str(self.body["apiVersion"]).rpartition("/")[0]

    @property
    def namespace(self) -> str:
        """Return the namespace that the object gets if its kind has namespaces."""
        return str(self.body["metadata"].get("namespace") or self.default_namespace)

    @property
    def is_implied(self) -> bool:
        """Tell whether this is a Namespace that a file's entry only names. The ``entry`` of an inline object is its whole key."""
        return not self.place and ":" not in self.entry

    @property
    def defined_group(self) -> str:
        """Return the API group to which a CRD adds a kind; "" for any other object."""
        return self.name.partition(".")[2] if self.kind == CRD else ""

    @property
    def label(self) -> str:
        has_namespace = self.body["metadata"].get("namespace") and not self.is_cluster_wide
        return f"{self.kind} {self.namespace}/{self.name}" if has_namespace else f"{self.kind} {self.name}"

    @functools.cached_property
    def identity(self) -> ObjectIdentity:
        return ObjectIdentity(self.group, self.kind, "" if self.is_cluster_wide else self.namespace, self.name)

    @property
    def hooks(self) -> set[str]:
        return _hooks(self.body)

    @property
    def is_secret(self) -> bool:
        return (self.group, self.kind) == ("", "Secret")

    @property
    def is_workload(self) -> bool:
        return self.stage in (Stage.WORKLOADS, Stage.HOOKS)

    @property
    def runs_once(self) -> bool:
        """Tell whether the object is a task, which may be deleted when it is done and must not be repeated then."""
        return (self.group, self.kind) == ("batch", "Job") or ((self.group, self.kind) == ("", "Pod") and bool(self.hooks))

    @property
    def installs_network(self) -> bool:
        """Tell whether the object gives nodes a CNI list. Calico's operator creates such a DaemonSet only later."""
        volumes = value_at(self.body, "spec", "template", "spec", "volumes") if self.kind == "DaemonSet" else None
        paths = [str(value_at(own, "hostPath", "path")).rstrip("/") for own in volumes] if isinstance(volumes, list) else []
        return CNI_LISTS in paths or (self.group, self.kind) == ("operator.tigera.io", "Installation")

    @functools.cached_property
    def stage(self) -> Stage:
        if self.runs_once and self.hooks & INSTALL_HOOKS == {"post-install"}:
            return Stage.HOOKS
        return STAGES.get(self.kind, Stage.SETTINGS) if self.group in kinds.BUILT_IN else Stage.CUSTOM

    @functools.cached_property
    def digest(self) -> str:
        """Return a digest of the content. That of a Secret covers none of its values, or it would confirm a guessed password."""
        body = _outline(self.body) if self.is_secret else self.body
        return hashlib.sha256(json.dumps(body, sort_keys=True).encode()).hexdigest()[:16]


def _outline(value: object) -> object:
    return {key: _outline(item) for key, item in value.items()} if isinstance(value, dict) else None


def _hooks(body: object) -> set[str]:
    """Return the occasions for which a document is a hook of Helm's."""
    occasions = value_at(body, "metadata", "annotations", HOOK) if isinstance(body, dict) else None
    return {*re.findall(r"[\w-]+", str(occasions).lower())} if occasions else set()


def subject(name: str, entry: ManifestFile) -> str:
    """Return how a message names a file."""
    return f"{PILLAR}:objects:{name}: {entry.get('source') or 'the pillar key ' + entry['pillar']}"


def _read(name: str, entry: ManifestFile, content: object) -> list[Manifest]:
    """Return the objects of a file, without Helm's hooks for other occasions. Raises FormulaError with the first fault."""
    if content is None:
        where = "on Salt's file server" if "source" in entry else "in the controllers' pillar"
        raise FormulaError(f"{subject(name, entry)} is not {where}. Add it there, or correct the name.")
    if not isinstance(content, (str, bytes)):
        raise FormulaError(f"{subject(name, entry)} is not a text. Write a | before the manifests: see docs/add-ons.md.")
    namespace, manifests = entry.get("namespace") or "default", list[Manifest]()
    try:
        items = (item for place, body in stream.documents(content) for item in _items(body, place))
        for number, (place, body) in enumerate(items, 1):
            if number > MAX_OBJECTS:
                raise FormulaError(f"{place}: a file may have at most {MAX_OBJECTS:,} objects. Split it")
            if (hooks := _hooks(body)) and not hooks & INSTALL_HOOKS:
                continue
            manifests.append(manifest := Manifest(name, place, _declared(body, place), namespace, number))
            if excess := object_values.excess(manifest.body):
                raise FormulaError(f"{place}: {manifest.label} {excess}")
    except FormulaError as exc:
        raise FormulaError(f"{subject(name, entry)}, {exc}.") from None
    if not manifests:
        raise FormulaError(f"{subject(name, entry)} has no object to apply. Check the command that has written it.")
    implied = Manifest(name, "", {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}})
    return [*manifests, implied] if entry.get("namespace") else manifests


def _unique(manifests: Iterable[Manifest]) -> list[Manifest]:
    """Return each object of a file once. Raises FormulaError if the file contradicts itself."""
    result = dict[ObjectIdentity, Manifest]()
    for manifest in manifests:
        first = result.setdefault(manifest.identity, manifest)
        if first is manifest or manifest.is_implied:
            continue
        if first.hooks and not manifest.hooks:  # a chart may create an account for its hooks, and again for good
            result[manifest.identity] = manifest
        elif first.body != manifest.body and bool(first.hooks) is bool(manifest.hooks):
            raise FormulaError(f"{manifest.place}: {manifest.label} is also {first.place}, with other content. Keep one.")
    return [*result.values()]


def _items(body: Any, place: str) -> Iterator[tuple[str, Any]]:
    """Yield a document, or each of its items. For kubectl, whatever has ``items`` is a list."""
    if isinstance(body, dict) and isinstance(body.get("items", ""), (list, type(None))):
        implied = {"apiVersion": body.get("apiVersion"), "kind": str(body.get("kind") or "").removesuffix("List")}  # of a PodList
        for number, item in enumerate(body["items"] or (), 1):
            is_bare = implied["kind"] and isinstance(item, dict)
            yield from _items(implied | item if is_bare else item, f"item {number} of {place}")
    else:
        yield place, body


def _declared(body: Any, place: str) -> dict[str, Any]:
    """Return what is to be applied of a document. Errors show no value, because the document may be a Secret."""
    if not isinstance(body, dict):
        raise FormulaError(f"{place}: expected an object, found {'a list' if isinstance(body, list) else 'a single value'}")
    metadata = body["metadata"] if isinstance(body.get("metadata"), dict) else {}
    given = {"apiVersion": body.get("apiVersion"), "kind": body.get("kind"), "metadata.name": metadata.get("name")}
    for key, value in given.items():
        if value is None:
            advice = ". generateName would make a new object each time" if metadata.get("generateName") else ""
            raise FormulaError(f"{place}: has no {key}{advice}")
        if not isinstance(value, str) or not re.fullmatch(FORMS[key][0], value):
            raise FormulaError(
                f"{place}: {key} is not {FORMS[key][1] if isinstance(value, str) else 'a text. Write it in quotes'}"
            )
    if not isinstance(metadata.get("namespace"), (str, type(None))):
        raise FormulaError(f"{place}: metadata.namespace is not a text. Write it in quotes")
    if metadata.get("namespace") and not re.fullmatch(FORMS["metadata.name"][0], metadata["namespace"]):
        raise FormulaError(f"{place}: metadata.namespace is not {FORMS['metadata.name'][1]}")
    metadata = {key: value for key, value in metadata.items() if key not in GENERATED and value is not None}
    texts, data = body.get("stringData"), body.get("data") or {}
    if (body["apiVersion"], body["kind"]) == ("v1", "Secret") and isinstance(texts, dict) and isinstance(data, dict):
        # The API server keeps no record of who has written stringData, so a key that leaves the file would stay in the Secret.
        encoded = {key: base64.b64encode(text.encode()).decode() for key, text in texts.items() if isinstance(text, str)}
        body = body | {"data": data | encoded, "stringData": {key: text for key, text in texts.items() if key not in encoded}}
        if not body["stringData"]:
            del body["stringData"]
    return {key: value for key, value in body.items() if key != "status"} | {"metadata": metadata}


def reserved(cfg: Shared) -> list[Manifest]:
    """Return the objects that other keys of the pillar maintain. The ``entry`` of each is that key."""
    bodies = [
        {"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": namespace}}
        for (kind, namespace, name), version in coredns.OWN_OBJECTS.items()
        if cfg["coredns"]["managed"]
    ]
    return [
        *(Manifest(f"objects:{name}", "", body) for name, body in cfg["objects"].items()),
        *(Manifest("coredns:managed", "", body) for body in bodies),
    ]


def conflicts(manifests: Iterable[Manifest], others: Iterable[Manifest]) -> dict[str, str]:
    """Return an error for each file that declares an object of another entry differently, as each would undo the other."""
    known = {own.identity: own for own in others}
    errors: dict[str, str] = {}
    for manifest in (own for own in manifests if own.place):
        first = known.setdefault(manifest.identity, manifest)
        if first.body != manifest.body:
            other = f"objects:{first.entry}, {first.place}" if first.place else first.entry
            errors.setdefault(
                manifest.entry, f"{manifest.place}: {manifest.label} is also in {other}, with other content. Keep one."
            )
    return errors


def premature(manifests: Iterable[Manifest], others: Sequence[Manifest]) -> dict[str, str]:
    """Return an error for each file that an inline object needs. A new cluster gets those objects first, and would fail there."""
    present = {*kinds.OWN_NAMESPACES, *(own.name for own in others if own.kind == "Namespace")}
    defined = {own.defined_group for own in others}
    errors: dict[str, str] = {}
    for manifest in (own for own in manifests if own.stage <= Stage.DEFINITIONS):
        for other in others:
            is_inside = manifest.kind == "Namespace" and other.namespace == manifest.name and manifest.name not in present
            if is_inside or (other.group == manifest.defined_group and other.group not in {"", *defined}):
                advice = "which is applied before all files. Move that object into a file, or into an entry with `pillar`."
                errors.setdefault(manifest.entry, f"its {manifest.label} is needed by {other.entry}, {advice}")
    return errors


def unknown(group: str, kind: str) -> None:
    """Stand for the ``Scopes`` of a cluster that does not exist yet."""


def scoped(manifests: Iterable[Manifest], scopes: Scopes) -> list[Manifest]:
    """Return the objects, each with the scope of its kind. Only for a kind that nobody knows yet, its name has to tell."""

    def is_cluster_wide(own: Manifest) -> bool:
        if own.group in kinds.BUILT_IN:
            return own.kind in kinds.BUILT_IN[own.group]
        if (known := scopes(own.group, own.kind)) is not None:
            return known
        return not own.body["metadata"].get("namespace") and bool(kinds.SOUNDS_CLUSTER_WIDE.fullmatch(own.kind))

    return [replace(own, is_cluster_wide=True) if is_cluster_wide(own) else own for own in manifests]


def _with_definitions(manifests: Iterable[Manifest], scopes: Scopes) -> Scopes:
    """Return ``scopes`` with the kinds that CRDs among the objects define."""
    defined = {
        (own.defined_group, str(value_at(own.body, "spec", "names", "kind"))): value_at(own.body, "spec", "scope") == "Cluster"
        for own in manifests
        if own.kind == CRD
    }
    return lambda group, kind: defined[group, kind] if (group, kind) in defined else scopes(group, kind)


def read_all(
    entries: Mapping[str, ManifestFile],
    contents: Mapping[str, object],
    others: Sequence[Manifest],
    scopes: Scopes = unknown,
) -> tuple[list[Manifest], dict[str, str]]:
    """
    Return the objects of all sound files in order, and the error of each other file. A missing file's content is None.

    ``scopes`` has what the API server knows of custom kinds.
    """
    files, manifests, errors = dict[str, list[Manifest]](), list[Manifest](), dict[str, str]()
    for name, entry in entries.items():
        try:
            files[name] = _read(name, entry, contents[name])
        except FormulaError as exc:
            errors[name] = str(exc)
    scopes = _with_definitions([*others, *(own for file in files.values() for own in file)], scopes)
    others, faults = scoped(others, scopes), dict[str, str]()
    for name, file in files.items():
        try:
            manifests += _unique(scoped(file, scopes))
        except FormulaError as exc:
            faults[name] = str(exc)
    faults |= premature(manifests, others) | conflicts(manifests, others)
    errors |= {name: f"{subject(name, entries[name])}, {error}" for name, error in faults.items()}
    names = [*entries]
    return sorted((own for own in manifests if own.entry not in errors), key=lambda own: position(own, names)), errors


def position(manifest: Manifest, names: Sequence[str]) -> list[int]:
    """Return an object's place in the order of all files. A declared Namespace comes before one that an entry only names."""
    return [int(manifest.stage), int(manifest.is_implied), names.index(manifest.entry), manifest.number]

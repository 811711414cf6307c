"""This module describes the resources that an API server stores, and resolves their names as kubectl does."""

import urllib.parse
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from k8s_core.errors import FormulaError
from k8s_core.model.util import messages

Object = dict[str, Any]


@dataclass(frozen=True)
class Resource:
    """Describes a built-in or custom resource of the API."""

    group: str
    versions: tuple[str, ...]  # the served versions; the first is the one to read
    plural: str
    kind: str
    namespaced: bool
    aliases: tuple[str, ...] = ()  # singular and short names
    categories: tuple[str, ...] = ()
    custom: bool = False
    converted: bool = False  # a webhook converts between its versions
    writable_status: bool = False  # it has no status subresource, so ``status`` is a field like any other

    @property
    def name(self) -> str:
        """Return the plural with its group, such as ``secrets`` or ``deployments.apps``."""
        return f"{self.plural}.{self.group}" if self.group else self.plural

    def api_version(self, version: str) -> str:
        return f"{self.group}/{version}" if self.group else version

    def path(self, version: str, namespace: str = "") -> str:
        scope = f"/namespaces/{urllib.parse.quote(namespace, safe='')}" if namespace else ""
        root = "apis" if self.group else "api"
        return f"/{root}/{self.api_version(version)}{scope}/{self.plural}"


def discovered(api_version: str, entry: Mapping[str, Any]) -> Resource:
    """Return the resource of an entry in an APIResourceList."""
    group, _, version = api_version.rpartition("/")
    aliases = (entry.get("singularName") or entry["kind"].lower(), *entry.get("shortNames", ()))
    categories = tuple(entry.get("categories", ()))
    return Resource(group, (version,), entry["name"], entry["kind"], entry["namespaced"], aliases, categories)


def defined(definition: Mapping[str, Any]) -> Resource:
    """Return the resource of a CustomResourceDefinition. The storage version comes first, as it needs no conversion."""
    spec = definition["spec"]
    names = spec["names"]
    served = sorted((version for version in spec["versions"] if version["served"]), key=lambda version: not version["storage"])
    return Resource(
        spec["group"],
        tuple(version["name"] for version in served),
        names["plural"],
        names["kind"],
        spec["scope"] == "Namespaced",
        (names.get("singular") or names["kind"].lower(), *names.get("shortNames", ())),
        tuple(names.get("categories", ())),
        custom=True,
        converted=spec.get("conversion", {}).get("strategy") == "Webhook",
        writable_status=not any("status" in (version.get("subresources") or {}) for version in spec["versions"]),
    )


def named(word: str, resources: Sequence[Resource]) -> list[Resource]:
    """Return the resources that ``NAME``, ``NAME.GROUP`` or ``NAME.VERSION.GROUP`` can mean. kubectl takes the first."""
    name, _, qualifier = word.lower().partition(".")
    version, _, group = qualifier.partition(".")
    candidates = [resource for resource in resources if name in (resource.plural, resource.kind.lower(), *resource.aliases)]
    candidates.sort(key=lambda resource: name not in (resource.plural, resource.kind.lower()))  # a short name counts last
    if not qualifier:
        return candidates
    return (
        [resource for resource in candidates if resource.group == qualifier]
        or [resource for resource in candidates if resource.group == group and version.startswith("v")]
        or [resource for resource in candidates if resource.group.startswith(qualifier)]
    )


def in_category(word: str, resources: Sequence[Resource]) -> list[Resource]:
    """Return the resources of a category such as ``all``. Raises FormulaError if there are none."""
    if members := [resource for resource in resources if word.lower() in resource.categories]:
        return members
    known = [name for resource in resources for name in (resource.name, resource.plural, *resource.aliases)]
    raise FormulaError(f"kind: the backup has no kind {word}{messages.hint(word.lower(), known)}.")


@dataclass(frozen=True)
class Selection:
    """Selects objects in a backup. An empty field matches all objects."""

    namespaces: tuple[str, ...] = ()
    kinds: tuple[str, ...] = ()
    names: tuple[str, ...] = ()

    def __str__(self) -> str:
        fields = {"namespace": self.namespaces, "kind": self.kinds, "name": self.names}
        return " ".join(f"{argument}={','.join(words)}" for argument, words in fields.items() if words)

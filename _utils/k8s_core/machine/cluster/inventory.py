"""List the resources that an API server stores. Names are as in an EncryptionConfiguration: ``deployments.apps``."""

from collections.abc import Callable, Iterator
from typing import NamedTuple

from k8s_core.machine.clients.apiserver import Client, Object
from k8s_core.model.backups import resources
from k8s_core.model.backups.resources import Resource

SERVICES, DEFINITIONS = "/apis/apiregistration.k8s.io/v1/apiservices", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
PAGE = 100  # whole objects, of up to 1.5 MiB each
Discover = Callable[[str], Object | None]  # returns the API server's document at a path, or None to leave it out


class ApiResources(NamedTuple):
    resources: list[Resource]  # the built-in ones first
    aggregated: list[str]


def of(client: Client) -> ApiResources:
    """Return the resources; custom ones by their definitions, as discovery lags after a start. Raises ApiError."""
    external = aggregated(client)
    built_in: dict[str, Resource] = {}
    # The data may still have the APIService of a version that another release served, which is not found.
    for version, entry in _stored(lambda path: None if path.removeprefix("/apis/") in external else client.find(path)):
        if "/" not in entry["name"]:
            resource = resources.discovered(version, entry)
            built_in.setdefault(resource.name, resource)
    custom = {resource.name: resource for resource in map(resources.defined, client.items(DEFINITIONS, limit=PAGE))}
    return ApiResources([*(resource for name, resource in built_in.items() if name not in custom), *custom.values()], external)


def aggregated(client: Client) -> list[str]:
    """Return the groups and versions of other servers, which have their own storage."""
    specs = (item["spec"] for item in client.items(SERVICES))
    return [f"{spec['group']}/{spec['version']}" for spec in specs if spec.get("service")]


def names(discover: Discover) -> list[str]:
    return [*dict.fromkeys(f"{entry['name']}.{version.rpartition('/')[0]}".rstrip(".") for version, entry in _stored(discover))]


def collection(resource: str, discover: Discover) -> str | None:
    """Return the path of all objects of a resource; None if the API server has no such resource."""
    return next(collections(resource, discover), None)


def collections(resource: str, discover: Discover) -> Iterator[str]:
    """Yield the path of ``collection`` for each version that is served, the preferred one first."""
    name, _, group = resource.partition(".")
    if not group:
        yield f"/api/v1/{name}"
        return
    for version in (discover(f"/apis/{group}") or {"versions": []})["versions"]:
        root = f"/apis/{version['groupVersion']}"
        if name in [entry["name"] for entry in (discover(root) or {"resources": []})["resources"]]:
            yield f"{root}/{name}"


def _stored(discover: Discover) -> Iterator[tuple[str, Object]]:
    """Yield group version and discovery entry of each resource that can be watched. Others, such as reviews, are not stored."""
    groups = (discover("/apis") or {"groups": []})["groups"]
    for version in ("v1", *(version["groupVersion"] for group in groups for version in group["versions"])):
        for entry in (discover(f"/apis/{version}" if "/" in version else f"/api/{version}") or {}).get("resources") or ():
            if "watch" in entry["verbs"]:
                yield version, entry

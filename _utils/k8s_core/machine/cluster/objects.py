"""Compare and apply the few objects that a cluster needs from its installer, through this controller's API server."""

import urllib.parse
from typing import Any

from k8s_core.errors import FormulaError, log_ignored
from k8s_core.machine.clients import apiserver
from k8s_core.machine.clients.apiserver import ApiError, Client, Object
from k8s_core.model.config import schema
from k8s_core.model.config.types import Instance
from k8s_core.model.formats import go_yaml

BOOKKEEPING = ("managedFields", "resourceVersion", "generation")


def differences(api: Instance, document: Object) -> dict[str, Any]:
    """Return old and new of each field in which the cluster's object differs. Fields that ``document`` lacks do not count."""
    document = declared(document)
    with Client(api) as client:
        if (present := client.find(path := _path(client, document))) is None:
            return {"object": {"old": None, "new": f"{document['kind']} {document['metadata']['name']}"}}
        changed = [key for key, value in document.items() if not covers(present.get(key), value)]
        # The API server drops empty values, and rewrites others. It is asked only now, as a dry run passes admission webhooks.
        if changed and (result := _dry_run(client, path, document)):
            changed = [key for key in changed if _stored(result, key) != _stored(present, key)]
    if changed and document["kind"] == "Secret":
        return dict.fromkeys(changed, "changed (secret, not shown)")
    return {key: {"old": present.get(key), "new": document[key]} for key in changed}


def apply(api: Instance, document: dict[str, Any]) -> None:
    """Apply ``document`` by server-side apply (https://kubernetes.io/docs/reference/using-api/server-side-apply/)."""
    with Client(api) as client:
        patch(client, _path(client, document), declared(document))


def declared(document: dict[str, Any]) -> dict[str, Any]:
    """Return what the formula manages of a manifest. The rules of an aggregated role belong to the controller manager."""
    is_aggregated = document["kind"] == "ClusterRole" and document.get("aggregationRule")
    return {key: value for key, value in document.items() if not (is_aggregated and key == "rules")}


def patch(client: Client, path: str, document: Object, is_dry_run: bool = False) -> Object:
    """Apply a document, and return the object that the API server has made of it. Raises ApiError."""
    # Server-side apply always refuses unknown fields. Its validation would only parse the document again, to find repeated keys.
    path = f"{path}?fieldManager={schema.FORMULA}&force=true&fieldValidation=Ignore{'&dryRun=All' if is_dry_run else ''}"
    return client.call(path, "PATCH", go_yaml.flow(document), content_type="application/apply-patch+yaml")


def _dry_run(client: Client, path: str, document: Object) -> Object | None:
    try:
        return patch(client, path, document, is_dry_run=True)
    except ApiError as exc:
        if exc.status == apiserver.NO_ANSWER:
            raise
        log_ignored(exc)  # the real request reports it
        return None


def _stored(document: dict[str, Any], field: str) -> object:
    """Return what an object of the API server has for a declared field, without the record of who wrote it when."""
    if field == "metadata":
        return {key: value for key, value in document[field].items() if key not in BOOKKEEPING}
    return document.get("data" if (document["kind"], field) == ("Secret", "stringData") else field)


def _path(client: Client, document: Object) -> str:
    if not (kind := kinds(client, document["apiVersion"]).get(document["kind"])):
        raise FormulaError(f"the API server knows no {document['kind']} in {document['apiVersion']}")
    return path_of(document, kind)


def kinds(client: Client, version: str) -> dict[str, Object]:
    """Return what the API server says of each kind that it serves in an ``apiVersion``."""
    resources = (client.find(_root(version)) or {}).get("resources", [])
    return {resource["kind"]: resource for resource in resources if "/" not in resource["name"]}


def _root(version: str) -> str:
    return f"/apis/{version}" if "/" in version else f"/api/{version}"


def path_of(document: Object, kind: Object) -> str:
    """Return the API path of an object. ``kind`` is from ``kinds``."""
    name, namespace = (urllib.parse.quote(str(document["metadata"].get(key) or ""), safe=":") for key in ("name", "namespace"))
    scope = f"namespaces/{namespace}/" if namespace else ""
    return f"{_root(document['apiVersion'])}/{scope}{kind['name']}/{name}"


def covers(present: object, wanted: object) -> bool:
    """Tell whether a value of the cluster has all that is declared. It may have more."""
    if isinstance(wanted, dict):
        return isinstance(present, dict) and all(covers(present.get(key), value) for key, value in wanted.items())
    if isinstance(wanted, list):  # the API server completes items, too
        return isinstance(present, list) and len(present) == len(wanted) and all(map(covers, present, wanted))
    return present == wanted

"""The few objects that a cluster needs from its installer, compared and applied through this node's API server."""

import json
import urllib.parse
from typing import Any

from k8s_core.errors import FormulaError, log_ignored
from k8s_core.model.config import schema
from k8s_core.model.config.types import Instance
from k8s_core.model.formats import go_yaml
from k8s_core.node.clients import readiness
from k8s_core.system import https

BOOKKEEPING = ("managedFields", "resourceVersion", "generation")


def differences(api: Instance, document: dict[str, Any]) -> dict[str, Any]:
    """
    Return how the cluster's object differs from ``document``: a dictionary of field to old and new, {} when it does not. Fields
    that ``document`` does not name may have any value.
    """
    document = _declared(document)
    with https.Session() as session:
        answer = readiness.api(api, path := _path(api, document, session), session=session)
    if answer["status"] == 404:
        return {"object": {"old": None, "new": _said(document)}}
    present = _parsed(answer, document)
    changed = [key for key, value in document.items() if not _covers(present.get(key), value)]
    # The API server drops empty values, and rewrites others. It is asked only now, as a dry run passes the admission webhooks.
    if changed and (trial := _patch(api, path, document, "&dryRun=All"))["status"] == 200:
        result = _parsed(trial, document)
        changed = [key for key in changed if _stored(result, key) != _stored(present, key)]
    if changed and document["kind"] == "Secret":
        return dict.fromkeys(changed, "changed (secret, not shown)")
    return {key: {"old": present.get(key), "new": document[key]} for key in changed}


def apply(api: Instance, document: dict[str, Any]) -> None:
    """Apply ``document`` by server-side apply (https://kubernetes.io/docs/reference/using-api/server-side-apply/)."""
    _checked(_patch(api, _path(api, document), _declared(document)), document)


def listed(api: Instance, path: str) -> list[dict[str, Any]]:
    """
    Return the objects at a path of the API.

    Raises FormulaError if the API server does not answer, or refuses.
    """
    try:
        answer = readiness.api(api, path)
    except OSError as exc:
        raise FormulaError(f"the API server of this node does not answer: {exc}") from exc
    if answer["status"] != 200:
        raise FormulaError(f"the API server said {answer['status']} to {path}")
    items: list[dict[str, Any]] = json.loads(answer["body"])["items"]
    return items


def _declared(document: dict[str, Any]) -> dict[str, Any]:
    """The rules of an aggregated role belong to the controller manager, although manifests usually have ``rules: []``."""
    is_aggregated = document["kind"] == "ClusterRole" and document.get("aggregationRule")
    return {key: value for key, value in document.items() if not (is_aggregated and key == "rules")}


def _patch(api: Instance, path: str, document: dict[str, Any], options: str = "") -> https.Answer:
    # Not JSON: the API server reads this as YAML, which refuses the surrogate pairs that JSON writes for an emoji.
    body = go_yaml.dump(json.loads(json.dumps(document)))
    path = f"{path}?fieldManager={schema.FORMULA}&force=true{options}"
    return readiness.api(api, path, method="PATCH", body=body, content_type="application/apply-patch+yaml")


def _stored(document: dict[str, Any], field: str) -> object:
    """Return what an object of the API server has for a declared field, without the record of who wrote it when."""
    if field == "metadata":
        return {key: value for key, value in document[field].items() if key not in BOOKKEEPING}
    return document.get("data" if (document["kind"], field) == ("Secret", "stringData") else field)


def _path(api: Instance, document: dict[str, Any], session: https.Session | None = None) -> str:
    """Return the API path of an object; the plural of its kind is asked of the API server."""
    version = document["apiVersion"]
    root = f"/apis/{version}" if "/" in version else f"/api/{version}"
    kinds = _parsed(readiness.api(api, root, session=session), document).get("resources", [])
    plural = next((kind["name"] for kind in kinds if kind["kind"] == document["kind"] and "/" not in kind["name"]), None)
    if plural is None:
        raise FormulaError(f"the API server knows no {document['kind']} in {version}")
    name, namespace = (urllib.parse.quote(str(document["metadata"].get(key) or ""), safe=":") for key in ("name", "namespace"))
    return f"{root}/{f'namespaces/{namespace}/' if namespace else ''}{plural}/{name}"


def _checked(answer: https.Answer, document: dict[str, Any]) -> str:
    if answer["status"] not in (200, 201):
        raise FormulaError(f"{_said(document)}: the API server said {answer['status']}: {answer['body'][:300]}")
    return answer["body"]


def _parsed(answer: https.Answer, document: dict[str, Any]) -> dict[str, Any]:
    """Return the object that the API server answered with."""
    text = _checked(answer, document)
    try:
        body = json.loads(text)
    except ValueError as exc:
        log_ignored(exc)
        body = None
    if not isinstance(body, dict):
        raise FormulaError(f"{_said(document)}: the API server answered with something else: {text[:300]}")
    return body


def _said(document: dict[str, Any]) -> str:
    return f"{document['kind']} {document['metadata']['name']}"


def _covers(present: object, wanted: object) -> bool:
    if isinstance(wanted, dict):
        return isinstance(present, dict) and all(_covers(present.get(key), value) for key, value in wanted.items())
    if isinstance(wanted, list):  # the API server completes items, too
        return isinstance(present, list) and len(present) == len(wanted) and all(map(_covers, present, wanted))
    return present == wanted

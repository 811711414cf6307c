"""The few objects that a cluster needs from its installer, compared and applied through this node's API server."""

import json
import urllib.parse
from typing import Any

from k8s_core.errors import FormulaError, log_ignored
from k8s_core.model.config import schema
from k8s_core.model.config.rows import ApiRow
from k8s_core.model.formats import go_yaml
from k8s_core.node.component import endpoint
from k8s_core.system import https


def differences(api: ApiRow, document: dict[str, Any]) -> dict[str, Any]:
    """
    Return how the cluster's object differs from ``document``: a dictionary of field to old and new, {} when it does not. Fields
    that ``document`` does not name may have any value.
    """
    with https.Session() as session:
        answer = endpoint.api(api, _path(api, document, session), session=session)
    if answer["status"] == 404:
        return {"object": {"old": None, "new": _said(document)}}
    present = _parsed(answer, document)
    changed = [key for key, value in document.items() if not _covers(present.get(key), value)]
    if changed and document["kind"] == "Secret":
        return dict.fromkeys(changed, "changed (secret, not shown)")
    return {key: {"old": present.get(key), "new": document[key]} for key in changed}


def apply(api: ApiRow, document: dict[str, Any]) -> None:
    """Apply ``document`` by server-side apply (https://kubernetes.io/docs/reference/using-api/server-side-apply/)."""
    path = f"{_path(api, document)}?fieldManager={schema.FORMULA}&force=true"
    # Not JSON: the API server reads this as YAML, which refuses the surrogate pairs that JSON writes for an emoji.
    body = go_yaml.dump(json.loads(json.dumps(document)))
    answer = endpoint.api(api, path, method="PATCH", body=body, content_type="application/apply-patch+yaml")
    _checked(answer, document)


def listed(api: ApiRow, path: str) -> list[dict[str, Any]]:
    """
    Return the objects at a path of the API.

    Raises FormulaError if the API server does not answer, or refuses.
    """
    try:
        answer = endpoint.api(api, path)
    except OSError as exc:
        raise FormulaError(f"the API server of this node does not answer: {exc}") from exc
    if answer["status"] != 200:
        raise FormulaError(f"the API server said {answer['status']} to {path}")
    items: list[dict[str, Any]] = json.loads(answer["body"])["items"]
    return items


def _path(api: ApiRow, document: dict[str, Any], session: https.Session | None = None) -> str:
    """Return the API path of an object; the plural of its kind is asked of the API server."""
    version = document["apiVersion"]
    root = f"/apis/{version}" if "/" in version else f"/api/{version}"
    kinds = _parsed(endpoint.api(api, root, session=session), document).get("resources", [])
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

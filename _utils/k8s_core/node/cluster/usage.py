"""What this node's API server knows of the clients that another minor release could break."""

import urllib.parse
from collections.abc import Iterator
from typing import Any

from k8s_core.errors import FormulaError, suppress
from k8s_core.model import upgrade
from k8s_core.model.config.releases import minor
from k8s_core.model.config.schema import API
from k8s_core.model.config.types import Component, Components
from k8s_core.node.clients import readiness
from k8s_core.node.cluster import stored
from k8s_core.node.generation import disk
from k8s_core.system import https

PAGE = 500


def collect(api: Component) -> upgrade.Usage:
    """Raises FormulaError if the API server cannot be asked."""
    if not readiness.serves(api):
        raise FormulaError("it is not ready")
    with https.Session() as session:
        metrics = stored.request(api, "/metrics", session, accept="text/plain")
        if metrics["status"] != 200:
            raise FormulaError(f"it returned status {metrics['status']} for /metrics")
        kubelets = {
            node["metadata"]["name"]: node.get("status", {}).get("nodeInfo", {}).get("kubeletVersion", "").removeprefix("v")
            for node in items(api, "/api/v1/nodes", session)
        }
    return {"release": disk.release(api["home"]) or "", "apis": upgrade.deprecated_apis(metrics["body"]), "kubelets": kubelets}


def refusals(changing: Components) -> list[str]:
    """For the preflight. An API server that cannot be asked refuses nothing, as the change may be its repair."""
    api = changing.get(API)
    live = disk.release(api["home"]) if api else None
    if api and live and minor(live) != minor(api["release"]) and api["mode"] == "automatic":
        with suppress(FormulaError, OSError, ValueError):
            return upgrade.judge(api["release"], {api["minion"]: collect(api)}, api["ignore"]).errors
    return []


def items(api: Component, path: str, session: https.Session, limit: int = PAGE, **options: Any) -> Iterator[dict[str, Any]]:
    """Yield the objects of a collection, page by page."""
    query: dict[str, object] = {"limit": limit}
    while True:
        page = stored.get(api, path.rpartition("/")[2], f"{path}?{urllib.parse.urlencode(query)}", session, **options)
        yield from page["items"] or ()
        query["continue"] = page["metadata"].get("continue")
        if not query["continue"]:
            return

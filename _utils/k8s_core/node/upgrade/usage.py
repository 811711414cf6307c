"""What this node's API server knows of the clients that another minor release could break."""

import urllib.parse
from collections.abc import Iterator
from typing import Any

from k8s_core.errors import FormulaError, suppress
from k8s_core.model import upgrade
from k8s_core.model.config.releases import minor
from k8s_core.model.config.rows import Components, Row
from k8s_core.model.config.schema import API
from k8s_core.node.component import endpoint
from k8s_core.node.encryption import stored
from k8s_core.node.generation import disk
from k8s_core.system import https

PAGE = 500


def collect(row: Row) -> upgrade.Usage:
    """Raises FormulaError if the API server cannot be asked."""
    if not endpoint.serves(row):
        raise FormulaError("it is not ready")
    with https.Session() as session:
        metrics = stored.request(row, "/metrics", session, accept="text/plain")
        if metrics["status"] != 200:
            raise FormulaError(f"it returned status {metrics['status']} for /metrics")
        kubelets = {
            node["metadata"]["name"]: node.get("status", {}).get("nodeInfo", {}).get("kubeletVersion", "").removeprefix("v")
            for node in items(row, "/api/v1/nodes", session)
        }
    return {"release": disk.release(row["home"]) or "", "apis": upgrade.deprecated_apis(metrics["body"]), "kubelets": kubelets}


def refusals(changing: Components) -> list[str]:
    """For the preflight. An API server that cannot be asked refuses nothing, as the change may be its repair."""
    row = changing.get(API)
    live = disk.release(row["home"]) if row else None
    if row and live and minor(live) != minor(row["release"]) and row["mode"] == "automatic":
        with suppress(FormulaError, OSError, ValueError):
            return upgrade.judge(row["release"], {row["minion"]: collect(row)}, row["ignore"]).errors
    return []


def items(row: Row, path: str, session: https.Session, limit: int = PAGE, **options: Any) -> Iterator[dict[str, Any]]:
    """Yield the objects of a collection, page by page."""
    query: dict[str, object] = {"limit": limit}
    while True:
        page = stored.get(row, path.rpartition("/")[2], f"{path}?{urllib.parse.urlencode(query)}", session, **options)
        yield from page["items"] or ()
        query["continue"] = page["metadata"].get("continue")
        if not query["continue"]:
            return

"""Ask an API server, live or in the sandbox, which resources it stores, and read their objects page by page."""

import json
import time
import urllib.parse
from collections.abc import Iterator
from typing import NamedTuple

from k8s_core.errors import FormulaError, log_ignored, suppress
from k8s_core.model import resources
from k8s_core.model.config.types import Component
from k8s_core.model.resources import Object, Resource
from k8s_core.node.clients import readiness
from k8s_core.node.rehearsal import sandbox
from k8s_core.system import https

JSON = "application/json"
PAGE = 100  # whole objects, of up to 1.5 MiB each
TRIES, PAUSE_S = 5, 1
NO_ANSWER, TOO_MANY = 0, 429  # an API server answers the latter while a cache fills
SERVICES, DEFINITIONS = "/apis/apiregistration.k8s.io/v1/apiservices", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"


class Refused(FormulaError):
    """A request failed. ``reason`` is the server's, and may quote a stored object."""

    def __init__(self, path: str, status: int, reason: str) -> None:
        super().__init__(f"{path.partition('?')[0]}: " + (f"the API server returned status {status}" if status else reason))
        self.status, self.reason = status, reason


class Inventory(NamedTuple):
    resources: list[Resource]  # the built-in ones first
    aggregated: list[str]  # groups and versions of other servers, which have their own storage


class Server:
    """``row`` is that of the live API server, or what ``sandbox.adapt`` returned. Lists are read at ``revision``, if any."""

    def __init__(self, component: Component, session: https.Session, revision: int = 0) -> None:
        self.component, self._session, self.revision = component, session, revision

    def get(self, path: str, accept: str = JSON, probe: bool = False) -> Object:
        """Raises Refused. A ``probe`` is tried once, and briefly."""
        for _ in range(0 if probe else TRIES - 1):
            try:
                return self._get(path, accept, probe)
            except Refused as exc:
                log_ignored(exc)
                if exc.status not in (NO_ANSWER, TOO_MANY):
                    raise
            time.sleep(PAUSE_S)
        return self._get(path, accept, probe)

    def items(self, path: str, name: str = "", accept: str = JSON, limit: int = PAGE) -> Iterator[Object]:
        """Yield the objects of a collection, or those with this name. Raises Refused."""
        escaped = name.translate({ord(character): f"\\{character}" for character in "\\,="})
        query = {"limit": str(limit)} | ({"fieldSelector": f"metadata.name={escaped}"} if name else {})
        start = {"resourceVersion": str(self.revision), "resourceVersionMatch": "Exact"} if self.revision else {}
        while True:
            page = self.get(f"{path}?{urllib.parse.urlencode(query | start)}", accept)
            yield from page["items"] or ()
            if not page["metadata"].get("continue"):
                return
            start = {"continue": page["metadata"]["continue"]}

    def inventory(self) -> Inventory:
        """Custom resources come from their definitions, as discovery lists them only a while after a start. Raises Refused."""
        services = [service["spec"] for service in self.items(SERVICES)]
        aggregated = [f"{spec['group']}/{spec['version']}" for spec in services if spec.get("service")]
        versions = [version["groupVersion"] for group in self.get("/apis")["groups"] for version in group["versions"]]
        built_in: dict[str, Resource] = {}
        for version in [version for version in ("v1", *versions) if version not in aggregated]:
            for entry in self._discover(version):
                if "watch" in entry["verbs"] and "/" not in entry["name"]:
                    resource = resources.discovered(version, entry)
                    built_in.setdefault(resource.name, resource)
        custom = {resource.name: resource for resource in map(resources.defined, self.items(DEFINITIONS))}
        return Inventory([*(resource for name, resource in built_in.items() if name not in custom), *custom.values()], aggregated)

    def _discover(self, version: str) -> list[Object]:
        try:
            return list(self.get(f"/apis/{version}" if "/" in version else f"/api/{version}")["resources"] or ())
        except Refused as exc:
            if exc.status == 404:  # the data still have the APIService of a version that another release served
                return []
            raise

    def _get(self, path: str, accept: str, probe: bool) -> Object:
        def request() -> https.Answer:
            return readiness.api(self.component, path, session=self._session, accept=accept, probe=probe)

        try:
            answer = sandbox.inside(request) if "stands_for" in self.component else request()
        except OSError as exc:
            raise Refused(path, NO_ANSWER, f"the API server does not answer: {exc}") from exc
        if answer["status"] == 200:
            return dict(json.loads(answer["body"]))
        reason = answer["body"].strip()
        with suppress(ValueError, KeyError, TypeError):
            reason = json.loads(reason)["message"]
        raise Refused(path, answer["status"], reason[:300])

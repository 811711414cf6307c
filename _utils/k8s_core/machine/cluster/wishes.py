"""Read the owners of pods, of any API group, and how many pods they want."""

from collections.abc import Sequence
from urllib.parse import quote

from k8s_core.errors import suppress
from k8s_core.machine.clients.apiserver import ApiError, Client, Object
from k8s_core.model.nodes import debts, drain
from k8s_core.model.nodes.debts import Owner, Wish
from k8s_core.model.nodes.drain import WorkloadKey

MAX_DEPTH = 8  # of a chain of owners, which may be a circle


class Owners:
    """Finds owners through the API's discovery, which it reads once for each group."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._resources: dict[str, tuple[str, list[Object]]] = {}

    def chain(self, pod: Object) -> list[Owner]:
        """Return the object of a pod's workload, then the owner of that, and so on; [] if the first cannot be read."""
        namespace, kind, name = WorkloadKey.parse(drain.replica_of(pod))
        chain, child, is_complete = list[Owner](), pod, False
        with suppress(ApiError):
            while len(chain) < MAX_DEPTH and (reference := drain.controller(child)):
                chain.append(Owner(apiVersion=reference["apiVersion"], kind=reference["kind"], name=reference["name"]))
                child = self._client.find(self._locate(namespace, chain[-1])[0]) or {"metadata": {}}
            is_complete = True
        # A Deployment replaces its ReplicaSets, so their wishes say nothing.
        start = next((index for index, owner in enumerate(chain) if (owner["kind"], owner["name"]) == (kind, name)), 0)
        return chain[start:] if is_complete or start + 1 < len(chain) else []

    def wish(self, namespace: str, chain: Sequence[Owner]) -> Wish:
        """Return how many pods the first of a chain of owners wants. That is unknown if an owner cannot be read."""
        with suppress(ApiError):
            for owner in chain:
                if (document := self._find(namespace, owner)) and not drain.is_leaving(document):
                    path, has_scale = self._locate(namespace, owner)
                    wish = debts.wish_of(document, self._client.call(f"{path}/scale") if has_scale else None)
                    return wish if owner is chain[0] else debts.wish_after_deletion(chain[0]["name"], document, wish)
            return Wish(0, is_exact=True) if chain else Wish()
        return Wish()

    def _find(self, namespace: str, owner: Owner) -> Object | None:
        """Return an owner; None if it is gone, also with its whole kind. An API server that is starting responds with 503."""
        try:
            return self._client.call(self._locate(namespace, owner)[0])
        except ApiError as exc:
            if exc.status != 404:
                raise
            return None

    def _locate(self, namespace: str, owner: Owner) -> tuple[str, bool]:
        """Return the path of an owner, and whether it has the subresource ``scale``. Raises ApiError."""
        if owner["apiVersion"] not in self._resources:
            self._resources[owner["apiVersion"]] = self._discover(owner["apiVersion"])
        root, resources = self._resources[owner["apiVersion"]]
        for resource in resources:
            if resource["kind"] == owner["kind"] and "/" not in resource["name"]:
                scope = f"{root}/namespaces/{namespace}" if resource["namespaced"] else root
                has_scale = any(other["name"] == f"{resource['name']}/scale" for other in resources)
                return f"{scope}/{resource['name']}/{quote(owner['name'], safe='')}", has_scale
        raise ApiError(root, 404, f"it has no kind {owner['kind']}")

    def _discover(self, version: str) -> tuple[str, list[Object]]:
        """Return the path and the resources of a group's version. A reference keeps its version after the API has dropped it."""
        group = quote(version.rpartition("/")[0], safe="")
        root = f"/apis/{group}/{quote(version.rpartition('/')[2], safe='')}" if group else "/api/v1"
        if not (document := self._client.find(root)):
            root = f"/apis/{self._client.call(f'/apis/{group}').get('preferredVersion', {}).get('groupVersion')}"
            document = self._client.call(root)
        return root, document.get("resources") or []

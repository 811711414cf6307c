"""Ask the API server which kinds it serves, and read many objects of any kind with few requests."""

from collections.abc import Collection, Iterable

from k8s_core.errors import log_ignored
from k8s_core.machine.clients.apiserver import HEADS, NO_ANSWER, ApiError, Client, Object
from k8s_core.machine.cluster import objects
from k8s_core.model.objects import kinds
from k8s_core.model.objects.kinds import ObjectIdentity
from k8s_core.model.util import grouping

LIST_FROM, LIST_SHARE = 20, 10  # a list pays off for so many objects, unless it has more than so many times as many


class Catalog:
    """Remembers the API server's discovery. All methods raise ApiError."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self._kinds: dict[str, dict[str, Object] | ApiError] = {}  # by apiVersion
        self._versions: dict[str, list[str]] = {}  # by group, the preferred one first

    def forget(self) -> None:
        """Ask again from now on, as after a CRD was added."""
        self._kinds, self._versions = {}, {}

    def kinds(self, version: str) -> dict[str, Object]:
        """Return what the API server says of each kind that it serves in an ``apiVersion``."""
        if version not in self._kinds:
            try:
                self._kinds[version] = objects.kinds(self.client, version)
            except ApiError as exc:  # an aggregated API that is down would cost each of its objects a timeout
                self._kinds[version] = exc
        if isinstance(known := self._kinds[version], ApiError):
            raise known
        return known

    def version(self, group: str, kind: str) -> str:
        """Return an ``apiVersion`` in which a kind is served; "" if there is none."""
        if group not in self._versions:
            listed = (self.client.find(f"/apis/{group}") or {}).get("versions", ()) if group else [{"groupVersion": "v1"}]
            self._versions[group] = [own["groupVersion"] for own in listed]
        return next((version for version in self._versions[group] if kind in self.kinds(version)), "")

    def is_cluster_wide(self, group: str, kind: str) -> bool | None:
        """Tell whether a kind has no namespaces; None if the API server cannot tell."""
        if group in kinds.BUILT_IN:
            return kind in kinds.BUILT_IN[group]
        try:
            return not self.kinds(version)[kind]["namespaced"] if (version := self.version(group, kind)) else None
        except ApiError as exc:
            if exc.status == NO_ANSWER:
                raise
            log_ignored(exc)
            return None

    def path(self, version: str, identity: ObjectIdentity) -> str:
        document = {"apiVersion": version, "metadata": {"name": identity.name, "namespace": identity.namespace}}
        return objects.path_of(document, self.kinds(version)[identity.kind])

    def listed(self, version: str, identities: Collection[ObjectIdentity]) -> dict[ObjectIdentity, Object] | None:
        """Return those of some objects of one kind that exist; None if it is cheaper to ask for each."""
        if len(identities) < LIST_FROM:
            return None
        first, wanted = next(iter(identities)), set(identities)
        namespace = first.namespace if all(own.namespace == first.namespace for own in identities) else ""
        path = self.path(version, first._replace(namespace=namespace, name="")).rstrip("/")
        sample = self.client.call(f"{path}?limit=1", accept=HEADS)
        if sample["metadata"].get("remainingItemCount", 0) > LIST_SHARE * len(wanted):
            return None
        result = {}
        for item in self.client.items(path):
            identity = first._replace(namespace=item["metadata"].get("namespace", ""), name=item["metadata"]["name"])
            if identity in wanted:
                result[identity] = {"apiVersion": version, "kind": first.kind, **item}
        return result

    def read(self, identities: Iterable[ObjectIdentity]) -> dict[ObjectIdentity, Object]:
        """Return those of some objects that exist."""
        result = dict[ObjectIdentity, Object]()
        for (group, kind), members in grouping.by_key(((own.group, own.kind), own) for own in identities).items():
            if not (version := self.version(group, kind)):
                continue
            if (listed := self.listed(version, members)) is None:
                listed = {own: present for own in members if (present := self.client.find(self.path(version, own)))}
            result |= listed
        return result

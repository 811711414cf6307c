"""Read objects of a backup through an API server in the sandbox, into a file for the master to fetch."""

import gzip
import json
import os
from collections.abc import Iterator, Sequence

from salt.exceptions import CommandExecutionError

from k8s_core.errors import log_ignored, suppress
from k8s_core.machine.backup import transfer
from k8s_core.machine.clients.apiserver import NO_ANSWER, ApiError, Client
from k8s_core.machine.clients.etcdctl import Access
from k8s_core.machine.cluster import encrypted, inventory
from k8s_core.machine.operations import drill
from k8s_core.machine.rehearsal import sandbox, steps
from k8s_core.model.backups.extraction import Extraction
from k8s_core.model.backups.resources import Object, Resource, Selection
from k8s_core.model.backups.results import Extracted
from k8s_core.model.config.schema import API
from k8s_core.model.config.types import Component, Components
from k8s_core.model.util import messages
from k8s_core.system import backups, files

READ_S = 3600  # for all objects, after which the sandbox stops by itself
NAMED = 20  # unreadable objects
TRIES = 5
# One pass needs no cache, the revision that is read must stay, and an audit policy may log the objects.
FLAGS: dict[str, str | None] = {"watch-cache": "false", "etcd-compaction-interval": "0", "audit-policy-file": None}


def offer(components: Components, name: str, namespaces: Sequence[str], kinds: Sequence[str], names: Sequence[str]) -> Extracted:
    """Write the selected objects beside the snapshot, a line of JSON each, and offer that file."""
    snapshot, live = transfer.received(components, name), components[API]
    selection = Selection(tuple(namespaces), tuple(kinds), tuple(names))
    extended: Components = {**components, API: {**live, "rehearsal": {**live["rehearsal"], "window_s": READ_S}}}
    with (
        drill.with_keys(extended, snapshot, "neither the backup nor the master has") as (staged, require_keys),
        steps.serving(staged, snapshot, require_keys, FLAGS) as (api, access, revision),
        Client(api, TRIES, quote=False) as inside,
        Client(live, quote=False) as outside,
    ):
        source = _Backup(inside, api, access, revision)
        extraction = Extraction(selection, inventory.of(inside).resources, source.read, _Cluster(outside).get)
        count = _write(extraction.manifests(), path := f"{snapshot}.objects.gz")
    return {
        "offer": transfer.offer(path),
        "count": count,
        "omitted": {reason: dict(counts) for reason, counts in extraction.omitted.items()},
        "notes": extraction.notes,
        "definitions": extraction.definitions,
        "reclaimed": extraction.reclaimed,
        "unreadable": messages.some(source.unreadable, NAMED),
    }


def _write(manifests: Iterator[Object], path: str) -> int:
    count = 0
    with open(path, "wb", opener=files.private) as file, gzip.open(file, "wb", compresslevel=1) as compressed:
        for manifest in manifests:
            line = f"{json.dumps(manifest)}\n".encode()
            backups.require_room(os.path.dirname(path), len(line), "the extraction")
            compressed.write(line)
            count += 1
    return count


class _Backup:
    def __init__(self, client: Client, api: Component, access: Access, revision: int) -> None:
        self._client, self._api, self._access, self._revision = client, api, access, revision
        self.unreadable: list[str] = []

    def read(self, resource: Resource, namespace: str, name: str) -> Iterator[Object]:
        """Yield the objects. A list fails for one that is damaged or needs a webhook, and then each is read by itself."""
        seen = set()
        try:
            for version in resource.versions[:1]:
                for item in self._list(resource, version, namespace, name):
                    seen.add((item["metadata"].get("namespace", ""), item["metadata"]["name"]))
                    yield item
                return
        except ApiError as exc:
            _raise_if_down(exc)
        values = encrypted.values(self._api, resource, namespace, self._access, self._revision)
        while entry := sandbox.inside(next, values, None):
            own_namespace, _, own_name = entry[0].rpartition("/")
            if name in ("", own_name) and (own_namespace, own_name) not in seen:
                if single := self._single(resource, own_namespace, own_name, entry[1]):
                    yield single
                else:
                    self.unreadable.append(f"{resource.name} {entry[0]}")

    def _single(self, resource: Resource, namespace: str, name: str, value: bytes) -> Object | None:
        """Return an object in the version in which it is stored, which needs no conversion."""
        if resource.custom:
            with suppress(ValueError, KeyError, TypeError):  # it is encrypted, or damaged
                item = json.loads(value)
                if item["metadata"]["name"] == name and item["kind"] == resource.kind and item["apiVersion"]:
                    return dict(item)
        for version in resource.versions:
            try:
                return next(self._list(resource, version, namespace, name), None)
            except ApiError as exc:
                _raise_if_down(exc)
        return None

    def _list(self, resource: Resource, version: str, namespace: str, name: str) -> Iterator[Object]:
        selector = name and "metadata.name=" + name.translate({ord(character): f"\\{character}" for character in "\\,="})
        for item in self._client.items(resource.path(version, namespace), selector, inventory.PAGE, self._revision):
            yield item | {"apiVersion": resource.api_version(version), "kind": resource.kind}


class _Cluster:
    """The live cluster, which is only read, and need not respond."""

    def __init__(self, client: Client) -> None:
        self._client, self._responds = client, True

    def get(self, resource: Resource, name: str) -> Object | None:
        namespace, _, name = name.rpartition("/")
        if not self._responds:
            return None
        try:
            return self._client.call(f"{resource.path(resource.versions[0], namespace)}/{name}", probe=True)
        except CommandExecutionError as exc:
            log_ignored(exc)
            self._responds = isinstance(exc, ApiError) and exc.status == 404
            return {} if self._responds else None


def _raise_if_down(error: ApiError) -> None:
    log_ignored(error)
    if error.status == NO_ANSWER:
        raise error

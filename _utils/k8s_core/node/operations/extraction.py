"""Read objects of a backup through an API server in the sandbox, into a file for the master to fetch."""

import gzip
import json
import os
from collections.abc import Iterator
from typing import Any

from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, log_ignored, suppress
from k8s_core.model import messages
from k8s_core.model.config.schema import API
from k8s_core.model.config.types import Component, Components
from k8s_core.model.encryption import configuration
from k8s_core.model.extraction import Extraction
from k8s_core.model.request import Selection
from k8s_core.model.resources import Object, Resource
from k8s_core.node.backup import transfer
from k8s_core.node.clients.etcdctl import Access
from k8s_core.node.cluster import stored
from k8s_core.node.cluster.inventory import NO_ANSWER, Refused, Server
from k8s_core.node.rehearsal import sandbox, steps
from k8s_core.node.rehearsal.exercises import Failed
from k8s_core.system import backups, files, https

READ_S = 3600  # for all objects, after which the sandbox ends by itself
NAMED = 20  # unreadable objects
# One pass needs no cache, the revision that is read must stay, and an audit policy may log the objects.
FLAGS: dict[str, str | None] = {"watch-cache": "false", "etcd-compaction-interval": "0", "audit-policy-file": None}


def extract(components: Components, snapshot: str, encryption: str, selection: Selection) -> dict[str, Any]:
    """
    Write the selected objects beside the snapshot, a line of JSON each, and return the ``offer`` of that file.

    ``encryption`` is the text of an EncryptionConfiguration. The result goes to the job cache, so it has only names and numbers.
    """
    live, path = components[API], f"{snapshot}.objects.gz"
    entries, file = stored.without_secrets(configuration.parse(encryption, "the backup")), stored.file_name(live)
    api: Component = {**live, "rehearsal": {**live["rehearsal"], "window_s": READ_S}}
    if file:
        api = {**api, "files": {**api["files"], file: {"encryption": entries}}, "replaced": {file: encryption}}

    def require_keys(access: Access) -> None:
        if missing := sandbox.inside(stored.unread, live, access, configuration.flat(entries) if file else None):
            cause = "neither the backup nor the master has" if file else f"an API server without --{stored.FLAG} cannot use"
            raise FormulaError(f"the data are encrypted with {', '.join(missing)}, which {cause}.")

    selected = {name: component for name, component in components.items() if name == "etcd"} | {API: api}
    try:
        with (
            steps.serving(selected, snapshot, require_keys, FLAGS) as (sandboxed, access, revision),
            https.Session() as inside,
            https.Session() as outside,
        ):
            source = _Backup(Server(sandboxed, inside, revision), access)
            served = source.server.inventory().resources
            extraction = Extraction(selection, served, source.read, _Cluster(Server(live, outside)).get)
            count = _write(extraction.manifests(), path)
    except Failed as exc:
        raise FormulaError(f"{exc.component} fails on its data and keys: {exc}") from exc
    return {
        "offer": transfer.offer(path),
        "count": count,
        "omitted": {reason: dict(counts) for reason, counts in extraction.omitted.items()},
        "notes": extraction.notes,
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
    def __init__(self, server: Server, access: Access) -> None:
        self.server, self._access = server, access
        self.unreadable: list[str] = []

    def read(self, resource: Resource, namespace: str, name: str) -> Iterator[Object]:
        """A list fails as a whole for one damaged object, or one that a webhook would convert. Then each is read by itself."""
        seen = set()
        try:
            for version in resource.versions[:1]:
                for item in self._list(resource, version, namespace, name):
                    seen.add((item["metadata"].get("namespace", ""), item["metadata"]["name"]))
                    yield item
                return
        except Refused as exc:
            _raise_if_down(exc)
        values = stored.values(self.server.component, resource, namespace, self._access, self.server.revision)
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
            except Refused as exc:
                _raise_if_down(exc)
        return None

    def _list(self, resource: Resource, version: str, namespace: str, name: str) -> Iterator[Object]:
        for item in self.server.items(resource.path(version, namespace), name):
            yield item | {"apiVersion": resource.api_version(version), "kind": resource.kind}


class _Cluster:
    """The live cluster, which is only read, and need not answer."""

    def __init__(self, server: Server) -> None:
        self._server, self._answers = server, True

    def get(self, resource: Resource, name: str) -> Object | None:
        try:
            return self._server.get(f"{resource.path(resource.versions[0])}/{name}", probe=True) if self._answers else None
        except CommandExecutionError as exc:
            log_ignored(exc)
            self._answers = isinstance(exc, Refused) and exc.status == 404
            return {} if self._answers else None


def _raise_if_down(error: Refused) -> None:
    log_ignored(error)
    if error.status == NO_ANSWER:
        raise error

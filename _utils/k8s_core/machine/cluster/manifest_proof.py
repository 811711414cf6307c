"""Judge the unproven objects in the records of files, and find what is left of the objects that files have dropped."""

import functools
import time
import urllib.parse
from collections.abc import Collection, Iterable, Iterator, Mapping

from k8s_core.errors import log_ignored
from k8s_core.machine.clients.apiserver import NO_ANSWER, ApiError, Client, Object
from k8s_core.machine.cluster import manifest_records, manifest_tasks, webhook_services
from k8s_core.machine.cluster.catalog import Catalog
from k8s_core.model.config import masking
from k8s_core.model.config.sections import Shared
from k8s_core.model.config.types import Instance
from k8s_core.model.controllers.status import FileStatus
from k8s_core.model.nodes.node_reports import NO_NETWORK
from k8s_core.model.objects import availability, documents, dropped, kinds, pod_status
from k8s_core.model.objects.availability import Unavailability
from k8s_core.model.objects.kinds import ObjectIdentity
from k8s_core.model.objects.outcome import MAX_ERRORS
from k8s_core.model.objects.record import FileRecord
from k8s_core.model.util import grouping

SETTLE_S = 5  # a pod without a readiness probe is ready from its start until it crashes


class Judge:
    """Judges workloads and webhooks by what the cluster has now. All methods raise ApiError."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog, self._client = catalog, catalog.client

    def shortfalls(self, identities: Iterable[ObjectIdentity], is_secret: bool) -> dict[ObjectIdentity, Unavailability]:
        """Return what those objects lack that do not work. One that is gone lacks nothing. Only the first get a cause."""
        result = dict[ObjectIdentity, Unavailability]()
        for identity, present in self._catalog.read(identities).items():
            if identity.kind in kinds.ADMISSION:
                short = self._of_webhooks(identity, present)
            elif manifest_tasks.finalizer(present):
                short = Unavailability("is not in the file's record yet")
            elif (short := availability.shortfall(present)) and (identity.kind == "DaemonSet" or len(result) < MAX_ERRORS):
                short = self._examined(identity, present, short, is_secret)
            if short:
                result[identity] = short
        return result

    def prove(self, record: FileRecord, is_secret: bool) -> dict[ObjectIdentity, Unavailability]:
        """Clear the mark of each unproven object that has worked for a while, and return what the others lack."""
        applied = [own for own in record.unproven if not record.entries[own].due]  # the pass reports the others
        result, now = self.shortfalls(applied, is_secret), int(time.time())
        for identity in applied:
            entry = record.entries[identity]
            entry.since = 0 if identity in result else entry.since or now
            if entry.since and (identity.kind == "Job" or abs(now - entry.since) >= SETTLE_S):
                entry.unproven, entry.since = False, 0
            elif entry.since:
                result[identity] = Unavailability(f"has yet to work for {SETTLE_S} s", 0)
        return result

    def _examined(
        self, identity: ObjectIdentity, workload: Object, short: Unavailability, is_secret: bool
    ) -> Unavailability | None:
        """Return a shortfall with its cause; None if it is only that of a DaemonSet on nodes that are down."""
        pods = [workload] if identity.kind == "Pod" else []
        if labels := availability.selector(workload):
            query = urllib.parse.urlencode({"labelSelector": labels})
            pods = self._client.call(f"/api/v1/namespaces/{identity.namespace}/pods?{query}").get("items") or []
        down = self._down_nodes if pods else set()
        if identity.kind == "DaemonSet" and down and availability.lacks_only(workload, pods, down):
            return None
        text = ": ".join(filter(None, [short.text, masking.redact(availability.cause(workload, pods, down, is_secret), ())]))
        if short.is_final:
            text += f". It is not run again as it is. To go on without it: `{dropped.delete_command([identity])}`"
        return short._replace(text=text)

    def _of_webhooks(self, identity: ObjectIdentity, configuration: Object) -> Unavailability | None:
        if error := masking.redact(webhook_services.failing(self._client, configuration), ()):
            return Unavailability(
                f"blocks the writes that it covers: {error}. To unregister it: `{dropped.delete_command([identity])}`"
            )
        return None

    @functools.cached_property
    def _down_nodes(self) -> set[str]:
        return {node["metadata"]["name"] for node in self._client.items("/api/v1/nodes") if is_down(node)}


def is_down(node: Object) -> bool:
    """Tell whether a node has trouble of its own. A missing pod network is none, because a file may be the cause."""
    ready = pod_status.condition(node, "Ready")
    return ready.get("status") != "True" and NO_NETWORK not in ready.get("message", "")


def leftovers(
    catalog: Catalog, records: Mapping[str, FileRecord], names: Collection[str], declared: Iterable[ObjectIdentity]
) -> dict[str, str]:
    """Return a note for each file whose dropped objects still exist, and take those that are gone out of its record."""
    notes = {}
    for name, identities in dropped.candidates(records, names, declared).items():
        record, present = records[name], dict(_read_each_kind(catalog, identities))
        for identity in (own for own in identities if own in present and not present[own]):
            record.forget(identity)
        if left := [own for own in identities if dropped.is_left(present.get(own))]:
            notes[name] = dropped.note(name, left, record.is_unproven and name in names)
    return notes


def _read_each_kind(catalog: Catalog, identities: Iterable[ObjectIdentity]) -> Iterator[tuple[ObjectIdentity, Object | None]]:
    """Yield each object, or None for one that is gone. A kind whose conversion webhook or aggregated API is down is left out."""
    for members in grouping.by_key(((own.group, own.kind), own) for own in identities).values():
        try:
            present = catalog.read(members)
        except ApiError as exc:
            if exc.status == NO_ANSWER:
                raise
            log_ignored(exc)
        else:
            yield from ((own, present.get(own)) for own in members)


def status(api: Instance, config: Shared) -> FileStatus:
    """Return what the records say of the files, for ``k8s_rollout.status``. It reads no file. Raises FormulaError."""
    entries, unproven = config["manifests"], dict[str, str]()
    with Client(api) as client:
        catalog, records = Catalog(client), {name: stored.record for name, stored in manifest_records.load(client).items()}
        for name in (name for name in entries if name in records and records[name].is_unproven):
            # The status tries the webhooks by itself.
            workloads = [own for own in records[name].unproven if own.kind not in kinds.ADMISSION]
            shortfalls = Judge(catalog).shortfalls(workloads, "pillar" in entries[name])
            unproven[name] = " ".join([f"{own.label} {short.text}." for own, short in shortfalls.items()][:MAX_ERRORS])
        reserved = documents.scoped(documents.reserved(config), catalog.is_cluster_wide) if records else []
        # An entry may have been renamed, and its new record has all objects only when the file is done.
        is_settled = not unproven and entries.keys() <= records.keys()
        notes = leftovers(catalog, records, entries if is_settled else records, (own.identity for own in reserved))
    return {"unproven": unproven, "notes": [*notes.values()]}

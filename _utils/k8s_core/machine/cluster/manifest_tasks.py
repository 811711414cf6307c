"""
This module makes sure that each content of a Job, or of a Pod that is a hook, runs exactly once.

Such a task may be deleted as soon as it is done. So it is created with a finalizer that names its content, and loses that only
when the record has the run. A task that is neither in the cluster nor in a record has therefore not run.
"""

import json
from collections.abc import Callable, Iterable

from k8s_core.machine.clients.apiserver import Object
from k8s_core.machine.cluster.catalog import Catalog
from k8s_core.machine.cluster.manifest_records import Stored
from k8s_core.model.objects.kinds import ObjectIdentity
from k8s_core.model.objects.record import FileRecord

UNRECORDED = "kubernetes-controller.invalid/unrecorded-"  # and the digest


def with_finalizer(document: Object, digest: str) -> Object:
    finalizers = document["metadata"].get("finalizers", [])
    if not isinstance(finalizers, list):  # the API server refuses that
        return document
    return document | {"metadata": document["metadata"] | {"finalizers": [*finalizers, f"{UNRECORDED}{digest}"]}}


def finalizer(present: Object) -> str:
    """Return the finalizer of a task that is not released yet; "" for any other object."""
    return next((name for name in present["metadata"].get("finalizers", ()) if name.startswith(UNRECORDED)), "")


def collect(catalog: Catalog, record: FileRecord, save: Callable[[], bool]) -> None:
    """Add the tasks that still have their finalizer to the record. Release them if ``save`` has stored that. Raises ApiError."""
    recent = (own for own, entry in record.entries.items() if own.kind in ("Job", "Pod") and (entry.due or entry.unproven))
    held = {identity: present for identity, present in catalog.read(recent).items() if finalizer(present)}
    for identity, present in held.items():
        record.entries[identity].add_run(finalizer(present).removeprefix(UNRECORDED))
    for identity, present in held.items() if held and save() else ():
        patch = json.dumps({"metadata": {"$deleteFromPrimitiveList/finalizers": [finalizer(present)]}})
        path = catalog.path(present["apiVersion"], identity)
        catalog.client.find(path, method="PATCH", document=patch, content_type="application/strategic-merge-patch+json")


def runs(records: Iterable[Stored]) -> set[tuple[ObjectIdentity, str]]:
    """Return each task that has run, with the digest of its content. All records count, as a task may move to another file."""
    entries = (pair for stored in records for pair in stored.record.entries.items())
    return {(identity, digest) for identity, entry in entries for digest in entry.runs}

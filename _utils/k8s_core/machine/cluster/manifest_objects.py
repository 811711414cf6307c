"""Compare one object of a file with the cluster, and apply it. Several threads do that at once, each with its own objects."""

import contextlib
import json
import re
from collections.abc import Iterator
from dataclasses import dataclass, field

from k8s_core.errors import log_ignored
from k8s_core.machine.clients.apiserver import NO_ANSWER, TOO_MANY, ApiError, Client, Object
from k8s_core.machine.cluster import manifest_tasks, objects
from k8s_core.machine.cluster.catalog import Catalog
from k8s_core.model.config import masking
from k8s_core.model.objects import dropped, kinds, outcome, ownership
from k8s_core.model.objects.documents import Manifest
from k8s_core.model.util import messages

PASSING = (404, 409, TOO_MANY, 502, 503, 504)  # 404: a kind or a namespace that an operator's pod may yet create
WEBHOOK_DOWN = re.compile(r"failed calling webhook|conversion webhook for")
NO_KIND, MAX_REASON = "the cluster has no kind", 400


@dataclass
class ObjectChange:
    """Tracks one object during a pass."""

    manifest: Manifest
    is_same: bool = False  # the record has this content
    takes_over: bool = False  # Helm or kubectl may still have fields of it
    tries_out: bool = False  # a dry run is to show what would change
    path: str = ""
    document: Object = field(default_factory=dict)  # with a namespace only if its kind has one
    is_read: bool = False  # ``present`` is known
    present: Object | None = None
    is_due: bool = True
    result: Object = field(default_factory=dict)  # what the API server has made of it; empty if a dry run cannot tell
    error: ApiError | None = None

    @property
    def keeps_generation(self) -> bool:
        """Tell whether applying the object has changed at most its metadata."""
        before, after = (own and own["metadata"].get("generation") for own in (self.present, self.result))
        return bool(before) and before == after


@contextlib.contextmanager
def _noting_error(change: ObjectChange) -> Iterator[None]:
    """Keep the API server's refusal as the object's own error. Its silence ends the job."""
    try:
        yield
    except ApiError as exc:
        if exc.status == NO_ANSWER:
            raise
        change.error = exc


def locate(catalog: Catalog, change: ObjectChange) -> None:
    """Find an object's path."""
    manifest, version = change.manifest, change.manifest.body["apiVersion"]
    with _noting_error(change):
        if not (kind := catalog.kinds(version).get(manifest.kind)):
            hint = messages.hint(manifest.kind, catalog.kinds(version))
            status = 400 if manifest.group in kinds.BUILT_IN or "." not in manifest.group else 404  # no CRD will add it
            raise ApiError(version, status, f"{NO_KIND} {manifest.kind} in {version}{hint}")
        metadata = {key: value for key, value in manifest.body["metadata"].items() if key != "namespace"}
        document = manifest.body | {"metadata": metadata | ({"namespace": manifest.namespace} if kind["namespaced"] else {})}
        change.path, change.document = objects.path_of(document, kind), objects.declared(document)


def examine(client: Client, change: ObjectChange) -> None:
    """Find out whether an object has to be applied. That changes nothing."""
    if change.error:
        return
    with _noting_error(change):
        present = change.present = change.present if change.is_read else client.find(change.path)
        if present and (change.manifest.is_implied or (change.is_same and objects.covers(_completed(present), change.document))):
            change.is_due = False
        elif change.tries_out or (present and change.is_same):  # the API server drops empty values, and rewrites others
            change.result = objects.patch(client, change.path, change.document, is_dry_run=True)
            if present and change.takes_over and ownership.has_installer(change.result):
                change.result = _without_leftovers(client, change)
            change.is_due = not (present and change.is_same) or bool(outcome.differences(present or {}, change.result, True))


def _completed(present: Object) -> Object:
    """Return an object with a default that the API server omits, and most charts write. It spares a dry run of each CRD."""
    return present | {"spec": {"preserveUnknownFields": False, **present["spec"]}} if present["kind"] == kinds.CRD else present


def _without_leftovers(client: Client, change: ObjectChange) -> Object:
    """Return what an object will be once it is taken over. The API server sets the defaults among the removed fields again."""
    pruned = ownership.without_leftovers(change.result)
    try:
        return client.call(f"{change.path}?dryRun=All", "PUT", json.dumps(pruned))
    except ApiError as exc:
        log_ignored(exc)  # the real request reports it
        return pruned


def write(client: Client, change: ObjectChange) -> None:
    """Apply an object."""
    document, present = change.document, change.present
    with _noting_error(change):
        if present and change.takes_over and ownership.has_installer(present):
            metadata = {"managedFields": ownership.taken_over(present), "resourceVersion": present["metadata"]["resourceVersion"]}
            client.call(change.path, "PATCH", {"metadata": metadata}, content_type="application/merge-patch+json")
        if change.manifest.runs_once and not present:
            document = manifest_tasks.with_finalizer(document, change.manifest.digest)
        change.result = objects.patch(client, change.path, document)


def may_pass(error: ApiError) -> bool:
    """Tell whether an error may end by itself."""
    return error.status in PASSING or bool(WEBHOOK_DOWN.search(error.reason))


def reason(manifest: Manifest, error: ApiError, is_secret: bool) -> str:
    """Return why the API server has not accepted an object. Its message may quote the object."""
    if manifest.runs_once and "field is immutable" in error.reason:
        delete = dropped.delete_command([manifest.identity])
        return f"it exists with other content, which cannot be changed. To run the new one, delete it first: `{delete}`"
    if is_secret and not (error.status == 404 or error.reason.startswith(NO_KIND) or WEBHOOK_DOWN.search(error.reason)):
        return f"refused with status {error.status}. The reason may quote a secret; `kubectl apply --dry-run=server` shows it."
    text = " ".join(masking.redact(error.reason, ()).split())
    return text if len(text) <= MAX_REASON else f"{text[: MAX_REASON // 2]}…{text[-MAX_REASON // 2 :]}"

"""
This module takes the objects of all sound files to the API server, stage by stage, and tries each of them once.

Before it writes an object, the record says so. After an interruption at any point, the next pass therefore knows which objects
may have changed, and which workloads have yet to prove that they work.
"""

import copy
import functools
import itertools
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from k8s_core.errors import log_ignored
from k8s_core.machine.clients import parallel
from k8s_core.machine.clients.apiserver import NO_ANSWER, ApiError, Client
from k8s_core.machine.cluster import manifest_objects, manifest_tasks, webhook_services
from k8s_core.machine.cluster.catalog import Catalog
from k8s_core.machine.cluster.manifest_files import File
from k8s_core.machine.cluster.manifest_gate import WebhookGate
from k8s_core.machine.cluster.manifest_objects import ObjectChange
from k8s_core.machine.cluster.manifest_proof import Judge
from k8s_core.model.objects import record as records
from k8s_core.model.objects.documents import Manifest, Stage
from k8s_core.model.objects.kinds import ObjectIdentity
from k8s_core.model.objects.outcome import Bookmark, Failure, Order
from k8s_core.model.objects.record import Entry
from k8s_core.model.util import grouping
from k8s_core.system import waiting
from k8s_core.system.waiting import Deadline

BATCH = 500  # the objects between two writes of a record
ESTABLISHED_S = 30
# The API server takes 50 ms to refuse an object whose namespace is missing. So a preview tries only a file's first objects there.
TRIED_EARLY = 200


@dataclass
class Pass:
    """Compares or applies objects until its deadline. ``bookmark`` has what earlier jobs of the same pass have found."""

    clients: Sequence[Client]
    catalog: Catalog
    files: Mapping[str, File]
    manifests: Sequence[Manifest]  # of all files, in order
    runs: set[tuple[ObjectIdentity, str]]  # the Jobs that any file has ever run, with the digests of their contents
    order: Order
    bookmark: Bookmark
    deadline: Deadline
    _held: dict[str, bool] = field(default_factory=dict)  # the files that wait for a refused object, and whether that was said
    _absent: set[str] = field(default_factory=set)  # in a preview: the namespaces that do not exist yet

    @property
    def is_preview(self) -> bool:
        return self.order["task"] != "apply"

    def run(self, start: int) -> int:
        """Take the objects from an index on, and return the index of the first one that the time was too short for."""
        for stage, members in itertools.groupby(range(start, len(self.manifests)), lambda index: self.manifests[index].stage):
            indexes = [index for index in members if not self._is_settled(self.manifests[index])]
            changes = self._prepare(stage, [self.manifests[index] for index in indexes])
            done = 0
            for batch in _batches(stage, changes):
                done += (count := self._take(batch))
                if done < len(changes) and (count < len(batch) or self.deadline.is_over()):
                    return indexes[done]
        return len(self.manifests)

    def _is_settled(self, manifest: Manifest) -> bool:
        """Tell whether an object needs no look at the cluster."""
        file = self.files[manifest.entry]
        if manifest.runs_once and (manifest.identity, manifest.digest) in self.runs:
            entry = file.record.entry(manifest.identity)
            if not (self.is_preview or self._is_same(manifest)):  # it may have failed in a former file, or in another one
                entry.unproven = file.record.is_unproven = True
            entry.digest, entry.due = manifest.digest, False
            entry.add_run(manifest.digest)
            return True
        if not self._is_same(manifest):
            return self.order["task"] == "check" and file.report["is_due"]
        is_skipped = self.order["is_retry"] or (self.order["task"] == "check" and file.report["is_due"])
        return is_skipped or (file.is_once and not manifest.is_secret)  # whose digest covers no value

    def _is_same(self, manifest: Manifest) -> bool:
        entry = self.files[manifest.entry].record.entries.get(manifest.identity)
        return entry is not None and entry.digest == manifest.digest and not entry.due

    def _prepare(self, stage: Stage, manifests: Sequence[Manifest]) -> list[ObjectChange]:
        """Return the objects of a stage with their paths, and with the cluster's objects where a list brings those cheaply."""
        if not manifests:
            return []
        began = time.monotonic()
        if stage is Stage.CUSTOM:
            self.catalog.forget()
        if stage >= Stage.WORKLOADS and not self.is_preview:
            self._hold(stage)
        if stage is Stage.WEBHOOKS and not self.is_preview:
            for file in self.files.values():
                Judge(self.catalog).prove(file.record, file.is_secret)
        changes = [self._change(manifest) for manifest in manifests]
        by_kind = grouping.by_key(((own.document["apiVersion"], own.manifest.kind), own) for own in changes if not own.error)
        for (version, _), members in by_kind.items():
            self._read(version, members)
        self.deadline = self.deadline.later(time.monotonic() - began)  # or a slow list would leave each job no time for objects
        return changes

    def _change(self, manifest: Manifest) -> ObjectChange:
        entry = self.files[manifest.entry].record.entries.get(manifest.identity, Entry())
        # Only a change of the file takes an object over, so that an update of the formula restarts no pod.
        is_new = entry.digest not in (manifest.digest, records.BLIND)
        takes_over = is_new and not (entry.owned or manifest.runs_once or manifest.is_implied)
        tries_out = self.is_preview and (manifest.number <= TRIED_EARLY or manifest.identity.namespace not in self._absent)
        change = ObjectChange(manifest, self._is_same(manifest), takes_over, tries_out)
        manifest_objects.locate(self.catalog, change)
        return change

    def _read(self, version: str, changes: Sequence[ObjectChange]) -> None:
        identities = [own.manifest.identity._replace(namespace=own.document["metadata"].get("namespace", "")) for own in changes]
        try:
            listed = self.catalog.listed(version, identities)
        except ApiError as exc:
            log_ignored(exc)  # the request for each object reports it
            return
        for identity, change in zip(identities, changes, strict=True) if listed is not None else ():
            change.is_read, change.present = True, (listed or {}).get(identity)

    def _hold(self, stage: Stage) -> None:
        """
        Note the files whose further objects must wait for one that was refused.

        New pods with the former settings or CRDs could take an add-on down, and a webhook without its pods the whole cluster.
        """
        groups = self.bookmark["refused_groups"]
        dependents = (own.entry for own in self.manifests if own.stage >= stage and own.group in groups) if groups else ()
        for name in (*self.bookmark["refused_files"], *dependents):
            self._held.setdefault(name, False)

    def _take(self, batch: Sequence[ObjectChange]) -> int:
        """Compare or apply objects, and return how many of them the time was enough for."""
        batch = batch[: parallel.each(self.clients, manifest_objects.examine, batch, self.deadline)]
        due = [own for own in batch if own.is_due]
        if self.is_preview:
            for change in due:
                self._preview(change)
            return len(batch)
        admitted = [own for own in due if self._admits(own)]
        unwritten = self._write(admitted)
        return next(index for index, own in enumerate(batch) if own is unwritten[0]) if unwritten else len(batch)

    def _preview(self, change: ObjectChange) -> None:
        manifest, error = change.manifest, change.error
        # Before the earlier objects exist, a dry run can judge little but the content of this one.
        if error and error.status != 403 and not self._may_pass(manifest, error):
            self._fail(change, error)
            return
        self.files[manifest.entry].note(change)
        self.files[manifest.entry].report["is_due"] = True
        if manifest.stage is Stage.NAMESPACES and not change.present:
            self._absent.add(manifest.name)
        _add(self.bookmark["new_groups"], manifest.defined_group)

    def _admits(self, change: ObjectChange) -> bool:
        """Tell whether an object may be written now, and report it otherwise."""
        manifest, file = change.manifest, self.files[change.manifest.entry]
        if file.name in self._held:
            if self._held[file.name]:
                file.report["left"] += 1
            else:
                file.report["refused"].append(f"The rest of objects:{file.name} is held back until that is solved.")
            self._held[file.name] = True
            self._leave(manifest)
        elif change.error:
            self._fail(change, change.error)
        elif obstacle := self._obstacle(change):
            self._leave(manifest, "unproven", obstacle)
        else:
            return True
        return False

    def _obstacle(self, change: ObjectChange) -> str:
        manifest = change.manifest
        if manifest.stage is Stage.CUSTOM and manifest.group in self.bookmark["guarded_groups"]:
            return "it waits for its webhook."
        if manifest.stage is Stage.HOOKS and manifest.entry in self.bookmark["gated_files"]:
            return "it waits for the file's webhooks."
        if manifest.stage is Stage.WEBHOOKS and (
            obstacle := WebhookGate(self.clients[0], self.files, self.manifests).obstacle(change)
        ):
            _add(self.bookmark["gated_files"], manifest.entry)
            _add(self.bookmark["guarded_groups"], *webhook_services.guarded_groups(manifest.body))
            return f"it is held back, as {obstacle}."
        return ""

    def _write(self, changes: Sequence[ObjectChange]) -> Sequence[ObjectChange]:
        """Apply objects between two writes of their records. Return those that the time was too short for."""
        files = {own.manifest.entry: self.files[own.manifest.entry] for own in changes}
        before = {id(own): self._announce(own.manifest) for own in changes}
        unsaved = [name for name, file in files.items() if not file.save(self.clients[0])]
        _add(self.bookmark["unfinished_files"], *unsaved)
        saved = [own for own in changes if own.manifest.entry not in unsaved]
        count = parallel.each(self.clients, manifest_objects.write, saved, self.deadline)
        self._await_definitions([own for own in saved[:count] if own.manifest.stage is Stage.DEFINITIONS and not own.error])
        written = {id(own) for own in saved[:count]}
        for change in changes:
            self._conclude(change, before[id(change)], id(change) in written)
        for name in {own.manifest.entry for own in saved[:count] if own.manifest.runs_once}:
            manifest_tasks.collect(self.catalog, files[name].record, functools.partial(files[name].save, self.clients[0]))
        return saved[count:]

    def _announce(self, manifest: Manifest) -> Entry | None:
        """Note in the record that an object is about to change, and return its former entry."""
        record = self.files[manifest.entry].record
        former = copy.copy(record.entries.get(manifest.identity))
        record.is_unproven = True
        if not manifest.is_implied:
            entry = record.entry(manifest.identity)
            entry.due, entry.since = True, 0
            entry.unproven = manifest.stage is Stage.WEBHOOKS or (manifest.is_workload and manifest.kind != "CronJob")
        return former

    def _conclude(self, change: ObjectChange, former: Entry | None, is_sent: bool) -> None:
        """Note in the record and the report what became of an object."""
        manifest, file = change.manifest, self.files[change.manifest.entry]
        if not is_sent or (change.error and change.error.status < 500):  # after a server's error, it may have been written
            if former:
                file.record.entries[manifest.identity], former.due = former, True
            else:
                file.record.entries.pop(manifest.identity, None)
        if change.error:
            self._fail(change, change.error)
        if change.error or not is_sent:
            return
        file.note(change)
        if manifest.is_implied:
            return
        entry = file.record.entry(manifest.identity)
        entry.digest, entry.due = manifest.digest, False
        entry.owned |= change.takes_over
        if manifest.runs_once:
            entry.add_run(manifest.digest)
        # Its pods stay as they are. One that was due may have left the file and returned, and its mark was lost meanwhile.
        elif former and not (former.unproven or former.due) and change.keeps_generation:
            entry.unproven = False

    def _await_definitions(self, changes: Sequence[ObjectChange]) -> None:
        """Wait until the API serves changed CRDs, without which an operator's pod would exit. The others get an error."""
        _add(self.bookmark["new_groups"], *(own.manifest.defined_group for own in changes))
        for _ in waiting.attempts(ESTABLISHED_S, 0.5):
            for change in changes:
                conditions = (self.clients[0].find(change.path) or {}).get("status", {}).get("conditions") or ()
                reason = next((own.get("message", "") for own in conditions if own["status"] == "False"), "no reason is given")
                is_established = any((own["type"], own["status"]) == ("Established", "True") for own in conditions)
                change.error = None if is_established else ApiError(change.path, 422, f"it is not established: {reason}")
            if not (changes := [own for own in changes if own.error]):
                break

    def _may_pass(self, manifest: Manifest, error: ApiError) -> bool:
        return manifest_objects.may_pass(error) or manifest.group in self.bookmark["new_groups"]

    def _fail(self, change: ObjectChange, error: ApiError) -> None:
        if error.status == NO_ANSWER:
            raise error
        manifest, file = change.manifest, self.files[change.manifest.entry]
        kind: Failure = "waiting" if self._may_pass(manifest, error) else "refused"
        self._leave(manifest, kind, manifest_objects.reason(manifest, error, file.is_secret or manifest.is_secret))
        if kind == "refused":
            _add(self.bookmark["refused_files"], file.name)
            _add(self.bookmark["refused_groups"], manifest.defined_group)

    def _leave(self, manifest: Manifest, kind: Failure | None = None, reason: str = "") -> None:
        """Leave an object to a later pass."""
        file = self.files[manifest.entry]
        _add(self.bookmark["unfinished_files"], file.name)
        if entry := file.record.entries.get(manifest.identity):
            entry.due = True
        if kind:
            file.fail(manifest, kind, reason)


def _batches(stage: Stage, changes: Sequence[ObjectChange]) -> Iterator[Sequence[ObjectChange]]:
    """Yield the objects that may be written at the same time. A custom resource may need one of another kind before it."""
    for _, members in itertools.groupby(
        changes, lambda own: own.manifest.kind if stage is Stage.CUSTOM else own.manifest.is_implied
    ):
        group = [*members]
        yield from (group[start : start + BATCH] for start in range(0, len(group), BATCH))


def _add(names: list[str], *others: str) -> None:
    names.extend(name for name in dict.fromkeys(others) if name and name not in names)

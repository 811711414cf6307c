"""This module tracks a file of manifests during a job: its record, and the report for the master."""

from dataclasses import dataclass, field

from k8s_core.machine.clients.apiserver import NO_ANSWER, ApiError, Client
from k8s_core.machine.cluster import manifest_objects
from k8s_core.machine.cluster.manifest_objects import ObjectChange
from k8s_core.machine.cluster.manifest_records import Stored
from k8s_core.model.config.sections import ManifestFile
from k8s_core.model.objects import documents, outcome
from k8s_core.model.objects import record as records
from k8s_core.model.objects.documents import Manifest
from k8s_core.model.objects.outcome import Failure, FileReport
from k8s_core.model.objects.record import FileRecord


@dataclass
class File:
    """Holds a file's entry in the pillar, its record and its report."""

    name: str
    entry: ManifestFile
    stored: Stored
    report: FileReport = field(default_factory=outcome.blank)

    @property
    def record(self) -> FileRecord:
        return self.stored.record

    @property
    def subject(self) -> str:
        return documents.subject(self.name, self.entry)

    @property
    def is_once(self) -> bool:
        return self.entry.get("apply") == "once"

    @property
    def is_handed_over(self) -> bool:
        """Tell whether this is a ``once`` that is done. Its file may be gone, or have moved on with Argo CD's repository."""
        return self.is_once and bool(self.record.finished) and not self.record.is_unproven

    @property
    def is_secret(self) -> bool:
        """Tell whether no value of the file may be shown."""
        return "pillar" in self.entry

    def fail(self, manifest: Manifest, kind: Failure, reason: str) -> None:
        """Report an object that is not applied."""
        place = ", ".join(filter(None, [self.subject, manifest.place]))
        outcome.add_failure(self.report, kind, f"{place}: {manifest.label}: {reason}")
        self.report["lacks_network"] |= manifest.installs_network

    def note(self, change: ObjectChange) -> None:
        """Report how an object was changed, or would be."""
        manifest, report = change.manifest, self.report
        if not change.present:
            report["created"].append(manifest.label)
        elif not change.result:
            report["changed"][manifest.label] = ["(how is not known yet)"]
        elif lines := outcome.differences(change.present, change.result, self.is_secret or manifest.is_secret):
            report["changed"][manifest.label] = lines if len(report["changed"]) < outcome.MAX_OBJECTS else []
        else:
            return
        report["is_due"] = True
        if manifest.is_secret and not self.is_secret and (manifest.body.get("data") or manifest.body.get("stringData")):
            report["warnings"] = [
                f"{self.subject} has a Secret, and every minion can read what Salt's file server has. Move the Secrets into the "
                "pillar: see docs/add-ons.md."
            ]

    def save(self, client: Client) -> bool:
        """Write the record if it has changed, or report why not. Return whether it is stored."""
        try:
            self.stored.save(client)
        except ApiError as exc:  # the file's own webhook may intercept ConfigMaps
            if exc.status == NO_ANSWER:
                raise
            body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": records.name_of(self.name)}}
            own = Manifest(self.name, "its record", body)
            self.fail(own, "waiting" if manifest_objects.may_pass(exc) else "refused", manifest_objects.reason(own, exc, False))
            self.report["is_unrecorded"] = True
            return False
        return True

"""This module holds back the webhooks and aggregated APIs of a file until their pods serve."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from k8s_core.machine.clients.apiserver import Client
from k8s_core.machine.cluster import webhook_services
from k8s_core.machine.cluster.manifest_files import File
from k8s_core.machine.cluster.manifest_objects import ObjectChange
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.objects import kinds
from k8s_core.model.objects.documents import Manifest, Stage


@dataclass
class WebhookGate:
    """
    Tells what keeps a webhook from being registered.

    A webhook waits only for its own pods. Other workloads may need it, such as the one that writes a CA into it.
    """

    client: Client
    files: Mapping[str, File]
    manifests: Sequence[Manifest]

    def obstacle(self, change: ObjectChange) -> str:
        """Return why an object must wait; "" if it may be applied. Raises ApiError."""
        manifest = change.manifest
        may_block = manifest.kind not in kinds.ADMISSION or any(
            map(webhook_services.fails_closed, webhook_services.hooks(manifest.body))
        )
        if change.present and not may_block:
            return ""  # this change blocks nothing, and may be what lets the pods start again
        return next(
            filter(None, (self._of_service(manifest, service) for service in webhook_services.services(manifest.body))), ""
        )

    def _of_service(self, manifest: Manifest, service: webhook_services.Service | None) -> str:
        stored = self.client.find(service.path) if service else None
        if service and not stored:
            return f"the Service {service.namespace}/{service.name} does not exist"
        if service and (selector := value_at(stored, "spec", "selector")):
            behind = [own for own in self._unproven() if own.namespace == service.namespace and _has_labels(own, selector)]
            return f"{behind[0].label} is not available yet" if behind else webhook_services.unserved(self.client, service)
        # Nothing tells which pods are behind a URL, or behind a Service without a selector.
        return next((f"{own.label} is not available yet" for own in self._unproven() if own.entry == manifest.entry), "")

    def _unproven(self) -> Iterator[Manifest]:
        for own in (own for own in self.manifests if own.stage is Stage.WORKLOADS and not own.runs_once):
            entry = self.files[own.entry].record.entries.get(own.identity)
            if not entry or entry.unproven or entry.due:
                yield own


def _has_labels(workload: Manifest, selector: Mapping[str, str]) -> bool:
    template = workload.body if workload.kind == "Pod" else value_at(workload.body, "spec", "template")
    return all(value_at(template, "metadata", "labels", key) == value for key, value in selector.items())

"""Find the admission webhooks and aggregated APIs that break the control plane."""

import json
import re
import time
from collections.abc import Iterator
from typing import Any

from k8s_core.errors import FormulaError
from k8s_core.machine.clients import apiserver
from k8s_core.machine.clients.apiserver import Client
from k8s_core.machine.cluster import inventory
from k8s_core.machine.cluster.webhooks import ADMISSION, POD, PROBE, WEBHOOK_S
from k8s_core.model.config import schema
from k8s_core.model.config.types import Instance
from k8s_core.model.controllers.causes import Cause, Finding
from k8s_core.model.util import messages
from k8s_core.system import processes

LEASE = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/"
WRITES: dict[str, dict[str, Any]] = {
    "namespaces": PROBE,
    "namespaces/default/configmaps": PROBE,
    "namespaces/default/secrets": PROBE,
    "namespaces/default/pods": PROBE | POD,
}
FAILED_CALL, DENIAL = r'failed calling webhook "([^"]+)"', r'admission webhook "([^"]+)" denied'
Webhooks = list[tuple[str, dict[str, Any]]]  # each with the configuration that it belongs to


def blocking_webhook(api: Instance, leases_only: bool = False) -> Finding | None:
    """Try some writes as a dry run. A denial counts only for leases: of other objects it is the operator's policy."""
    webhooks = [
        (f"{kind}/{configuration['metadata']['name']}", webhook)
        for kind in ("mutatingwebhookconfiguration", "validatingwebhookconfiguration")
        for configuration in Client(api).items(f"{ADMISSION}/{kind}s", probe=True)
        for webhook in configuration.get("webhooks", [])
    ]
    error = ""
    for method, path, document, pattern in _writes(api) if webhooks else ():
        if leases_only and method != "PUT":
            break
        response = apiserver.request(api, f"{path}?dryRun=All&timeout={WEBHOOK_S}s", method, json.dumps(document))
        message, resource = apiserver.error_of(response), "leases" if method == "PUT" else path.rpartition("/")[2]
        if (match := re.search(pattern, message)) and (owner := _owner(webhooks, match[match.lastindex or 0], message)):
            return Finding(Cause.WEBHOOK, f"For {resource}: {message[match.start() :][:200]}", owner)
        if response["status"] >= 500 or response["status"] == 429:
            error = f"a dry run for {resource} got {response['status']}: {message[:200]}"
    return _stalled_webhook(webhooks, error) if error else None


def _owner(webhooks: Webhooks, name: str, error: str) -> str | None:
    """Return the configuration of a webhook. Several can have the same name, and then the URL in the error tells."""

    def is_quoted(client: dict[str, Any]) -> bool:
        service = {"name": "", "namespace": "", "port": 443, "path": "", **client.get("service", {})}
        url = client.get("url") or "https://{name}.{namespace}.svc:{port}{path}".format(**service)
        return bool(re.search(re.escape(url.rstrip("/")) + r"/?\?", error))

    owners = [(is_quoted(webhook["clientConfig"]), owner) for owner, webhook in webhooks if webhook["name"] == name]
    return max(owners, key=lambda entry: entry[0])[1] if owners else None


def _stalled_webhook(webhooks: Webhooks, error: str) -> Finding | None:
    """
    Find a hanging webhook in the API server's log. The dry run only times out, without the webhook's name.

    One that fails open only delays writes. Raises FormulaError if no webhook explains ``error``.
    """
    lines = processes.journal(schema.API, time.monotonic() - len(WRITES) * WEBHOOK_S, "Failed calling webhook")
    for line in reversed(lines):
        match = re.search(r"Failed calling webhook, failing closed (\S+):", line)
        if match and "deadline exceeded" in line and (owner := _owner(webhooks, match[1], line)):
            return Finding(Cause.WEBHOOK, f'Webhook "{match[1]}" does not respond.', owner)
    is_delayed = any("failing open" in line and "deadline exceeded" in line for line in lines)
    if is_delayed or all(webhook.get("failurePolicy") == "Ignore" for _, webhook in webhooks):
        return None
    raise FormulaError(error)


def _writes(api: Instance) -> Iterator[tuple[str, str, dict[str, Any], str]]:
    for name in schema.API_CLIENTS:
        if lease := Client(api).find(LEASE + name, probe=True):
            yield "PUT", LEASE + name, lease, f"{FAILED_CALL}|{DENIAL}"
    for collection, document in WRITES.items():
        yield "POST", f"/api/v1/{collection}", document, FAILED_CALL


def unavailable_apis(api: Instance) -> Iterator[Finding]:
    """Yield a finding for each service that fails to serve its aggregated APIs."""
    services: dict[str, dict[str, str]] = {}
    for item in Client(api).items(inventory.SERVICES, probe=True):
        for condition in item.get("status", {}).get("conditions", []):
            if (service := item["spec"].get("service")) and condition["type"] == "Available" and condition["status"] != "True":
                reasons = services.setdefault(f"{service['namespace']}/{service['name']}", {})
                reasons[item["metadata"]["name"]] = condition.get("message") or condition.get("reason", "")
    for name, reasons in services.items():
        first = min(reasons)
        detail = f"{messages.some(sorted(reasons), 3)} (service {name}): {reasons[first][:200]}"
        yield Finding(Cause.AGGREGATED_API, detail, first)
